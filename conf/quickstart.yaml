# The settings of `pixel-quorum quickstart`.
defaults:
  - quickstart_schema
  - _self_

out: runs/quickstart  # The run directory, which receives the results and the report.
photographs: null  # A number up to 5 audits that many photographs with the released ResNet-18, instead of the digits.
