# Magnitude-aligned scoring: curves that see how much, not only in which order
_target_: pipeline.metrics.mas.Mas
