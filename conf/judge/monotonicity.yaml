# Share of steps, from the least important player on, that move the expected way
_target_: pipeline.metrics.monotonicity.Monotonicity
