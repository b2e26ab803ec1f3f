"""Parts replaced by others so that no row is ever lost, whenever a process dies: without some
rows, or few large ones for many small.

    <out>/staging/<kind>/rewrite.json    {"old": [parts], "new": [part]}, while one is under way

The plan is written, then the new part, in one piece, then the old parts are removed, then the plan.
Whoever finds a plan knows by the new part what is left to do. In between readers see the same rows
twice, and count them once. Only under the run directory's lock.
"""

import json
import posixpath
import uuid
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from pipeline.errors import UsageError
from pipeline.storage import parts
from pipeline.storage.directory import BY_IMAGE, RunDir, beginning
from pipeline.system.failures import retried

PLAN = "rewrite.json"


def discard(run: RunDir, drop: Callable[[pa.Table], np.ndarray]) -> int:
    """Remove rows from parts; returns how many.

    `drop` is given, part by part, a table of the kind's identity, `status` and, where the kind has
    it, `content`, null in older parts; it returns a bool for each row. Several threads call it.
    """
    recover(run)
    optional = [name for name in ("content",) if name in run.kind.schema.names]
    columns = [*run.kind.identity, "status", *optional]
    found = run.each(columns, lambda name, table: (name, np.asarray(drop(table), bool)))
    for name, drop_R in found:
        if drop_R.any():
            without(run, name, drop_R)
    return sum(int(drop_R.sum()) for _, drop_R in found)


def supersede(run: RunDir, prints: Mapping[str, str]) -> int:
    """Remove the rows of some fingerprints, given with those that stand in their place, which is
    what parts say then of how they were made; returns how many."""
    recover(run)
    names, removed, old = run.sealed(), 0, pa.array(list(prints), pa.string())
    for name, made in zip(names, run.look(run.made, names), strict=True):
        before = made.get("fingerprints", {})
        now = {method: prints.get(print_, print_) for method, print_ in before.items()}
        if now == before:
            continue
        table = run.table(run.path(run.kind.folder, name))
        left = table.filter(pc.invert(pc.is_in(table["fingerprint"], value_set=old)))
        removed += len(table) - len(left)
        said = parts.encoded(made | {"fingerprints": now})
        kept = {**(table.schema.metadata or {}), parts.METADATA_KEY: said}
        replace(run, [name], left.replace_schema_metadata(kept) if len(left) else None)
    return removed


def without(run: RunDir, name: str, drop_R: np.ndarray) -> None:
    """Remove rows of one part; one that loses all of them goes."""
    if drop_R.all():
        replace(run, [name], None)
    else:
        table = run.table(run.path(run.kind.folder, name))
        replace(run, [name], table.filter(pa.array(~drop_R)))


def replace(run: RunDir, old: Sequence[str], rows: pa.Table | None) -> None:
    """Put one part of these rows, which keeps their metadata, or none in the place of others."""
    # a name that no other part ever has
    new = [] if rows is None else [f"{beginning(rows)}-{uuid.uuid4().hex[:24]}.parquet"]
    plan = json.dumps({"old": list(old), "new": new}, indent=1).encode()
    retried(lambda: run.write(run.path("staging", run.kind.folder, PLAN), plan))
    if rows is not None:
        part = parts.to_bytes(rows)
        retried(lambda: run.write(run.path(run.kind.folder, *new), part))
    recover(run)


def recover(run: RunDir) -> None:
    """Finish a rewrite whose new part is there, forget one whose is not; else do nothing."""
    path = run.path("staging", run.kind.folder, PLAN)
    try:
        plan = json.loads(retried(lambda: run.fs.cat_file(path)))  # type: ignore[arg-type]
        old, new = plan["old"], plan["new"]
        if not all(posixpath.basename(name) == name for name in [*old, *new]):
            raise ValueError("a name is no plain one")
    except FileNotFoundError:
        return
    except (ValueError, TypeError, KeyError) as error:
        raise UsageError(f"{path} is no plan of a rewrite ({error}); remove it") from None
    if {*run.names(run.kind.folder)}.issuperset(new):
        for name in old:
            run.remove(run.path(run.kind.folder, name))
    run.remove(path)


