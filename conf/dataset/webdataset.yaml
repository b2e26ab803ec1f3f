# Your own images in WebDataset tars: <key>.jpg, and <key>.cls if there are labels.
_target_: pipeline.data.shards.Shards
name: ???
shards: ???
