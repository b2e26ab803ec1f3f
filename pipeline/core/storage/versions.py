"""Record which version of the user's code has made which rows, and shelve those of other versions.

    <out>/code/versions-<kind>.json            the record
    <out>/code/rows/<shelf>/<kind>/*.parquet   the rows of one fingerprint and an earlier version

The results thus never hold two versions, and an edit that is undone finds its rows again. Only the
holder of the directory's lock may change anything. Every step can be repeated after a crash.
"""

import hashlib
import json
import posixpath
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace

import pyarrow as pa

from ..components import compute_fingerprint
from ..components.user_code.snapshot_files import CODE_FOLDER
from . import parts
from .directory import RunDir
from .extracts import extract_rows, name_methods
from .provenance import list_fingerprints
from .rewrite import recover_rewrite, replace_parts
from .scope import RunView


@dataclass(frozen=True, kw_only=True)
class RowVersion:
    """The user's code behind the rows of one fingerprint.

    Attributes:
        lineage: The fingerprint without the versions, which all versions of these rows share.
        order_code: The version of each function or class on which the orders depend, by its name.
        metric_code: The same for the code that only scores the orders.
        order_results: The revision of each trial on which the orders depend, by the trial's key.
        metric_results: The same for the metric.
    """

    fingerprint: str
    lineage: str
    order_code: dict[str, str]
    metric_code: dict[str, str]
    order_results: dict[str, str] = field(default_factory=dict)
    metric_results: dict[str, str] = field(default_factory=dict)

    @property
    def results(self) -> dict[str, str]:
        """The revisions of all trials."""
        return self.order_results | self.metric_results

    def has_same_source(self, other: RowVersion) -> bool:
        """Check whether two versions differ at most in their trials and in the code's names."""
        own, others = ([x.fingerprint, *sorted(x.code.values())] for x in (self, other))
        return own == others

    def list_changed_results(self, revisions: Mapping[str, str]) -> list[str]:
        """Return the keys of the trials that have another revision in `revisions`."""
        return [key for key, own in self.results.items() if revisions.get(key, own) != own]

    @property
    def code(self) -> dict[str, str]:
        """The versions of all functions and classes."""
        return self.order_code | self.metric_code

    @property
    def shelf(self) -> str:
        """The name of the folder that holds the rows while another version is current."""
        return compute_fingerprint(
            [self.fingerprint, sorted([*self.code.values(), *self.results.values()])]
        )


class VersionRecord:
    """The content of the record, which `save` writes.

    Attributes:
        current: The version of the stored rows, by their fingerprint.
        previous: The latest shelved version that has a successful row, by its lineage.
        shelved: The version of the rows on each shelf, by its name.
        parts: The `parts` of the description of each version of a function or class.
    """

    def __init__(self, run: RunDir):
        self._run = RunDir(run.out, run.kind) if isinstance(run, RunView) else run
        self._file_name = f"{CODE_FOLDER}/versions-{run.kind.folder}.json"
        stored = run.read_optional_json(self._file_name, dict)
        self.current, self.previous, self.shelved = (
            {key: RowVersion(**version) for key, version in stored.get(name, {}).items()}
            for name in ("current", "previous", "shelved")
        )
        self.parts: dict[str, Mapping[str, str]] = stored.get("parts", {})

    def save(self) -> None:
        """Write the record."""
        record = {name: getattr(self, name) for name in ("current", "previous", "shelved", "parts")}
        content = json.dumps(record, default=asdict, indent=1).encode()
        self._run.write_with_retries(self._run.path(self._file_name), content)

    def open_shelf(self, version: RowVersion) -> RunDir:
        """Open the shelved rows of a version, of which there may be none."""
        return RunDir(self._run.location(CODE_FOLDER, "rows", version.shelf), self._run.kind)

    def find_shelved(self, version: RowVersion) -> RowVersion | None:
        """Return the latest shelved version with the same source that no trial contradicts."""
        untried = replace(version, order_results={}, metric_results={})
        for old in (*reversed(self.shelved.values()), untried):
            is_same = old.has_same_source(version) and not old.list_changed_results(version.results)
            if is_same and self.open_shelf(old).list_parts():
                return old
        return None

    def shelve(self, *versions: RowVersion) -> None:
        """Move all rows of some versions out of the results, in one pass over their files."""
        self._take_rows({version.fingerprint: self.open_shelf(version) for version in versions})
        for version in versions:
            shelf = self.open_shelf(version)
            if shelf.list_parts() and len(shelf.read(["status"], status="ok")):
                self.previous[version.lineage] = version
            self.shelved[version.shelf] = version
            self.current.pop(version.fingerprint, None)
        self.save()

    def restore(self, version: RowVersion) -> None:
        """Move the shelved rows of a version back. It must already be saved as current."""
        shelf = self.open_shelf(version)
        # The parts keep their names, so that a repetition adds no rows.
        shelf.map_part_paths(
            lambda path: shelf.move(path, self._run.get_part_path(posixpath.basename(path))),
            shelf.list_parts(),
        )

    def lend_orders(self, version: RowVersion) -> None:
        """Copy shelved rows to the results, so that an edited metric can score their orders.

        The name of the shelf is their fingerprint until `withdraw_orders` removes them.
        """
        shelf = self.open_shelf(version)
        for path in map(shelf.get_part_path, shelf.list_parts()):
            rows = shelf.read_part(path)
            column = rows.column_names.index("fingerprint")
            rows = rows.set_column(column, "fingerprint", pa.repeat(version.shelf, len(rows)))
            (provenance,) = shelf.read_part_provenances(path)
            renamed = name_methods(
                provenance, dict.fromkeys(provenance["fingerprints"], version.shelf)
            )
            _write_part(self._run, parts.set_provenances(rows, [renamed]))

    def withdraw_orders(self, version: RowVersion) -> None:
        """Remove the copies of `lend_orders`."""
        self._take_rows({version.shelf: None})

    def _take_rows(self, shelves: Mapping[str, RunDir | None]) -> None:
        """Move the rows of each fingerprint to its shelf, or remove them if that is None.

        A file with a single fingerprint is moved. Other files are rewritten or removed, but only
        after all shelves have their rows.
        """
        run = self._run
        recover_rewrite(run)

        def fill_shelves(path: str) -> set[str] | None:
            """Return the fingerprints that stay, or None if the file needs no replacement."""
            provenances = run.read_part_provenances(path)
            listed = {x for provenance in provenances for x in list_fingerprints(provenance)}
            if not (taken := listed & shelves.keys()):
                return None
            if len(listed) == 1 and (shelf := shelves[min(taken)]):
                run.move(path, shelf.get_part_path(posixpath.basename(path)))
                return None
            rows = run.read_part(path)
            present = set(rows["fingerprint"].unique().to_pylist())
            for fingerprint in taken & present:
                if shelf := shelves[fingerprint]:
                    _write_part(shelf, extract_rows(rows, [fingerprint]))
            return (listed | present) - taken if present - taken else set()

        names = run.list_parts()
        for name, kept in zip(names, run.map_part_paths(fill_shelves, names), strict=True):
            if kept is not None:
                path = run.get_part_path(name)
                replace_parts(
                    run, [name], extract_rows(run.read_part(path), kept) if kept else None
                )


def _write_part(run: RunDir, rows: pa.Table) -> None:
    """Write a part under the hash of its content, so that a repetition adds no rows."""
    content = parts.serialize_table(rows)
    name = f"{parts.get_part_prefix(rows)}-{hashlib.sha256(content).hexdigest()[:24]}.parquet"
    run.write_with_retries(run.get_part_path(name), content)
