"""Keep the stored rows in step with the user's functions, plugins and network.

Before a run, the rows of other versions of its code are shelved, so that they count as missing. A
version consists of the hash of the source, and of what the code has returned in its trials.
"""

import copy
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from functools import cache
from itertools import chain
from typing import TYPE_CHECKING, Any, NamedTuple

from ...core.components.user_code.description import name_changed_parts
from ...core.components.user_code.functions import iter_function_settings, save_functions
from ...core.components.user_code.versions import CodeVersion, find_code_versions, name_function
from ...core.storage import RunDir
from ...core.storage.versions import RowVersion, VersionRecord
from ...core.storage.writer import recover_staging
from ...errors import RunError, UsageError
from ...studies.base import registry
from .errors import translate_write_errors
from .stamps import ShardStamps

if TYPE_CHECKING:
    from ...studies.base.work import Work
    from .trials import Trials, TriedCode

ORDER_SETTINGS = ("players", "masking", "answer")
METRIC_SETTINGS = ("judge", "curve_masking")
UNKNOWN_VERSION = "unknown"


class _Request(NamedTuple):
    """The rows of one method and one metric that depend on the user's code."""

    work: "Work"
    method: str
    version: RowVersion
    tried: "list[TriedCode]"


class EditTracker:
    """Follows one run. Create it before any of the user's code has run."""

    def __init__(self, run: RunDir, settings: Mapping[str, Any], log: Callable[[str], None]):
        self._run = run
        self._log = cache(log)  # Several metrics give the same message.
        self._plugins = settings.get("plugins", ())
        names = ("methods", "metrics", *ORDER_SETTINGS, *METRIC_SETTINGS)
        tracked = {name: settings.get(name) for name in names if settings.get("methods")}
        self._code = find_code_versions(tracked, self._plugins)
        self._requested: list[RowVersion] = []
        self._trials: Trials | None = None
        self._tried: list[list[TriedCode]] = []

    @property
    def has_code(self) -> bool:
        """Whether the run has a function or a plugin of the user."""
        return bool(self._code)

    def has_new_code(self) -> bool:
        """Check whether the run has a version of some code that the directory has never seen."""
        with translate_write_errors(self._run.out):
            known = VersionRecord(self._run).parts if self._code else {}
        return any(code.version not in known for code in self._code.values())

    def try_code(self, trials: "Trials", settings: Mapping[str, Any], work: "Work") -> None:
        """Run the trials, and keep those that decide whether stored rows are current."""
        self._trials = trials
        self._tried = [
            [code for code in of_part if not code.subject.has_declared_version]
            for of_part in trials.try_work(settings, work)
        ]

    def prepare(self, settings: Mapping[str, Any], work: "Work") -> None:
        """Store the functions for the workers, and leave only rows of the present code."""
        if not self._code and not any(self._tried):
            return
        with translate_write_errors(self._run.out):
            save_functions(settings, self._run)
            if self._trials:
                self._trials.save()
            recover_staging(self._run)
            record = VersionRecord(self._run)
            requests = list(self._iter_requests(settings, work))
            self._requested = [request.version for request in requests]
            for code in self._code.values():
                record.parts.setdefault(code.version, code.parts)
            self._shelve_other_versions(record)
            self._shelve_other_results(record)
            for request in requests:
                self._restore_rows(record, request)
            self._check_untried_rows(record, requests)
            for request in requests:
                _make_current(record, request.version)

    def finish(self, *, is_complete: bool) -> None:
        """Remove lent orders, and raise RunError if a plugin was edited during the run."""
        if not self._requested:
            return
        record = VersionRecord(self._run)
        for version in self._requested if is_complete else ():
            if lender := _find_lender(record, version):
                record.withdraw_orders(lender)
        for name, code in self._code.items():
            if files := code.list_edited_files():
                for version in self._requested:
                    if name in version.code:
                        record.shelve(_mark_unknown(version))
                raise RunError(
                    f"{files[0]} was edited during the run, so the workers may have used different "
                    f"versions of {name}. Run the same command again."
                )

    def _iter_requests(self, settings: Mapping[str, Any], work: "Work") -> Iterator[_Request]:
        unversioned = copy.deepcopy(dict(settings))
        for _, node in iter_function_settings(unversioned):
            node["code_version"] = name_function(node)
        lineages = work
        if unversioned != settings:
            lineages = registry.build_work(self._run.kind.study, unversioned, model=work.model)
        tried_by_part = self._tried or [[] for _ in work.parts]
        for part, lineage, of_part in zip(work.parts, lineages.parts, tried_by_part, strict=True):
            own = part.select_settings(settings)
            for method, fingerprint in part.fingerprints.items():
                order_settings = [own["methods"].get(method), *map(own.get, ORDER_SETTINGS)]
                tried = [
                    code
                    for code in of_part
                    if code.subject.role != "method" or code.subject.setting == f"methods.{method}"
                ]
                version = RowVersion(
                    fingerprint=fingerprint,
                    lineage=lineage.fingerprints[method],
                    order_code=self._list_versions(order_settings),
                    metric_code=self._list_versions([*map(own.get, METRIC_SETTINGS)]),
                    order_results=_list_revisions(x for x in tried if x.subject.role != "metric"),
                    metric_results=_list_revisions(x for x in tried if x.subject.role == "metric"),
                )
                if own.get("orders"):
                    _check_source_version(RunDir(part.source_run, part.kind), version)
                if version.code or version.results:
                    yield _Request(part, method, version, tried)

    def _list_versions(self, components: list[Any]) -> dict[str, str]:
        found = find_code_versions(components, self._plugins)
        return {name: code.version for name, code in found.items()}

    def _shelve_other_versions(self, record: VersionRecord) -> None:
        """Shelve the rows of edited code, including those of other models and metrics."""
        requested = {version.fingerprint: version for version in self._requested}
        edits: dict[str, str] = {}
        for stored in list(record.current.values()):
            edited = {
                name: version
                for name, version in stored.code.items()
                if name in self._code and self._code[name].version != version
            }
            new = requested.get(stored.fingerprint)
            if not stored.has_same_source(new) if new else edited:
                _shelve(record, stored)
                edits |= edited
        for name, version in edits.items():
            self._log(_describe_edit(name, version, record.parts.get(version), self._code[name]))

    def _shelve_other_results(self, record: VersionRecord) -> None:
        """Shelve the rows of all code that no longer returns what it did for them."""
        subjects = {code.subject.key: code.subject for code in chain(*self._tried)}
        revisions = _list_revisions(chain(*self._tried))
        for stored in list(record.current.values()):
            if changed := [subjects[key] for key in stored.list_changed_results(revisions)]:
                _shelve(record, stored)
                cause = next((x for x in changed if x.role == "network"), changed[0])
                self._log(
                    f"{cause.setting} has changed: it gives another result for the same image, so "
                    "its rows are replaced."
                )

    def _restore_rows(self, record: VersionRecord, request: _Request) -> None:
        """Bring back the rows of a version that has run before."""
        current = record.current.get(request.version.fingerprint)
        shelved = record.find_shelved(request.version)
        if shelved and current in (None, shelved):  # They are equal after an interruption.
            stamps = ShardStamps(self._run)
            for shard in request.work.data.shard_names():  # The images may have changed meanwhile.
                stamps.mark_changed(shelved.fingerprint, shard)
            stamps.save()
            record.current[shelved.fingerprint] = shelved
            record.save()
            record.restore(shelved)
            self._log(f"{request.method}: This version has run before, so its rows are used again.")

    def _check_untried_rows(self, record: VersionRecord, requests: list[_Request]) -> None:
        """Compare the code with the usable rows and orders that have no trial of it."""
        if not self._run.list_parts():
            return
        columns = [
            x for x in ("fingerprint", "order_fingerprint") if x in self._run.kind.schema.names
        ]
        groups = self._run.read(columns).group_by(columns).aggregate([]).to_pylist()
        orders = {group["fingerprint"]: group.get("order_fingerprint") for group in groups}
        skipped = {x.shelf for x in record.previous.values()} | {
            x.fingerprint for x in self._requested
        }
        for request in requests:
            work, method, version, _ = request
            if version.fingerprint in orders:
                self._compare_with_rows(record, request, version)
            own_order = "" if work.source_run else work.order_fingerprints.get(method, "")
            for other in [x for x in orders if orders[x] == own_order and x not in skipped]:
                skipped.add(other)
                of_orders = replace(version, metric_code={}, metric_results={})
                self._compare_with_rows(
                    record, request, replace(of_orders, fingerprint=other, lineage=other)
                )

    def _compare_with_rows(self, record: VersionRecord, request: _Request, new: RowVersion) -> None:
        """Shelve rows that differ from a trial, and plugins' rows that cannot be verified."""
        stored = record.current.get(new.fingerprint)
        untried = new.results.keys() - (stored.results if stored else {})
        verdicts = [
            (code.subject.role, self._trials.reproduces_rows(request.work, code, new.fingerprint))
            for code in request.tried
            if self._trials and code.subject.key in untried
        ]
        n_unknown_plugins = 0 if stored else sum(bool(self._code[x].files) for x in new.code)
        is_valid = all(verdict is not False for _, verdict in verdicts)
        if request.work.source_run:  # Scoring the orders of another run does not run their method.
            is_valid = True
        elif is_valid and n_unknown_plugins > verdicts.count(("method", True)):
            is_valid = self._trials is not None and self._trials.reproduces_image(
                request.work, request.method, new.fingerprint
            )
        if is_valid:
            record.current[new.fingerprint] = _add_results(stored or new, new)
            return
        record.shelve(_mark_unknown(stored or new))
        self._log(
            f"{request.method}: No trial confirms the stored rows, so they are computed again."
        )


