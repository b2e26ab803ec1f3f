# Grad-CAM: the feature maps weighted by their mean gradient.
gradcam:
  _target_: pipeline.methods.gradcam.GradCam
