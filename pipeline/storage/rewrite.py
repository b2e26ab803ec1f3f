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
from pipeline.storage.directory import IMAGE_SORT_KEYS, RunDir, get_part_prefix
from pipeline.system.retry import call_with_retries

REWRITE_PLAN_FILE = "rewrite.json"


def discard_rows(run: RunDir, drop: Callable[[pa.Table], np.ndarray]) -> int:
    """Remove rows from parts; returns how many.

    `drop` is given, part by part, a table of the kind's identity, `status` and, where the kind has
    it, `content`, null in older parts; it returns a bool for each row. Several threads call it.
    """
    recover_rewrite(run)
    optional = [name for name in ("content",) if name in run.kind.schema.names]
    columns = [*run.kind.identity_columns, "status", *optional]
    found = run.map_part_tables(columns, lambda name, table: (name, np.asarray(drop(table), bool)))
    for name, drop_R in found:
        if drop_R.any():
            remove_rows_from_part(run, name, drop_R)
    return sum(int(drop_R.sum()) for _, drop_R in found)


def supersede_fingerprints(run: RunDir, prints: Mapping[str, str]) -> int:
    """Remove the rows of some fingerprints, given with those that stand in their place, which is
    what parts say then of how they were made; returns how many."""
    recover_rewrite(run)
    names, removed, old = run.list_parts(), 0, pa.array(list(prints), pa.string())
    for name, made in zip(names, run.map_part_paths(run.read_part_metadata, names), strict=True):
        before = made.get("fingerprints", {})
        now = {method: prints.get(print_, print_) for method, print_ in before.items()}
        if now == before:
            continue
        table = run.read_part(run.path(run.kind.folder, name))
        left = table.filter(pc.invert(pc.is_in(table["fingerprint"], value_set=old)))
        removed += len(table) - len(left)
        said = parts.encode_metadata(made | {"fingerprints": now})
        kept = {**(table.schema.metadata or {}), parts.METADATA_KEY: said}
        replace_parts(run, [name], left.replace_schema_metadata(kept) if len(left) else None)
    return removed


def remove_rows_from_part(run: RunDir, name: str, drop_R: np.ndarray) -> None:
    """Remove rows of one part; one that loses all of them goes."""
    if drop_R.all():
        replace_parts(run, [name], None)
    else:
        table = run.read_part(run.path(run.kind.folder, name))
        replace_parts(run, [name], table.filter(pa.array(~drop_R)))


def replace_parts(run: RunDir, old: Sequence[str], rows: pa.Table | None) -> None:
    """Put one part of these rows, which keeps their metadata, or none in the place of others."""
    # a name that no other part ever has
    new = [] if rows is None else [f"{get_part_prefix(rows)}-{uuid.uuid4().hex[:24]}.parquet"]
    plan = json.dumps({"old": list(old), "new": new}, indent=1).encode()
    call_with_retries(
        lambda: run.write(run.path("staging", run.kind.folder, REWRITE_PLAN_FILE), plan)
    )
    if rows is not None:
        part = parts.serialize_table(rows)
        call_with_retries(lambda: run.write(run.path(run.kind.folder, *new), part))
    recover_rewrite(run)


def recover_rewrite(run: RunDir) -> None:
    """Finish a rewrite whose new part is there, forget one whose is not; else do nothing."""
    path = run.path("staging", run.kind.folder, REWRITE_PLAN_FILE)
    try:
        plan = json.loads(call_with_retries(lambda: run.fs.cat_file(path)))  # type: ignore[arg-type]
        old, new = plan["old"], plan["new"]
        if not all(posixpath.basename(name) == name for name in [*old, *new]):
            raise ValueError("a name is no plain one")
    except FileNotFoundError:
        return
    except (ValueError, TypeError, KeyError) as error:
        raise UsageError(f"{path} is no plan of a rewrite ({error}); remove it") from None
    if {*run.list_names(run.kind.folder)}.issuperset(new):
        for name in old:
            run.remove(run.path(run.kind.folder, name))
    run.remove(path)


