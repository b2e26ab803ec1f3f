"""A run from its lock to its last row, and what it leaves for the next one: actors, above all."""

import json
import sys
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from pipeline import studies
from pipeline.data import build_dataset
from pipeline.errors import RunError
from pipeline.run.lock import Lock, StopSignal, listen_for_stop
from pipeline.run.outcome import (
    CachedFingerprints,
    Outcome,
    RowCounts,
    RowRequest,
    compute_cache_key,
    count_rows,
    load_cached_fingerprints,
    merge_outcomes,
    save_cached_fingerprints,
    translate_write_errors,
)
from pipeline.run.progress import Progress, Status
from pipeline.run.resume import drop_outdated_rows
from pipeline.run.worklist import ShardStamps, Worklist, prepare_worklist, select_samples
from pipeline.storage import RunDir

if TYPE_CHECKING:
    from pipeline.models import Model
    from pipeline.run.actors import ActorPool
    from pipeline.run.early_stopping import EarlyStopping

SCAN_S = 0.5
BEGUN_S = 3.0
"""Ray takes one to begin; nobody waits for one that cannot."""
_say = partial(print, flush=True)
Settings = Mapping[str, Any]
SettingsRecorder = Callable[[Sequence[Settings], bool], None]
"""Told the settings of an `out` that are known to work so far, and whether it was told of some
before."""


class Preview(NamedTuple):
    """Settings that ask for some of so many images, and what is to be done once these are there."""

    settings: Settings
    images: int
    on_done: Callable[[], None]


def run_study(
    study: str,
    settings: Settings,
    record: SettingsRecorder,
    on_worklist: "Callable[[Worklist], None] | None" = None,
    preview: Preview | None = None,
) -> Outcome:
    """Bring every requested row of a study into being: compute those that `out` lacks.

    `record` is told the settings once they are known to work; `look` is shown what is going to be
    computed, and says so; `first` asks for some of the rows before all others. Raises UsageError
    for settings that cannot work, before any image is computed, and RunError where it ends early.
    That too many rows failed is left to whoever reads the outcome.
    """
    images = preview.images if preview else 0
    with (
        listen_for_stop(settings) as stop,
        RunSession(study, stop, record=record, on_worklist=on_worklist, images=images) as session,
    ):
        asked = [preview.settings, settings] if preview else [settings]
        for one in asked:
            outcome = session.complete(one)
            if outcome.error is not None:
                raise outcome.error
            if preview and one is preview.settings:
                preview.on_done()
        return (
            replace(session.compute_total_outcome(), max_failed=outcome.max_failed)
            if preview
            else outcome
        )


