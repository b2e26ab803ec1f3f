"""Which rows of a run become maps: one for each image and folder, of which each method has one and,
where they differ, each objective."""

import posixpath
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from pipeline.components import suggest_names
from pipeline.errors import RunError, UsageError
from pipeline.export.index import escape_name
from pipeline.storage import RunDir
from pipeline.storage.parts import dictionary_encode
from pipeline.studies.titles import LABEL_HEADINGS, build_group_names

LABELS = ["method", *LABEL_HEADINGS, "weights", "objective", "fingerprint", "order_fingerprint"]
"""Columns that tell groups of rows apart."""
MAP = ["order", "heat"]
"""Columns that a map is made of."""
ROWS_AT_ONCE = 64
MAPS_AT_ONCE = 256
Labels = Mapping[str, Any]


class MapFolder(NamedTuple):
    """Its name, and the objective of its maps, None where they serve all."""

    name: str
    objective: str | None


def assign_folders(
    run: RunDir, provenance: Sequence[Labels], groups: Sequence[Labels], *, judged: bool
) -> list[MapFolder]:
    """The folder of each group of rows, given by its LABELS; `provenance`: the run's metadata.

    Rows that judge one order differently share a map, unless it shows how orders were `judged`.
    """
    of = [_address(group, judged) for group in groups]
    first, objectives = dict(reversed([*zip(of, groups, strict=True)])), defaultdict(set)
    for address, group in zip(of, groups, strict=True):
        objectives[address].add(group["objective"])
    several = {address for address, found in objectives.items() if len(found) > 1}
    same = set() if judged or not several else _serving_all(run, groups, several)
    unsaid = {} if judged else {"judge": None, "curve_masking": None}
    titles = build_group_names([{**group, **unsaid} for group in first.values()], provenance)
    found = []
    for address, group in zip(of, groups, strict=True):
        title, objective = titles[first[address]["fingerprint"]].title, group["objective"]
        name = "+".join(map(escape_name, title.split(", ")))
        name += f".{objective}" if address in several - same else ""
        found.append(MapFolder(name, None if address in same else objective))
    return found


def _address(group: Labels, judged: bool) -> str:
    """What all rows of one map have in common: their order, unless it was lent by another model,
    which may have seen images of another size."""
    own = judged or group["order_model"] is not None
    return (None if own else group["order_fingerprint"]) or group["fingerprint"]


def _serving_all(run: RunDir, groups: Sequence[Labels], several: Collection[str]) -> set[str]:
    """Which addresses have the same map for all objectives, whatever the image."""
    of = {group["fingerprint"]: _address(group, False) for group in groups}
    mine = pa.array([print_ for print_, address in of.items() if address in several])

    def rows(part: str) -> Iterator[dict[str, Any]]:
        columns = ["shard", "key", "fingerprint", "objective", "status", *MAP]
        for table in run.iter_part_batches(part, columns, MAPS_AT_ONCE):
            wanted = pc.and_(
                pc.is_in(table["fingerprint"], value_set=mine), pc.equal(table["status"], "ok")
            )
            yield from table.filter(wanted).to_pylist()

    def of_part(path: str) -> tuple[set[str], set[str]]:
        same, apart = set[str](), set[str]()
        for _, image in groupby(rows(posixpath.basename(path)), lambda r: (r["shard"], r["key"])):
            maps = defaultdict[str, dict[str, Any]](dict)
            for row in image:
                maps[of[row["fingerprint"]]][row["objective"]] = [row[column] for column in MAP]
            for address, (one, *others) in ((a, [*m.values()]) for a, m in maps.items()):
                if others:
                    (same if all(other == one for other in others) else apart).add(address)
        return same, apart

    found = run.map_part_paths(of_part)
    return {a for same, _ in found for a in same} - {a for _, apart in found for a in apart}


Row = dict[str, Any]


@dataclass(frozen=True, kw_only=True)
class RowSelection:
    """`rows`: for each part a bool for each of its rows, failed ones too where there is no other;
    `folders`, by fingerprint and objective; `maps`: how many there are; `failed`: how many there
    are not."""

    run: RunDir
    rows: Mapping[str, np.ndarray]
    folders: Mapping[tuple[str, str], MapFolder]
    maps: int
    failed: int

    def images(self, columns: Sequence[str]) -> Iterator[list[Row]]:
        """These columns of the rows, an image's at a time, with their `folder`; `objective` is None
        where a map serves all. Raises RunError where a part is there no more."""
        for part, chosen_R in self.rows.items():
            begin = 0
            try:
                for table in self.run.iter_part_batches(part, columns, ROWS_AT_ONCE):
                    mine = pa.array(chosen_R[begin : begin + len(table)])
                    begin += len(table)
                    records = map(self._placed, table.filter(mine).to_pylist())
                    for _, image in groupby(records, lambda row: (row["shard"], row["key"])):
                        yield list(image)
            except FileNotFoundError:
                said = f"out={self.run.out}: {part} was rewritten meanwhile; run the command again"
                raise RunError(said) from None

    def _placed(self, row: Row) -> Row:
        name, objective = self.folders[row["fingerprint"], row["objective"]]
        return row | {"folder": name, "objective": objective}


