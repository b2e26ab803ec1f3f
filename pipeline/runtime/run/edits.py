"""Keep the stored rows in step with the user's functions and plugins.

Before a run, the rows of other versions of its code are shelved, so that they count as missing.
"""

import copy
import uuid
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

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

ORDER_SETTINGS = ("players", "masking", "answer")
METRIC_SETTINGS = ("judge", "curve_masking")
UNKNOWN_VERSION = "unknown"


class EditTracker:
    """Follows one run. Create it before any of the user's code has run."""

    def __init__(self, run: RunDir, settings: Mapping[str, Any], log: Callable[[str], None]):
        self._run = run
        self._log = log
        self._plugins = settings.get("plugins", ())
        names = ("methods", "metrics", *ORDER_SETTINGS, *METRIC_SETTINGS)
        tracked = {name: settings.get(name) for name in names if settings.get("methods")}
        self._code = find_code_versions(tracked, self._plugins)
        self._requested: list[RowVersion] = []

    def has_new_code(self) -> bool:
        """Check whether the run has a version of some code that the directory has never seen."""
        with translate_write_errors(self._run.out):
            known = VersionRecord(self._run).parts if self._code else {}
        return any(code.version not in known for code in self._code.values())

    def prepare(self, settings: Mapping[str, Any], work: "Work") -> None:
        """Store the functions for the workers, and leave only rows of the present code."""
        if not self._code:
            return
        with translate_write_errors(self._run.out):
            save_functions(settings, self._run)
            recover_staging(self._run)
            record = VersionRecord(self._run)
            requests = list(self._iter_requests(settings, work))
            self._requested = [version for _, _, version in requests]
            for code in self._code.values():
                record.parts.setdefault(code.version, code.parts)
            self._shelve_other_versions(record)
            for part, method, version in requests:
                is_new = version.fingerprint not in record.current
                if is_new and any(self._code[name].files is not None for name in version.code):
                    self._check_unrecorded_rows(record, part, method, version)
                self._make_current(record, part, method, version)

    def finish(self, *, is_complete: bool) -> None:
        """Remove lent orders, and raise RunError if a plugin was edited during the run."""
        if not self._code:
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

    def _iter_requests(
        self, settings: Mapping[str, Any], work: "Work"
    ) -> Iterator[tuple["Work", str, RowVersion]]:
        """Yield the work, the method and the version of all rows that depend on the user's code."""
        unversioned = copy.deepcopy(dict(settings))
        for _, node in iter_function_settings(unversioned):
            node["code_version"] = name_function(node)
        lineages = work
        if unversioned != settings:
            lineages = registry.build_work(self._run.kind.study, unversioned, model=work.model)
        for part, lineage in zip(work.parts, lineages.parts, strict=True):
            own = part.select_settings(settings)
            for method, fingerprint in part.fingerprints.items():
                order_settings = [own["methods"].get(method), *map(own.get, ORDER_SETTINGS)]
                version = RowVersion(
                    fingerprint=fingerprint,
                    lineage=lineage.fingerprints[method],
                    order_code=self._list_versions(order_settings),
                    metric_code=self._list_versions([*map(own.get, METRIC_SETTINGS)]),
                )
                if own.get("orders"):
                    _check_source_version(RunDir(part.source_run, part.kind), version)
                if version.code:
                    yield part, method, version

    def _list_versions(self, components: list[Any]) -> dict[str, str]:
        found = find_code_versions(components, self._plugins)
        return {name: code.version for name, code in found.items()}

    def _shelve_other_versions(self, record: VersionRecord) -> None:
        """Shelve the rows of edited code, including those of other models and metrics."""
        shelves = {version.fingerprint: version.shelf for version in self._requested}
        edits: dict[str, str] = {}
        for stored in list(record.current.values()):
            edited = {
                name: version
                for name, version in stored.code.items()
                if name in self._code and self._code[name].version != version
            }
            requested_shelf = shelves.get(stored.fingerprint)
            if requested_shelf != stored.shelf and (requested_shelf or edited):
                if lender := _find_lender(record, stored):
                    record.withdraw_orders(lender)
                record.shelve(stored)
                edits |= edited
        for name, version in edits.items():
            self._log(_describe_edit(name, version, record.parts.get(version), self._code[name]))

    def _check_unrecorded_rows(
        self, record: VersionRecord, work: "Work", method: str, version: RowVersion
    ) -> None:
        """Keep the rows and orders that an earlier release has stored only if a few agree."""
        from .spot_check import agrees_with_stored_rows, list_usable_fingerprints

        for fingerprint in list_usable_fingerprints(self._run, work, method):
            if fingerprint in record.current:
                continue
            stored = version
            if fingerprint != version.fingerprint:
                is_lent = any(fingerprint == old.shelf for old in record.previous.values())
                is_requested = any(fingerprint == new.fingerprint for new in self._requested)
                if is_lent or is_requested or not version.order_code:
                    continue
                stored = replace(
                    version, fingerprint=fingerprint, lineage=fingerprint, metric_code={}
                )
            if agrees_with_stored_rows(self._run, work, method, fingerprint):
                record.current[fingerprint] = stored
                outcome = "agree with them, so they are kept"
            else:
                record.shelve(_mark_unknown(stored))
                outcome = "do not confirm them, so they are computed again"
            self._log(
                f"{method}: The stored rows do not record their code. A few recomputed images "
                f"{outcome}."
            )

    def _make_current(
        self, record: VersionRecord, work: "Work", method: str, version: RowVersion
    ) -> None:
        """Record a version, and bring back its rows or the orders that it can score."""
        is_new = version.fingerprint not in record.current
        record.current[version.fingerprint] = version
        record.save()
        if record.open_shelf(version).list_parts():
            stamps = ShardStamps(self._run)
            for shard in work.data.shard_names():  # The images may have changed meanwhile.
                stamps.mark_changed(version.fingerprint, shard)
            stamps.save()
            record.restore(version)
            self._log(f"{method}: This version has run before, so its rows are used again.")
        if is_new and (lender := _find_lender(record, version)):
            record.lend_orders(lender)


def _find_lender(record: VersionRecord, version: RowVersion) -> RowVersion | None:
    """Return the previous version of some rows if only their metric has been edited."""
    previous = record.previous.get(version.lineage)
    return previous if previous and previous.order_code == version.order_code else None


def _mark_unknown(version: RowVersion) -> RowVersion:
    unknown = f"{UNKNOWN_VERSION}-{uuid.uuid4().hex[:8]}"
    return replace(
        version,
        order_code=dict.fromkeys(version.order_code, unknown),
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
