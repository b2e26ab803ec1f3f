# Submodular subset selection, later protocol: a step a region, black
_target_: pipeline.metrics.regions.Regions
masking:
  _target_: pipeline.masking.black.Black
