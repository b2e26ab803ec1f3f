"""Pack image collections into WebDataset tars that are byte-identical on every run and machine.

`plan_packing` first decides the content of every tar. `pack_shards` then writes the tars. A tar
counts as finished if the index file beside it records the digest of the same plan, so an
interrupted packing can be resumed.
"""

from .planning import PackingPlan, plan_packing
from .writing import pack_shards

__all__ = ["PackingPlan", "pack_shards", "plan_packing"]
