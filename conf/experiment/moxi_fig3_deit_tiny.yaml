# jobs: run, plan
# The DeiT-T/16 experiment in the appendix of the MoXI paper: 1,000 ImageNet images and 14 x 14
# patches. The tokens of hidden patches are removed.
defaults:
  - override /dataset: imagenet
  - override /model: timm
  - override /players: patch14
  - override /masking: token_drop
  - override /methods: [moxi_insertion, moxi_deletion, moxi_minus, shapley_moxi, gradcam_moxi, gradcam, rollout_moxi, random_0]

out: runs/moxi_fig3_deit_tiny
metrics: [regions, imputed]
target: label
dataset:
  keys: data/imagenet/correct-deit_tiny.txt  # `pixel-quorum select` writes this file.
model:
  name: deit_tiny_patch16_224.fb_in1k
  preprocessing: {crop_pct: 1.0, crop_mode: squash}  # Resize without cropping, as the checkpoint's processor does.
