# FullGrad: the contributions of the image and of all biases to the logit of a CNN.
fullgrad:
  _target_: pipeline.methods.fullgrad.FullGrad
