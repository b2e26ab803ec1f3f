# HiResCAM: the feature maps multiplied by their gradient at each position.
hirescam:
  _target_: pipeline.methods.cams.Cam
  kind: hirescam
