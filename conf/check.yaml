# The settings of `pixel-quorum check`. It also accepts all settings of `pixel-quorum run`.
defaults:
  - run
  - _self_
  - override schema: check

images: 16  # The number of images in the tables. They are drawn from all classes, whatever dataset.limit selects.
