"""Report to W&B, TensorBoard or nobody; the only package that imports them.

An evaluation tells while it works; an aggregation tells curves, tables and pictures: online in the
evaluation's own run, offline in one beside it. Results are on disk before, and nothing that goes
wrong here fails a run.
"""

import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from importlib.util import find_spec
from types import TracebackType
from typing import TYPE_CHECKING, Any, Protocol, Self

from pipeline.components import compute_fingerprint
from pipeline.errors import UsageError
from pipeline.storage import Storage
from pipeline.tracking import metadata, records
from pipeline.tracking.progress import ProgressWatcher
from pipeline.tracking.records import RunRecord

if TYPE_CHECKING:
    from pipeline.run.outcome import Outcome
    from pipeline.studies import StudySummary

logger = logging.getLogger(__name__)


class Tracker(Protocol):
    """Somebody who is told of a run; see `wandb_run` and `board`."""

    def log_progress(self, told: Mapping[str, Any]) -> None:
        """How far an evaluation is, as progress.json says."""
        ...

    def numbers(self, numbers: Mapping[str, Any]) -> None:
        """What is to be compared between runs."""
        ...

    def log_artifact(self, name: str, kind: str, paths: Sequence[str], uses: Sequence[str]) -> None:
        """Files below <out>, and the artifacts that they were made of."""
        ...

    def log_study(self, found: "StudySummary", samples: int) -> None:
        """Curves, table, so many photographs, numbers."""
        ...

    def send_alert(self, title: str, text: str, level: str) -> None:
        """What somebody should be told of; `level`: INFO, WARN or ERROR."""
        ...

    def close(self, *, failed: bool = False) -> None:
        """That is all."""
        ...


def check_tracker_available(settings: Mapping[str, Any]) -> None:
    """Raise UsageError where a tracker that is wanted cannot work; asks no server."""
    mode = settings["tracking"]["mode"]
    if mode == "online":
        from pipeline.tracking import login

        try:
            login.require_login("give tracking=offline (pixel-quorum sync uploads later)")
        except UsageError as error:
            raise UsageError(f"tracking=online: {error}") from None
    if mode == "tensorboard":
        if find_spec("tensorboard") is None:
            raise UsageError(
                "tracking=tensorboard: TensorBoard is not installed; pip install "
                "'pixel-quorum[tensorboard]', or give tracking=disabled"
            )
        if not Storage(settings["out"]).is_local:
            raise UsageError(
                f"tracking=tensorboard: out={settings['out']} is a store; give a folder, or "
                "tracking=offline"
            )


@contextmanager
def track_evaluation(settings: Mapping[str, Any]) -> Iterator[Callable[["Outcome"], None]]:
    """Track what is computed in this context, if that is wanted; what is to be told its outcome.
    Raises as `check` does."""
    if settings["tracking"]["mode"] == "disabled":
        yield lambda outcome: None
        return
    check_tracker_available(settings)
    with EvaluationTracker(settings) as tracked:
        yield tracked.log_outcome


@dataclass
class EvaluationTracker:
    """Tells of an evaluation from its first word in progress.json on, and `tell`s its outcome."""

    settings: Mapping[str, Any]
    _lost: bool = False
    _tracker: Tracker | None = None
    _artifact: str = ""
    _follower: ProgressWatcher | None = None

    def __enter__(self) -> Self:
        self._follower = ProgressWatcher(self.settings["out"], self._progress)
        self._follower.start()
        return self

    def log_outcome(self, outcome: "Outcome") -> None:
        """What it spent, and where its rows are; nothing where nothing was computed."""
        if self._follower is None or not outcome.computed_images:
            return
        self._leave(self._follower)
        numbers = {
            "images": outcome.images,
            "computed": outcome.computed_images,
            "failed_rows": outcome.row_counts.failures.total(),
            "seconds": outcome.seconds,
            **{f"engine_{name}": n for name, n in vars(outcome.counters).items()},
        }
        self._do(lambda tracker: tracker.numbers(numbers))
        self._do(
            lambda tracker: tracker.log_artifact(self._artifact, "rows", ["results", "masks"], [])
        )

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if self._follower is not None:
            self._leave(self._follower)
        if self._tracker is not None:
            _close(self._tracker, failed=error is not None)

    def _progress(self, told: Mapping[str, Any]) -> None:
        self._do(lambda tracker: tracker.log_progress(told))

    def _leave(self, follower: ProgressWatcher) -> None:
        if not follower.stop():
            self._lost = True
            logger.warning("tracking: no answer; the run goes on without")
        self._follower = None

    def _do(self, action: Callable[[Tracker], None]) -> None:
        if self._lost:
            return
        try:
            if self._tracker is None:
                self._tracker = self._opened()
            action(self._tracker)
        except Exception as error:
            self._lost = True
            logger.warning("tracking: nothing more is tracked, results are not touched: %s", error)

    def _opened(self) -> Tracker:
        """Online a run goes on when its evaluation does; offline runs of one id do not merge."""
        out, mode = self.settings["out"], self.settings["tracking"]["mode"]
        place, base = Storage(out), metadata.compute_evaluation_id(self.settings)
        self._artifact = sanitize_artifact_name(
            f"rows-{metadata.get_directory_name(out)}-{base[:8]}"
        )
        before = sum(record.base == base for record in records.read_records(place))
        id = base if mode != "offline" or not before else f"{base}-{before + 1}"
        tracker = _tracker(
            self.settings, "evaluate", id, metadata.select_logged_settings(self.settings)
        )
        if mode != "tensorboard":
            records.write_record(
                place, RunRecord(id=id, base=base, mode=mode, artifact=self._artifact)
            )
        return tracker


