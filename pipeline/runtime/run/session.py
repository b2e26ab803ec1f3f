"""One run from its lock to its last row, and the state that consecutive runs share."""

import threading
import time
from collections.abc import Callable, Collection, Iterable, Sequence
from concurrent.futures import wait
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from ...core.components.options import Settings, read_options
from ...core.components.user_code.debugging import skip_breakpoints
from ...core.storage import RowScope, RunDir
from ...core.system.garbage import freeze_existing_objects
from ...data import build_dataset
from ...data.rings import stamp_split
from ...data.shards import Shards
from ...studies.base import registry
from .driver_model import DriverModel
from .errors import translate_write_errors
from .outcome import Outcome, merge_outcomes
from .plan import Plan, PlannedSubwork, build_plan
from .preview import Preview
from .reuse.current_rows import CurrentRows
from .reuse.fingerprint_cache import compute_cache_key, load_cached_plan, save_cached_plan
from .reuse.join_requests import record_completed_run
from .reuse.locked_directory import LockedDirectory, SettingsRecorder
from .reuse.row_counts import RowCounts, RowRequest, count_rows
from .reuse.staleness import record_removed_shards
from .reuse.worklist import ShardSelection, Worklist, select_samples
from .session_display import SessionDisplay, describe_missing_rows
from .settings import RunOptions
from .speed_advice import SpeedAdvisor
from .status import Status
from .stopping import StopSignal, listen_for_stop
from .user_code.versions import UserCode
from .workers.worker_cache import WorkerCache

if TYPE_CHECKING:
    from ...models import Model
    from ...studies.base.work import Work
    from .early_stopping import EarlyStopping
    from .reuse.inspection import Inspector
    from .user_code.examination_sites import Sites
    from .workers.placement import ActorLayout

SCAN_WAIT_S = 0.5
"""The wait for the scan before the totals are announced. Most datasets are indexed by then."""
RAY_HEAD_START_S = 3.0
"""The longest wait for Ray before the driver loads its model. Ray normally starts in a second."""


@dataclass
class StudyRuns:
    """The state that all runs of one study, such as `curves`, share within a session.

    The options and callbacks are the arguments of `RunSession` with the same names.

    Attributes:
        outcomes: The outcomes of the runs that computed anything or ended early.
        requests_by_out: The rows that the runs have requested, by run directory.
    """

    name: str
    record: SettingsRecorder = lambda *_: None
    record_scope: bool = False
    on_worklist: Callable[[Worklist], None] | None = None
    on_scope: Callable[[RowScope], None] | None = None
    images: int = 0
    outcomes: list[Outcome] = field(default_factory=list)
    requests_by_out: dict[str, list[RowRequest]] = field(default_factory=dict)

    def open_directory(self, out: str) -> RunDir:
        """Open the run directory `out` for reading and writing this study's kind of rows."""
        return RunDir(out, registry.load_row_kind(self.name))


class _Run(NamedTuple):
    """The inputs of one call of `RunSession.complete`."""

    settings: Settings
    options: RunOptions
    directory: RunDir
    cell_name: str
    study: StudyRuns
    is_preview: bool


def run_study(
    study: str,
    settings: Settings,
    record: SettingsRecorder,
    further_runs: Sequence[Settings] = (),
    *,
    advises: bool = False,
) -> Outcome:
    """Compute the requested rows of a study that the run directory does not hold yet.

    Args:
        study: The name of the study, such as `curves`.
        settings: The complete settings of the run.
        record: Called with the settings once they have passed all checks.
        further_runs: The settings of runs that follow in the same directory, with the same workers.
        advises: Whether a long run names the settings that would shorten it.

    Returns:
        The outcome. The caller must check its `failure`, because too many failed rows do not raise.

    Raises:
        UsageError: If the settings cannot work. This is raised before any image is computed.
        RunError: If the run ends before all rows are stored.
    """
    with (
        listen_for_stop(settings) as stop,
        RunSession(study, stop, record=record, advises=advises) as session,
    ):
        return session.complete_after_preview(settings, None, further_runs)


