# MoXI (CVPR 2024): accuracy at k = 1..n patches, with none inserted never, with none deleted always
_target_: pipeline.metrics.regions.Regions
read: top1
area: mean
fixed_start: true
