# Stability: how much an explanation changes at most, in shares of it, where the image hardly does
_target_: pipeline.metrics.stability.Stability
