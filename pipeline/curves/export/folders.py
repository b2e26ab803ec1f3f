"""Assign each group of rows to a folder of the export.

Every method has its own folder. If its maps differ between the objectives, every objective has its
own folder too. Rows that only evaluate the same order in different ways share a folder.
"""

import posixpath
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from ...analysis.report.image_reader import GalleryRow
from ...core.storage import RunDir
from ...core.storage.provenance import StoredSettings
from ...core.system.file_names import escape_name
from ...studies.base.titles import LABEL_HEADINGS, GroupKey, build_group_names
from ..rows import restore_method_orders

GROUP_COLUMNS = [
    *("method", *LABEL_HEADINGS, "weights", "objective"),
    *("fingerprint", "order_fingerprint"),
]
"""Rows with equal values in these columns form a group."""
MAP_COLUMNS = ["order", "heat"]
"""The columns that a map is drawn from."""
ROWS_PER_BATCH = 256


class MapFolder(NamedTuple):
    """The folder of a group's maps.

    Attributes:
        name: The name of the directory or Zarr group, without an extension.
        objective: The objective of the maps, or None if all objectives have the same maps.
    """

    name: str
    objective: str | None


def assign_folders(
    run: RunDir,
    stored_settings: Sequence[StoredSettings],
    groups: Sequence[GroupKey],
    *,
    split_by_metric: bool,
    split_by_objective: bool,
) -> list[MapFolder]:
    """Return the folder of each group of rows. A shared folder is named after its first group.

    With `split_by_metric`, groups with the same order get separate folders if their metric, curve
    masking or objective differs. With `split_by_objective`, only their objective does that.
    """
    map_ids = [get_map_id(group, split_by_metric) for group in groups]
    first_groups: dict[str, GroupKey] = {}
    objectives = defaultdict[str, set[str]](set)
    for map_id, group in zip(map_ids, groups, strict=True):
        first_groups.setdefault(map_id, group)
        objectives[map_id].add(group["objective"])
    with_several_objectives = {map_id for map_id in objectives if len(objectives[map_id]) > 1}
    shared_by_objectives: set[str] = set()
    if with_several_objectives and not (split_by_metric or split_by_objective):
        shared_by_objectives = _find_shared_maps(run, groups, with_several_objectives)

    ignored_labels = {} if split_by_metric else {"judge": None, "curve_masking": None}
    named_groups = [
        {**first_groups[map_id], **ignored_labels} for map_id in dict.fromkeys(reversed(map_ids))
    ]
    names = build_group_names(named_groups, stored_settings)
    folders = []
    for map_id, group in zip(map_ids, groups, strict=True):
        title = names[first_groups[map_id]["fingerprint"]].title
        name = "+".join(map(escape_name, title.split(", ")))
        if map_id in shared_by_objectives:
            folders.append(MapFolder(name, None))
        elif map_id in with_several_objectives:
            folders.append(MapFolder(f"{name}.{group['objective']}", group["objective"]))
        else:
            folders.append(MapFolder(name, group["objective"]))
    return folders


def get_map_id(group: GroupKey, split_by_metric: bool) -> str:
    """Return the fingerprint that all rows with the same map have in common.

    This is normally the fingerprint of the order. An order from another model is not shared with
    that model's rows, because that model may have seen images of another size.
    """
    if split_by_metric or group["order_model"] is not None:
        return group["fingerprint"]
    return group["order_fingerprint"] or group["fingerprint"]


def _find_shared_maps(run: RunDir, groups: Sequence[GroupKey], candidates: set[str]) -> set[str]:
    """Return the candidate map IDs whose objectives have the same map for every image."""
    all_map_ids = {group["fingerprint"]: get_map_id(group, False) for group in groups}
    map_ids = {
        fingerprint: map_id for fingerprint, map_id in all_map_ids.items() if map_id in candidates
    }
    equal: set[str] = set()
    different: set[str] = set()
    results = run.map_part_paths(lambda path: _compare_objectives(run, path, map_ids))
    for equal_in_part, different_in_part in results:
        equal |= equal_in_part
        different |= different_in_part
    return equal - different


def _compare_objectives(
    run: RunDir, path: str, map_ids: Mapping[str, str]
) -> tuple[set[str], set[str]]:
    """Return the map IDs whose objectives agree on an image of a file, and those that differ.

    An ID can be in both sets, for different images. Images with a successful row for only one
    objective do not count.
    """
    equal: set[str] = set()
    different: set[str] = set()
    rows = _iter_successful_rows(run, posixpath.basename(path), list(map_ids))
    for _, image_rows in groupby(rows, lambda row: (row["shard"], row["key"])):
        maps = defaultdict[str, dict[str, list[list[int] | bytes | None]]](dict)
        for row in image_rows:
            map_id = map_ids[row["fingerprint"]]
            maps[map_id][row["objective"]] = [row[column] for column in MAP_COLUMNS]
        for map_id, maps_by_objective in maps.items():
            first_map, *other_maps = maps_by_objective.values()
            if any(other_map != first_map for other_map in other_maps):
                different.add(map_id)
            elif other_maps:
                equal.add(map_id)
    return equal, different


def _iter_successful_rows(
    run: RunDir, part_name: str, fingerprints: list[str]
) -> Iterator[GalleryRow]:
    """Yield the successful rows of a result file that have one of the fingerprints."""
    columns = ["shard", "key", "fingerprint", "objective", "status", "method_order", *MAP_COLUMNS]
    value_set = pa.array(fingerprints)
    for table in run.iter_part_batches(part_name, columns, ROWS_PER_BATCH):
        has_fingerprint = pc.is_in(table["fingerprint"], value_set=value_set)
        is_ok = pc.equal(table["status"], "ok")
        yield from restore_method_orders(table).filter(pc.and_(has_fingerprint, is_ok)).to_pylist()
