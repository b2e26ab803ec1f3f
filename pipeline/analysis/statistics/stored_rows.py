"""An in-memory index of the rows of a run, which takes a few bytes per row.

The index holds only the columns that identify and describe a row. Large columns, such as curves,
are streamed from the Parquet files when they are needed (`StoredRows.read_batches`).
"""

import logging
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from operator import itemgetter

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...core.storage import RunDir, parts
from ...errors import UsageError
from .groups import IMAGE_COLUMNS, LABEL_COLUMNS

logger = logging.getLogger(__name__)

RESULT_COLUMNS = ("label", "prediction", "target", "measure", "counts")
"""The small result columns that the index holds."""
ROWS_PER_BATCH = 16384


@dataclass(frozen=True, kw_only=True)
class StoredRows:
    """The N rows of a run, without duplicates and sorted by image.

    Attributes:
        run: The run directory.
        rows: The identifying columns, the labels, the status and `RESULT_COLUMNS`. Strings are
            dictionary-encoded.
        image_N: The number of each row's image. Images are numbered from 0 in sorted order.
        row_indices_by_part: For each Parquet file, the index in `rows` of each of the file's rows.
            It is -1 for a row that is a duplicate or was filtered out.
    """

    run: RunDir
    rows: pa.Table
    image_N: np.ndarray
    row_indices_by_part: Mapping[str, np.ndarray]

    @classmethod
    def read(cls, run: RunDir) -> "StoredRows":
        """Read the index of a run's rows, or raise a `UsageError` if there are none.

        A row that was stored twice is included once, with a warning.
        """
        kind = run.kind
        wanted = (*IMAGE_COLUMNS, *kind.identity_columns, "status", *LABEL_COLUMNS, *RESULT_COLUMNS)
        columns = [name for name in dict.fromkeys(wanted) if name in kind.schema.names]
        tables = dict(run.map_part_tables(columns, _encode_strings))
        if not tables:
            raise UsageError(
                f"out={run.out}: This directory has no {kind.folder}. Run `{kind.job}` first."
            )
        all_rows = pa.concat_tables(list(tables.values())).unify_dictionaries()
        is_preferred = parts.mark_preferred_rows(all_rows, kind.identity_columns)
        if n_duplicates := int((~is_preferred).sum()):
            logger.warning(
                "out=%s: %d rows occur twice. Each of them is counted once.", run.out, n_duplicates
            )

        sort_keys = [_rank_strings(all_rows[name]) for name in IMAGE_COLUMNS]
        order = np.lexsort(sort_keys[::-1])
        order = order[is_preferred[order]]
        key_changes = [np.diff(sort_key[order], prepend=-1) != 0 for sort_key in sort_keys]
        image_N = np.logical_or.reduce(key_changes).cumsum() - 1

        row_indices = np.full(len(all_rows), -1)
        row_indices[order] = np.arange(len(order))
        part_starts = np.cumsum([len(table) for table in tables.values()])[:-1]
        return cls(
            run=run,
            rows=all_rows.take(pa.array(order)),
            image_N=image_N,
            row_indices_by_part=dict(zip(tables, np.split(row_indices, part_starts), strict=True)),
        )

    def __len__(self) -> int:
        return len(self.rows)

    @cached_property
    def ok_N(self) -> np.ndarray:
        """Whether each row has the status `ok`."""
        is_ok = pc.equal(self.rows["status"].cast(pa.string()), "ok")
        return np.asarray(pc.fill_null(is_ok, False))

    @cached_property
    def correct_N(self) -> np.ndarray:
        """For each row, 1 if the prediction equals the label, 0 if not, and -1 without a label."""
        is_correct = pc.equal(self.rows["prediction"], self.rows["label"])
        return np.asarray(pc.fill_null(is_correct.cast(pa.int8()), -1))

    def select(self, mask_N: np.ndarray) -> "StoredRows":
        """Keep the marked rows. They are renumbered, but the images keep their numbers."""
        new_index_N = np.where(mask_N, mask_N.cumsum() - 1, -1)
        row_indices_by_part = {
            part_name: np.where(indices >= 0, new_index_N[indices], -1)
            for part_name, indices in self.row_indices_by_part.items()
        }
        return replace(
            self,
            rows=self.rows.filter(pa.array(mask_N)),
            image_N=self.image_N[mask_N],
            row_indices_by_part=row_indices_by_part,
        )

    def get_image_names(self, image_numbers: np.ndarray) -> list[tuple[str, ...]]:
        """Return the (dataset, shard, key) of images, given their numbers in `image_N`."""
        known_numbers, first_rows = np.unique(self.image_N, return_index=True)
        row_indices = first_rows[np.searchsorted(known_numbers, image_numbers)]
        names = self.rows.select(list(IMAGE_COLUMNS)).take(pa.array(row_indices))
        return list(zip(*(column.to_pylist() for column in names.columns), strict=True))

    def get_first_images(self, limit: int) -> list[tuple[str, ...]]:
        """List the (dataset, shard, key) of the first images in sorted order."""
        return self.get_image_names(np.unique(self.image_N)[:limit])

    def read_batches(self, columns: Sequence[str]) -> Iterator[tuple[np.ndarray, pa.Table]]:
        """Stream further columns of the indexed rows from the Parquet files.

        Small files are merged into one batch, so that the cost per batch stays negligible.

        Yields:
            The indices in `rows` of a batch of rows, and a table with their columns. The batches
            follow the order of the files, not the order of `rows`.
        """
        pending_indices: list[np.ndarray] = []
        pending_tables: list[pa.Table] = []
        for indices, table in self._read_file_batches(columns):
            pending_indices.append(indices)
            pending_tables.append(table)
            if sum(map(len, pending_indices)) >= ROWS_PER_BATCH:
                yield np.concatenate(pending_indices), pa.concat_tables(pending_tables)
                pending_indices, pending_tables = [], []
        if pending_tables:
            yield np.concatenate(pending_indices), pa.concat_tables(pending_tables)

    def read_full_rows(self, images: Sequence[tuple[str, ...]]) -> pa.Table:
        """Read all columns of the indexed rows of a few images into memory.

        The rows follow the order of `images`. Unknown images are ignored.
        """
        kind = self.run.kind
        all_numbers = np.unique(self.image_N)
        all_names = self.get_image_names(all_numbers)
        number_by_name = dict(zip(all_names, all_numbers.tolist(), strict=True))
        position_by_number = {
            number_by_name[image]: position
            for position, image in enumerate(images)
            if image in number_by_name
        }
        is_wanted_N = np.isin(self.image_N, list(position_by_number))
        wanted = self.rows.filter(pa.array(is_wanted_N))
        identities = zip(*(wanted[name].to_pylist() for name in kind.identity_columns), strict=True)
        positions = [position_by_number[number] for number in self.image_N[is_wanted_N].tolist()]
        position_by_identity = dict(zip(identities, positions, strict=True))

        positions_and_rows = []
        for part_name, indices in self.row_indices_by_part.items():
            numbers = position_by_number.keys() & set(self.image_N[indices[indices >= 0]].tolist())
            if not numbers:
                continue
            _, shards, keys = zip(*(images[position_by_number[x]] for x in numbers), strict=True)
            for row in self.run.read_rows(part_name, shard=list(shards), key=list(keys)):
                identity = tuple(row[name] for name in kind.identity_columns)
                if identity in position_by_identity:
                    positions_and_rows.append((position_by_identity[identity], row))
        rows = [row for _, row in sorted(positions_and_rows, key=itemgetter(0))]
        table = pa.Table.from_pylist(rows, schema=kind.schema)
        return parts.drop_duplicate_rows(table, kind.identity_columns)

    def _read_file_batches(self, columns: Sequence[str]) -> Iterator[tuple[np.ndarray, pa.Table]]:
        """Yield the indexed rows of each batch of each file. Files without any are not opened."""
        for part_name, part_indices in self.row_indices_by_part.items():
            if not (part_indices >= 0).any():
                continue
            start = 0
            for table in self.run.iter_part_batches(part_name, columns, ROWS_PER_BATCH):
                indices = part_indices[start : start + len(table)]
                start += len(table)
                is_indexed = indices >= 0
                if not is_indexed.any():
                    continue
                if not is_indexed.all():
                    table = table.filter(pa.array(is_indexed))
                yield indices[is_indexed], table


def _encode_strings(part_name: str, table: pa.Table) -> tuple[str, pa.Table]:
    """Return the name of a file and its table with dictionary-encoded strings, to save memory."""
    columns = [
        column.dictionary_encode() if pa.types.is_string(column.type) else column
        for column in table.columns
    ]
    return part_name, pa.table(columns, table.column_names)


def _rank_strings(column: pa.ChunkedArray) -> np.ndarray:
    """Return the position of each string among the sorted distinct strings. Nulls come last."""
    values, value_index_N = parts.dictionary_encode(column)
    ranks = np.empty(len(values) + 1, np.int64)
    ranks[np.asarray(pc.sort_indices(values))] = np.arange(len(values))
    ranks[-1] = len(values)
    return ranks[value_index_N]
