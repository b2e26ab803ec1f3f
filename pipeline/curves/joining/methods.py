"""Make sure that the joined rows come from one version of each method, metric and network.

Only the stored hashes and trials are compared. If a source was edited after the target had joined
it, the target follows, and shelves its earlier version as a run would.
"""

import json
import logging
import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from itertools import combinations
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from ...core.components import compute_fingerprint
from ...core.components.user_code.description import name_changed_parts
from ...core.components.user_code.snapshot_files import CODE_FOLDER, SNAPSHOT_FILE
from ...core.storage import RunDir, rewrite
from ...core.storage.trials import compare_trials, read_trial_image, save_trials
from ...core.storage.versions import RowVersion, VersionRecord
from ...errors import UsageError
from ...runtime.run.reuse.stored_state import PATCHED_ORDERS_FILE
from ...studies.base.differences import INCIDENTAL_FIELDS, compute_identity
from ..analysis.row_settings import RowSettings
from .directories import Directory
from .index import RowIndex

logger = logging.getLogger(__name__)

FREE_OF_COMPUTATION = (*INCIDENTAL_FIELDS, "metric.component", "metric.heatmap_rules")
"""The fields in which two results of one computation may differ. A label stands for the metric."""
RELEASE_CAUSE = (
    "Its settings are equal, but the method or its metric comes from another release or has read "
    "other files."
)
REPEAT_ADVICE = "Repeat the command of the outdated directory, or leave it out."

_Versions = dict[str, dict[str, set[str]]]
"""The fingerprints of a directory's rows, by what has a version and then by that version."""


class _Conflict(NamedTuple):
    """`fingerprints` are those of the first directory's rows that the second contradicts."""

    first: Directory
    second: Directory
    fingerprints: set[str]
    subject: str
    cause: str


