# The image multiplied by the gradient.
input_x_gradient:
  _target_: pipeline.methods.input_x_gradient.InputXGradient
