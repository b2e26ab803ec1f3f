# MoXI's insertion score with MDA's search, which evaluates a window of a prior order.
moxi_windowed:
  _target_: pixel_quorum.attribution.methods.subset.Subset
  score:
    _target_: pixel_quorum.attribution.scores.target.Target
  search:
    _target_: benchmarks.attribution.other_searches.windowed.Windowed
