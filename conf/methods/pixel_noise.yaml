# A control: uniform noise in each pixel.
pixel_noise:
  _target_: pipeline.attribution.methods.controls.PixelNoise
