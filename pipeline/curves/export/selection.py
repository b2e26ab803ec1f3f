"""Select the rows of a run that are exported: one row for each image and folder.

A table has no folders on disk, but uses them in the same way, so that it lists nothing twice. The
selection also says which part of an earlier export it replaces.

The shape suffix R stands for rows, and G for groups of rows.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import chain, groupby
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...analysis.statistics.groups import IMAGE_COLUMNS
from ...core.components import suggest_names
from ...core.facts import TRANSFORM_KEY
from ...core.storage import RunDir, RunView, open_rows
from ...core.storage.parts import find_distinct_rows
from ...errors import RunError, UsageError
from ...studies.base.titles import GroupKey
from ..export_options import MASK_KINDS
from .folders import GROUP_COLUMNS, MapFolder, choose_folder, get_map_id
from .results import StoredResults

ROWS_PER_BATCH = 64
NOT_EXPORTED = -1
"""The folder index of a group whose method was not requested."""
Row = dict[str, Any]


@dataclass(frozen=True, kw_only=True)
class RowSelection:
    """The rows of a run that are exported.

    Attributes:
        selected_by_part: For each result file, a boolean array that marks the selected rows. A
            failed row is selected if its image and folder have no successful row.
        folders: The folder for each (fingerprint, objective).
        groups: The labels of the groups that have a selected and successful row.
        n_maps: The number of selected rows that were successful.
        n_failed: The number of selected rows that failed.
        only: The requested methods. All are requested if it is empty.
        own_fingerprints: The results whose maps the selected folders hold.
        hidden_fingerprints: The results that the directory has, but that `rows=last` leaves out.
    """

    run: RunDir
    selected_by_part: Mapping[str, np.ndarray]
    folders: Mapping[tuple[str, str], MapFolder]
    groups: Sequence[Row]
    results: StoredResults
    n_maps: int
    n_failed: int
    only: Collection[str]
    own_fingerprints: Collection[str]
    hidden_fingerprints: Collection[str]

    def covers(self, method: str, fingerprint: str) -> bool:
        """Check whether this selection replaces what an earlier export has of a result."""
        if fingerprint in self.own_fingerprints:
            return True
        is_requested = not self.only or method in self.only
        return is_requested and fingerprint not in self.hidden_fingerprints

    def name_own_folders(self) -> dict[tuple[str, str | None], str]:
        """Map each (fingerprint, objective) that this export writes to the name of its folder."""
        return {
            (fingerprint, folder.objective): folder.name
            for (fingerprint, _), folder in self.folders.items()
            if fingerprint in self.own_fingerprints
        }

    @cached_property
    def images(self) -> list[tuple[str, ...]]:
        """The dataset, the shard and the key of every image of the run, selected or not."""
        by_part = self.run.map_part_tables(
            IMAGE_COLUMNS, lambda _, table: find_distinct_rows(table, IMAGE_COLUMNS)[0]
        )
        return list(dict.fromkeys(chain.from_iterable(by_part)))

    def find_transformed(self) -> set[str]:
        """Return the fingerprints of rows whose stored images are a custom transform's results."""
        return {
            fingerprint
            for fingerprint in {group["fingerprint"] for group in self.groups}
            for stored in self.run.read_stored_settings({fingerprint})
            if TRANSFORM_KEY in stored.model_facts
        }

    def iter_images(
        self, columns: Sequence[str], prepare: Callable[[pa.Table], pa.Table]
    ) -> Iterator[list[Row]]:
        """Yield the selected rows image by image, after applying `prepare` to each batch.

        Each row also has its "folder", and its "objective" is None if all objectives share the map.
        The stored objective is "row_objective".
        """
        for table in self.iter_tables(columns, ROWS_PER_BATCH):
            rows = map(self._add_folder, prepare(table).to_pylist())
            for _, image_rows in groupby(rows, lambda row: (row["shard"], row["key"])):
                yield list(image_rows)

    def iter_tables(self, columns: Sequence[str], max_rows: int) -> Iterator[pa.Table]:
        """Read the selected rows in batches.

        Raises:
            RunError: If a result file has disappeared since the rows were selected.
        """
        for part_name, selected_R in self.selected_by_part.items():
            start = 0
            try:
                for table in self.run.iter_part_batches(part_name, columns, max_rows):
                    yield table.filter(pa.array(selected_R[start : start + len(table)]))
                    start += len(table)
            except FileNotFoundError:
                raise RunError(
                    f"out={self.run.out}: The file {part_name} disappeared during the export, "
                    "probably because another command rewrote it. Run this command again."
                ) from None

    def _add_folder(self, row: Row) -> Row:
        """Return a copy of a row with the name and the objective of its folder."""
        folder = self.folders[row["fingerprint"], row["objective"]]
        objectives = {"objective": folder.objective, "row_objective": row["objective"]}
        return row | {"folder": folder.name} | objectives