class RunSession(ExitStack):
    """A context in which rows of one study are completed, run after run: the lock is held while the
    run directory is the same, actors are kept while the model is."""

    def __init__(
        self,
        study: str,
        stop: StopSignal,
        *,
        record: SettingsRecorder,
        cells: int = 1,
        on_worklist: "Callable[[Worklist], None] | None" = None,
        images: int = 0,
    ):
        """`cells`: runs that will come, as far as is known; `look`: is shown what each is going to
        compute, and says so; `images`: of all runs, where the first has but some of them."""
        super().__init__()
        # workers end first, then Ray, then the lock
        self._locked, self._ray, self._actors = (self.enter_context(ExitStack()) for _ in range(3))
        self.study, self.stop, self.record, self.coming = study, stop, record, cells
        self.look, self.images = on_worklist, images
        self.outcomes: list[Outcome] = []
        """Of runs that computed anything."""
        self._kind = studies.load_row_kind(study)
        self._out, self._recorded = "", list[Settings]()
        self._lock: Lock
        self._requested: dict[str, list[RowRequest]] = {}
        self._progress: Progress | None = None
        self._before = self._now = Status(images=0)
        self._model: tuple[str, Model] | None = None
        self._addresses: dict[str, Mapping[str, str]] = {}
        self._workers: tuple[str, Future[ActorPool]] | None = None
        self._starter = ThreadPoolExecutor(1, "start")  # Ray ends with the thread that started it
        self._joined = False

    def complete(self, settings: Settings, name: str = "") -> Outcome:
        """Compute the rows that settings ask for and `out` lacks; `name`: of a cell of a sweep.

        Raises UsageError for settings that cannot work, before any image is computed, and RunError
        where work cannot go on. That it was ended early, or too many rows failed, the outcome says.
        """
        if self.stop.reason is not None:
            raise self._stopped()
        self.coming, self._before = max(0, self.coming - 1), self._now
        run, retry = RunDir(settings["out"], self._kind), settings["retry"] == "failed"
        origin = compute_cache_key(self.study, settings)
        with translate_write_errors(run.out):
            known = load_cached_fingerprints(run, origin)
            begun = run.list_parts()
        if known and (whole := self._done_before(run, settings, known, name, retry=retry)):
            return whole
        if settings["cluster"]["address"] is None and (known or not begun):
            # they load the model while it is tried here, once begun: two who import at once wait
            wait([self._start_workers(settings)], timeout=BEGUN_S)

        if self._model is None or self._model[0] != build_model_key(settings):
            from pipeline.studies.work import load_configured_model

            self._model, self._addresses = None, {}  # never two in memory
            self._model = (build_model_key(settings), load_configured_model(settings, "cpu"))
        work = studies.build_work(self.study, settings, model=self._model[1])
        work.check_settings()
        chosen = select_samples(work, settings)
        self.lock_run_directory(settings)

        stamps, until = ShardStamps(run), None
        if (settings.get("until") or {}).get("method"):
            from pipeline.run.early_stopping import EarlyStopping

            until = EarlyStopping(run, work, settings["until"], self.stop)
        with translate_write_errors(run.out):
            worklist = prepare_worklist(run, work, chosen, stamps, retry=retry, log=_say)
        scan = threading.Thread(target=worklist.scan, args=(stamps,), name="index", daemon=True)
        scan.start()
        lacking, done = worklist.wait_for_missing_rows(), Outcome()
        if not lacking:
            self._nothing_to_do(run.out, worklist.counts.rows, name)
        elif until is None or until.update_decision().verdict is None:
            scan.join(timeout=SCAN_S)  # most data sets are indexed by then
            done = self._computed(settings, worklist, until, name)

        worklist.is_cancelled = True  # the next run may have another lock
        with translate_write_errors(run.out):
            stamps.save()
        outcome = self._concluded(run, settings, worklist, done, until)
        if outcome.failure is None:
            save_cached_fingerprints(
                run, origin, CachedFingerprints(work.expected_rows, work.fingerprints)
            )
        return outcome

    def lock_run_directory(self, settings: Settings, *, record_settings: bool = True) -> None:
        """Hold the lock of these settings' run directory alone, and record that they `work`."""
        if settings["out"] != self._out:
            self._locked.close()
            self._out, self._recorded, self._progress = "", [], None
            self._before = self._now = Status(images=0)
            run = RunDir(settings["out"], self._kind)
            lock = Lock(run, wait_s=settings["lock"]["wait_s"], log=_say)
            self._lock = self._locked.enter_context(lock)
            self._out = settings["out"]
        if record_settings:
            self.record([*self._recorded, settings], bool(self._recorded))
            self._recorded.append(settings)

    def compute_total_outcome(self) -> Outcome:
        """All that was done here, rows that several runs ask for counted once."""
        each = (count_rows(RunDir(out, self._kind), *of) for out, of in self._requested.items())
        return merge_outcomes(self.outcomes, sum(each, RowCounts()))

    def _done_before(
        self, run: RunDir, settings: Settings, known: CachedFingerprints, name: str, *, retry: bool
    ) -> Outcome | None:
        """What there is to say of a run whose rows are all there, as is seen without its model."""
        chosen, stamps = list(build_dataset(settings).select_samples()), ShardStamps(run)
        if any(stamps.has_changed(index) for index, _ in chosen):
            return None
        rows = count_rows(run, (known, chosen))
        if (
            not rows.expected
            or rows.missing_rows_error
            or rows.duplicates
            or (retry and rows.failures)
        ):
            return None
        self.lock_run_directory(settings)
        self._nothing_to_do(run.out, rows.present, name)
        self._requested.setdefault(run.out, []).append((known, chosen))
        return Outcome(
            images=sum(len(places) for _, places in chosen),
            row_counts=rows,
            fingerprints=known.fingerprints,
            max_failed=settings.get("max_failed", 1.0),
        )

    def _nothing_to_do(self, out: str, rows: int, name: str) -> None:
        _say(f"{out}: {rows} of {rows} rows are there; nothing to compute")
        self._tell(Status(images=0), name)

    def _start_workers(self, settings: Settings) -> "Future[ActorPool]":
        """Workers with the model that is asked for, or soon."""
        key = build_model_key(settings)
        if self._workers is None or self._workers[0] != key:
            self._actors.close()
            pool = self._starter.submit(self._new_pool, settings)
            self._actors.callback(lambda: pool.exception() or pool.result().kill_all())
            self._workers = (key, pool)
        return self._workers[1]

    def _new_pool(self, settings: Settings) -> "ActorPool":
        """Ray, and a first worker."""
        from pipeline.run.actors import ActorPool
        from pipeline.run.cluster import connect_to_ray, plan_actor_layout

        if not self._joined:
            self._ray.enter_context(connect_to_ray(settings["cluster"]))
            self._joined = True
        pool = ActorPool(settings, plan_actor_layout(settings["cluster"]))
        pool.add_idle_actor()
        return pool

    def _computed(
        self, settings: Settings, worklist: Worklist, until: "EarlyStopping | None", name: str
    ) -> Outcome:
        """What workers did of a list; its error says what ended it early, if anything did."""
        from pipeline.run.driver import Driver

        found, out, began = worklist.counts, settings["out"], time.monotonic()
        if self.look:
            self.look(worklist)
        else:
            there = f"{found.rows - found.missing_rows} of {found.rows} rows"
            todo = f"computing {found.missing_rows} rows of {found.missing_images} images"
            more = "" if worklist.is_scanned else " (shards are still being indexed)"
            _say(f"{out}: {there} are there; {todo}{more}")
        started, here = self._start_workers(settings), settings["cluster"]["address"] is None
        if not started.done():
            said = "starting ..." if here else "joining the Ray cluster ..."
            print(said, file=sys.stderr, flush=True)
        if here and started.exception():  # too slow, perhaps, beside all that was loaded here
            self._workers = None
            started = self._start_workers(settings)
        pool = started.result()
        self.stop.install_handlers()  # starting Ray takes the signals
        if self.stop.reason is not None:
            raise self._stopped()
        if self._progress is None:
            self._progress = self._locked.enter_context(Progress(out))

        if until is not None:
            until.start()
        stop, take = (
            (until, until.take_shuffled_spans)
            if until is not None
            else (self.stop, Worklist.take_spans)
        )
        tell = partial(self._tell, name=name)
        driver = Driver(settings, worklist, pool, tell, self._lock.check, stop, take)
        driver.evaluate()
        error = None
        if not driver.is_finished:
            there = found.images - found.missing_images + driver.schedule.done
            error = RunError(
                f"stopped by {stop.reason}: {there} of {max(found.images, self.images)} images "
                "are done and stay; run the same command to do the rest"
            )
        return Outcome(
            computed_images=driver.schedule.done,
            computed_rows=pool.job.rows,
            counters=pool.job.counters,
            seconds=time.monotonic() - began,
            error=error,
        )

    def _concluded(
        self,
        run: RunDir,
        settings: Settings,
        worklist: Worklist,
        done: Outcome,
        until: "EarlyStopping | None",
    ) -> Outcome:
        """What was `done`, and the rows that are there by now."""
        # else a shard that is still to be indexed, or cannot be, would not count as lacking
        indexed = worklist.is_scanned and worklist.scan_error is None
        work, chosen = worklist.work, [(one.index, one.places) for one in worklist.shards]
        enough = until is not None and until.is_decided
        with translate_write_errors(run.out):
            rows = count_rows(run, (work, chosen))
            over = worklist.committed.has_other_rows and (enough or done.error is None)
            if over and (dropped := drop_outdated_rows(run, settings, work, self._addresses)):
                _say(f"{run.out}: {dropped} outdated rows were replaced")
        self._requested.setdefault(run.out, []).append((work, chosen))
        whole = enough or (indexed and rows.present == rows.expected)
        outcome = replace(
            done,
            images=worklist.counts.images,
            remarks=[*done.remarks, *([until.finish().format_text()] if until else [])],
            row_counts=rows,
            fingerprints=work.fingerprints,
            max_failed=settings.get("max_failed", 1.0),
            error=None if whole else done.error or rows.missing_rows_error,
        )
        self.outcomes += [outcome] if done.computed_images or done.error else []
        return outcome

    def _tell(self, status: Status, name: str) -> None:
        """How far a run is, and those before it, each of which was a cell if it has a name."""
        alone = not (name or self.coming or self._before.images)
        self._now = (
            status if alone else status.add_previous(self._before, name, pending_cells=self.coming)
        )
        if self._progress is not None:
            more = 0 < self._now.images < self.images
            self._progress(self._now.scale_to(self.images) if more else self._now)

    def _stopped(self) -> RunError:
        reason = self.stop.reason
        return RunError(f"stopped by {reason} before work began; run the same command again")


def build_model_key(settings: Settings) -> str:
    """All settings that a loaded model depends on, as text."""
    of = (settings["model"], settings["engine"]["precision"], settings.get("plugins", ()))
    return json.dumps(of, sort_keys=True)
