"""Remove duplicate rows, merge small parts into large ones, and unite the parts of several metrics.

The caller must hold the lock of the run directory. `rewrite` makes each step safe to interrupt.
"""

import json
import posixpath
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from . import parts
from .directory import RunDir
from .footers import split_footer
from .provenance import find_owners, list_fingerprints
from .rewrite import recover_rewrite, remove_rows_from_part, replace_parts


@dataclass(frozen=True)
class PartSizeLimit:
    """The largest size of a merged part, in rows and in bytes before compression."""

    rows: int
    bytes: int = 128 * 2**20

    def allows(self, n_rows: int, n_bytes: int) -> bool:
        """Check whether a part (a Parquet file of rows) of a certain size is within the limit."""
        return n_rows <= self.rows and n_bytes <= self.bytes


@dataclass(frozen=True)
class PartSummary:
    """The facts about a part that its Parquet footer provides.

    Attributes:
        provenance: The encoded footer.
        first_sample: The shard and key of the first row, as far as the statistics reveal them.
        bytes: The size of the rows before compression.
    """

    name: str
    provenance: bytes
    first_sample: tuple[str, str]
    rows: int
    bytes: int


class _Union(NamedTuple):
    """Parts that become one, with all their fingerprints and the orders of the first."""

    parts: list[PartSummary]
    fingerprints: set[str]
    orders: frozenset[str]


def compact_parts(run: RunDir, limit: PartSizeLimit) -> Iterator[int]:
    """Remove duplicate rows, and then replace the groups of `plan_unions` and `plan_merges`.

    A part is one finished Parquet file, and its provenance is the stored record of the settings and
    versions that produced its rows. The caller must hold the lock of the run directory.

    The work is done while the caller iterates. At most one merged part is held in memory. Each
    rewrite yields the number of parts that it replaced.
    """
    recover_rewrite(run)
    for name, duplicate_R in find_duplicate_rows(run).items():
        remove_rows_from_part(run, name, duplicate_R)
        yield 1
    # Parts of one command have equal images at first, and those of several only after merging.
    for plan in (partial(plan_unions, run), plan_merges, partial(plan_unions, run)):
        summaries = run.map_part_paths(lambda path: read_part_summary(run, path))
        for group in plan(summaries, limit):
            replace_parts(run, [summary.name for summary in group], _read_merged_rows(run, group))
            yield len(group)


def find_duplicate_rows(run: RunDir) -> dict[str, np.ndarray]:
    """Find the redundant copies of rows, within and across the Parquet files of a run.

    Rows are copies if they have the same shard, key, fingerprint and variant. The first successful
    copy, or else the first copy, is not marked.

    Returns:
        For each part that has such rows, by file name, a boolean per row that marks them. The
        result is empty if there are no duplicates.
    """
    columns = [*run.kind.identity_columns, "status"]
    tables = dict(run.map_part_tables(columns, lambda name, table: (name, _compress(table))))
    if not tables:
        return {}
    all_rows = pa.concat_tables(tables.values()).unify_dictionaries()
    is_duplicate = ~parts.mark_preferred_rows(all_rows, run.kind.identity_columns)
    part_ends = np.cumsum([len(table) for table in tables.values()])[:-1]
    masks = zip(tables, np.split(is_duplicate, part_ends), strict=True)
    return {name: duplicate_R for name, duplicate_R in masks if duplicate_R.any()}


def plan_merges(summaries: Sequence[PartSummary], limit: PartSizeLimit) -> list[list[PartSummary]]:
    """Decide which parts (finished Parquet files of rows) are merged with each other.

    Only parts of at most half the limit are merged. Merged parts have the same provenance and are
    neighbours in the order of their first samples.
    """
    small_by_provenance: dict[bytes, list[PartSummary]] = defaultdict(list)
    for summary in sorted(summaries, key=lambda part: (part.first_sample, part.name)):
        if limit.allows(2 * summary.rows, 2 * summary.bytes):
            small_by_provenance[summary.provenance].append(summary)
    groups: list[list[PartSummary]] = []
    for small_parts in small_by_provenance.values():
        groups.append([])
        for summary in small_parts:
            extended = [*groups[-1], summary]
            n_rows = sum(part.rows for part in extended)
            n_bytes = sum(part.bytes for part in extended)
            if not limit.allows(n_rows, n_bytes):
                groups.append([])
            groups[-1].append(summary)
    return [group for group in groups if len(group) > 1]


