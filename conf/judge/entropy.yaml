# Complexity (Bhatt et al., IJCAI 2020) over patches: the entropy of the absolute scores in nats.
_target_: pipeline.attribution.metrics.complexity.Complexity
measure: entropy