def log_aggregation(settings: Mapping[str, Any], found: "Sequence[StudySummary]") -> None:
    """Each study's charts, table, photographs and numbers; results and report by reference. What
    was told already is not told again."""
    place, mode = Storage(settings["out"]), settings["tracking"]["mode"]

    def report(content: str) -> str:
        called = metadata.get_directory_name(settings["out"])
        return sanitize_artifact_name(f"report-{called}-{content[:8]}")

    def prepared(content: str) -> tuple[RunRecord, dict[str, Any]]:
        made = [record for record in records.read_records(place) if record.job == "evaluate"]
        config = metadata.merge_evaluation_settings(found) | {
            "aggregate": metadata.select_logged_settings(settings),
            "evaluation_runs": [record.id for record in made],
        }
        live = [record for record in made if record.mode == mode == "online"]
        if len(live) == 1 and not live[0].content:
            return live[0], config
        uses = list(dict.fromkeys(record.artifact for record in made if record.artifact))
        own = {"id": content, "base": content, "job": "aggregate", "mode": mode}
        return RunRecord(**own, artifact=report(content), uses=uses), config

    def log(tracker: Tracker, record: RunRecord) -> None:
        for one in found:
            tracker.log_study(one, settings["tracking"]["samples"])
        files = [name for name in place.list_names() if name.endswith((".parquet", ".csv"))]
        name = report(metadata.compute_aggregation_id(settings, found))
        tracker.log_artifact(name, "report", ["report", "tables", *files], list(record.uses))

    _tracked(
        settings,
        "aggregate",
        lambda: metadata.compute_aggregation_id(settings, found),
        prepared,
        log,
    )


def log_sweep_cell(
    settings: Mapping[str, Any], options: Mapping[str, str], numbers: Mapping[str, float]
) -> None:
    """A run for a cell of a sweep, in one group with the others: its options and its numbers."""
    config = {"sweep": dict(options)}
    id = compute_fingerprint([metadata.resolve_location(settings["out"]), config, dict(numbers)])
    _short(settings, "cell", id, config, lambda tracker: tracker.numbers(numbers))


def log_verdict(
    settings: Mapping[str, Any], verdict: Mapping[str, Any], lines: Sequence[str]
) -> None:
    """A re-evaluation's numbers as summary; an alert unless it is a pass."""
    numbers = {name: verdict[name] for name in ("verdict", "images", "needed")}
    for one in verdict["quantities"]:
        name = "/".join(filter(None, (one["kind"], one["subject"])))
        ends = {"": "mean", "_low": "low", "_high": "high", "_verdict": "word"}
        numbers |= {f"{name}{end}": one[key] for end, key in ends.items()}

    def log(tracker: Tracker) -> None:
        tracker.numbers(numbers)
        if verdict["verdict"] != "pass":
            level = "ERROR" if verdict["verdict"] == "regression" else "WARN"
            tracker.send_alert(lines[0], "\n".join(lines[1:]), level)

    config = {name: verdict[name] for name in ("baseline", "checkpoint")}
    config |= {"reevaluate": metadata.select_logged_settings(settings)}
    id = compute_fingerprint(
        [metadata.resolve_location(settings["out"]), repr(config), repr(numbers)]
    )
    _short(settings, "reevaluate", id, config, log)


def _short(
    settings: Mapping[str, Any],
    job: str,
    id: str,
    config: dict[str, Any],
    log: Callable[[Tracker], None],
) -> None:
    """A run that is opened, told and closed."""
    record = RunRecord(id=id, base=id, job=job, mode=settings["tracking"]["mode"])
    _tracked(settings, job, lambda: id, lambda _: (record, config), lambda told, _: log(told))


def _tracked(
    settings: Mapping[str, Any],
    job: str,
    identify: Callable[[], str],
    prepared: Callable[[str], tuple[RunRecord, dict[str, Any]]],
    log: Callable[[Tracker, RunRecord], None],
) -> None:
    """Tell a tracker what `identify` names, unless it knows."""
    place, mode = Storage(settings["out"]), settings["tracking"]["mode"]
    if mode == "disabled":
        return
    try:
        content = identify()
        known = [r for r in records.read_records(place) if (r.content, r.mode) == (content, mode)]
        if known:
            logger.info("tracking: run %s holds this already", known[0].id)
            return
        record, config = prepared(content)
        tracker = _tracker(settings, job, record.id, config)
        try:
            log(tracker, record)
        except Exception:
            _close(tracker, failed=True)
            raise
        tracker.close()
        if mode != "tensorboard":
            records.write_record(place, RunRecord(**vars(record) | {"content": content}))
    except Exception as error:
        logger.warning("tracking: nothing tracked, results are complete on disk: %s", error)


def _close(tracker: Tracker, *, failed: bool) -> None:
    try:
        tracker.close(failed=failed)
    except Exception as error:
        logger.warning("tracking: %s", error)


def _tracker(settings: Mapping[str, Any], job: str, id: str, config: Mapping[str, Any]) -> Tracker:
    """Open the tracker that is configured; neither is imported unless it is."""
    if settings["tracking"]["mode"] == "tensorboard":
        from pipeline.tracking.tensorboard_run import TensorBoardRun

        return TensorBoardRun(settings, job, id, config)
    from pipeline.tracking.wandb_run import WandbRun

    return WandbRun(settings, job, id, config)


def sanitize_artifact_name(name: str) -> str:
    """What W&B allows in an artifact's name."""
    return metadata.sanitize_name("artifact", name)
