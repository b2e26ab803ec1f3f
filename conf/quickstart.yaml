# The settings of `pixel-quorum quickstart`.
defaults:
  - quickstart_schema
  - _self_

out: runs/quickstart  # The run directory, which receives the results and the report.
photographs: 5  # The number of example images to audit. There are five.
