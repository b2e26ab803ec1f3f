# Parameter randomisation: rank correlation with the explanation of a model of shuffled weights
_target_: pipeline.metrics.sanity.Sanity
