# MoXI's insertion score with VX-CODE's search, which picks several players per step for their joint
# effect.
moxi_joint:
  _target_: pipeline.methods.subset.Subset
  score:
    _target_: pipeline.scores.target.Target
  search:
    _target_: pipeline.searches.joint.Joint
