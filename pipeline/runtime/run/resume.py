"""Drop stored rows that a run must not build on.

These are failed rows that are to be retried, and rows that a newer version of the code has replaced
or completed. `staleness` deals with rows whose sample has changed.
"""

import json
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...core.compat.old_settings import upgrade_settings
from ...core.storage import RunDir, rewrite
from ...core.storage.incomplete import RequiredColumn, discard_completed_rows
from ...errors import UsageError
from ...studies.base import registry

if TYPE_CHECKING:
    from ...studies.base.work import Work

MODEL_SOURCE_SETTINGS = ("_target_", "name", "weights", "prototypes", "match")
"""The model settings that are not part of a fingerprint but may decide how the model is loaded."""


def drop_failed_rows(run: RunDir, work: "Work") -> int:
    """Remove the failed rows of a work, so that they are computed again, and count them."""
    fingerprints = pa.array(sorted(work.fingerprints.values()))

    def mark_failed(table: pa.Table) -> np.ndarray:
        """Return a mask of the rows in one Parquet file that belong to the work and have failed."""
        has_failed = pc.fill_null(pc.not_equal(table["status"], "ok"), True)
        is_of_work = pc.is_in(table["fingerprint"], value_set=fingerprints)
        return np.asarray(pc.and_(has_failed, is_of_work))

    return rewrite.discard_rows(run, mark_failed)


def get_required_column(work: "Work") -> RequiredColumn | None:
    """Return the column that a work adds to the rows of earlier releases, if there is one."""
    fingerprints = [work.fingerprints[method] for method in work.completed_methods]
    if work.added_column is None or not fingerprints:
        return None
    return RequiredColumn(work.added_column, fingerprints)


def drop_completed_rows(run: RunDir, work: "Work") -> None:
    """Remove the rows of earlier releases of which a work has stored a completed copy."""
    if required := get_required_column(work):
        discard_completed_rows(run, required)


def drop_outdated_rows(
    run: RunDir,
    settings: Mapping[str, Any],
    work: "Work",
    cache: "dict[str, Mapping[str, str]] | None" = None,
) -> int:
    """Remove rows that an earlier version computed from the same settings as this work.

    The same settings get a new fingerprint when a component's `version` is raised because its
    results have changed, or when a model is loaded differently. The rows with the old fingerprint
    are then wrong. Call this only once all new rows are stored, because until then the orders in
    the old rows may be reused.

    `cache` maps a file's serialised metadata to the fingerprints that its settings have today.
    Calls with the same model can share it. The result is the number of removed rows.
    """
    cache = {} if cache is None else cache
    work_fingerprints = set(work.fingerprints.values())
    distinct_metadata = {
        json.dumps(metadata, sort_keys=True): metadata for metadata in run.read_all_metadata()
    }
    replacements: dict[str, str] = {}
    for cache_key, metadata in distinct_metadata.items():
        stored = metadata.get("fingerprints", {})
        if not metadata.get("config") or work_fingerprints.issuperset(stored.values()):
            continue
        if cache_key not in cache:
            cache[cache_key] = _recompute_fingerprints(run.kind.study, metadata, settings, work)
        for method, old_fingerprint in stored.items():
            new_fingerprint = cache[cache_key].get(method, "")
            if new_fingerprint != old_fingerprint and new_fingerprint in work_fingerprints:
                replacements[old_fingerprint] = new_fingerprint
    return rewrite.supersede_fingerprints(run, replacements) if replacements else 0


def _recompute_fingerprints(
    study: str, metadata: Mapping[str, Any], settings: Mapping[str, Any], work: "Work"
) -> Mapping[str, str]:
    """Return the fingerprint that each method in a Parquet file's settings would get today.

    The result is empty if the file belongs to another model, or if its settings are invalid today.
    """
    stored_model = upgrade_settings(metadata["config"].get("model") or {})
    current_model = upgrade_settings(settings.get("model") or {})
    if metadata.get("weights_hash") != work.model.weights_hash:
        return {}
    if any(stored_model.get(name) != current_model.get(name) for name in MODEL_SOURCE_SETTINGS):
        return {}
    overrides = {"plugins": settings.get("plugins", []), "published": {}, "table": None}
    try:
        stored_work = registry.build_work(study, metadata["config"] | overrides, model=work.model)
        return stored_work.fingerprints
    except (UsageError, KeyError):
        return {}
