# jobs: run, plan
# Figs. 3 and 4 in the main text of the MoXI paper: ViT-T/16, 1,000 ImageNet images and 14 x 14
# patches. The tokens of hidden patches are removed.
# Each exact order takes 19,306 forward passes, so this experiment has not been run. `python -m
# benchmarks.papers moxi_curves` computes whole curves with moxi_fast, in about a minute for each
# image on one CPU core.
defaults:
  - override /dataset: imagenet
  - override /model: timm
  - override /players: patch14
  - override /masking: token_drop
  - override /methods: [moxi_insertion, moxi_deletion, moxi_minus, shapley_moxi, gradcam_moxi, gradcam, rollout_moxi, random_0]

out: runs/moxi_fig3_vit_tiny
metrics: [moxi, imputed]
target: label
dataset:
  keys: data/imagenet/correct-vit_tiny.txt  # `pixel-quorum select` writes this file.
model:
  name: vit_tiny_patch16_224.augreg_in21k_ft_in1k
  preprocessing:  # The authors resize the whole image with the ViTImageProcessor of transformers.
    crop_pct: 1.0
    crop_mode: squash
    interpolation: bilinear
table:
  title: CVPR 2024, accuracy of Fig. 3
  source: what the paper prints
  columns:
    - {head: "insertion, 4 % visible", objective: insertion, read: top1@0.04}
    - {head: "deletion, 10 % masked", objective: deletion, read: top1@0.1}
    - {head: insertion mean, objective: insertion, read: value}
    - {head: deletion mean, objective: deletion, read: value}
  rows:
    - {method: [moxi_insertion, moxi_deletion], name: MoXI}
    - {method: moxi_minus, name: MoXI(-)}
    - {method: gradcam_moxi, name: Grad-CAM}
    - {method: rollout_moxi, name: Attention rollout}
    - {method: shapley_moxi, name: Shapley value}
    - {method: random_0, name: random}
published:
  moxi_insertion: {cells: {"insertion, 4 % visible": 0.90, "deletion, 10 % masked": 0.16}}
  gradcam_moxi: {cells: {"insertion, 4 % visible": 0.02, "deletion, 10 % masked": 0.79}}
  rollout_moxi: {cells: {"insertion, 4 % visible": 0.04, "deletion, 10 % masked": 0.79}}
  shapley_moxi: {cells: {"insertion, 4 % visible": 0.25}}
