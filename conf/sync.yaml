# pixel-quorum sync out=runs/mine
defaults:
  - sync_schema
  - _self_

out: ???  # The run directory that a command wrote with tracking=offline.
project: pixel-quorum  # The W&B project.
entity: null  # The W&B user or team. null means the default of your login.
