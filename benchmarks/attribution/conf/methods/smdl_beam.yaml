# SMDL's score with beam search, which extends several orders in parallel.
defaults:
  - /score@smdl_beam.score: smdl
  - _self_
smdl_beam:
  _target_: pixel_quorum.attribution.methods.subset.Subset
  search:
    _target_: benchmarks.attribution.other_searches.beam.Beam
