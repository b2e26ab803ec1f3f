# Saliency: the magnitude of the gradient at each pixel.
saliency:
  _target_: pipeline.methods.saliency.Saliency
