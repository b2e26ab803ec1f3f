# pixel-quorum verify out=runs/mine
defaults:
  - verify_schema
  - _self_

out: ???  # The run directory, as a path or an fsspec URL such as s3://bucket/run.
plugins: []  # Other packages whose datasets the stored settings may name, such as plugins=[mypkg].