class _PartSummary(NamedTuple):
    """A result file's groups, and each row's group index, image hash and success."""

    name: str
    groups: list[Row]
    group_index_R: np.ndarray
    image_hash_R: np.ndarray
    is_ok_R: np.ndarray


def select_rows(
    run: RunDir, what: str, only: Sequence[str] = (), plugins: Sequence[str] = ()
) -> RowSelection:
    """Scan a run and select the rows of an export, keeping only a few bytes per row in memory.

    A successful row is preferred to a failed row. An empty `only` includes all methods.

    Raises:
        UsageError: If the run has no rows, or no rows of a requested method.
    """
    summaries = run.map_part_tables([*GROUP_COLUMNS, "shard", "key", "status"], _summarize_part)
    _check_methods(run, summaries, only)
    groups, group_index_R = _merge_groups(summaries)
    image_hash_R = np.concatenate([summary.image_hash_R for summary in summaries])
    is_ok_R = np.concatenate([summary.is_ok_R for summary in summaries])
    # A failed row may lack some labels, so those of a successful row replace them.
    labelled = [*groups, *(groups[index] for index in np.unique(group_index_R[is_ok_R]))]
    keys = {(group["fingerprint"], group["objective"]): group for group in labelled}
    results = StoredResults(run, list(keys.values()), plugins)

    folders = [
        choose_folder(what, key, results.settings[key["fingerprint"]].method)
        for key in (keys[group["fingerprint"], group["objective"]] for group in groups)
    ]
    folder_index_R = _number_folders(folders, groups, only)[group_index_R]
    rank_G = (
        _rank_metrics_for_masks(what, groups, results)
        if what in MASK_KINDS
        else np.arange(len(groups))
    )
    selected_R = _mark_preferred_rows(folder_index_R, image_hash_R, is_ok_R, rank_G[group_index_R])
    selected_R &= folder_index_R != NOT_EXPORTED
    if what == "pairs":  # Such rows have the pairs of the model on which their order was found.
        selected_R &= np.array([group["order_model"] is None for group in groups])[group_index_R]

    map_ids = {get_map_id(what, key) for key in keys.values() if not only or key["method"] in only}
    hidden = _list_hidden_groups(run, groups)
    own = [group for group in (*keys.values(), *hidden) if get_map_id(what, group) in map_ids]

    part_ends = np.cumsum([len(summary.is_ok_R) for summary in summaries])
    part_selections = zip(summaries, np.split(selected_R, part_ends[:-1]), strict=True)
    return RowSelection(
        run=run,
        selected_by_part={summary.name: mask for summary, mask in part_selections if mask.any()},
        folders={
            (group["fingerprint"], group["objective"]): folder
            for group, folder in zip(groups, folders, strict=True)
        },
        groups=[groups[index] for index in np.unique(group_index_R[selected_R & is_ok_R])],
        results=results,
        n_maps=int((selected_R & is_ok_R).sum()),
        n_failed=int((selected_R & ~is_ok_R).sum()),
        only=only,
        own_fingerprints={group["fingerprint"] for group in own},
        hidden_fingerprints={group["fingerprint"] for group in hidden},
    )


def _list_hidden_groups(run: RunDir, visible: Sequence[Row]) -> list[Row]:
    """List the results of the directory that a restricted view does not show."""
    if not (isinstance(run, RunView) and run.is_restricted):
        return []
    columns = ["fingerprint", "order_fingerprint", "order_model"]
    by_part = open_rows(run.out, run.kind).map_part_tables(
        columns, lambda _, table: find_distinct_rows(table, columns)[0]
    )
    shown = {group["fingerprint"] for group in visible}
    distinct = {values for values in chain.from_iterable(by_part) if values[0] not in shown}
    return [dict(zip(columns, values, strict=True)) for values in distinct]


