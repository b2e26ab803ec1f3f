# Hidden pixels show a blurred copy of the image.
_target_: pipeline.masking.blur.Blur