class MethodVersions:
    """Compares the directories, and raises UsageError for a conflict that the target cannot follow.

    Args:
        index: The rows. Those that the target gives up are no longer current afterwards.
        earlier_sources: The locations of the directories that the target has joined before.
        overwrite: Whether the target follows any source.

    Attributes:
        shelved: The versions that the target gives up, by their fingerprints.
        dropped: The fingerprints that it gives up although they have no version.
        unconfirmed: The fingerprints of repeatable code whose trials could not be compared.
    """

    def __init__(self, index: RowIndex, earlier_sources: Collection[str], *, overwrite: bool):
        self._index = index
        self._patched = {
            x: set(x.run.read_optional_json(PATCHED_ORDERS_FILE, list)) for x in index.directories
        }
        self.unconfirmed: set[str] = set()
        target = index.target
        # With `overwrite`, a run follows, which removes the target's superseded rows.
        self._computations = {
            x: _list_computations(x, index.settings)
            for x in (index.sources if overwrite else index.directories)
        }
        for source in index.sources:
            _check_rows_match_trials(source, index.methods)
            if not overwrite:
                _check_one_release(source, self._computations[source], index.methods)
        shelves = {
            name
            for x in index.sources
            if x.location in earlier_sources
            for name in x.record.shelved
        }
        edited = {version.fingerprint for version in target.versions if version.shelf in shelves}
        edited |= self._find_superseded()
        replaced: set[str] = set()
        for conflict in self._iter_conflicts():
            first, second, fingerprints, subject, cause = conflict
            if first is not target or not (overwrite or fingerprints & edited):
                raise UsageError(
                    f"join: {first.name} and {second.name} have two versions of {subject}. {cause}"
                )
            replaced |= fingerprints
        self.shelved = {x.fingerprint: x for x in target.versions if x.fingerprint in replaced}
        if self.unconfirmed:
            logger.warning(
                "join: The code behind %s has the same source everywhere, but was tried on "
                "different images. A change of a file that it reads may thus go unnoticed.",
                ", ".join(sorted({index.methods[x] for x in self.unconfirmed})),
            )
        self.dropped = replaced - self.shelved.keys()
        index.current_N &= ~(index.in_target_N & index.fingerprint.mark(replaced))

    def save(self) -> None:
        """Shelve the replaced versions, and store the code, trials and versions of the new rows."""
        target = self._index.target
        if self.shelved:
            target.record.shelve(*self.shelved.values())
        self._copy_functions()
        kept = [
            (directory, version)
            for directory in self._index.directories
            for version in directory.versions
            if directory is not target or version.fingerprint not in self.shelved
        ]
        # A revision hashes exact floats, so all rows get that of the one trial that is kept.
        revisions: dict[str, str] = {}
        owners = {key: x for x in reversed(self._index.directories) for key in x.trials}
        for directory, version in reversed(kept):
            revisions |= version.results
            owners |= dict.fromkeys(version.results.keys() & directory.trials.keys(), directory)
        for key, owner in owners.items():
            if owner is not target:
                trial = owner.trials[key]
                image = read_trial_image(owner.run, trial.image)
                save_trials(target.run, {key: trial}, {trial.image: image} if image else {})
        for directory, version in reversed(kept):
            target.record.parts |= directory.record.parts
            target.record.current[version.fingerprint] = replace(
                version,
                order_results={key: revisions[key] for key in version.order_results},
                metric_results={key: revisions[key] for key in version.metric_results},
            )
        if kept:
            target.record.save()
        self._save_patched_orders()

    def _find_superseded(self) -> set[str]:
        """Return the fingerprints of rows joined earlier that their source has since replaced."""
        target = self._index.target
        joined = {(request.source, request.fingerprint) for request in target.requests}
        return {
            fingerprint
            for first, second, _, fingerprints in _iter_differences(self._computations)
            for fingerprint in fingerprints
            if first is target and (second.location, fingerprint) in joined
        }

    def _iter_conflicts(self) -> Iterator[_Conflict]:
        directories, methods = self._index.directories, self._index.methods
        code = {directory: _list_code_versions(directory) for directory in directories}
        for first, second, name, fingerprints in _iter_differences(code):
            parts = [x.record.parts.get(min(code[x][name]), {}) for x in (first, second)]
            cause = (
                f"They differ in {name_changed_parts(*parts) or 'code_version'}. {REPEAT_ADVICE} "
                "To compare the two, give one another name."
            )
            yield _Conflict(first, second, fingerprints, name, cause)
        yield from self._compare_trials()
        for versions, cause in (
            (self._computations, RELEASE_CAUSE),
            (
                {x: self._list_patches(x) for x in directories if any(self._patched.values())},
                "A patch has changed its gradients in one of them.",
            ),
        ):
            for first, second, _, fingerprints in _iter_differences(versions):
                method = methods[min(fingerprints)]
                yield _Conflict(first, second, fingerprints, method, f"{cause} {REPEAT_ADVICE}")

    def _compare_trials(self) -> Iterator[_Conflict]:
        fingerprints_by_key: dict[str, dict[Directory, set[str]]] = defaultdict(dict)
        for directory in self._index.directories:
            for version in directory.versions:
                for key in version.results.keys() & directory.trials.keys():
                    fingerprints_by_key[key].setdefault(directory, set()).add(version.fingerprint)
        for key, fingerprints in fingerprints_by_key.items():
            doubtful = []
            for first, second in combinations(fingerprints, 2):
                trials = first.trials[key], second.trials[key]
                if (verdict := compare_trials(*trials)) == "same":
                    continue
                names = ", ".join(sorted({self._index.methods[x] for x in fingerprints[first]}))
                if verdict == "different":
                    cause = (
                        "Its source is the same, but it gave another result for the same image, "
                        f"so a file or a library that it uses has changed. {REPEAT_ADVICE}"
                    )
                    subject = f"the code behind {names}"
                    yield _Conflict(first, second, fingerprints[first], subject, cause)
                elif verdict == "doubtful":
                    doubtful.append((names, first.name, second.name))
                elif all(trial.is_repeatable for trial in trials):
                    self.unconfirmed |= fingerprints[first]
            if doubtful:
                logger.warning(
                    "join: For the same image, the code behind %s gave different results in %s and "
                    "%s. Another device or version of PyTorch may be the cause, so the rows are "
                    "joined. If you have changed the code, give it a new code_version.",
                    *doubtful[0],
                )

    def _list_patches(self, directory: Directory) -> _Versions:
        versions: _Versions = defaultdict(lambda: defaultdict(set))
        for fingerprint, order in directory.order_fingerprints.items():
            versions[order][str(order in self._patched[directory])].add(fingerprint)
        return versions

    def _save_patched_orders(self) -> None:
        target = self._index.target
        patched = self._patched[target] - {target.order_fingerprints.get(x) for x in self.dropped}
        for source in self._index.sources:
            if self._patched[source]:
                patched |= self._patched[source] & {*source.order_fingerprints.values()}
        if patched != self._patched[target]:
            content = json.dumps(sorted(patched)).encode()
            target.run.write(target.run.path(PATCHED_ORDERS_FILE), content)

    def _copy_functions(self) -> None:
        run = self._index.target.run
        known = set(run.list_names(CODE_FOLDER))
        for source in self._index.sources:
            for name in source.run.list_names(CODE_FOLDER):
                if SNAPSHOT_FILE.fullmatch(name) and name not in known:
                    run.write(run.path(CODE_FOLDER, name), source.read_file(CODE_FOLDER, name))
                    known.add(name)


