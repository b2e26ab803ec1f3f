"""Number the rows of all directories of a join, so that NumPy can compare millions of them.

The shape suffix N stands for all these rows, in the order of the directories and their parts.
"""

from collections.abc import Callable, Container, Hashable, Iterator, Sequence
from functools import cached_property
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa

from ...core.storage.parts import dictionary_encode
from ...core.storage.provenance import keep_distinct_settings
from ..analysis.row_settings import RowSettings, read_row_settings
from .directories import INDEX_SCHEMA, Directory


class Column(NamedTuple):
    """The distinct values of a column, and the number of each row's value."""

    values: Sequence[Any]
    code_N: np.ndarray

    def get(self, row: int) -> Any:
        """Return the value of one row."""
        return self.values[self.code_N[row]]

    def mark(self, wanted: Container[Any]) -> np.ndarray:
        """Return a mask of the rows that have one of some values."""
        return np.array([value in wanted for value in self.values], bool)[self.code_N]

    def map(self, function: Callable[[Any], Hashable]) -> Column:
        """Derive another column, with one call for each distinct value."""
        codes: dict[Hashable, int] = {}
        new_codes = [codes.setdefault(function(value), len(codes)) for value in self.values]
        return Column(list(codes), np.array(new_codes, np.int32)[self.code_N])


class RowIndex:
    """The rows of the target and the sources.

    Attributes:
        directory: Each row's `Directory`.
        image: Each row's data set, shard and key.
        identity_N: A number that the copies of a row share.
        outdated_N: Whether a row's own directory hides it, because its image has changed or left.
        current_N: Whether the row takes part in the join. The search for conflicts updates this.
    """

    def __init__(self, directories: Sequence[Directory]):
        self.directories = directories
        self.target, *self.sources = directories
        tables = [table for directory in directories for table in directory.parts.values()]
        table = pa.concat_tables([INDEX_SCHEMA.empty_table(), *tables])

        def encode(name: str) -> Column:
            values, code_N = dictionary_encode(table[name])
            return Column(values.to_pylist(), code_N)

        sizes = [sum(map(len, directory.parts.values())) for directory in directories]
        self.directory = Column(directories, np.arange(len(sizes), dtype=np.int32).repeat(sizes))
        self.fingerprint, self.objective = encode("fingerprint"), encode("objective")
        self.content, self.model, self.judge = map(encode, ("content", "model", "judge"))
        self.image = combine_columns(*map(encode, ("dataset", "shard", "key")))
        self.row_type = combine_columns(self.fingerprint, self.objective)
        self.identity_N = combine_codes(self.row_type, self.image)
        self.value_N = table["value"].to_numpy()
        self.ok_N, self.outdated_N = table["is_ok"].to_numpy(), table["is_outdated"].to_numpy()
        self.in_target_N = self.directory.code_N == 0
        results = {x for directory in directories for x in directory.fingerprints}
        self.current_N = ~self.outdated_N & self.fingerprint.mark(results)

    def iter_parts(self) -> Iterator[tuple[Directory, str, slice]]:
        """Yield the directory, the name and the rows of each Parquet file."""
        start = 0
        for directory in self.directories:
            for name, table in directory.parts.items():
                yield directory, name, slice(start, start + len(table))
                start += len(table)

    def mark_copies(self, among_N: np.ndarray, *, of_N: np.ndarray) -> np.ndarray:
        """Return a mask of those rows of the first mask whose identity occurs in the second."""
        if not among_N.any():
            return among_N.copy()
        return among_N & np.isin(self.identity_N, self.identity_N[of_N])

    @cached_property
    def settings(self) -> dict[str, RowSettings]:
        """The settings behind each fingerprint, as the joined table would read them."""
        labels = dict(list_distinct(np.ones_like(self.ok_N), self.fingerprint, self.judge))
        stored = {x.fingerprint: x.stored for own in self.directories for x in own.descriptions}
        return read_row_settings(keep_distinct_settings(stored.values()), labels)

    @cached_property
    def methods(self) -> dict[str, str]:
        """The name of each fingerprint's method, for messages."""
        found = {x.fingerprint: x.method.name for own in self.directories for x in own.descriptions}
        return {x: found.get(x) or x for x in self.fingerprint.values}


def combine_codes(*columns: Column) -> np.ndarray:
    """Return a number for each row that is equal exactly where all these columns are."""
    return np.ravel_multi_index([column.code_N for column in columns], _get_shape(columns))


def combine_columns(*columns: Column) -> Column:
    """Return the column whose values are tuples of the values of some columns."""
    codes, code_N = dictionary_encode(pa.array(combine_codes(*columns)))
    return Column(_decode(codes, columns), code_N)


def list_distinct(mask_N: np.ndarray, *columns: Column) -> list[tuple[Any, ...]]:
    """List the combinations of values that some rows have, in the order of their first rows."""
    return _decode(pa.array(combine_codes(*columns)[mask_N]).unique(), columns)


def _decode(codes: pa.Array, columns: Sequence[Column]) -> list[tuple[Any, ...]]:
    own_codes = np.unravel_index(codes.to_numpy(), _get_shape(columns))
    pairs = zip(columns, own_codes, strict=True)
    return list(zip(*(map(x.values.__getitem__, own.tolist()) for x, own in pairs), strict=True))


def _get_shape(columns: Sequence[Column]) -> list[int]:
    return [max(len(column.values), 1) for column in columns]
