# SMDL's score with VX-CODE's search, which picks several players per step for their joint effect.
defaults:
  - /score@smdl_joint.score: smdl
  - _self_
smdl_joint:
  _target_: pixel_quorum.attribution.methods.subset.Subset
  search:
    _target_: benchmarks.attribution.other_searches.joint.Joint