class _Part(NamedTuple):
    """A part's rows: each one's group, of which `groups` holds the LABELS, its image's hash, and
    whether it is good."""

    name: str
    groups: list[Row]
    group_R: np.ndarray
    image_R: np.ndarray
    ok_R: np.ndarray


def select_rows(
    run: RunDir, provenance: Sequence[Row], only: Sequence[str] = (), *, judged: bool = False
) -> RowSelection:
    """Look through a run for rows of the methods `only`, all where empty; others as `folders` has
    them. A few bytes a row are held. Raises UsageError for a method that the run lacks."""
    parts = run.map_part_tables([*LABELS, "shard", "key", "status"], _looked_at)
    known = {group["method"] for part in parts for group in part.groups}
    if not known:
        raise UsageError(f"out={run.out}: no rows there; run {run.kind.job} first")
    for method in only:
        if method not in known:
            said = suggest_names(method, sorted(known))
            raise UsageError(f"only: the run has no rows of {method}; {said}")
    groups, group_R = _groups(parts)
    found = assign_folders(run, provenance, groups, judged=judged)
    wanted = {f.name for f, g in zip(found, groups, strict=True) if not only or g["method"] in only}
    names = {name: number for number, name in enumerate(dict.fromkeys(f.name for f in found))}
    folder_G = np.array([names[f.name] if f.name in wanted else -1 for f in found])
    image_R = np.concatenate([part.image_R for part in parts])
    ok_R = np.concatenate([part.ok_R for part in parts])
    first_R = _firsts(folder_G[group_R], image_R, ~ok_R, group_R) & (folder_G[group_R] >= 0)
    ends = np.cumsum([len(part.ok_R) for part in parts])[:-1]
    rows = zip(parts, np.split(first_R, ends), strict=True)
    return RowSelection(
        run=run,
        rows={part.name: chosen_R for part, chosen_R in rows if chosen_R.any()},
        folders={
            (group["fingerprint"], group["objective"]): folder
            for group, folder in zip(groups, found, strict=True)
        },
        maps=int((first_R & ok_R).sum()),
        failed=int((first_R & ~ok_R).sum()),
    )


def _looked_at(name: str, table: pa.Table) -> _Part:
    code_R = np.zeros(len(table), np.int64)
    for column in LABELS:
        values, place_R = dictionary_encode(table[column])
        _, code_R = np.unique(code_R * (len(values) + 1) + place_R, return_inverse=True)
    _, first, group_R = np.unique(code_R, return_index=True, return_inverse=True)
    places = zip(table["shard"].to_pylist(), table["key"].to_pylist(), strict=True)
    image_R = np.fromiter(map(hash, places), np.int64, len(table))
    ok_R = np.asarray(pc.fill_null(pc.equal(table["status"], "ok"), False))
    groups = table.select(LABELS).take(pa.array(first)).to_pylist()
    return _Part(name, groups, group_R.astype(np.int32), image_R, ok_R)


def _groups(parts: Sequence[_Part]) -> tuple[list[Row], np.ndarray]:
    """The groups of all parts, preferred ones first, and which of them each row is of."""
    groups = [dict(one) for one in {tuple(g.items()): None for p in parts for g in p.groups}]
    groups.sort(
        key=lambda group: (  # of several that give one map, one judged as it was searched counts
            group["curve_masking"] != group["masking"],
            group["objective"] != "insertion",
            group["fingerprint"],
        )
    )
    place = {tuple(group.items()): number for number, group in enumerate(groups)}
    of_parts = [np.array([place[tuple(g.items())] for g in p.groups], int) for p in parts]
    rows = [of[part.group_R] for of, part in zip(of_parts, parts, strict=True)]
    return groups, np.concatenate(rows)


def _firsts(*keys_R: np.ndarray) -> np.ndarray:
    """Whether each row is the first, by all keys, of those that share the first two."""
    order = np.lexsort(keys_R[::-1])
    folder, image = keys_R[0][order], keys_R[1][order]
    found = np.zeros(len(order), bool)
    found[order] = np.r_[True, (folder[1:] != folder[:-1]) | (image[1:] != image[:-1])]
    return found
