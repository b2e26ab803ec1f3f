# Relative input stability: the same, over how much the image has changed; predictions stay
_target_: pipeline.metrics.stability.Stability
measure: relative_stability
