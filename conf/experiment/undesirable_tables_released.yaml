# jobs: undesirable
# Tables 1 and 2 of the F-TC / F-NTC paper with the released ResNet-18 of timm, at 224 x 224 pixels.
# `python -m benchmarks.papers undesirable_tables` runs it on images with probability left to gain.
defaults:
  - override /dataset: imagenet
  - override /model: resnet18
  - override /methods: [f_tc, f_ntc]

out: runs/undesirable_tables_released
controls: [random]
methods:
  f_tc: {decay: none}
  f_ntc: {decay: none}
dataset:
  limit: 200
  seed: 0
engine:
  # A CPU batch holds the masks of two images, and an image that is left over costs as much as two.
  # With many images in flight, that happens rarely.
  images_in_flight: 16
