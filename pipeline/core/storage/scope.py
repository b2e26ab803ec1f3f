"""Read only the rows that a command is about, from a directory that collects the rows of many.

The *scope* of a command is the rows that it has requested: its fingerprints, on the samples that
its dataset has now. A `RunView` reads like a `RunDir` that holds no other rows. The scope of the
last command is stored in `<out>/scope/last.json`.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from types import MappingProxyType
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from ...errors import UsageError
from ..system.retry import call_with_retries
from .directory import RunDir
from .files import Storage
from .outdated import SCOPE_FOLDER, OutdatedRows
from .provenance import Provenance
from .row_kind import RowKind

LAST_SCOPE_FILE = f"{SCOPE_FOLDER}/last.json"


@dataclass(frozen=True, kw_only=True)
class ScopeEntry:
    """The rows that one run has requested.

    Attributes:
        provenance: The `config`, `fingerprints`, `wanted` and `class_names` of the run, in the form
            in which a Parquet file stores them.
        model: The name that the run gives its model.
        keys_by_shard: The keys of the requested samples.
    """

    provenance: Mapping[str, Any]
    model: str
    keys_by_shard: Mapping[str, pa.Array] = field(repr=False)


@dataclass(frozen=True)
class RowScope:
    """The rows that one or more runs of a study have requested. `a | b` unites two scopes.

    The entries are ordered from the oldest run to the newest.
    """

    entries: tuple[ScopeEntry, ...] = ()

    def __or__(self, other: "RowScope") -> "RowScope":
        return RowScope(self.entries + other.entries)

    def open(self, out: str, kind: RowKind) -> "RunView":
        """Open a run directory for reading these rows and no others."""
        return RunView(out, kind, self, is_restricted=True)

    def save_as_last(self, run: RunDir, join: Mapping[str, Any] | None = None) -> None:
        """Store this scope as that of the directory's last command, with the record of a join.

        The caller must hold the run directory's lock.
        """
        samples: list[Mapping[str, pa.Array]] = []  # The runs of a sweep mostly share them.
        entries = []
        for entry in self.entries:
            if entry.keys_by_shard not in samples:
                samples.append(entry.keys_by_shard)
            entries.append([entry.provenance, entry.model, samples.index(entry.keys_by_shard)])
        record = {"study": run.kind.stored_name, "entries": entries, "samples": samples}
        record |= {"join": join} if join else {}
        content = json.dumps(record, default=lambda keys: keys.to_pylist()).encode()
        call_with_retries(lambda: run.write(run.path(LAST_SCOPE_FILE), content))


@dataclass(frozen=True)
class RunView(RunDir):
    """A run directory that is read as if it held only some of its rows.

    The rows of the scope have the names and the provenance that the scope gives them, even if an
    earlier command computed them under other names. `list_parts` still lists every file. Never pass
    a view to code that rewrites rows.

    Attributes:
        scope: The requested rows.
        is_restricted: Whether all other rows are hidden. Otherwise only `outdated` rows are.
        outdated: The rows to hide if the view is not restricted.
    """

    scope: RowScope
    is_restricted: bool
    outdated: OutdatedRows | None = None

    def read_part(
        self,
        path: str,
        columns: Sequence[str] | None = None,
        where: Mapping[str, Any] = MappingProxyType({}),
    ) -> pa.Table:
        """Read the visible rows of one Parquet file."""
        needed = None if columns is None else self._add_needed_columns(columns)
        table = self._select_visible_rows(super().read_part(path, needed, where))
        if columns is None:
            return table
        return table.select([name for name in columns if name in table.column_names])

    def iter_part_batches(self, part: str, columns: Sequence[str], rows: int) -> Iterator[pa.Table]:
        """Read the visible rows of one Parquet file in batches."""
        for table in super().iter_part_batches(part, self._add_needed_columns(columns), rows):
            yield self._select_visible_rows(table).select(list(columns))

    def read_all_metadata(self) -> list[Provenance]:
        """Return the provenance of the visible rows. That of the scope's rows comes last."""
        stored = super().read_all_metadata()
        distinct = {json.dumps(metadata, sort_keys=True): metadata for metadata in stored}
        requested = {}
        for entry in self.scope.entries:
            fingerprints = set(entry.provenance["fingerprints"].values())
            for metadata in distinct.values():
                if not fingerprints.isdisjoint(metadata.get("fingerprints", {}).values()):
                    updated = _update_provenance(metadata, entry.provenance)
                    requested[json.dumps(updated, sort_keys=True)] = updated
        if self.is_restricted:
            return list(requested.values())
        others = [metadata for text, metadata in distinct.items() if text not in requested]
        return [*others, *requested.values()]

    def count_rows(self) -> int:
        """Return the number of visible rows, including duplicates."""
        return sum(self.map_part_tables(["status"], lambda _, table: len(table)))

    def describe_outdated_rows(self) -> str:
        """Return a sentence on the outdated rows that are hidden, or "" if there are none."""
        if not self.outdated:
            return ""
        n_hidden = open_rows(self.out, self.kind, "all").count_rows() - self.count_rows()
        if not n_hidden:
            return ""
        return (
            f"{n_hidden} rows of {self.kind.folder}/ are left out, because their images have been "
            "removed or have changed. Run the command that computed them again to update them, or "
            "add rows=all to include them."
        )

    def _add_needed_columns(self, columns: Sequence[str]) -> list[str]:
        """Return some columns together with those that decide how a row is shown."""
        needed = ["fingerprint"]
        if self.is_restricted or self.outdated:
            needed += ["dataset", *self.kind.identity_columns]
        return list(dict.fromkeys([*columns, *needed]))

    def _select_visible_rows(self, table: pa.Table) -> pa.Table:
        """Drop the hidden rows of a table, and give the scope's rows their current names."""
        if self.is_restricted:
            rows = _iter_values(table, self.kind.identity_columns)
            table = table.filter(pa.array([self._is_requested(*row) for row in rows], pa.bool_()))
        elif self.outdated:
            rows = _iter_values(table, ["dataset", "shard", "key", "fingerprint"])
            is_visible = [not self.outdated.includes(*row) for row in rows]
            table = table if all(is_visible) else table.filter(pa.array(is_visible, pa.bool_()))
        for column, names in self._names_by_column.items():
            if names and {column, "fingerprint"} <= set(table.column_names):
                indices = pc.index_in(table["fingerprint"], value_set=pa.array(list(names)))
                renamed = pc.coalesce(pc.take(pa.array(names.values()), indices), table[column])
                table = table.set_column(table.column_names.index(column), column, renamed)
        return table

    def _is_requested(self, shard: str, key: str, fingerprint: str, variant: Any) -> bool:
        """Return whether the row with this identity belongs to the scope."""
        candidates = self._samples_by_row_type.get((fingerprint, variant), ())
        return any(key in samples.get(shard, ()) for samples in candidates)

    @cached_property
    def _samples_by_row_type(self) -> dict[tuple[str, Any], list[dict[str, set[str]]]]:
        """For each fingerprint and variant, the keys by shard of each entry that requests it."""
        result: dict[tuple[str, Any], list[dict[str, set[str]]]] = {}
        previous_keys: Mapping[str, pa.Array] = {}
        samples: dict[str, set[str]] = {}
        for entry in self.scope.entries:
            if entry.keys_by_shard != previous_keys:
                previous_keys = entry.keys_by_shard
                samples = {shard: set(keys.to_pylist()) for shard, keys in previous_keys.items()}
            for method, variant in entry.provenance["wanted"]:
                fingerprint = entry.provenance["fingerprints"][method]
                result.setdefault((fingerprint, variant), []).append(samples)
        return result

    @cached_property
    def _names_by_column(self) -> dict[str, dict[str, str]]:
        """The scope's names by fingerprint, for the columns that no fingerprint depends on."""
        names: dict[str, dict[str, str]] = {"method": {}, "model": {}}
        for entry in self.scope.entries:
            for method, fingerprint in entry.provenance["fingerprints"].items():
                names["method"][fingerprint] = method
                names["model"][fingerprint] = entry.model
                for column, name in entry.provenance.get("metric_names", {}).items():
                    names.setdefault(column, {})[fingerprint] = name
        return names


