# RISE: the mean output under random soft masks.
rise:
  _target_: pipeline.methods.rise.Rise
