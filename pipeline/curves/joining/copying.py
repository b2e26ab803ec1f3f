"""Choose one copy of each row, and bring the chosen rows into the target.

Each file is written atomically, and the next join counts its rows as the target's own. An
interrupted join therefore continues where it stopped.
"""

import logging
import os
import uuid
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import numpy as np
import pyarrow as pa

from ...core.storage import parts
from ...core.storage.files import TEMPORARY_NAME_PATTERN
from ...core.storage.heatmap_folders import copy_heatmaps, hash_version
from ...core.storage.rewrite import remove_rows_from_part
from ...core.system.counts import format_count
from ...core.system.progress_bars import show_progress
from ...errors import RunError, UsageError
from ...runtime.run.reuse.stamps import ShardStamps
from ...studies.base.differences import compute_identity
from ..rows import CURVES
from .directories import Directory
from .index import RowIndex, combine_columns, list_distinct
from .methods import REPEAT_ADVICE
from .records import KeysByShard

logger = logging.getLogger(__name__)

COPY_THREADS = 4
"""Each holds one file in memory."""
RELATIVE_TOLERANCE, ABSOLUTE_TOLERANCE = 1e-3, 1e-5
"""The difference that rounding may cause between two copies of a row."""
FREE_OF_MODEL = (
    *("images", "input.decoding", "quantity.target", "quantity.answer", "method", "metric"),
    *("model.loader", "model.name", "model.precision", "model.ranking"),
)
"""The fields in which results may differ although they come from one model."""


def choose_rows(index: RowIndex, unconfirmed: Collection[str]) -> np.ndarray:
    """Mark the first successful copy of each current row, or else its first copy.

    Copies with different values are refused if they have one of the `unconfirmed` fingerprints.
    """
    rows = np.flatnonzero(index.current_N)
    rows = rows[np.argsort(2 * index.identity_N[rows] + ~index.ok_N[rows], kind="stable")]
    is_first = np.diff(index.identity_N[rows], prepend=-1) != 0
    chosen = rows[is_first]
    is_copy = ~is_first & index.ok_N[rows]
    _compare_values(index, chosen[is_first.cumsum()[is_copy] - 1], rows[is_copy], unconfirmed)
    chosen_N = np.zeros_like(index.current_N)
    chosen_N[chosen] = True
    return chosen_N


def name_models(index: RowIndex) -> dict[str, str]:
    """Return one name for each fingerprint's model, because only rows with equal names are paired.

    The first directory names a model, unless one of them tells it apart under several names.
    """
    renamed = {
        (source, fingerprint): entry.model
        for source in index.sources
        for entry in source.entries
        for fingerprint in entry.settings.fingerprints.values()
    }
    names: dict[object, dict[Directory, dict[str, str]]] = defaultdict(lambda: defaultdict(dict))
    columns = (index.directory, index.fingerprint, index.model)
    for directory, fingerprint, name in list_distinct(index.current_N, *columns):
        description = index.settings[fingerprint].description
        identity = description.model.weights or name, compute_identity(description, FREE_OF_MODEL)
        own = names[identity][directory]
        own.setdefault(fingerprint, renamed.get((directory, fingerprint)) or name)
    chosen: dict[str, str] = {}
    for by_directory in names.values():
        distinct = [set(own.values()) for own in by_directory.values()]
        is_one_model = all(len(own) == 1 for own in distinct)
        for own in by_directory.values():
            chosen = (dict.fromkeys(own, min(distinct[0])) if is_one_model else own) | chosen
    return chosen


def remove_rows(index: RowIndex, removed_N: np.ndarray) -> None:
    """Remove some rows of the target, and the half-written files of an interrupted join."""
    run = index.target.run
    for name in run.list_names(CURVES.folder, include_temporary=True):
        if TEMPORARY_NAME_PATTERN.fullmatch(name):
            run.remove(run.get_part_path(name))
    for directory, name, rows in index.iter_parts():
        if directory is index.target and removed_N[rows].any():
            remove_rows_from_part(run, name, removed_N[rows])


def copy_stamps(index: RowIndex, copied_N: np.ndarray, kept_N: np.ndarray) -> None:
    """Record for which state of its shard each row is valid, so that a run need not check it."""
    stamps = {directory: ShardStamps(directory.run) for directory in index.directories}
    columns = (index.fingerprint, index.image.map(lambda image: image[1]))
    known = set(list_distinct(kept_N, *columns))
    for source, fingerprint, shard in list_distinct(copied_N, index.directory, *columns):
        is_first = (fingerprint, shard) not in known
        stamps[index.target].adopt(stamps[source], fingerprint, shard, is_first=is_first)
        known.add((fingerprint, shard))
    stamps[index.target].save()


