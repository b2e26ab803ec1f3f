# Sparseness (Chalasani et al., ICML 2020) over patches: the Gini index of the absolute scores.
_target_: pipeline.attribution.metrics.complexity.Complexity
