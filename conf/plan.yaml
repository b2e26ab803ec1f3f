# The settings of `pixel-quorum plan`. It also accepts all settings of `pixel-quorum run`.
defaults:
  - run
  - _self_
  - override schema: plan

timed_images: 4  # The number of images on which each method is timed.
