# jobs: undesirable
# F-TC / F-NTC, Figs. 3 and 4 on two cores: the released ResNet-18 at 112 x 112 pixels, 12 photographs
defaults:
  - undesirable_consistency
  - override /dataset: imagenet

out: runs/undesirable_consistency_small
trials: 3
dataset:
  limit: 12
  seed: 0
model:
  preprocessing: {input_size: [3, 112, 112]}
