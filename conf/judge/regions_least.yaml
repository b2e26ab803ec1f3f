# The same, least important first: what matters must come last
_target_: pipeline.metrics.regions.Regions
first: least