class RunSession(ExitStack):
    """A context in which several runs of a study are completed, one after another.

    The lock is kept while the run directory stays the same, and the actors are kept while the model
    stays the same. Leaving the context ends the actors, then Ray, and then releases the lock.

    Args:
        study: The name of the study, such as `curves`.
        stop: Reports a request to stop.
        record: Called with the settings of each run once they have passed all checks.
        cells: The expected number of runs, for the progress display.
        on_worklist: Announces the work of each run, in place of the default message.
        images: The number of images of all runs together, if the first run has only some of them.
        on_scope: Called with the requested rows of each run when it ends, even with an error.
        record_scope: Whether the runs become the directory's last command, which `rows=last` shows.
        advises: Whether a long run names the settings that would shorten it.

    Attributes:
        study: The session's own study. A step may compute a helper study instead.
        model: The driver's copy of the current model.
        first_images: The shard and key of the images that runs compute before all others.
    """

    def __init__(
        self,
        study: str,
        stop: StopSignal,
        *,
        record: SettingsRecorder,
        cells: int = 1,
        on_worklist: Callable[[Worklist], None] | None = None,
        images: int = 0,
        on_scope: Callable[[RowScope], None] | None = None,
        record_scope: bool = True,
        advises: bool = False,
    ):
        super().__init__()
        self.study = StudyRuns(study, record, record_scope, on_worklist, on_scope, images)
        self.stop = stop
        self._has_had_user_code = False
        self.first_images: Collection[tuple[str, str]] = ()

        self.model = DriverModel()
        self._display = SessionDisplay(cells)
        self._advisor = SpeedAdvisor(cells, stop) if advises else None
        self._locked_out = ""
        self._locked: LockedDirectory
        self._directory_stack = self.enter_context(ExitStack())
        self._workers = self.enter_context(WorkerCache(self.model.load))

    @property
    def scope(self) -> RowScope:
        """The rows that the runs have requested in the directory that is locked."""
        return self._locked.scope if self._locked_out else RowScope()

    def complete(
        self,
        settings: Settings,
        name: str = "",
        study: StudyRuns | None = None,
        *,
        is_preview: bool = False,
    ) -> Outcome:
        """Do one run: compute the requested rows that the run directory does not hold yet.

        If an earlier run with the same settings left all rows, this returns without loading the
        model. Otherwise it checks the settings against the model, locks the run directory, finds
        the missing rows, lets the workers compute them, and counts the stored rows.
        `is_preview` says that the command has chosen a slice, and that more images follow.

        Raises:
            UsageError: If the settings cannot work. This is raised before any image is computed.
            RunError: If the work cannot continue, or a stop was requested before it began.
        """
        self.stop.raise_before_work()
        self._display.begin_run()
        options = read_options(RunOptions, settings)
        study = study or self.study
        directory = study.open_directory(options.out)
        run = _Run(settings, options, directory, name, study, is_preview)
        code = UserCode(directory, settings, options.plugins)

        cache_key = compute_cache_key(run.directory.kind.stored_name, settings)
        with translate_write_errors(run.directory.out):
            cached = load_cached_plan(run.directory, cache_key)
            has_parts = bool(run.directory.list_parts())
        if cached and (outcome := self._conclude_if_already_complete(run, cached)):
            return outcome

        needs_worker = bool(cached) or not has_parts or code.needs_worker()
        if options.uses_embedded_ray and needs_worker:
            # The first worker loads the model while the driver checks its own copy. Ray gets a head
            # start, because two threads that import modules at the same time block each other.
            wait([self._workers.start(settings)], timeout=RAY_HEAD_START_S)

        from .reuse.inspection import Inspector  # It imports PyTorch.

        with self.stop.interrupt_preparation():
            run, work, sites, selections = self._build_checked_work(run)
            self.model.check_labels(settings, work)
            self._try_own_code(run, work, code, sites)
        statement = _format_statement(run, work)
        self._record_run(run, work.subworks, work.data, statement)
        unranked = work
        if run.study.name in registry.STUDIES_WITH_FAST_COPY:
            run, work = self._settle_ranking(run, work)
        if work is not unranked:
            sites = self._open_sites(run, work)
        plan = code.add_versions(build_plan(work, run.settings), run.settings, work)
        inspector = Inspector(directory, work, code, options, sites)
        outcome = self._complete_work(run, self._open_rows(run, plan), inspector, selections)
        if outcome.failure is None:
            save_cached_plan(run.directory, cache_key, replace(plan, statement=statement))
        return outcome

    def check(self, settings: Settings) -> Work:
        """Run the tests with which `complete` begins, except for the check against the labels.

        All code runs in this process, and nothing is written.
        """
        from .workers.local_pool import choose_local_device

        cluster = read_options(RunOptions, settings).cluster
        in_process = {"actors": 0, "cpu_actors": 0, "address": None}
        settings = {**settings, "cluster": {**cluster, **in_process}}
        options = read_options(RunOptions, settings)
        directory = self.study.open_directory(options.out)
        code = UserCode(directory, settings, options.plugins)
        run = _Run(settings, options, directory, "", self.study, is_preview=False)
        run, work, sites, _ = self._build_checked_work(run)
        if choose_local_device(options) != "cpu":  # A run leaves this to its worker.
            work.check_settings()
        code.run_trials(self.model.open_trials(directory), run.settings, work, sites)
        return work

    def complete_step(
        self, settings: Settings, unit: str = "images", stage: str = "", helper_study: str = ""
    ) -> Outcome:
        """Do one step of a longer command, with a progress display that counts only this step.

        `unit` is a plural such as `classes`, and `stage` replaces the study's name in the display.
        An early end or too many failed rows raise `RunError`. A few failed rows are only printed.

        With `helper_study`, the same workers compute that study instead, and neither the settings
        nor the scope are recorded. Such steps must come before the session's own runs.
        """
        study = StudyRuns(helper_study) if helper_study else self.study
        try:
            with self._display.show_step(unit, stage):
                outcome = self.complete(settings, study=study)
                if outcome.failure is not None:
                    raise outcome.failure
        finally:
            if helper_study and self._locked_out:
                self._locked.forget_runs()
        if outcome.failure_summary:
            _log(outcome.failure_summary)
        return outcome

    def complete_after_preview(
        self, settings: Settings, preview: Preview | None, further_runs: Sequence[Settings] = ()
    ) -> Outcome:
        """Complete the preview of a run, if there is one, then the run, and then further runs.

        The caller must check the `failure` of the combined outcome. An early end raises `RunError`.
        """
        if preview is not None:
            _raise_early_end(self.complete(preview.settings, is_preview=True))
            preview.on_done()
        outcomes = [_raise_early_end(self.complete(run)) for run in (settings, *further_runs)]
        if preview is None and not further_runs:
            return outcomes[0]
        entries = tuple(entry for outcome in outcomes for entry in outcome.scope.entries)
        total = self.compute_total_outcome()
        return replace(total, max_failed=outcomes[0].max_failed, scope=RowScope(entries))

    def load_model(self, settings: Settings) -> Model:
        """Load the model before the first run, for a caller whose other settings depend on it.

        The result is the driver's CPU copy, which `complete` uses too. An embedded Ray starts
        meanwhile.
        """
        options = read_options(RunOptions, settings)
        with translate_write_errors(options.out):
            has_parts = bool(self.study.open_directory(options.out).list_parts())
        if options.uses_embedded_ray and not has_parts:
            wait([self._workers.start(settings)], timeout=RAY_HEAD_START_S)
        with self.stop.interrupt_preparation():
            return self.model.load(settings)

    def lock_run_directory(self, settings: Settings) -> None:
        """Acquire the lock of a run's directory, and release the lock of any other directory."""
        options = read_options(RunOptions, settings)
        if options.out == self._locked_out:
            return
        directory = self.study.open_directory(options.out)
        self._directory_stack.close()
        self._locked_out = ""
        is_last_command = self.study.record_scope
        locked = LockedDirectory(directory, options.lock.wait_s, is_last_command=is_last_command)
        with self.stop.interrupt_preparation():
            self._locked = self._directory_stack.enter_context(locked)
        self._locked_out = options.out
        self._directory_stack.enter_context(self._display.count_afresh())

    def compute_total_outcome(self) -> Outcome:
        """Return the combined outcome of all runs so far, counting a shared row only once."""
        counts_by_out = (
            count_rows(self.study.open_directory(out), *requests)
            for out, requests in self.study.requests_by_out.items()
        )
        return merge_outcomes(self.study.outcomes, sum(counts_by_out, RowCounts()))

    def _build_checked_work(self, run: _Run) -> tuple[_Run, Work, Sites, Iterable[ShardSelection]]:
        """Build the work of a run, and test its settings, its files and its assumptions."""
        from ...preflight.assumptions import check_assumptions  # It imports PyTorch.

        model = self.model.load(run.settings)
        work = registry.build_work(run.study.name, run.settings, model=model)
        dataset_settings = run.options.dataset
        if (level := work.data.class_level) is not None:
            # The recorded settings must give the same labels to commands that load no model.
            recorded = {**dataset_settings, "class_level": level}
            run = run._replace(settings={**run.settings, "dataset": recorded})
        sites = self._open_sites(run, work)
        _check_settings(run, work, sites)
        selections = select_samples(work, dataset_settings)
        self.model.check_files(work)
        if run.study.name == registry.MAIN_STUDY:
            check_assumptions(work)
        return run, work, sites, selections

    def _open_sites(self, run: _Run, work: Work) -> Sites:
        """Decide where the user's code is tried. Nothing is started or called yet.

        A worker also answers for later runs without such code, because it keeps any patch.
        """
        from .user_code.examination_sites import LocalSite, Sites
        from .user_code.examiner import iter_placed_subjects
        from .workers.local_pool import choose_local_device
        from .workers.worker_site import WorkerSite

        is_in_process = run.options.is_in_process
        device = choose_local_device(run.options) if is_in_process else "cpu"
        local = LocalSite(self.model.open_examiner(run.settings, work, device), is_in_process)
        subjects = iter_placed_subjects(run.settings, work)
        self._has_had_user_code |= any(subject.role != "network" for _, subject in subjects)
        if is_in_process or not self._has_had_user_code:
            return Sites(functions=local, network=local)
        wait_for_pool = partial(self._workers.wait_for_pool, run.settings)
        return Sites(WorkerSite(run.study.name, run.settings, wait_for_pool, self.stop), local)

    def _try_own_code(self, run: _Run, work: Work, code: UserCode, sites: Sites) -> None:
        """Run the user's code on one image, and then lock the run directory."""
        trials = self.model.open_trials(run.directory)
        code.run_trials(trials, run.settings, work, sites)
        self.lock_run_directory(run.settings)
        if trials.forget_overtaken():
            code.run_trials(trials, run.settings, work, sites)

    def _record_run(
        self, run: _Run, subworks: Sequence[Work | PlannedSubwork], data: Shards, statement: str
    ) -> None:
        """Lock the run directory, store the checked settings, and say what the run assumes."""
        subwork_settings = [subwork.select_settings(run.settings) for subwork in subworks]
        self.lock_run_directory(run.settings)
        is_helper = not run.study.record_scope
        self._locked.record_settings(subwork_settings, run.study.record, is_helper=is_helper)
        if statement:
            self._locked.announce_images(run.options, data, is_preview=run.is_preview)
            self._display.announce_statement(statement, is_preview=run.is_preview)
        else:
            self._locked.announce_dataset(run.options, data, is_helper=is_helper)

    def _open_rows(self, run: _Run, plan: Plan) -> CurrentRows:
        """Pair a plan with the locked run directory."""
        plan = replace(
            plan,
            retries_failed=run.options.retry == "failed",
            follows_user_code=self._has_had_user_code,
        )
        return CurrentRows(self._locked.open_reader(run.directory), plan, _log)

    def _conclude_if_already_complete(self, run: _Run, plan: Plan) -> Outcome | None:
        """Return the outcome of a run that has nothing to do, or None if it may have work.

        The plan comes from the cache, so this needs no model. It locks the run directory.
        """
        data = build_dataset(run.settings)
        if data.list_open_class_levels():  # Only the model can choose among them.
            return None
        if plan.split_stamp and plan.split_stamp != stamp_split(data):
            return None
        selections = list(data.select_samples())
        self.lock_run_directory(run.settings)
        if (counts := self._open_rows(run, plan).count_if_finished(selections)) is None:
            return None
        self._record_run(run, plan.subworks, data, plan.statement)
        self._announce_nothing_to_compute(run, counts.present)
        record_removed_shards(run.directory, data, run.options.dataset)
        scope = self._remember_request(run, plan, selections)
        record_completed_run(run.directory, scope.entries)
        return Outcome(
            scope=scope,
            images=sum(len(positions) for _, positions in selections),
            row_counts=counts,
            fingerprints=plan.named_fingerprints,
            max_failed=run.options.max_failed,
        )

    def _settle_ranking(self, run: _Run, work: Work) -> tuple[_Run, Work]:
        """Return the run and its work with `engine.ranking` replaced by the chosen precision."""
        from .ranking import replace_ranking, settle_ranking

        def get_layout() -> ActorLayout:
            """Return the planned workers once Ray is connected."""
            layout = self._workers.wait_for_pool(run.settings).layout
            self.stop.install_handlers()  # Ray replaces the signal handlers when it starts.
            return layout

        with translate_write_errors(run.directory.out):
            choice = settle_ranking(run.directory, run.settings, work, get_layout, run.study.images)
        if choice.message and choice.precision != self.model.announced_ranking:
            _log(choice.message)
            self.model.announced_ranking = choice.precision
        settings = replace_ranking(run.settings, choice.precision)
        if choice.precision != work.model.ranking:
            work = registry.build_work(run.study.name, settings, model=work.model)
        return run._replace(settings=settings), work

    def _complete_work(
        self,
        run: _Run,
        rows: CurrentRows,
        inspector: Inspector,
        selections: Iterable[ShardSelection],
    ) -> Outcome:
        """Find the missing rows in the locked run directory, compute them, and count the result.

        Nothing is computed if no row is missing, or if early stopping already has a verdict. A stop
        during the computation is returned as the outcome's `error`, and other errors are raised.
        """
        early_stopping = self._build_early_stopping(run, inspector.work)
        worklist, stamps = rows.find_missing(inspector, selections)
        record_removed_shards(run.directory, inspector.work.data, run.options.dataset)
        scan = threading.Thread(target=worklist.scan, args=(stamps,), name="index", daemon=True)
        scan.start()

        computed = Outcome()
        try:
            if not worklist.wait_for_missing_rows():
                self._announce_nothing_to_compute(run, worklist.counts.rows)
            elif early_stopping is None or early_stopping.update_decision().verdict is None:
                scan.join(timeout=SCAN_WAIT_S)
                computed = self._compute_missing_rows(run, worklist, early_stopping)
        finally:
            # The scan writes stamps, which it must not do once the next run has released this lock.
            worklist.is_cancelled = True
            scanned = [(shard.index, shard.positions) for shard in worklist.shards]
            scope = self._remember_request(run, rows.plan, scanned)
        with translate_write_errors(run.directory.out):
            stamps.save()
        if computed.patches:
            rows.refuse_patches(computed.patches)
        # The rows that the new ones replace are kept if the run was stopped without a verdict.
        is_finished = computed.error is None or bool(early_stopping and early_stopping.is_decided)
        known = self.model.recomputed_fingerprints.setdefault(run.study.name, {})
        rows.drop_replaced(inspector, known, is_finished=is_finished)
        computed = replace(computed, scope=scope)
        return self._conclude(run, rows.plan, worklist, computed, early_stopping)

    def _build_early_stopping(self, run: _Run, work: Work) -> EarlyStopping | None:
        """Return the sequential test that the `until` settings request, or None without one."""
        if not run.options.stops_early:
            return None
        from .early_stopping import EarlyStopping, choose_tested_subwork

        subwork, metric = choose_tested_subwork(work, run.settings)
        if len(work.subworks) > 1:
            _log(f"Early stopping decides by the metric {metric}.")
        return EarlyStopping(run.directory, subwork, run.options.until or {}, self.stop)

    def _compute_missing_rows(
        self, run: _Run, worklist: Worklist, early_stopping: EarlyStopping | None
    ) -> Outcome:
        """Let the workers compute a worklist. The outcome has an error if they were stopped.

        `RunError` is raised instead if the stop came before the workers began. Errors of the
        cluster and of the workers that end the run are raised too.
        """
        from ...inference.engine.memory import release_freed_memory
        from .driver import Driver
        from .workers.gpu_usage import describe_gpu_usage
        from .workers.workload import describe_workload

        started_at = time.monotonic()
        if run.study.on_worklist:
            run.study.on_worklist(worklist)
        else:
            self._display.announce_rows(
                describe_missing_rows(run.options.out, worklist, self._display.unit)
            )
        if not run.options.is_in_process:
            release_freed_memory()  # From now on, only other processes run the model.
        pool = self._workers.wait_for_pool(run.settings)
        self.stop.install_handlers()  # Ray replaces the signal handlers when it starts.
        self.stop.raise_before_work()
        if self._advisor is not None:  # The first worker still has its GPU to itself.
            self._advisor.advise(run.settings, worklist, pool, run.study.images)
        shares_gpus = pool.layout.uses_gpus and not run.options.is_in_process
        if workload := describe_workload(worklist, run.study.images, on_gpu=shares_gpus):
            pool.fit_layout(workload)
        self._display.open_progress(run.options.out, run.study.name, pool.layout.describe())

        stop = early_stopping or self.stop
        take_spans = Worklist.take_spans
        if self.first_images:
            take_spans = partial(Worklist.take_spans_in_order, first_images=self.first_images)
        if early_stopping is not None:
            early_stopping.start()
            take_spans = early_stopping.take_shuffled_spans
        show_progress = partial(
            self._display.show_progress, cell_name=run.cell_name, total_images=run.study.images
        )
        driver = Driver(
            run.settings, worklist, pool, show_progress, self._locked.lock.check, stop, take_spans
        )
        with freeze_existing_objects():
            driver.evaluate()
        usage = describe_gpu_usage(pool.job.closing_reports, pool.layout.fitting_workers_per_gpu)

        error = None
        if not driver.is_finished:
            counts = worklist.counts
            n_done = counts.images - counts.missing_images + driver.schedule.done
            error = self.stop.build_error(
                f"The run was stopped by {stop.reason}. {n_done} of "
                f"{max(counts.images, run.study.images)} {self._display.unit} are done and saved. "
                "Run the same command again to compute the rest."
            )
        return Outcome(
            computed_images=driver.schedule.done,
            computed_rows=pool.job.rows,
            counters=pool.job.counters,
            seconds=time.monotonic() - started_at,
            remarks=[usage] if usage else [],
            patches=sorted({name for x in pool.job.closing_reports for name in x.patches}),
            error=error,
        )

    def _conclude(
        self,
        run: _Run,
        plan: Plan,
        worklist: Worklist,
        computed: Outcome,
        early_stopping: EarlyStopping | None,
    ) -> Outcome:
        """Count the stored rows, and build the final outcome.

        An incomplete run is reported in the outcome's `error`, which is not raised.
        """
        # The rows of shards that were not scanned are not counted as expected, so equal counts
        # prove nothing unless the scan was complete.
        is_fully_scanned = worklist.is_complete
        selections = [(shard.index, shard.positions) for shard in worklist.shards]
        is_decided = early_stopping is not None and early_stopping.is_decided
        with translate_write_errors(run.directory.out):
            counts = count_rows(run.directory, (plan, selections))
        has_all_rows = is_fully_scanned and counts.present == counts.expected
        is_complete = is_decided or has_all_rows
        if is_complete:
            record_completed_run(run.directory, computed.scope.entries)
        remarks = list(computed.remarks)
        if early_stopping is not None:
            remarks.append(early_stopping.finish().format_text())
        outcome = replace(
            computed,
            images=worklist.counts.images,
            remarks=remarks,
            row_counts=counts,
            fingerprints=plan.named_fingerprints,
            max_failed=run.options.max_failed,
            error=None if is_complete else computed.error or counts.missing_rows_error,
        )
        if computed.computed_images or computed.error:
            run.study.outcomes.append(outcome)
        return outcome

    def _remember_request(
        self, run: _Run, plan: Plan, selections: list[ShardSelection]
    ) -> RowScope:
        """Store which rows a run has requested, and return them as its scope."""
        run.study.requests_by_out.setdefault(run.directory.out, []).append((plan, selections))
        scope = self._locked.add_request(plan, selections, run.settings)
        if run.study.on_scope:
            run.study.on_scope(scope)
        return scope

    def _announce_nothing_to_compute(self, run: _Run, n_rows: int) -> None:
        """Print that all rows are stored, and count the run as finished in the progress display."""
        self._display.announce_rows(
            f"{run.directory.out}: {n_rows} of {n_rows} rows are there; nothing to compute"
        )
        self._display.show_progress(Status(images=0), run.cell_name, run.study.images)


