"""Rows of curves that version 2 wrote, as today's: see `pipeline.earlier.studies`."""

from functools import lru_cache

from pipeline import UsageError
from pipeline.components import name_of, part
from pipeline.earlier import studies
from pipeline.earlier.rows import Renamed
from pipeline.studies.curves.evaluate.build import orders_of, rows_of
from pipeline.work import methods

JUDGE = {"_target_": "pipeline.judges.regions.Regions"}
"""The only one that there was."""


@lru_cache(maxsize=256)
def renamed(said: bytes) -> Renamed | None:
    """By a part's metadata; None where its settings can be built no more."""
    made = studies.made_before(said)
    settings = {"judge": JUDGE} | made["config"]
    try:
        name, shared = studies.shared(made)
        parts = {role: part(settings, role) for role in ("players", "masking")}
        judges = {role: part(settings, role) for role in ("judge", "curve_masking")}
        orders = orders_of(shared, parts, methods(settings), studies.content_then)
    except UsageError:
        return None
    prints = rows_of({r: studies.content_then(one) for r, one in judges.items()}, orders)
    names = {role: name_of(one) for role, one in (parts | judges).items()}
    then = made["fingerprints"]
    return Renamed(
        made=made | {"config": settings, "fingerprints": prints},
        prints={then[method]: print_ for method, print_ in prints.items()},
        columns={"model": name, "weights": made["weights_hash"][:8], "measure": "auc_probability"}
        | names,
        copies={"value": "auc_probability"},
    )
