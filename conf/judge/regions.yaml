# One step a player, x = fraction of pixels, y = probability, log-odds and top-1 of the target
_target_: pipeline.metrics.regions.Regions
