# MoXI's insertion score with VX-CODE's search, which picks several players per step for their joint
# effect.
moxi_joint:
  _target_: pixel_quorum.attribution.methods.subset.Subset
  score:
    _target_: pixel_quorum.attribution.scores.target.Target
  search:
    _target_: benchmarks.attribution.other_searches.joint.Joint
