# pixel-quorum demo
defaults:
  - demo_schema
  - _self_

out: data/demo  # The directory for the tars.
samples_per_shard: 4  # The number of images in a tar. 4 gives two tars.
picture: null  # If set, also explain the first image and save the figure as this PNG file.
