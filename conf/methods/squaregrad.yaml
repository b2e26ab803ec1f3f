# SquareGrad: the mean squared gradient over noisy copies of the image.
squaregrad:
  _target_: pipeline.methods.smoothgrad.SmoothGrad
  reduce: square
