# Symmetric relevance gain: the area between most and least important first
_target_: pipeline.metrics.srg.Srg
