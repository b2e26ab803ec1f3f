# Stability: the largest relative change of the explanation when a little noise is added.
_target_: pipeline.metrics.stability.Stability
