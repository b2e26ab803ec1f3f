# Submodular subset selection, later protocol: one step per region, with hidden regions in black.
_target_: pipeline.metrics.regions.Regions
masking:
  _target_: pipeline.masking.black.Black