@dataclass(frozen=True)
class Size:
    """How large a part may be: rows, and bytes of these before compression."""

    rows: int
    bytes: int = 128 * 2**20

    def holds(self, rows: int, n_bytes: int) -> bool:
        """Whether a part of so many is within it."""
        return rows <= self.rows and n_bytes <= self.bytes


@dataclass(frozen=True)
class Extent:
    """A part as its footer has it; `first`: its first shard and key."""

    name: str
    made: bytes
    first: tuple[str, str]
    rows: int
    bytes: int


def surplus(run: RunDir) -> dict[str, np.ndarray]:
    """Rows that another part, or the same, holds too, as a bool for each of those parts' rows."""
    columns = [*run.kind.identity, "status"]

    def coded(name: str, table: pa.Table) -> tuple[str, pa.Table]:
        arrays = [column.combine_chunks().dictionary_encode() for column in table.columns]
        return name, pa.table([pa.chunked_array([a]) for a in arrays], columns)

    found = run.each(columns, coded)
    if not found:
        return {}
    every = pa.concat_tables([table for _, table in found]).unify_dictionaries()
    extra_R = ~parts.firsts(every, run.kind.identity)
    ends = np.cumsum([len(table) for _, table in found])[:-1]
    each = zip((name for name, _ in found), np.split(extra_R, ends), strict=True)
    return {name: extra for name, extra in each if extra.any()}


def compact(run: RunDir, size: Size) -> Iterator[int]:
    """Drop rows that lie there twice, then merge small parts that were made the same way.

    Yields after each rewrite the parts that it has read. Holds one part of `size` in memory.
    """
    recover(run)
    for name, extra_R in surplus(run).items():
        without(run, name, extra_R)
        yield 1
    for extents in merges(run.look(lambda path: extent(run, path)), size):
        paths = [run.path(run.kind.folder, e.name) for e in extents]
        tables = [(path, run.table(path)) for path in paths]
        merged = parts.fitted(tables, run.kind.schema).sort_by(BY_IMAGE)
        merged = merged.replace_schema_metadata({parts.METADATA_KEY: extents[0].made})
        del tables
        replace(run, [e.name for e in extents], merged)
        yield len(extents)


def merges(extents: Sequence[Extent], size: Size) -> list[list[Extent]]:
    """Which parts become one: neighbours, made the same way, each at most half of `size`."""
    ways: dict[bytes, list[Extent]] = defaultdict(list)
    for one in sorted(extents, key=lambda e: (e.first, e.name)):
        if size.holds(2 * one.rows, 2 * one.bytes):
            ways[one.made].append(one)
    groups: list[list[Extent]] = []
    for small in ways.values():
        groups.append([])
        for one in small:
            full = [*groups[-1], one]
            if not size.holds(sum(e.rows for e in full), sum(e.bytes for e in full)):
                groups.append([])
            groups[-1].append(one)
    return [group for group in groups if len(group) > 1]


def extent(run: RunDir, path: str) -> Extent:
    """What a part's footer says of it."""
    with parts.opened(run.fs, path) as (_, footer):
        schema, meta = footer.schema_arrow, footer.metadata
    if run.kind.earlier(schema) is not None:
        schema = run.table(path, []).schema
    groups = [meta.row_group(i) for i in range(meta.num_row_groups)]
    columns = [group.column(i) for group in groups[:1] for i in range(group.num_columns)]
    # the least values, as far as statistics say; the first group's, in sorted parts
    least = {c.path_in_schema: str(c.statistics.min) for c in columns if c.statistics is not None}
    return Extent(
        name=path.rpartition("/")[2],
        made=schema.metadata[parts.METADATA_KEY],
        first=(least.get("shard", ""), least.get("key", "")),
        rows=meta.num_rows,
        bytes=sum(group.total_byte_size for group in groups),
    )
