# SMDL's score with MDA's search, which evaluates a window of a prior order.
defaults:
  - /score@smdl_windowed.score: smdl
  - _self_
smdl_windowed:
  _target_: pixel_quorum.attribution.methods.subset.Subset
  search:
    _target_: benchmarks.attribution.other_searches.windowed.Windowed
