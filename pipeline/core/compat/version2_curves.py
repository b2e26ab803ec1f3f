"""Migrate version 2 rows of insertion and deletion curves. See `version2` for the method."""

from functools import lru_cache

from ...curves.build import compute_order_fingerprints, compute_row_fingerprints
from ...errors import UsageError
from ...studies.base.work import build_methods
from ..components import build_from_settings, get_component_name
from . import version2
from .old_rows import RowMigration

VERSION2_METRIC = {"_target_": "pipeline.judges.regions.Regions"}
"""Version 2 had only this metric, so its settings do not name one."""


@lru_cache(maxsize=256)
def build_migration(raw_metadata: bytes) -> RowMigration | None:
    """Return the migration of one file, or None if its components can no longer be built."""
    metadata = version2.upgrade_metadata(raw_metadata)
    settings = {"judge": VERSION2_METRIC} | metadata["config"]
    describe = version2.describe_initial_component
    try:
        model_name, shared_identity = version2.describe_model_and_data(metadata)
        game = {key: build_from_settings(settings, key) for key in ("players", "masking")}
        scoring = {key: build_from_settings(settings, key) for key in ("judge", "curve_masking")}
        order_fingerprints = compute_order_fingerprints(
            shared_identity, game, build_methods(settings), describe
        )
    except UsageError:
        return None
    fingerprints = compute_row_fingerprints(
        {key: describe(component) for key, component in scoring.items()}, order_fingerprints
    )
    columns = {
        "model": model_name,
        "weights": metadata["weights_hash"][:8],
        "measure": "auc_probability",
    }
    columns |= {key: get_component_name(component) for key, component in (game | scoring).items()}
    return RowMigration(
        metadata=metadata | {"config": settings, "fingerprints": fingerprints},
        fingerprints={metadata["fingerprints"][name]: new for name, new in fingerprints.items()},
        columns=columns,
        copies={"value": "auc_probability"},
    )
