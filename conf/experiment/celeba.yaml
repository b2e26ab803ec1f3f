# jobs: evaluate, plan, check
# The comparison of cub.yaml for a classifier of one attribute of CelebA, on 50 test faces with the
# attribute and 50 without it.
# docs/pipeline.md has the commands that pack the images and train the head.
defaults:
  - cub
  - override /dataset: celeba

dataset:
  per_class: 50
model:
  preprocessing: {input_size: [3, 128, 128]}
players:
  grid: 4
