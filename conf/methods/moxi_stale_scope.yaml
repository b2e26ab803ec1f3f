# MoXI's insertion score with EAGLE's search, which mostly evaluates the top of an older ranking.
moxi_stale_scope:
  _target_: pipeline.methods.subset.Subset
  score:
    _target_: pipeline.scores.target.Target
  search:
    _target_: pipeline.searches.stale_scope.StaleScope