def discard_shelved_copies(run: RunDir) -> None:
    """Remove the shelved rows that an undone edit has brought back, which a run would restore."""
    record, columns = VersionRecord(run), run.kind.identity_columns
    shelved: list[RowVersion] = [*filter(None, map(record.find_shelved, record.current.values()))]
    if not (shelved and run.list_parts()):
        return
    stored = run.read(columns, fingerprint=[version.fingerprint for version in shelved])

    def mark_copies(rows: pa.Table) -> np.ndarray:
        row_R = np.arange(len(rows))
        copies = stored.join(rows.append_column("row", [row_R]), columns, join_type="inner")
        return np.isin(row_R, copies["row"])

    for version in shelved:
        rewrite.discard_rows(record.open_shelf(version), mark_copies)


def _check_rows_match_trials(source: Directory, methods: Mapping[str, str]) -> None:
    """Refuse a source whose command has tried changed code, but not yet shelved the old rows."""
    revisions = {key: trial.revision for key, trial in source.trials.items()}
    for version in source.versions:
        if version.list_changed_results(revisions):
            raise UsageError(
                f"join: In {source.name}, the code behind {methods[version.fingerprint]} has "
                "changed since its rows were computed. Let its command finish, or repeat it."
            )


def _check_one_release(
    source: Directory, computations: _Versions, methods: Mapping[str, str]
) -> None:
    """Refuse a source in which a new release has not yet removed the rows that it replaces."""
    for fingerprints in computations.values():
        if len(fingerprints) > 1:
            raise UsageError(
                f"join: {source.name} has two versions of {methods[min(fingerprints)]}. "
                f"{RELEASE_CAUSE} Let its command finish, or repeat the command of the older rows."
            )


def _iter_differences(
    versions: Mapping[Directory, _Versions],
) -> Iterator[tuple[Directory, Directory, str, set[str]]]:
    """Yield two directories that share no version of something, its name and the first's rows."""
    for (first, own), (second, others) in combinations(versions.items(), 2):
        for name in own:
            if name in others and own[name].keys().isdisjoint(others[name]):
                yield first, second, name, set().union(*own[name].values())


def _list_code_versions(directory: Directory) -> _Versions:
    versions: _Versions = defaultdict(lambda: defaultdict(set))
    for row_version in directory.versions:
        for name, version in row_version.code.items():
            # The path of a function's file differs between machines.
            versions[re.sub(r" \(.*\)$", "", name)][version].add(row_version.fingerprint)
    return versions


def _list_computations(directory: Directory, settings: Mapping[str, RowSettings]) -> _Versions:
    """Treat fingerprints as the versions of their settings, which a release may compute anew.

    A table has one cell for the orders of a method under a metric. Rows compete for that cell if
    their orders have the same fingerprint, however they were spelled, or else the same settings.
    """
    versions: _Versions = defaultdict(dict)
    for result in directory.descriptions:
        fingerprint, label = result.fingerprint, settings[result.fingerprint].metric.label
        identities: list[object] = [compute_identity(result, FREE_OF_COMPUTATION)]
        # The fingerprint of borrowed orders does not tell which model has scored them.
        if not result.method.orders and (order := directory.order_fingerprints.get(fingerprint)):
            identities.append([order, result.metric.masking.identity])
        for identity in identities:
            versions[compute_fingerprint([identity, label])][fingerprint] = {fingerprint}
    return versions
