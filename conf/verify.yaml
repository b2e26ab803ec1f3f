# pixel-quorum verify out=runs/mine
defaults:
  - verify_schema
  - _self_

out: ???  # The run directory: a path or any fsspec URL, such as s3://bucket/run.
shards: null  # The new location of the run's images. null means that they have not moved.
plugins: []  # Your packages whose classes the settings may name, as in plugins=[mypkg].
