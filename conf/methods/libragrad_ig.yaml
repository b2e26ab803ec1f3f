# Integrated gradients with the balanced gradients of LibraGrad.
libragrad_ig:
  _target_: pipeline.methods.libragrad.LibraGrad
  method:
    _target_: pipeline.methods.integrated_gradients.IntegratedGradients
    forwards: 20
