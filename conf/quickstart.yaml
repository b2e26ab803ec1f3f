# The settings of `pixel-quorum quickstart`.
defaults:
  - quickstart_schema
  - _self_

out: runs/quickstart  # The run directory of the audit. Its folder curves/ is that of the comparison of methods.
photographs: null  # A number up to 5 uses only that many photographs, and audits the released ResNet-18 on photographs instead of the digits.
