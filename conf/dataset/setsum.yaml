# 2 x 2 grids of digits, labelled with the sum of the distinct digits, packed by `pixel-quorum setsum`.
_target_: pixel_quorum.data.shards.Shards
name: setsum
shards: ${out}/composites/setsum-*.tar
exif: false
class_outputs: label  # The command trains the model on these labels.
