# The score of VPS and its successors, which uses only the consistency and collaboration terms.
smdl_vps:
  _target_: pipeline.methods.subset.Subset
  score:
    _target_: pipeline.scores.submodular.Submodular
    terms:
      consistency:
        _target_: pipeline.scores.terms.consistency.Consistency
      collaboration:
        _target_: pipeline.scores.terms.collaboration.Collaboration
  search:
    _target_: pipeline.searches.greedy.Greedy
