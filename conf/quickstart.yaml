# The settings of `pixel-quorum quickstart`.
defaults:
  - quickstart_schema
  - _self_

out: runs/quickstart  # The directory for the tars, in photographs/, and for the run directory, in curves/.
photographs: null  # The number of photographs to use. null takes all six.
