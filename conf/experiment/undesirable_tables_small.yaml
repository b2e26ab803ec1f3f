# jobs: undesirable
# F-TC / F-NTC, Tables 1 and 2 on two cores: the released ResNet-18 at 112 x 112 pixels, 300 photographs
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