@dataclass(frozen=True)
class PartSizeLimit:
    """How large a part may be: rows, and bytes of these before compression."""

    rows: int
    bytes: int = 128 * 2**20

    def holds(self, rows: int, n_bytes: int) -> bool:
        """Whether a part of so many is within it."""
        return rows <= self.rows and n_bytes <= self.bytes


@dataclass(frozen=True)
class PartSummary:
    """A part as its footer has it; `first`: its first shard and key."""

    name: str
    made: bytes
    first: tuple[str, str]
    rows: int
    bytes: int


def find_duplicate_rows(run: RunDir) -> dict[str, np.ndarray]:
    """Rows that another part, or the same, holds too, as a bool for each of those parts' rows."""
    columns = [*run.kind.identity_columns, "status"]

    def coded(name: str, table: pa.Table) -> tuple[str, pa.Table]:
        arrays = [column.combine_chunks().dictionary_encode() for column in table.columns]
        return name, pa.table([pa.chunked_array([a]) for a in arrays], columns)

    found = run.map_part_tables(columns, coded)
    if not found:
        return {}
    every = pa.concat_tables([table for _, table in found]).unify_dictionaries()
    extra_R = ~parts.mark_preferred_rows(every, run.kind.identity_columns)
    ends = np.cumsum([len(table) for _, table in found])[:-1]
    each = zip((name for name, _ in found), np.split(extra_R, ends), strict=True)
    return {name: extra for name, extra in each if extra.any()}


def compact_parts(run: RunDir, size: PartSizeLimit) -> Iterator[int]:
    """Drop rows that lie there twice, then merge small parts that were made the same way.

    Yields after each rewrite the parts that it has read. Holds one part of `size` in memory.
    """
    recover_rewrite(run)
    for name, extra_R in find_duplicate_rows(run).items():
        remove_rows_from_part(run, name, extra_R)
        yield 1
    for extents in plan_merges(run.map_part_paths(lambda path: read_part_summary(run, path)), size):
        paths = [run.path(run.kind.folder, e.name) for e in extents]
        tables = [(path, run.read_part(path)) for path in paths]
        merged = parts.merge_tables(tables, run.kind.schema).sort_by(IMAGE_SORT_KEYS)
        merged = merged.replace_schema_metadata({parts.METADATA_KEY: extents[0].made})
        del tables
        replace_parts(run, [e.name for e in extents], merged)
        yield len(extents)


def plan_merges(extents: Sequence[PartSummary], size: PartSizeLimit) -> list[list[PartSummary]]:
    """Which parts become one: neighbours, made the same way, each at most half of `size`."""
    ways: dict[bytes, list[PartSummary]] = defaultdict(list)
    for one in sorted(extents, key=lambda e: (e.first, e.name)):
        if size.holds(2 * one.rows, 2 * one.bytes):
            ways[one.made].append(one)
    groups: list[list[PartSummary]] = []
    for small in ways.values():
        groups.append([])
        for one in small:
            full = [*groups[-1], one]
            if not size.holds(sum(e.rows for e in full), sum(e.bytes for e in full)):
                groups.append([])
            groups[-1].append(one)
    return [group for group in groups if len(group) > 1]


def read_part_summary(run: RunDir, path: str) -> PartSummary:
    """What a part's footer says of it."""
    with parts.open_part(run.fs, path) as (_, footer):
        schema, meta = footer.schema_arrow, footer.metadata
    if run.kind.detect_legacy_format(schema) is not None:
        schema = run.read_part(path, []).schema
    groups = [meta.row_group(i) for i in range(meta.num_row_groups)]
    columns = [group.column(i) for group in groups[:1] for i in range(group.num_columns)]
    # the least values, as far as statistics say; the first group's, in sorted parts
    least = {c.path_in_schema: str(c.statistics.min) for c in columns if c.statistics is not None}
    return PartSummary(
        name=path.rpartition("/")[2],
        made=schema.metadata[parts.METADATA_KEY],
        first=(least.get("shard", ""), least.get("key", "")),
        rows=meta.num_rows,
        bytes=sum(group.total_byte_size for group in groups),
    )