def plan_unions(
    run: RunDir, summaries: Sequence[PartSummary], limit: PartSizeLimit
) -> list[list[PartSummary]]:
    """Find the parts in which different metrics have scored the same orders of the same images.

    Each group becomes one part, which stores their heatmaps once. A user's method stays apart.
    """
    if "order_fingerprint" not in run.kind.schema.names:
        return []

    def identify_orders(name: str, rows: pa.Table) -> tuple[int, frozenset[str]]:
        images, _ = parts.find_distinct_rows(rows, ["shard", "key"])
        orders = rows["order_fingerprint"].drop_null().unique().to_pylist()
        return hash(frozenset(images)), frozenset(orders)

    columns, names = ["shard", "key", "order_fingerprint"], [x.name for x in summaries]
    contents = run.map_part_tables(columns, identify_orders, names)
    unions_by_images: dict[object, list[_Union]] = defaultdict(list)
    for summary, (images, orders) in zip(summaries, contents, strict=True):
        owners = find_owners(split_footer(json.loads(summary.provenance)))
        unions = unions_by_images[images, frozenset(owners.values())]
        for union in unions:
            extended = [*union.parts, summary]
            fits = limit.allows(sum(x.rows for x in extended), sum(x.bytes for x in extended))
            if fits and union.orders & orders and union.fingerprints.isdisjoint(owners):
                union.parts.append(summary)
                union.fingerprints.update(owners)
                break
        else:
            unions.append(_Union([summary], set(owners), orders))
    return [x.parts for unions in unions_by_images.values() for x in unions if len(x.parts) > 1]


def read_part_summary(run: RunDir, path: str) -> PartSummary:
    """Summarise a part (a finished Parquet file of rows) from its footer."""
    with parts.open_part(run.fs, path) as parquet:
        provenance, footer = parts.read_footer(parquet.schema_arrow), parquet.metadata
    row_groups = [footer.row_group(i) for i in range(footer.num_row_groups)]
    # Parts are sorted, so the first row group holds the smallest shard and key.
    columns = [group.column(i) for group in row_groups[:1] for i in range(group.num_columns)]
    minima = {x.path_in_schema: str(x.statistics.min) for x in columns if x.statistics is not None}
    return PartSummary(
        name=posixpath.basename(path),
        provenance=provenance,
        first_sample=(minima.get("shard", ""), minima.get("key", "")),
        rows=footer.num_rows,
        bytes=sum(row_group.total_byte_size for row_group in row_groups),
    )


def _compress(table: pa.Table) -> pa.Table:
    """Dictionary-encode every column, so that the identities of a whole run fit in memory."""
    arrays = [column.combine_chunks().dictionary_encode() for column in table.columns]
    return pa.table([pa.chunked_array([array]) for array in arrays], table.column_names)


def _read_merged_rows(run: RunDir, group: Sequence[PartSummary]) -> pa.Table:
    """Read parts into one sorted table that carries all their provenances."""
    paths = [run.get_part_path(summary.name) for summary in group]
    tables = [(path, run.read_part(path)) for path in paths]
    merged = parts.merge_tables(tables, run.kind.schema).sort_by(parts.IMAGE_SORT_KEYS)
    footers = map(json.loads, dict.fromkeys(summary.provenance for summary in group))
    provenances = [provenance for footer in footers for provenance in split_footer(footer)]
    # A fixed order lets the unions of the same metrics be merged with each other.
    provenances.sort(key=lambda provenance: sorted(list_fingerprints(provenance)))
    return parts.set_provenances(merged.replace_schema_metadata(None), provenances)
