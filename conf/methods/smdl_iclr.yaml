# SMDL (ICLR 2024) as its code computes it for CUB and Celeb-A: four terms, each with the weight 1.
defaults:
  - /score@smdl_iclr.score: smdl
  - _self_
smdl_iclr:
  _target_: pipeline.methods.subset.Subset
  score:
    terms:
      confidence:
        weight: 1.0
      effectiveness:
        weight: 1.0
  search:
    _target_: pipeline.searches.greedy.Greedy
