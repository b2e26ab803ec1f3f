# pixel-quorum compact out=runs/mine
defaults:
  - compact_schema
  - _self_

out: ???  # The run directory: a path or any fsspec URL, such as s3://bucket/run.
rows: 50000  # The most rows per file (and at most 128 MB uncompressed). Files up to half that size are merged.
withdraw: false  # true gives up the requests of stopped runs, so that their missing rows no longer make the directory incomplete. Their finished rows stay.
lock:
  wait_s: 600  # The seconds to wait for another command that writes to out. 0 fails at once.
