# jobs: evaluate, plan
# Divisions on two cores, at 112 x 112 pixels: players=patch7, seeds, or slico players.region_size=15
defaults:
  - smdl_division
  - override /methods: [smdl_fast]

out: runs/smdl_division_small
dataset:
  keys: data/imagenet/correct-resnet18-112.txt  # `pixel-quorum select` writes it
  limit: 12
model:
  name: resnet18.a1_in1k
  preprocessing: {input_size: [3, 112, 112]}
