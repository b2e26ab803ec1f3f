# The settings of `pixel-quorum plan`. It also accepts all settings of `pixel-quorum run`.
defaults:
  - run
  - _self_
  - override schema: plan

timed_images: null  # The number of images on which each method is timed. null takes up to 30, as far as a minute allows.
difference: null  # A difference between two methods that the final run must resolve, such as 0.01. It needs a finished pilot run in out.