def copy_rows(
    index: RowIndex,
    copied_N: np.ndarray,
    model_names: Mapping[str, str],
    check_lock: Callable[[], None],
    *,
    may_link: bool,
) -> None:
    """Copy the marked rows. A file is decoded only if it loses rows or any of them changes."""
    target = index.target.run
    model = index.fingerprint.map(model_names.get)
    is_renamed_N = ~combine_columns(index.fingerprint, index.model).mark(model_names.items())
    files = [(own, name, rows) for own, name, rows in index.iter_parts() if copied_N[rows].any()]
    n_uses = Counter([*index.target.parts, *(name for _, name, _ in files)])

    def copy_part(source: Directory, name: str, rows: slice) -> None:
        path = source.run.get_part_path(name)
        is_whole = copied_N[rows].all() and not is_renamed_N[rows].any()
        is_whole = is_whole and not parts.has_wrong_orders(source.run.fs, path)
        new_name = name
        if n_uses[name] > 1 or not is_whole:
            new_name = (
                f"{parts.get_part_prefix(source.parts[name])}-{uuid.uuid4().hex[:24]}.parquet"
            )
        new_path = target.get_part_path(new_name)
        if is_whole and may_link and source.run.is_local:
            with suppress(OSError):  # The folders may be on different file systems.
                os.makedirs(target.path(CURVES.folder), exist_ok=True)
                os.link(path, new_path)
                return
        if is_whole:
            content = source.read_file(CURVES.folder, name)
        else:
            table = source.run.read_part(path)
            names = pa.array(model.values, pa.string()).take(model.code_N[rows])
            table = table.set_column(table.column_names.index("model"), "model", names)
            content = parts.serialize_table(table.filter(copied_N[rows]))
        target.write_with_retries(new_path, content)

    with (
        show_progress("copied", len(files), "files") as on_progress,
        ThreadPoolExecutor(COPY_THREADS) as pool,
    ):
        try:
            for _ in pool.map(lambda file: copy_part(*file), files):
                check_lock()
                on_progress(1)
        except FileNotFoundError as error:
            raise RunError(
                f"join: A command has rewritten a source during the join ({error}). Let it finish, "
                "and run the same command again."
            ) from None


def copy_kept_heatmaps(index: RowIndex, samples: KeysByShard | None) -> None:
    """Copy the sources' current heatmaps, under the versions that their rows now have."""
    joined = index.target.record.current
    keys = samples and [key for own in samples.values() for key in own.to_pylist()]
    for source in index.sources:
        new_versions = {hash_version(None): hash_version(None)} | {
            hash_version(version): hash_version(joined[version.fingerprint])
            for version in source.versions
        }
        copy_heatmaps(source.run, index.target.run, new_versions, keys)


def _compare_values(
    index: RowIndex, chosen: np.ndarray, copies: np.ndarray, unconfirmed: Collection[str]
) -> None:
    """Report the copies whose values differ from those of the chosen rows beside them."""
    values, others = index.value_N[chosen], index.value_N[copies]
    with np.errstate(invalid="ignore"):
        differs = np.abs(values - others) > ABSOLUTE_TOLERANCE + RELATIVE_TOLERANCE * np.abs(values)
    differs &= index.directory.code_N[chosen] != index.directory.code_N[copies]
    if not differs.any():
        return
    is_refused = differs & index.fingerprint.mark(unconfirmed)[copies]
    example = (is_refused if is_refused.any() else differs).argmax()
    row, copy = int(chosen[example]), int(copies[example])
    text = (
        f"join: The directories have different values for {format_count(differs.sum(), 'rows')}. "
        f"For {index.image.get(row)[-1]}, {index.methods[index.fingerprint.get(row)]} has "
        f"{values[example]:.4g} in {index.directory.get(row).name} and {others[example]:.4g} in "
        f"{index.directory.get(copy).name}."
    )
    if is_refused.any():
        raise UsageError(f"{text} They seem to have two versions of its code. {REPEAT_ADVICE}")
    logger.warning("%s Another device may be the cause. The first value of each row counts.", text)
