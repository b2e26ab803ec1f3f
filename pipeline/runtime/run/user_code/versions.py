"""Determine the version of the user's functions, plugins and network, and add it to a request.

A version consists of the hash of the source, and of what the code has returned in its trials.
"""

import copy
from dataclasses import replace
from typing import TYPE_CHECKING

from ....core.components.options import Settings
from ....core.components.user_code.functions import iter_function_settings, save_functions
from ....core.components.user_code.versions import find_code_versions, name_function
from ....core.storage import RunDir
from ....core.storage.trials import Trial
from ....core.storage.versions import RowVersion, VersionRecord
from ....errors import UsageError
from ....studies.base import registry
from ....studies.base.result import Result
from ..errors import translate_write_errors
from ..request import CodeTrial, RunRequest
from ..settings import RunOptions

if TYPE_CHECKING:
    from ....studies.base.work import Work
    from .examination_sites import Sites
    from .trials import Trials, TriedCode


COMPONENT_OPTIONS = ("methods", "metrics", "players", "masking", "answer", "curve_masking")
"""The fields of `RunOptions` that may name the user's code."""


class UserCode:
    """The user's code in one run. Create it before any of that code has run."""

    def __init__(self, run: RunDir, options: RunOptions):
        self._run = run
        self._options = options
        components = {name: getattr(options, name) for name in COMPONENT_OPTIONS}
        self._code = find_code_versions(components, options.plugins) if options.methods else {}
        self._trials: Trials | None = None
        self._tried: list[TriedCode] = []
        self._has_undeclared_function = any(
            node["code_version"] is None for _, node in iter_function_settings(components)
        )

    def needs_worker(self) -> bool:
        """Check whether a function has to be tried, or the directory has not seen the code."""
        if self._has_undeclared_function:
            return True
        with translate_write_errors(self._run.out):
            known = VersionRecord(self._run).parts if self._code else {}
        return any(code.version not in known for code in self._code.values())

    def run_trials(self, trials: Trials, settings: Settings, work: Work, sites: Sites) -> None:
        """Find out what the code returns today, or raise UsageError. This needs no lock."""
        self._trials = trials
        self._tried = trials.try_work(settings, work, sites)

    def add_versions(self, request: RunRequest, work: Work) -> RunRequest:
        """Give each result its version, and store the functions and their trials."""
        if not self._trials or not (self._code or self._tried):
            return request
        settings = request.settings
        with translate_write_errors(self._run.out):
            save_functions(settings, self._run)
            self._trials.save()
        unversioned = copy.deepcopy(dict(settings))
        for _, node in iter_function_settings(unversioned):
            node["code_version"] = name_function(node)
        lineage = work
        if unversioned != settings:
            lineage = registry.build_work(self._run.kind.study, unversioned, model=work.model)
        results = []
        for result in request.results:
            version = self._describe(result, lineage.fingerprints[result.key])
            if work.source_run:
                _check_source_version(RunDir(work.source_run, work.kind), version)
            has_code = version.code or version.results
            results.append(replace(result, version=version) if has_code else result)
        trials = {
            subject.key: CodeTrial(
                trial.revision, subject.setting, subject.role == "network", _explain_revision(trial)
            )
            for subject, trial in self._tried
        }
        return replace(request, results=tuple(results), code=self._code, trials=trials)

    def find_edited_files(self) -> dict[str, str]:
        """Return a file of each plugin that has been edited since the run began, by its name."""
        edited = {name: code.list_edited_files() for name, code in self._code.items()}
        return {name: files[0] for name, files in edited.items() if files}

    def _describe(self, result: Result, lineage: str) -> RowVersion:
        options = self._options
        metrics = result.own_settings.get("metrics", options.metrics)
        curve_masking = result.own_settings.get("curve_masking", options.curve_masking)
        of_metric = (
            code for code in self._tried if code.subject.setting == f"metrics.{result.metric}"
        )
        method = options.methods.get(result.method)
        of_order = (
            code
            for code in self._tried
            if code.subject.role == "network" or code.subject.setting == f"methods.{result.method}"
        )
        return RowVersion(
            fingerprint=result.fingerprint,
            lineage=lineage,
            order_code=self._list_versions(
                method, options.players, options.masking, options.answer
            ),
            metric_code=self._list_versions(metrics, curve_masking),
            order_results={subject.key: trial.revision for subject, trial in of_order},
            metric_results={subject.key: trial.revision for subject, trial in of_metric},
        )

    def _list_versions(self, *components: object) -> dict[str, str]:
        found = find_code_versions(list(components), self._options.plugins)
        return {name: code.version for name, code in found.items()}


def _explain_revision(trial: Trial) -> str:
    """Say why rows of another revision are replaced."""
    if not trial.values:
        return "cannot be checked for edits, because its trial fails on all tried images"
    if not trial.is_repeatable:
        return "cannot be checked for changes, and has no code_version"
    if trial.source:
        return "has changed: its source or its result for the same image differs"
    return "has changed: it gives another result for the same image"


def _check_source_version(source: RunDir, version: RowVersion) -> None:
    """Raise UsageError if the orders of another run come from another version of a plugin."""
    for stored in VersionRecord(source).current.values():
        for name, current in version.order_code.items():
            if stored.order_code.get(name, current) != current:
                raise UsageError(
                    f"orders={source.out}: {name} has been edited since these orders were "
                    "computed. Repeat the command of that run first."
                )
