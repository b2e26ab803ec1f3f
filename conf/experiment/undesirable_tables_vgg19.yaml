# jobs: undesirable
# Tables 1 and 2 of the F-TC / F-NTC paper with VGG-19: 1,000 random ImageNet validation images,
# with the prediction as the target.
defaults:
  - override /dataset: imagenet
  - override /model: timm

out: runs/undesirable_tables_vgg19
methods:
  undesirable_base: {decay: none}
  f_tc: {decay: none}
  f_ntc: {decay: none}
dataset:
  limit: 1000
  seed: 0
model:
  name: vgg19.tv_in1k  # Its images are resized to 256 pixels and centre-cropped to 224.
