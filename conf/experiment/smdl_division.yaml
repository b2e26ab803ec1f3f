# jobs: run, plan
# Compares ways to divide an image into regions. Run it once each with players=groups_cub, slico,
# seeds and segment_anything, always with the same `out`.
defaults:
  - override /dataset: imagenet
  - override /model: timm
  - override /players: slico
  - override /masking: black
  - override /methods: [smdl, gradcam, random_0]

out: runs/smdl_division
metrics: [regions, imputed]
model:
  name: resnet101.a1_in1k
dataset:
  limit: 1000
  seed: 0
