"""Read only the rows that a command is about, from a directory that collects the rows of many.

The *scope* of a command is the rows that it has requested: its fingerprints, on the samples that
its dataset has now. A `RunView` reads like a `RunDir` that holds no other rows. The scope of the
last command is stored in `<out>/scope/last.json`.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import groupby
from types import MappingProxyType
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...errors import UsageError
from ...migrations.provenance import upgrade_provenance
from . import parts
from .directory import RunDir
from .files import Storage
from .outdated import SCOPE_FOLDER, OutdatedRows
from .provenance import Provenance, StoredSettings
from .row_kind import RowKind

LAST_SCOPE_FILE = f"{SCOPE_FOLDER}/last.json"


@dataclass(frozen=True, kw_only=True)
class ScopeEntry:
    """The rows that one run has requested.

    Attributes:
        provenance: The `config`, `fingerprints`, `wanted` and `class_names` of the run, in the form
            in which a Parquet file stores them.
    """

    provenance: Mapping[str, Any]
    model: str
    keys_by_shard: Mapping[str, pa.Array] = field(repr=False)

    @classmethod
    def request_stored(
        cls,
        stored: StoredSettings,
        wanted: Sequence[Sequence[Any]],
        keys_by_shard: Mapping[str, pa.Array],
    ) -> ScopeEntry:
        """Request some rows under the names with which they were stored."""
        provenance = {"class_names": None, "metric_list": None, **stored.provenance}
        return cls(
            provenance=provenance | {"wanted": wanted}, model="", keys_by_shard=keys_by_shard
        )

    @cached_property
    def settings(self) -> StoredSettings:
        """The typed view of the provenance."""
        return StoredSettings.parse(self.provenance)

    def replace_settings(self, **changes: object) -> ScopeEntry:
        """Return the entry of a command that had other values for some settings."""
        config = {**self.provenance["config"], **changes}
        return replace(self, provenance={**self.provenance, "config": config})


@dataclass(frozen=True)
class RowScope:
    """The rows that one or more runs of a study have requested. `a | b` unites two scopes.

    The entries are ordered from the oldest run to the newest.
    """

    entries: tuple[ScopeEntry, ...] = ()

    def __or__(self, other: RowScope) -> RowScope:
        return RowScope(self.entries + other.entries)

    def open(self, out: str, kind: RowKind) -> RunView:
        """Open a run directory for reading these rows and no others."""
        return RunView(out, kind, self, is_restricted=True)

    def save_as_last(self, run: RunDir, *, is_join: bool = False) -> None:
        """Store this scope as that of the directory's last command, which may be a join.

        The caller must hold the run directory's lock.
        """
        samples: list[Mapping[str, pa.Array]] = []  # The runs of a sweep mostly share them.
        entries = []
        for entry in self.entries:
            if entry.keys_by_shard not in samples:
                samples.append(entry.keys_by_shard)
            entries.append([entry.provenance, entry.model, samples.index(entry.keys_by_shard)])
        record = {"study": run.kind.stored_name, "entries": entries, "samples": samples}
        record |= {"join": True} if is_join else {}
        content = json.dumps(record, default=lambda keys: keys.to_pylist()).encode()
        run.write_with_retries(run.path(LAST_SCOPE_FILE), content)


@dataclass(frozen=True)
class RunView(RunDir):
    """A run directory that is read as if it held only some of its rows.

    The rows of the scope have the names and the provenance that the scope gives them, even if an
    earlier command computed them under other names. `list_parts` still lists every file. Never pass
    a view to code that rewrites rows.

    Attributes:
        is_restricted: Whether all other rows are hidden. Otherwise only `outdated` rows are.
        outdated: The rows to hide if the view is not restricted.
    """

    scope: RowScope
    is_restricted: bool
    outdated: OutdatedRows | None = None
    _whole_paths: set[str] = field(default_factory=set, init=False, repr=False, compare=False)
    """The files that are known to have no hidden row."""
    remembered: dict[str, Any] = field(default_factory=dict, init=False, repr=False, compare=False)
    """What readers have derived from the whole view, such as its gaps."""

    def read_part(
        self,
        path: str,
        columns: Sequence[str] | None = None,
        where: Mapping[str, Any] = MappingProxyType({}),
    ) -> pa.Table:
        """Read the visible rows of one Parquet file."""
        may_hide = self._may_hide_rows(path)
        needed = None if columns is None else self._add_needed_columns(columns, may_hide)
        stored = super().read_part(path, needed, where)
        table = self._rename(self._drop_hidden_rows(stored) if may_hide else stored)
        if not where and len(table) == len(stored):
            self._whole_paths.add(path)
        if columns is None:
            return table
        present = table.column_names
        return table.select([name for name in columns if name in present])

    def iter_part_batches(self, part: str, columns: Sequence[str], rows: int) -> Iterator[pa.Table]:
        """Read the visible rows of one Parquet file in batches."""
        may_hide = self._may_hide_rows(self.get_part_path(part))
        needed = self._add_needed_columns(columns, may_hide)
        for stored in super().iter_part_batches(part, needed, rows):
            table = self._rename(self._drop_hidden_rows(stored) if may_hide else stored)
            yield table.select(list(columns))

    def read_all_metadata(self) -> list[Provenance]:
        """Return the provenance of the visible rows. That of the scope's rows comes last."""
        stored = {id(metadata): metadata for metadata in super().read_all_metadata()}.values()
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

    def has_rows(self) -> bool:
        """Check whether any row is visible, which the first file usually shows."""
        with suppress(FileNotFoundError):  # Another command may be rewriting the file.
            if any(self.map_part_tables(["status"], lambda _, x: len(x), self.list_parts()[:1])):
                return True
        return self.count_rows() > 0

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

    def _may_hide_rows(self, path: str) -> bool:
        return (self.is_restricted or bool(self.outdated)) and path not in self._whole_paths

    def _add_needed_columns(self, columns: Sequence[str], may_hide: bool) -> list[str]:
        """Return some columns together with those that decide how a row is shown."""
        needed = ["dataset", *self.kind.identity_columns] if may_hide else ["fingerprint"]
        return list(dict.fromkeys([*columns, *needed]))

    def _drop_hidden_rows(self, table: pa.Table) -> pa.Table:
        if self.outdated and not self.is_restricted:
            is_visible_R = ~self.outdated.mark_rows(table)
        else:
            is_visible_R = self._mark_requested(table)
        return table if is_visible_R.all() else table.filter(pa.array(is_visible_R))

    def _rename(self, table: pa.Table) -> pa.Table:
        """Give the scope's rows their current names."""
        present = table.column_names
        for column, names in self._names_by_column.items():
            if names and column in present and "fingerprint" in present:
                fingerprints = pa.array(list(names), pa.string())
                indices = pc.index_in(table["fingerprint"], value_set=fingerprints)
                renamed = pa.array(list(names.values()), pa.string()).take(indices)
                if renamed.null_count:
                    renamed = pc.coalesce(renamed, table[column])
                table = table.set_column(present.index(column), column, renamed)
        return table

    def _mark_requested(self, table: pa.Table) -> np.ndarray:
        """Return whether each row belongs to the scope."""
        images, image_R = parts.find_distinct_rows(table, ["shard", "key"])
        types, type_R = parts.find_distinct_rows(table, ["fingerprint", self.kind.variant_column])
        is_requested_R = np.zeros(len(table), bool)
        for row_types, samples in self._requests:
            has_type = np.array([row_type in row_types for row_type in types], bool)
            if has_type.any():
                has_image = np.array([key in samples.get(shard, ()) for shard, key in images])
                is_requested_R |= has_type[type_R] & has_image[image_R]
        return is_requested_R

    @cached_property
    def _requests(self) -> list[tuple[set[tuple[str, Any]], dict[str, set[str]]]]:
        """Sets of fingerprints and variants, each with the keys by shard that it is wanted for."""
        requests: list[tuple[set[tuple[str, Any]], dict[str, set[str]]]] = []
        for keys_by_shard, entries in groupby(self.scope.entries, lambda x: x.keys_by_shard):
            row_types = {
                (entry.provenance["fingerprints"][method], variant)
                for entry in entries
                for method, variant in entry.provenance["wanted"]
            }
            samples = {shard: set(keys.to_pylist()) for shard, keys in keys_by_shard.items()}
            requests.append((row_types, samples))
        return requests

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
                if metric_list := entry.provenance.get("metric_list"):
                    names.setdefault("metric", {})[fingerprint] = metric_list["name"]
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
        ScopeEntry(
            provenance=upgrade_provenance(provenance), model=model, keys_by_shard=samples[number]
        )
        for provenance, model, number in record["entries"]
    ]
    return RowScope(tuple(entries))


def was_joined_last(directory: Storage) -> bool:
    """Check whether the last command was a join."""
    return "join" in directory.read_optional_json(LAST_SCOPE_FILE, dict)


def _update_provenance(stored: Mapping[str, Any], requested: Mapping[str, Any]) -> dict[str, Any]:
    """Describe stored rows by the settings that request them, but keep how they were computed."""
    config = dict(requested["config"])
    if engine := stored.get("config", {}).get("engine"):  # It holds the choices that a run made.
        config["engine"] = engine
    return {**stored, **requested, "config": config}
