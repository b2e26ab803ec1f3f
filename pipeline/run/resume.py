"""Drop stored rows that a run must not build on.

These are failed rows that are to be retried, rows whose image has changed, and rows that a newer
version of the code has replaced.
"""

import json
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from .. import studies
from ..compat.old_settings import upgrade_settings
from ..data.shard_index import ShardIndex
from ..errors import UsageError
from ..storage import RunDir, rewrite

if TYPE_CHECKING:
    from ..studies.work import Work

READER_THREADS = 8
MODEL_SOURCE_SETTINGS = ("_target_", "name", "weights", "prototypes", "match")
"""The model settings that are not part of a fingerprint but may decide how the model is loaded."""


def drop_failed_rows(run: RunDir, work: "Work") -> int:
    """Remove the failed rows of a computation from the run directory, to compute them again.

    Args:
        run: The run directory.
        work: The computation. Rows with other fingerprints are kept.

    Returns:
        The number of removed rows.
    """
    fingerprints = pa.array(sorted(work.fingerprints.values()))

    def mark_failed(table: pa.Table) -> np.ndarray:
        """Return a mask of the rows in one Parquet file that belong to the work and have failed."""
        has_failed = pc.fill_null(pc.not_equal(table["status"], "ok"), True)
        is_of_work = pc.is_in(table["fingerprint"], value_set=fingerprints)
        return np.asarray(pc.and_(has_failed, is_of_work))

    return rewrite.discard_rows(run, mark_failed)


def drop_changed_rows(
    run: RunDir,
    work: "Work",
    changed_shards: Mapping[str, ShardIndex],
    same_files: Collection[str],
    log: Callable[[str], None],
) -> None:
    """Remove the rows of samples whose content differs from the content that the rows record.

    Args:
        run: The run directory.
        work: The computation, which reads the samples.
        changed_shards: The current index of each shard whose stamp has changed, by name.
        same_files: The names of those shards whose file is unchanged but is now decoded
            differently. This affects only the messages.
        log: Called with a message on each changed shard and on the removed rows.
    """
    log(f"{len(changed_shards)} shards differ from the last run. Comparing their samples ...")
    with ThreadPoolExecutor(READER_THREADS) as pool:
        hashes = {name: _hash_samples(work, index, pool) for name, index in changed_shards.items()}
    changed_samples: set[tuple[str, str]] = set()

    def mark_stale(table: pa.Table) -> np.ndarray:
        """Return a mask of a Parquet file's rows whose sample has changed, and note the samples."""
        is_stale = np.zeros(len(table), bool)
        shard_names = pa.array(list(hashes), pa.string())
        indices = np.flatnonzero(np.asarray(pc.is_in(table["shard"], value_set=shard_names)))
        candidates = table.take(pa.array(indices))
        columns = (candidates[column].to_pylist() for column in ("shard", "key", "content"))
        for row, shard, key, content in zip(indices, *columns, strict=True):
            if key in hashes[shard] and content != hashes[shard][key]:
                is_stale[row] = True
                changed_samples.add((shard, key))
        return is_stale

    n_dropped = rewrite.discard_rows(run, mark_stale)
    n_changed_by_shard = Counter(shard for shard, _ in changed_samples)
    for index in changed_shards.values():
        count = f"{n_changed_by_shard[index.shard]} of its {len(index)}"
        if index.shard in same_files:
            log(f"{index.shard}: {count} images are now decoded differently.")
        else:
            log(f"{index.shard} has changed: {count} samples have different bytes.")
    if n_dropped:
        log(f"{n_dropped} rows of {len(changed_samples)} changed samples will be computed again.")


def _hash_samples(
    work: "Work", index: ShardIndex, pool: ThreadPoolExecutor
) -> dict[str, str | None]:
    """Return the content hash of each sample in a shard by key, or None if it is unreadable."""

    def hash_sample(position: int) -> tuple[str, str | None]:
        """Return the key and the content hash of one sample."""
        ref = index.get_ref(position)
        try:
            return ref.key, work.read_sample(ref).content
        except ValueError:
            return ref.key, None

    return dict(pool.map(hash_sample, range(len(index))))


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

    Args:
        run: The run directory.
        settings: The complete settings of this run.
        work: The computation whose rows replace the old rows.
        cache: Maps a file's serialised metadata to the fingerprints that its settings have today.
            It is filled here, and can be shared between calls with the same model.

    Returns:
        The number of removed rows.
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
        stored_work = studies.build_work(study, metadata["config"] | overrides, model=work.model)
        return stored_work.fingerprints
    except (UsageError, KeyError):
        return {}