def open_rows(out: str, kind: RowKind, rows: str = "current") -> RunView:
    """Open a run directory for a command that summarises it.

    `current` shows all but outdated rows, and `all` shows every stored row. `last` shows the rows
    that the last command requested, which are none if it was about another kind of rows.
    """
    if rows == "all":
        return RunView(out, kind, RowScope(), is_restricted=False)
    last_scope = load_last_scope(Storage(out), kind)
    if rows == "current":
        outdated = OutdatedRows(RunDir(out, kind))
        return RunView(out, kind, last_scope or RowScope(), is_restricted=False, outdated=outdated)
    if rows != "last":
        raise UsageError(f"rows={rows}: There is no such choice. Use current, last or all.")
    if last_scope is None:
        raise UsageError(
            f"rows=last: {out} does not record the rows of its last command. Run that command "
            "again, which computes only missing rows, or use rows=current."
        )
    return last_scope.open(out, kind)


def load_last_scope(directory: Storage, kind: RowKind) -> RowScope | None:
    """Read which rows the last command requested.

    Returns:
        The scope, which is empty if that command was about another kind. None without a record.
    """
    record = directory.read_optional_json(LAST_SCOPE_FILE, dict)
    if "study" not in record:
        return None
    if record["study"] != kind.stored_name:
        return RowScope()
    samples = [
        {shard: pa.array(keys, pa.string()) for shard, keys in keys_by_shard.items()}
        for keys_by_shard in record["samples"]
    ]
    entries = [
        ScopeEntry(provenance=provenance, model=model, keys_by_shard=samples[number])
        for provenance, model, number in record["entries"]
    ]
    return RowScope(tuple(entries))


def read_last_join(directory: Storage) -> Mapping[str, Any]:
    """Return the record of the last command if that was a join, and otherwise an empty record."""
    return directory.read_optional_json(LAST_SCOPE_FILE, dict).get("join", {})


def list_join_gaps(run: RunDir) -> list[str]:
    """Return a sentence for each part of the visible rows that the last join has found missing."""
    gaps: Mapping[str, list[str]] = read_last_join(run).get("gaps", {})
    if not (isinstance(run, RunView) and run.is_restricted):
        return list(gaps)
    shown = {x for entry in run.scope.entries for x in entry.provenance["fingerprints"].values()}
    return [text for text, affected in gaps.items() if not affected or shown.intersection(affected)]


def _update_provenance(stored: Mapping[str, Any], requested: Mapping[str, Any]) -> dict[str, Any]:
    """Describe stored rows by the settings that request them, but keep how they were computed."""
    config = dict(requested["config"])
    if engine := stored.get("config", {}).get("engine"):  # It holds the choices that a run made.
        config["engine"] = engine
    return {**stored, **requested, "config": config}


def _iter_values(table: pa.Table, columns: Sequence[str]) -> Iterator[tuple[Any, ...]]:
    """Yield each row's values in some columns, with None for a column that the table lacks."""
    values = [
        table[name].to_pylist() if name in table.column_names else [None] * len(table)
        for name in columns
    ]
    return zip(*values, strict=True)
