# A control: a map that is flat except in one corner pixel.
almost_flat:
  _target_: pipeline.attribution.methods.controls.AlmostFlat
