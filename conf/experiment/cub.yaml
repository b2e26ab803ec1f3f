# jobs: evaluate, plan, check
# Compares MoXI, SMDL, Grad-CAM and a random order on one test image of each species of CUB.
# The searches are exact, and the image size and the grid are small enough for two CPU cores.
# docs/pipeline.md has the commands that pack the images and train the head.
defaults:
  - override /dataset: cub
  - override /model: dual_encoder
  - override /players: patch7
  - override /masking: zero
  - override /methods: [moxi_insertion, moxi_deletion, smdl, gradcam, random_0]

target: label
dataset:
  per_class: 1
  seed: 0
model:  # `pixel-quorum prototypes` must get the same settings.
  name: resnet18.a1_in1k
  pooled: true
  scale: 30
  preprocessing: {input_size: [3, 160, 160]}
  prototypes: data/${dataset.name}-head.safetensors
players:
  grid: 5  # Each patch is one cell of Grad-CAM's map.
cluster:
  threads: 1
