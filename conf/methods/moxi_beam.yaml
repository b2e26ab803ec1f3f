# MoXI's insertion score with beam search, which extends several orders in parallel.
moxi_beam:
  _target_: pipeline.methods.subset.Subset
  score:
    _target_: pipeline.scores.target.Target
  search:
    _target_: pipeline.searches.beam.Beam
