# Parameter randomisation: the rank correlation with the explanation for shuffled model weights.
_target_: pipeline.metrics.sanity.Sanity
