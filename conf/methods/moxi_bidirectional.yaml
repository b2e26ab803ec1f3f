# MoXI's insertion score with LiMA's search, which finds the best and the worst player per round.
moxi_bidirectional:
  _target_: pipeline.methods.subset.Subset
  score:
    _target_: pipeline.scores.target.Target
  search:
    _target_: pipeline.searches.bidirectional.Bidirectional
