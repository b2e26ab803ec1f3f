# MoXI's insertion score with beam search, which extends several orders in parallel.
moxi_beam:
  _target_: pixel_quorum.attribution.methods.subset.Subset
  score:
    _target_: pixel_quorum.attribution.scores.target.Target
  search:
    _target_: benchmarks.attribution.other_searches.beam.Beam
