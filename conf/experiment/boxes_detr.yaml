# jobs: evaluate, plan
# Which patches carry the surest box of the released DETR? On two cores: 192 x 192 pixels, 4 x 4
# patches; `rise` weighs random masks by the box's value, as D-RISE does
defaults:
  - override /dataset: imagenet
  - override /model: transformers
  - override /answer: box
  - override /methods: [moxi_insertion, rise, gradcam, random_0]

out: runs/boxes_detr
max_failed: 0.2  # on some photographs it finds nothing
dataset:
  limit: 68
  seed: 0
model:
  name: facebook/detr-resnet-50
  preprocessing: {input_size: [3, 192, 192]}
players:
  grid: 4
methods:
  rise: {forwards: 64}
engine:
  precision: bf16
