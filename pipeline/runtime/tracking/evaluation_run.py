"""Track an evaluation: its progress while it runs, and its totals at the end."""

import logging
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self

from ...core.storage import RowScope, Storage
from ...studies.base import StudySummary, get_study_name, load_row_kind
from . import metadata, records
from .guarded import GuardedTracker
from .options import TrackingOptions
from .progress import ProgressWatcher
from .records import RunRecord
from .tracker import (
    check_tracker_available,
    close_without_raising,
    open_tracker,
)

if TYPE_CHECKING:
    from ..run.outcome import Outcome

logger = logging.getLogger(__name__)


@contextmanager
def track_evaluation(
    settings: Mapping[str, Any], known: StudySummary | None = None
) -> Iterator[Callable[[Outcome], None]]:
    """Track the evaluation that runs inside this context, unless tracking is disabled.

    The context gives a function to call with the outcome. The numbers and texts of a `known`
    study are logged as soon as the run starts.
    """
    if TrackingOptions.from_settings(settings).mode == "disabled":
        yield lambda outcome: None
        return
    check_tracker_available(settings)
    with EvaluationTracker(settings, known) as evaluation_tracker:
        yield evaluation_tracker.log_outcome


class EvaluationTracker:
    """A context manager that forwards an evaluation's progress and outcome to the tracker.

    The tracker's run starts with the first new content of `progress.json`, so an evaluation that
    computes nothing creates no run. After a tracking error, nothing more is logged.
    """

    def __init__(self, settings: Mapping[str, Any], known: StudySummary | None = None):
        self._known = known
        self._settings = settings
        self._options = TrackingOptions.from_settings(settings)
        self._has_given_up = False
        self._tracker: GuardedTracker | None = None
        self._artifact_name = ""
        self._watcher: ProgressWatcher | None = None

    def __enter__(self) -> Self:
        self._watcher = ProgressWatcher(self._options.out, self._log_progress)
        self._watcher.start()
        return self

    def __exit__(
        self,
        error_type: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._stop_watcher()
        if self._tracker is not None:
            close_without_raising(self._tracker, failed=error is not None)

    def log_outcome(self, outcome: Outcome) -> None:
        """Log the totals, and the files of rows as an artifact, unless no image was computed."""
        if self._watcher is None or not outcome.computed_images:
            return
        self._stop_watcher()
        totals = {
            "images": outcome.images,
            "computed": outcome.computed_images,
            "failed_rows": outcome.row_counts.failures.total(),
            "seconds": outcome.seconds,
            **{f"engine_{name}": value for name, value in vars(outcome.counters).items()},
        }
        self._try_logging(
            lambda tracker: tracker.numbers(totals | self._name_checkpoints(outcome.scope))
        )
        self._try_logging(
            lambda tracker: tracker.log_artifact(
                self._artifact_name, "rows", self._list_row_files(outcome.scope), []
            )
        )

    def _name_checkpoints(self, scope: RowScope) -> dict[str, str]:
        """Name the checkpoints of a scope, as the metadata of its rows records them."""
        view = scope.open(self._options.out, load_row_kind(get_study_name(self._settings)))
        return metadata.name_checkpoints(view.read_stored_settings() if scope.entries else ())

    def _list_row_files(self, scope: RowScope) -> list[str]:
        """Return the files that hold rows of a scope, or their directory for an empty scope."""
        kind = load_row_kind(get_study_name(self._settings))
        if not scope.entries:
            return [kind.folder]
        view = scope.open(self._options.out, kind)
        counts = view.map_part_tables(["status"], lambda name, table: (name, len(table)))
        return [f"{kind.folder}/{name}" for name, n_rows in counts if n_rows]

    def _log_progress(self, progress: Mapping[str, Any]) -> None:
        """Forward new content of `progress.json`. This runs in the watcher's thread."""
        self._try_logging(lambda tracker: tracker.log_progress(progress))

    def _stop_watcher(self) -> None:
        """Stop the watcher if it is running, and give up tracking if its thread hangs."""
        if self._watcher is None:
            return
        if not self._watcher.stop():
            self._has_given_up = True
            logger.error("tracking: The tracker does not respond. The run continues without it.")
        self._watcher = None

    def _try_logging(self, log: Callable[[GuardedTracker], None]) -> None:
        """Call `log` with the tracker, opening it if needed. An error ends all further tracking.

        The error is logged as a warning and not raised. Later calls then do nothing.
        """
        if self._has_given_up:
            return
        try:
            if self._tracker is None:
                self._tracker = self._open_run()
                if self._known:
                    self._tracker.log_conclusions(self._known)
            log(self._tracker)
        except Exception as error:
            self._has_given_up = True
            logger.error("tracking: Tracking has stopped, but results are unaffected: %s", error)

    def _open_run(self) -> GuardedTracker:
        """Start the tracker's run and record it in the run directory.

        Online, a resumed evaluation continues its W&B run. W&B cannot merge offline runs with the
        same ID, so each repetition gets a new ID.

        A TensorBoard run is not recorded.
        """
        out, mode = self._options.out, self._options.mode
        storage = Storage(out)
        base_id = metadata.compute_evaluation_id(self._settings)
        directory_name = metadata.get_directory_name(out)
        self._artifact_name = metadata.sanitize_name(
            "artifact", f"rows-{directory_name}-{base_id[:8]}"
        )
        resumable_ids = (
            record.id
            for record in records.read_records(storage)
            if record.base == base_id and record.mode == mode == "online"
        )
        run_id = next(resumable_ids, None) or records.create_run_id(base_id, mode)
        config = metadata.select_logged_settings(self._settings)
        tracker = open_tracker(self._options, "evaluate", run_id, config)
        if mode != "tensorboard":
            record = RunRecord(
                id=tracker.run_id, base=base_id, mode=mode, artifact=self._artifact_name
            )
            records.write_record(storage, record)
        return tracker
