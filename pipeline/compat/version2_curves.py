"""Rows of curves that version 2 wrote, as today's: see `pipeline.compat.version2`."""

from functools import lru_cache

from pipeline.compat import version2
from pipeline.compat.rows import Renamed
from pipeline.components import name_of, part
from pipeline.errors import UsageError
from pipeline.evaluation.build import orders_of, rows_of
from pipeline.studies.work import methods

JUDGE = {"_target_": "pipeline.metrics.regions.Regions"}
"""The only one that there was."""


@lru_cache(maxsize=256)
def renamed(said: bytes) -> Renamed | None:
    """By a part's metadata; None where its settings can be built no more."""
    made = version2.made_before(said)
    settings = {"judge": JUDGE} | made["config"]
    try:
        name, shared = version2.shared(made)
        parts = {role: part(settings, role) for role in ("players", "masking")}
        judges = {role: part(settings, role) for role in ("judge", "curve_masking")}
        orders = orders_of(shared, parts, methods(settings), version2.content_then)
    except UsageError:
        return None
    prints = rows_of({r: version2.content_then(one) for r, one in judges.items()}, orders)
    names = {role: name_of(one) for role, one in (parts | judges).items()}
    then = made["fingerprints"]
    return Renamed(
        made=made | {"config": settings, "fingerprints": prints},
        prints={then[method]: print_ for method, print_ in prints.items()},
        columns={"model": name, "weights": made["weights_hash"][:8], "measure": "auc_probability"}
        | names,
        copies={"value": "auc_probability"},
    )
