# pixel-quorum select out=runs/predictions keys=data/imagenet/correct-resnet18.txt
defaults:
  - select_schema
  - _self_

out: ???  # A run on the dataset. dataset.limit, players.grid=1 and methods=[random_0] make it cheap.
keys: ???  # The file to write the list to.
per_class: 1  # The largest number of images per class.
classes: null  # Choose only from these class indices. null means all classes.
mistakes: false  # true lists the wrongly classified images instead of the correctly classified images.
rows: current  # The stored rows to use: current (all models and settings, without images that were removed or have changed) | last (those of the last command) | all