def _list_revisions(tried: "Iterable[TriedCode]") -> dict[str, str]:
    return {subject.key: trial.revision for subject, trial in tried}


def _add_results(version: RowVersion, other: RowVersion) -> RowVersion:
    return replace(
        version,
        order_results=other.order_results | version.order_results,
        metric_results=other.metric_results | version.metric_results,
    )


def _shelve(record: VersionRecord, version: RowVersion) -> None:
    if lender := _find_lender(record, version):
        record.withdraw_orders(lender)
    record.shelve(version)


def _make_current(record: VersionRecord, version: RowVersion) -> None:
    """Record a version, and give a new one the orders that it can score."""
    stored = record.current.get(version.fingerprint)
    record.current[version.fingerprint] = _add_results(version, stored or version)
    record.save()
    if stored is None and (lender := _find_lender(record, version)):
        record.lend_orders(lender)


def _find_lender(record: VersionRecord, version: RowVersion) -> RowVersion | None:
    """Return the previous version of some rows if only their metric has been edited."""
    previous = record.previous.get(version.lineage)
    if previous is None or previous.order_code != version.order_code:
        return None
    return previous if version.order_results.items() <= previous.order_results.items() else None


def _mark_unknown(version: RowVersion) -> RowVersion:
    unknown = f"{UNKNOWN_VERSION}-{uuid.uuid4().hex[:8]}"
    return replace(
        version,
        order_code=dict.fromkeys(version.order_code or [UNKNOWN_VERSION], unknown),
        metric_code=dict.fromkeys(version.metric_code, unknown),
    )


def _check_source_version(source: RunDir, version: RowVersion) -> None:
    """Raise UsageError if the orders of another run come from another version of a plugin."""
    for stored in VersionRecord(source).current.values():
        for name, current in version.order_code.items():
            if stored.order_code.get(name, current) != current:
                raise UsageError(
                    f"orders={source.out}: {name} has been edited since these orders were "
                    "computed. Repeat the command of that run first."
                )


def _describe_edit(
    name: str, old_version: str, old_parts: Mapping[str, str] | None, code: CodeVersion
) -> str:
    """Say which functions and values differ between two versions."""
    changed = name_changed_parts(old_parts, code.parts) if old_parts else ""
    return (
        f"{name} has changed ({changed or 'code_version'}), so its rows are replaced. "
        f"The previous code_version was {old_version}."
    )
