# jobs: run, plan, check
# Compares MoXI, SMDL, Grad-CAM and a random order on one test image of each species of CUB.
# The searches are exact, and the image size and the grid are small enough for two CPU cores.
# docs/papers.md has the commands that pack the images and train the head.
# The figures of docs/papers.md are from a copy with 5,902 cropped birds of 100 species and its own
# split. The head is trained on 2,903 images, and is right on 84.0% of 2,999 test images. Its scale
# was chosen within the training split. To measure the accuracy, add dataset.per_class=1000
# players.grid=1 'methods=[random_0]' and another out.
# The AUCs cannot be compared with published values. SMDL's paper uses ResNet-101 at 224 pixels for
# 200 species, hides 25 groups of cells in black, and takes equal steps of pixels. MoXI's paper
# removes the tokens of 196 patches on ImageNet, and shows the accuracy. Both use only correctly
# classified images, which subset=correct selects in aggregate. Here, SMDL has its authors' later
# weights without the confidence term. Our backbone was trained on ImageNet, which may contain some
# of CUB's test images.
defaults:
  - override /dataset: cub
  - override /model: dual_encoder
  - override /players: patch7
  - override /masking: zero
  - override /methods: [moxi_insertion, moxi_deletion, smdl, gradcam, random_0]

metrics: [regions, imputed]
target: label
dataset:
  per_class: 1
  seed: 0
model:  # These are the settings that `pixel-quorum prototypes` gets.
  name: resnet18.a1_in1k
  pooled: true
  scale: 30
  preprocessing: {input_size: [3, 160, 160]}
  prototypes: data/${dataset.name}-head.safetensors
players:
  grid: 5  # Each patch is one cell of Grad-CAM's map.
cluster:
  threads: 1
