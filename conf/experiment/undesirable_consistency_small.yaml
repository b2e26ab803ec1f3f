# jobs: undesirable
# A version of Figs. 3 and 4 of the F-TC / F-NTC paper that fits on two CPU cores: the released
# ResNet-18 at 112 x 112 pixels, on 12 images.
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
