"""Find the sources of a join, and read what each directory records about its rows."""

import os
from collections.abc import Iterator, Sequence
from functools import cached_property
from itertools import chain

import pyarrow as pa
import pyarrow.compute as pc

from ...core.storage import OutdatedRows, RunDir
from ...core.storage.gaps import reopen_last_requests
from ...core.storage.provenance import StoredSettings, keep_distinct_settings
from ...core.storage.scope import load_last_scope, was_joined_last
from ...core.storage.trials import read_trials
from ...core.storage.versions import RowVersion, VersionRecord
from ...core.system.credentials import redact_secrets
from ...data.locations import translate_storage_errors
from ...data.patterns import NoMatchError, expand_braces, expand_glob, is_glob_pattern
from ...errors import UsageError
from ...runtime.config.history import COMMAND_FILE
from ...runtime.run.reuse.lock import LOCK_DIRECTORY, Lock
from ...studies.base.description import Describer, ResultDescription, describe_results
from ...studies.base.differences import compute_identity
from ...studies.base.registry import load_row_kinds
from ..rows import CURVES

TEXT_COLUMNS = ("dataset", "shard", "key", "fingerprint", "objective", "content", "model", "judge")
INDEX_SCHEMA = pa.schema(
    dict.fromkeys(TEXT_COLUMNS, pa.dictionary(pa.int32(), pa.string()))
    | {"value": pa.float64(), "is_ok": pa.bool_(), "is_outdated": pa.bool_()}
)
FREE_OF_RENAMING = ("images.name", "method.name")


class Directory:
    """A source or the target, as it was when the join read it.

    Attributes:
        name: The path or URL for messages.
        location: The same in one spelling, by which the target recognises an earlier source.
        scope: The rows that the last command has requested, if that is known.
        entries: Those of the scope, or none.
        was_joined_last: Whether the last command was a join.
        requests: What its commands and the directories of its joins were to compute.
        order_fingerprints: The fingerprint of the orders, by that of the rows.
        parts: The columns of `INDEX_SCHEMA` for each Parquet file, by its name.
        stored: The distinct metadata of these files.
    """

    def __init__(self, run: RunDir):
        self.run = run
        self.name: str = redact_secrets(run.out)
        self.location = locate_directory(run)
        # A command may be running. In this order, it never seems finished without all its rows, and
        # the rows of edited code never pass for those of its previous version.
        self.is_locked = Lock(run, wait_s=0).is_held()
        self.scope = load_last_scope(run, CURVES)
        self.entries = self.scope.entries if self.scope else ()
        self.was_joined_last = was_joined_last(run)
        self.requests = reopen_last_requests(run)
        self.outdated = OutdatedRows(run)
        self.order_fingerprints: dict[str, str] = {}
        columns = [*TEXT_COLUMNS, "order_fingerprint", "value", "status"]
        self.parts = dict(run.map_part_tables(columns, self._index_part))
        self.stored = keep_distinct_settings(chain(*run.map_part_paths(run.read_part_settings)))
        self.record = VersionRecord(run)
        self.trials = read_trials(run)

    @cached_property
    def fingerprints(self) -> set[str]:
        """Those of the rows, without the `renamed` ones and the copies for an edited metric."""
        columns = (table["fingerprint"] for table in self.parts.values())
        found = {x for column in columns for x in column.unique().to_pylist()}
        return found - self.record.shelved.keys() - self.renamed

    @cached_property
    def renamed(self) -> set[str]:
        """The fingerprints of a slice that has since been repeated with another `dataset.name`.

        The rows have equal values, and the earlier ones would form a table that lacks all other
        slices for ever.
        """
        slices = [stored for stored in self.requested if stored.dataset.get("slice")]
        names = {stored.dataset["name"] for stored in slices}
        others = [stored for stored in self.stored if stored.dataset.get("name") not in names]
        if self.was_joined_last or not (slices and others):
            return set()
        requested = {x for stored in slices for x in stored.fingerprints.values()}
        repeated = {
            compute_identity(result, FREE_OF_RENAMING)
            for fingerprint, result in describe_results(self.stored).items()
            if fingerprint in requested
        }
        return {
            fingerprint
            for fingerprint, result in describe_results(others).items()
            if compute_identity(result, FREE_OF_RENAMING) in repeated
        }

    @cached_property
    def versions(self) -> list[RowVersion]:
        """The versions of the user's code behind the rows."""
        return [x for x in self.record.current.values() if x.fingerprint in self.fingerprints]

    @property
    def requested(self) -> list[StoredSettings]:
        """The metadata of the last command, which has the latest names and paths."""
        return [entry.settings for entry in self.entries]

    @cached_property
    def descriptions(self) -> list[ResultDescription]:
        """A description of the rows for each stored metadata that lists their fingerprint."""
        describer = Describer()
        return [
            describer.describe(stored, method)
            for stored in self.stored
            for method, fingerprint in stored.fingerprints.items()
            if fingerprint in self.fingerprints
        ]

    def read_file(self, *path: str) -> bytes:
        """Return the content of a file, or raise FileNotFoundError."""
        return self.run.read_with_retries(self.run.path(*path))

    def _index_part(self, name: str, rows: pa.Table) -> tuple[str, pa.Table]:
        names = ["fingerprint", "order_fingerprint"]
        pairs = rows.select(names).drop_null().group_by(names).aggregate([])
        self.order_fingerprints.update(zip(*(pairs[x].to_pylist() for x in names), strict=True))
        texts = [pc.fill_null(rows[x], "").combine_chunks() for x in TEXT_COLUMNS]
        is_ok = pc.fill_null(pc.equal(rows["status"], "ok"), False)
        columns = [*map(pc.dictionary_encode, texts), rows["value"], is_ok]
        return name, pa.table([*columns, self.outdated.mark_rows(rows)], schema=INDEX_SCHEMA)


def read_sources(patterns: Sequence[str], target: RunDir) -> list[Directory]:
    """Read each run directory that some paths, URLs or globs name, except the target."""
    runs = {locate_directory(run): run for pattern in patterns for run in _find_runs(pattern)}
    runs.pop(locate_directory(target), None)
    if not runs:
        raise UsageError("join: Name at least one run directory other than out.")
    sources = []
    for run in runs.values():
        with translate_storage_errors("join", run.out):
            sources.append(Directory(run))
    return sources


def locate_directory(run: RunDir) -> str:
    """Return a directory's absolute path without links, or its URL without credentials."""
    return os.path.realpath(run.path()) if run.is_local else redact_secrets(run.location())


def _find_runs(pattern: str) -> Iterator[RunDir]:
    """Expand a pattern. A glob skips whatever is not a run of the main job, such as a log."""
    for path in expand_braces(pattern, "join"):
        with translate_storage_errors("join", path):
            try:
                matches = expand_glob(path.rstrip("/") or path, "join")
            except NoMatchError:
                matches = []
            runs = list(filter(_is_main_run, (RunDir(match, CURVES) for match in matches)))
        if not runs:
            verb = "matches no" if is_glob_pattern(path) else "is not a"
            raise UsageError(
                f"join: {redact_secrets(path)} {verb} run directory of `{CURVES.job}`. Check the "
                "path, or wait until its job has started. Audits cannot be joined."
            )
        yield from runs


def _is_main_run(run: RunDir) -> bool:
    """Check whether a directory has curves, or a command that has not stored any row yet."""
    names = set(run.list_names())
    if studies := names & {kind.folder for kind in load_row_kinds()}:
        return CURVES.folder in studies
    return not names.isdisjoint((COMMAND_FILE, LOCK_DIRECTORY))
