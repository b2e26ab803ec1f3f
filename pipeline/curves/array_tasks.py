"""Divide a run or a sweep among the tasks of a job array, and join their rows.

Each task computes one slice of the images in a run directory of its own below `<out>/tasks`,
without a report or a tracker. The last job joins these directories, and then runs the user's
command in `out`. That command finds its rows, and reports as after a single run. It would compute
any row that is missing or outdated, so its table is never based on a part of the images.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any

import numpy as np
import pyarrow as pa

from ..core.components import compute_fingerprint
from ..core.components.options import Settings
from ..core.storage import RunDir, Storage
from ..core.storage.rewrite import discard_rows
from ..core.storage.scope import load_last_scope, was_joined_last
from ..core.storage.task_directories import TASKS_FOLDER, locate_task_directory
from ..data import build_dataset
from ..errors import RunError, UsageError
from ..runtime.run.reuse.lock import Lock
from .joining import JoinResult, join_runs
from .joining.records import KeysByShard
from .rows import CURVES


@dataclass(frozen=True, kw_only=True)
class TaskArray:
    """The directories of one command's tasks. A single run is a command with one cell.

    Attributes:
        name: Keeps the tasks apart from those of other settings or code with the same `out`.
        plugins: The packages whose classes the copied rows may name.
        wait_s: How long to wait for the lock of a directory.
    """

    name: str
    n_tasks: int
    plugins: Sequence[str]
    wait_s: float

    def narrow_settings(self, task: int, settings: Mapping[str, Any]) -> Settings:
        """Return the settings of a task. Only the last job can judge the share of failed rows."""
        return {
            **settings,
            "out": locate_task_directory(settings["out"], self.name, task, self.n_tasks),
            "dataset": {**settings["dataset"], "slice": f"{task}/{self.n_tasks}"},
            "tracking": {**settings["tracking"], "mode": "disabled"},
            "max_failed": 1.0,
        }

    def prepare_task(self, task: int, cells: Sequence[Settings]) -> bool:
        """Copy the rows that `out` has of a new task's images, and return whether it has work."""
        samples_by_out: dict[str, dict[str, list[str]]] = {}
        has_error = False
        for cell in {compute_fingerprint([x["out"], x["dataset"]]): x for x in cells}.values():
            try:
                data = build_dataset(self.narrow_settings(task, cell))
                for index, positions in data.select_samples():
                    if keys := index.keys.take(positions).to_pylist():
                        samples = samples_by_out.setdefault(str(cell["out"]), {})
                        samples.setdefault(index.shard, []).extend(keys)
            except UsageError:  # The run of this cell reports it.
                has_error = True
        for out, samples in samples_by_out.items():
            directory = locate_task_directory(out, self.name, task, self.n_tasks)
            if _has_rows(out) and not _has_rows(directory):
                wanted = {shard: pa.array(keys) for shard, keys in samples.items()}
                with suppress(RunError):  # The task computes whatever could not be copied.
                    self._copy_rows([out], directory, wanted)
        return has_error or bool(samples_by_out)

    @contextmanager
    def join_tasks(self, cells: Sequence[Settings]) -> Iterator[None]:
        """Copy the tasks' rows to `out`, and remove their directories if the block succeeds."""
        outs = list(dict.fromkeys(str(cell["out"]) for cell in cells))
        for out in outs:
            directories = [
                locate_task_directory(out, self.name, task, self.n_tasks)
                for task in range(self.n_tasks)
            ]
            for directory in filter(_has_rows, directories):
                _discard_unrequested_rows(directory, self.wait_s)
            if sources := list(filter(_has_rows, directories)):
                try:
                    print(self._copy_rows(sources, out).format_summary(), flush=True)
                except UsageError as error:
                    advice = "With again=true, `submit` lets every task check its rows once more."
                    raise UsageError(f"{error} {advice}") from None
        yield
        for storage in map(Storage, outs):
            with suppress(OSError):
                for task in storage.list_names(TASKS_FOLDER, self.name):
                    RunDir(storage.location(TASKS_FOLDER, self.name, task), CURVES).remove_all()
                if storage.is_local:  # This fails while other files are there.
                    storage.fs.rmdir(storage.path(TASKS_FOLDER, self.name))
                    storage.fs.rmdir(storage.path(TASKS_FOLDER))

    def _copy_rows(
        self, sources: Sequence[str], out: str, samples: KeysByShard | None = None
    ) -> JoinResult:
        """Join directories into `out`, where their rows replace those of older code or images."""
        return join_runs(
            out, sources, self.plugins, overwrite=True, samples=samples, wait_s=self.wait_s
        )


def _discard_unrequested_rows(directory: str, wait_s: float) -> None:
    """Remove the rows that a task has copied but not checked, since `out` may have newer ones."""
    run = RunDir(directory, CURVES)
    with Lock(run, wait_s=wait_s):
        scope = load_last_scope(run, CURVES)
        entries = scope.entries if scope and not was_joined_last(run) else ()
        requested = [x for entry in entries for x in entry.settings.fingerprints.values()]
        discard_rows(run, lambda rows: ~np.isin(rows["fingerprint"].to_pylist(), requested))


def _has_rows(out: str) -> bool:
    return bool(RunDir(out, CURVES).list_parts())
