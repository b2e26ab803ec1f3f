# jobs: undesirable
# A version of Tables 1 and 2 of the F-TC / F-NTC paper that fits on two CPU cores: the released
# ResNet-18 at 112 x 112 pixels, on 300 images.
defaults:
  - override /dataset: imagenet
  - override /model: resnet18
  - override /methods: [f_tc, f_ntc]

out: runs/undesirable_tables_small
controls: [random]
methods:
  f_tc: {decay: none}
  f_ntc: {decay: none}
dataset:
  limit: 300
  seed: 0
model:
  preprocessing: {input_size: [3, 112, 112]}
