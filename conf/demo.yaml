# pixel-quorum demo
defaults:
  - demo_schema
  - _self_

example: photographs  # photographs | digits (the images and the checkpoint of the audit's tutorial)
out: data/demo  # The directory for the example.
samples_per_shard: 4  # The number of images in a tar. 4 gives two tars.
picture: null  # If set, also explain the first image and save the figure as this PNG file.
