"""An in-memory index of the rows of a run, which takes a few bytes per row.

The index holds only the columns that identify and describe a row. Large columns, such as curves,
are streamed from the Parquet files when they are needed (`StoredRows.read_batches`).
"""

import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...core.storage import RunDir, parts
from ...core.storage.selections import SelectionHistory
from ...core.system.allocation import count_usable_cores
from ...core.system.threads import map_ahead
from ...errors import UsageError
from .groups import IMAGE_COLUMNS, LABEL_COLUMNS

logger = logging.getLogger(__name__)

RESULT_COLUMNS = ("label", "prediction", "target", "measure", "counts")
"""The small result columns that the index holds."""
ROWS_PER_BATCH = 16384
MAX_THREADS = 8
"""Each thread holds the wide columns of a file or a batch."""


@dataclass(frozen=True, kw_only=True)
class StoredRows:
    """The N rows of a run, without duplicates and sorted by image.

    Attributes:
        rows: The identifying columns, the status, `RESULT_COLUMNS` and the further columns of
            `read`. Strings are dictionary-encoded.
        image_N: The number of each row's image. Images are numbered from 0 in sorted order.
        row_indices_by_part: For each Parquet file, the index in `rows` of each of the file's rows.
            It is -1 for a row that is a duplicate or was filtered out.
    """

    run: RunDir
    rows: pa.Table
    image_N: np.ndarray
    row_indices_by_part: Mapping[str, np.ndarray]

    @classmethod
    def read(
        cls,
        run: RunDir,
        further_columns: Sequence[str] = LABEL_COLUMNS,
        convert: Callable[[pa.Table], pa.Table] = lambda table: table,
    ) -> StoredRows:
        """Read the index of a run's rows, or raise a `UsageError` if there are none.

        A row that was stored twice is included once, with a warning. `convert` may replace the
        further columns of each file by smaller ones.
        """
        kind = run.kind
        wanted = (
            *IMAGE_COLUMNS,
            *kind.identity_columns,
            "status",
            *further_columns,
            *RESULT_COLUMNS,
        )
        columns = [name for name in dict.fromkeys(wanted) if name in kind.schema.names]
        tables = dict(
            run.map_part_tables(columns, lambda name, rows: (name, _encode_strings(convert(rows))))
        )
        if not tables:
            raise UsageError(
                f"out={run.out}: This directory has no {kind.folder}. Run `{kind.job}` first."
            )
        sizes = {name: len(table) for name, table in tables.items()}
        all_rows = pa.concat_tables([tables.pop(name) for name in sizes])
        all_rows = all_rows.unify_dictionaries().combine_chunks()
        is_preferred = parts.mark_preferred_rows(all_rows, kind.identity_columns)
        if n_duplicates := int((~is_preferred).sum()):
            logger.info(
                "out=%s: %d rows occur twice. Each of them is counted once.", run.out, n_duplicates
            )

        image_numbers = _number_images(all_rows)
        order = image_numbers.argsort(kind="stable")
        order = order[is_preferred[order]]
        image_N = (np.diff(image_numbers[order], prepend=-1) != 0).cumsum() - 1

        row_indices = np.full(len(all_rows), -1)
        row_indices[order] = np.arange(len(order))
        part_starts = np.cumsum(list(sizes.values()))[:-1]
        return cls(
            run=run,
            rows=all_rows.take(pa.array(order)),
            image_N=image_N,
            row_indices_by_part=dict(zip(sizes, np.split(row_indices, part_starts), strict=True)),
        )

    def __len__(self) -> int:
        return len(self.rows)

    @cached_property
    def ok_N(self) -> np.ndarray:
        """Whether each row has the status `ok`."""
        return parts.mark_value(self.rows["status"], "ok")

    @cached_property
    def correct_N(self) -> np.ndarray:
        """For each row, 1 if the prediction equals the label, 0 if not, and -1 without a label."""
        is_correct = pc.equal(self.rows["prediction"], self.rows["label"])
        return np.asarray(pc.fill_null(is_correct.cast(pa.int8()), -1))

    @cached_property
    def first_rows(self) -> np.ndarray:
        """The index of each image's first row."""
        return np.flatnonzero(np.diff(self.image_N, prepend=-1))

    @cached_property
    def selection_history(self) -> SelectionHistory:
        """How the commands behind the rows have chosen their images."""
        return SelectionHistory(self.run)

    def select(self, mask_N: np.ndarray) -> StoredRows:
        """Keep the marked rows. They are renumbered, but the images keep their numbers."""
        if mask_N.all():
            return self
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
        row_indices = np.searchsorted(self.image_N, image_numbers)
        names = self.rows.select(list(IMAGE_COLUMNS)).take(pa.array(row_indices))
        return list(
            zip(*(column.cast(pa.string()).to_pylist() for column in names.columns), strict=True)
        )

    def get_first_images(self, limit: int) -> list[tuple[str, ...]]:
        """List the (dataset, shard, key) of the first images in sorted order."""
        return self.get_image_names(self.image_N[self.first_rows[:limit]])

    def read_batches(
        self, columns: Sequence[str], mask_N: np.ndarray | None = None
    ) -> Iterator[tuple[np.ndarray, pa.Table]]:
        """Stream further columns of all rows, or of the marked rows, from the Parquet files.

        Small files are merged into one batch, so that the cost per batch stays negligible.

        Yields:
            The indices in `rows` of a batch of rows, and a table with their columns. The batches
            follow the order of the files, not the order of `rows`.
        """
        pending_indices: list[np.ndarray] = []
        pending_tables: list[pa.Table] = []
        for indices, table in self._read_file_batches(columns, mask_N):
            pending_indices.append(indices)
            pending_tables.append(table)
            if sum(map(len, pending_indices)) >= ROWS_PER_BATCH:
                yield np.concatenate(pending_indices), pa.concat_tables(pending_tables)
                pending_indices, pending_tables = [], []
        if pending_tables:
            yield np.concatenate(pending_indices), pa.concat_tables(pending_tables)

    def map_batches[Result](
        self,
        columns: Sequence[str],
        mask_N: np.ndarray,
        function: Callable[[np.ndarray, pa.Table], Result],
        report_progress: Callable[[float], None] = lambda share: None,
    ) -> Iterator[Result]:
        """Apply a function to each result of `read_batches` on several cores, keeping the order."""
        n_done, n_rows = 0, int(mask_N.sum())
        for n_batch_rows, result in map_ahead(
            lambda batch: (len(batch[0]), function(*batch)),
            self.read_batches(columns, mask_N),
            min(MAX_THREADS, count_usable_cores()),
        ):
            yield result
            n_done += n_batch_rows
            report_progress(n_done / n_rows)

    def read_columns(self, columns: Sequence[str], row_n: np.ndarray) -> pa.Table:
        """Read further columns of some rows into memory, in the order of their indices `row_n`."""
        if not len(row_n):
            return self.run.kind.schema.empty_table().select(columns)
        mask_N = np.zeros(len(self), bool)
        mask_N[row_n] = True
        indices, tables = zip(*self.read_batches(columns, mask_N), strict=True)
        return pa.concat_tables(tables).take(pc.index_in(row_n, pa.array(np.concatenate(indices))))

    def read_full_rows(self, images: Sequence[tuple[str, ...]]) -> pa.Table:
        """Read all columns of the indexed rows of a few images into memory.

        The rows follow the order of `images`. Unknown images are ignored.
        """
        kind = self.run.kind
        all_numbers = self.image_N[self.first_rows]
        all_names = self.get_image_names(all_numbers)
        number_by_name = dict(zip(all_names, all_numbers.tolist(), strict=True))
        position_by_number = {
            number_by_name[image]: position
            for position, image in enumerate(images)
            if image in number_by_name
        }
        is_wanted_N = np.isin(self.image_N, list(position_by_number))
        position_I = np.zeros(self.image_N.max(initial=0) + 1, int)
        position_I[list(position_by_number)] = list(position_by_number.values())
        row_n = np.flatnonzero(is_wanted_N)
        row_n = row_n[position_I[self.image_N[row_n]].argsort(kind="stable")]
        wanted, _ = parts.find_distinct_rows(self.rows.take(row_n), kind.identity_columns)
        if not wanted:
            return kind.schema.empty_table()

        _, shards, keys = map(list, zip(*images, strict=True))
        tables = self.run.map_part_paths(
            lambda path: (path, self.run.read_part(path, where={"key": keys, "shard": shards})),
            [name for name, x in self.row_indices_by_part.items() if is_wanted_N[x[x >= 0]].any()],
        )
        table = parts.merge_tables(tables, kind.schema, exact_schema=True)
        table = parts.drop_duplicate_rows(table, kind.identity_columns)
        found, _ = parts.find_distinct_rows(table, kind.identity_columns)
        index_by_identity = {identity: index for index, identity in enumerate(found)}
        return table.take([index_by_identity[identity] for identity in wanted])

    def _read_file_batches(
        self, columns: Sequence[str], mask_N: np.ndarray | None
    ) -> Iterator[tuple[np.ndarray, pa.Table]]:
        """Yield the marked rows of each batch of each file. Files without any are not opened."""
        # The last entry serves the index -1.
        is_wanted = np.concatenate(
            [np.ones(len(self), bool) if mask_N is None else mask_N, [False]]
        )
        _, fingerprint_N = parts.dictionary_encode(self.rows["fingerprint"])
        first_fingerprints = {
            name: fingerprint_N[wanted_rows].min()
            for name, indices in self.row_indices_by_part.items()
            if len(wanted_rows := indices[is_wanted[indices]])
        }

        def read_file(name: str) -> list[tuple[np.ndarray, pa.Table]]:
            batches, start = [], 0
            for table in self.run.iter_part_batches(name, columns, ROWS_PER_BATCH):
                indices = self.row_indices_by_part[name][start : start + len(table)]
                start += len(table)
                if (keep := is_wanted[indices]).any():
                    batches.append((indices[keep], table if keep.all() else table.filter(keep)))
            return batches

        # Files of the same methods follow each other, so that a batch has few, large groups.
        names = sorted(first_fingerprints, key=first_fingerprints.__getitem__)
        for batches in map_ahead(read_file, names, min(MAX_THREADS, self.run.count_read_threads())):
            yield from batches


def _encode_strings(table: pa.Table) -> pa.Table:
    """Dictionary-encode the strings of a table, to save memory."""
    columns = [
        column.dictionary_encode() if pa.types.is_string(column.type) else column
        for column in table.columns
    ]
    return pa.table(columns, table.column_names)


def _number_images(rows: pa.Table) -> np.ndarray:
    """Return a number for each row that sorts as the name of its image does."""
    number_N = np.zeros(len(rows), np.int64)
    for rank_N in (_rank_strings(rows[name]) for name in IMAGE_COLUMNS):
        number_N = number_N * (rank_N.max(initial=0) + 1) + rank_N
    return number_N


def _rank_strings(column: pa.ChunkedArray) -> np.ndarray:
    """Return the position of each string among the sorted distinct strings. Nulls come last."""
    values, value_index_N = parts.dictionary_encode(column)
    ranks = np.empty(len(values) + 1, np.int64)
    ranks[np.asarray(pc.sort_indices(values))] = np.arange(len(values))
    ranks[-1] = len(values)
    return ranks[value_index_N]
