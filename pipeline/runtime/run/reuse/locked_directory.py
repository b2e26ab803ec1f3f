"""A run directory while a session holds its lock, and what the session records in it."""

from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import partial

from ....core.components.options import Settings
from ....core.storage import RowScope, RunDir
from ....core.storage.requests import (
    RequestedResult,
    State,
    add_requests,
    load_requests,
    save_requests,
)
from ....core.storage.selections import record_coverages
from ....core.system.fact_lines import print_facts
from ....data.coverage import read_selection
from ....data.shards import Shards
from ....data.summary import SUMMARY_FILE, state_images, summarize_dataset
from ....studies.base.result import Result, group_by_scoring
from ..errors import translate_write_errors
from ..request import RunRequest
from ..settings import RunOptions
from .current_rows import CurrentRows
from .lock import Lock
from .stored_state import StateReader

SettingsRecorder = Callable[[Sequence[Settings], bool], None]
"""Stores validated settings in their run directory, as `config.record_command` does.

It receives the settings of all runs into that directory so far, and whether it was called before.
"""


class LockedDirectory(ExitStack):
    """Holds the lock from its construction until the context is left.

    `scope` holds the rows that the runs have requested here. With `is_last_command`, the session
    becomes the command that `rows=last` shows.
    """

    def __init__(self, directory: RunDir, wait_s: float, *, is_last_command: bool):
        super().__init__()
        self.out = directory.out
        self.scope = RowScope()
        self._directory = directory
        self._is_last_command = is_last_command
        self._recorded_settings: list[Settings] = []
        self._dataset_summaries: dict[str, str] = {}
        self._results: list[Result] = []
        self._requests: dict[str, list[RequestedResult]] = {}
        self._readers: dict[str, StateReader] = {}
        self._log = partial(print, flush=True)
        self.lock = self.enter_context(Lock(directory, wait_s=wait_s, log=self._log))
        self.push(self._drop_estimates)

    def open_reader(self, run: RunDir) -> StateReader:
        """Return the reader that all runs share for one kind of rows in this directory."""
        return self._readers.setdefault(run.kind.folder, StateReader(run))

    def record_request(self, run: RunDir, request: RunRequest, record: SettingsRecorder) -> None:
        """Record a run's settings and its request, after those of the session's earlier runs."""
        scorings = group_by_scoring(request.results)
        settings = [results[0].select_settings(request.settings) for results in scorings]
        record([*self._recorded_settings, *settings], bool(self._recorded_settings))
        self._recorded_settings += settings
        self._results += request.results
        self.scope |= request.scope
        self.record_state(run, request, "open")
        if self._is_last_command and run.kind == self._directory.kind:
            with translate_write_errors(self.out):
                self.scope.save_as_last(run)

    def record_state(self, run: RunDir, request: RunRequest, state: State) -> None:
        """Put a request with its new state into the directory's record of all requests."""
        with translate_write_errors(self.out):
            recorded = self._requests.get(run.kind.folder) or load_requests(run)
            new = [replace(result, state=state) for result in request.requested]
            self._requests[run.kind.folder] = add_requests(recorded, new)
            save_requests(run, self._requests[run.kind.folder])

    def announce_dataset(self, options: RunOptions, data: Shards, *, is_helper: bool) -> None:
        """Print how a dataset was read unless an earlier run has, and store that for the report."""
        key = repr({**options.dataset, "slice": None, "keys": None})
        # The later runs of a helper only choose other samples of the same data.
        if key in self._dataset_summaries or (self._dataset_summaries and is_helper):
            return
        # A step with an input file has its samples chosen by the command, not by the user.
        self._publish_summary(key, summarize_dataset(data, with_selection=not options.step_file))

    def announce_images(self, options: RunOptions, data: Shards, *, is_preview: bool) -> None:
        """Do the same for the main job, which also says and records what its selection covers."""
        key = repr({**options.dataset, "slice": None})
        if key not in self._dataset_summaries:
            text, coverage = state_images(data, is_preview=is_preview)
            with translate_write_errors(self.out):
                record_coverages(self._directory, {read_selection(data): coverage})
            self._publish_summary(key, text)

    def _publish_summary(self, key: str, summary: str) -> None:
        self._dataset_summaries[key] = summary
        print_facts(summary)
        text = "".join(f"{summary}\n" for summary in self._dataset_summaries.values())
        path = self._directory.path(SUMMARY_FILE)
        with translate_write_errors(self.out):
            if self._is_last_command or not self._directory.fs.exists(path):
                self._directory.write(path, text.encode())

    def forget_runs(self) -> None:
        """Forget the settings and the requests so far, because another study follows."""
        self.scope = RowScope()
        self._recorded_settings = []
        self._results = []

    def _drop_estimates(self, error_type: object, *_: object) -> None:
        """Remove replaced estimates after the last run, unless an error has ended the command."""
        if error_type is None and self._results:
            request = RunRequest(results=tuple(self._results))
            CurrentRows(self.open_reader(self._directory), request, self._log).drop_estimates()
