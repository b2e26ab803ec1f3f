# jobs: evaluate, plan
# SMDL (ICLR 2024), Table 1 on two cores: Grad-CAM alone and ordered anew, ResNet-50 at 112 x 112 pixels
defaults:
  - override /dataset: imagenet
  - override /model: timm
  - override /players: groups_cub
  - override /masking: black
  - override /judge: smdl_iclr
  - override /methods: [gradcam, smdl_iclr]

out: runs/smdl_table1_small
target: label
dataset:
  keys: data/imagenet/correct-resnet50-112.txt  # `pixel-quorum select` writes it
  limit: 24
  seed: 0
model:
  name: resnet50.a1_in1k
  preprocessing: {input_size: [3, 112, 112]}
judge:
  insertion_steps: 25