def _summarize_part(name: str, table: pa.Table) -> _PartSummary:
    """Reduce the rows of a result file to their group, image hash and status."""
    groups, group_index_R = find_distinct_rows(table, GROUP_COLUMNS)
    images = zip(table["shard"].to_pylist(), table["key"].to_pylist(), strict=True)
    return _PartSummary(
        name=name,
        groups=[dict(zip(GROUP_COLUMNS, values, strict=True)) for values in groups],
        group_index_R=group_index_R.astype(np.int32),
        image_hash_R=np.fromiter(map(hash, images), np.int64, len(table)),
        is_ok_R=np.asarray(pc.fill_null(pc.equal(table["status"], "ok"), False)),
    )


def _check_methods(run: RunDir, summaries: Sequence[_PartSummary], only: Sequence[str]) -> None:
    """Raise `UsageError` if the run is empty or lacks a requested method."""
    methods = {group["method"] for summary in summaries for group in summary.groups}
    if not methods:
        raise UsageError(f"out={run.out}: The directory has no rows. Run `{run.kind.job}` first.")
    for method in only:
        if method not in methods:
            suggestion = suggest_names(method, sorted(methods))
            raise UsageError(f"only: The run has no rows of {method}. {suggestion}")


def _merge_groups(summaries: Sequence[_PartSummary]) -> tuple[list[Row], np.ndarray]:
    """Return all distinct groups, sorted by preference, and the group index of each row."""
    distinct = {tuple(group.items()): group for summary in summaries for group in summary.groups}
    groups = sorted(distinct.values(), key=_get_preference_key)
    index_by_group = {tuple(group.items()): index for index, group in enumerate(groups)}
    indices = []
    for summary in summaries:
        index_G = np.array([index_by_group[tuple(group.items())] for group in summary.groups], int)
        indices.append(index_G[summary.group_index_R])
    return groups, np.concatenate(indices)


def _get_preference_key(group: GroupKey) -> tuple[bool, bool, str]:
    """Sort groups so that curves under the search's own masking come first, then insertion."""
    return (
        group["curve_masking"] != group["masking"],
        group["objective"] != "insertion",
        group["fingerprint"],
    )


def _rank_metrics_for_masks(what: str, groups: Sequence[Row], results: StoredResults) -> np.ndarray:
    """Rank the metrics that have scored an order, to choose the one whose curve a mask quotes.

    Rank 0 is best: a whole curve with one point for each patch, whose masking a file can show.
    """

    def list_drawbacks(group: Row) -> tuple[bool, ...]:
        metric = results.settings[group["fingerprint"]].metric
        return (
            what == "masked" and results.build_drawable_masking(group) is None,
            not results.has_step_curve(group),
            metric.curve_points is not None,
            metric.ranks_pixels,
        )

    return np.argsort(sorted(range(len(groups)), key=lambda index: list_drawbacks(groups[index])))


def _number_folders(
    folders: Sequence[MapFolder], groups: Sequence[GroupKey], only: Sequence[str]
) -> np.ndarray:
    """Return a folder index for each group, or `NOT_EXPORTED` if its folder was not requested."""
    index_by_name: dict[str, int] = {}
    for folder, group in zip(folders, groups, strict=True):
        if not only or group["method"] in only:
            index_by_name.setdefault(folder.name, len(index_by_name))
    return np.array([index_by_name.get(folder.name, NOT_EXPORTED) for folder in folders])


def _mark_preferred_rows(
    folder_index_R: np.ndarray,
    image_hash_R: np.ndarray,
    is_ok_R: np.ndarray,
    rank_R: np.ndarray,
) -> np.ndarray:
    """Mark one row for each folder and image: a successful row, and then the lowest rank."""
    sorted_rows = np.lexsort((rank_R, ~is_ok_R, image_hash_R, folder_index_R))
    folders = folder_index_R[sorted_rows]
    images = image_hash_R[sorted_rows]
    starts_new_map = (folders[1:] != folders[:-1]) | (images[1:] != images[:-1])
    is_preferred_R = np.zeros(len(sorted_rows), bool)
    is_preferred_R[sorted_rows] = np.r_[True, starts_new_map]
    return is_preferred_R