def _raise_early_end(outcome: Outcome) -> Outcome:
    """Return the outcome of a run that has stored all its rows, and otherwise raise its error."""
    if outcome.error is not None:
        raise outcome.error
    return outcome


def _format_statement(run: _Run, work: Work) -> str:
    """Return the lines on the model, its input and the masking. Only the main job has them."""
    from ...studies.base.statement import state_work

    is_main_job = run.study.name == registry.MAIN_STUDY
    return state_work(run.settings, work).format_text() if is_main_job else ""


def _check_settings(run: _Run, work: Work, sites: Sites) -> None:
    """Try the settings on the CPU, unless that calls a plugin's method or this process has a GPU.

    A worker with a GPU tries them in any case.
    """
    from .user_code.examiner import Examiner, iter_placed_subjects
    from .workers.local_pool import choose_local_device

    if run.options.is_in_process:
        # The caller's own function may remember its first network, which must be the worker's.
        if choose_local_device(run.options) == "cpu":
            work.check_settings()
    elif any(subject.is_plugin for _, subject in iter_placed_subjects(run.settings, work)):
        sites.functions.ask(Examiner.check_settings, "the methods")
    else:
        with skip_breakpoints():
            work.check_settings()


def _log(message: str) -> None:
    """Print a message at once, even if the output is redirected to a file."""
    print(message, flush=True)
