# MoXI's insertion score with backward elimination, which removes several of the least useful
# players per round.
moxi_backward:
  _target_: pipeline.methods.subset.Subset
  score:
    _target_: pipeline.scores.target.Target
  search:
    _target_: pipeline.searches.backward.Backward
