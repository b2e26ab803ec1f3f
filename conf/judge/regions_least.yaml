# The AUC of the target's probability over the fraction of pixels, with one step per player and the least important players first.
_target_: pipeline.attribution.metrics.regions.Regions
first: least
