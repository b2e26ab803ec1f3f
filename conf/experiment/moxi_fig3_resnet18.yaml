# jobs: run, plan
# The ResNet-18 experiment in the appendix of the MoXI paper: 1,000 ImageNet images and 14 x 14
# patches. Hidden pixels are set to zero after normalisation.
defaults:
  - override /dataset: imagenet
  - override /model: timm
  - override /players: patch14
  - override /masking: zero
  - override /methods: [moxi_insertion, moxi_deletion, moxi_minus, shapley_moxi, gradcam, random_0]

out: runs/moxi_fig3_resnet18
metrics: [moxi, imputed]
target: label
dataset:
  keys: data/imagenet/correct-resnet18.txt  # `pixel-quorum select` writes this file.
model:
  name: resnet18.a1_in1k
table:
  title: CVPR 2024, appendix, ResNet-18
  columns:
    - {head: "insertion, 4 % visible", objective: insertion, read: top1@0.04}
    - {head: "deletion, 10 % masked", objective: deletion, read: top1@0.1}
    - {head: insertion mean, objective: insertion, read: value}
    - {head: deletion mean, objective: deletion, read: value}
  rows:
    - {method: [moxi_insertion, moxi_deletion], name: MoXI}
    - {method: moxi_minus, name: MoXI(-)}
    - {method: gradcam, name: Grad-CAM}
    - {method: shapley_moxi, name: Shapley value}
    - {method: random_0, name: random}
