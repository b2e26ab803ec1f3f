"""One run from its lock to its last row, and the state that consecutive runs share."""

import time
from collections.abc import Callable, Collection, Sequence
from concurrent.futures import wait
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING

from ...core.components.options import Settings, read_options
from ...core.storage import RowScope, RunDir
from ...core.storage.earlier_samples import save_earlier_samples
from ...core.system.garbage import freeze_existing_objects, pause_collection
from ...data import build_dataset
from ...data.rings import stamp_split
from ...data.shards import Shards
from ...data.slice_overlaps import check_overlapping_slices
from ...data.stored_images import record_images
from ...studies.base import registry
from .driver_model import DriverModel
from .errors import translate_write_errors
from .gpu_trial import GpuTrials
from .outcome import Outcome, merge_outcomes
from .request import RunRequest, build_request
from .reuse.current_rows import CurrentRows
from .reuse.fingerprint_cache import compute_cache_key, load_cached_request, save_cached_request
from .reuse.locked_directory import LockedDirectory, SettingsRecorder
from .reuse.row_counts import RowCounts, count_rows
from .reuse.staleness import record_removed_shards
from .reuse.worklist import Worklist
from .session_display import SessionDisplay, describe_missing_rows
from .settings import RunOptions
from .speed_advice import SpeedAdvisor
from .status import Status
from .stopping import StopSignal, listen_for_stop
from .user_code.versions import UserCode
from .workers.pace import StepPlan
from .workers.worker_cache import WorkerCache

if TYPE_CHECKING:
    from ...models import Model
    from ...studies.base.work import Work
    from .early_stopping import EarlyStopping
    from .reuse.inspection import Inspector
    from .user_code.examination_sites import Sites
    from .workers.pool import WorkerPool

PREVIEW_IMAGES = 8
MIN_IMAGES_FOR_PREVIEW = 3 * PREVIEW_IMAGES
RAY_HEAD_START_S = 15.0
"""The longest wait for Ray before the driver loads its model. Ray normally needs a few seconds."""


@dataclass
class StudyRuns:
    """The state that all runs of one study, such as `curves`, share within a session.

    The options and callbacks are the arguments of `RunSession` with the same names.

    Attributes:
        chooses_slices: Whether the command itself sets `dataset.slice`, which is then not shown.
        outcomes: The outcomes of the runs that computed anything or ended early.
        requests_by_out: The requests of the runs, by run directory.
    """

    name: str
    record: SettingsRecorder = lambda *_: None
    record_scope: bool = False
    announces_work: bool = False
    chooses_slices: bool = False
    outcomes: list[Outcome] = field(default_factory=list)
    requests_by_out: dict[str, list[RunRequest]] = field(default_factory=dict)

    def open_directory(self, out: str) -> RunDir:
        """Open the run directory `out` for reading and writing this study's kind of rows."""
        return RunDir(out, registry.load_row_kind(self.name))


@dataclass
class Run:
    """A recorded request with what a session needs to complete it. `open_run` returns it.

    Attributes:
        rows: Keeps the stored rows in line with the request.
        inspector: It is None if the run is known to be finished, so that no model is loaded.
        computed: The outcome of each time that workers have computed images for the run.
    """

    options: RunOptions
    directory: RunDir
    cell_name: str
    study: StudyRuns
    rows: CurrentRows
    inspector: Inspector | None = None
    cache_key: str | None = None
    early_stopping: EarlyStopping | None = None
    computed: list[Outcome] = field(default_factory=list)

    @property
    def request(self) -> RunRequest:
        """The results and the images that the run asks for."""
        return self.rows.request


def run_study(
    study: str, settings: Settings, record: SettingsRecorder, *, advises: bool = False
) -> Outcome:
    """Compute the requested rows of a study that the run directory does not hold yet.

    Args:
        study: The name of the study, such as `curves`.
        settings: The complete settings of the run.
        record: Called with the settings once they have passed all checks.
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
        return session.complete(settings).raise_early_end()


class RunSession(ExitStack):
    """A context in which several runs of a study are completed, one after another.

    The lock is kept while the run directory stays the same, and the actors are kept while the model
    stays the same. Leaving the context ends the actors, then Ray, and then releases the lock.

    Args:
        study: The name of the study, such as `curves`.
        stop: Reports a request to stop.
        record: Called with the settings of each run once they have passed all checks.
        cells: The expected number of runs, for the progress display.
        announces_work: Whether the caller says what a run will compute, in place of the session.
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
        announces_work: bool = False,
        record_scope: bool = True,
        advises: bool = False,
    ):
        super().__init__()
        self.study = StudyRuns(study, record, record_scope, announces_work)
        self.stop = stop
        self._has_had_user_code = False
        self.first_images: Collection[tuple[str, str]] = ()

        self.model = DriverModel()
        self._display = SessionDisplay(cells)
        self._advisor = SpeedAdvisor(cells, stop) if advises else None
        self._gpu_trials = GpuTrials(cells, stop)
        self._locked_out = ""
        self._locked: LockedDirectory
        self._directory_stack = self.enter_context(ExitStack())
        self._workers = self.enter_context(WorkerCache(self.model.load))

    def complete(
        self, settings: Settings, name: str = "", study: StudyRuns | None = None
    ) -> Outcome:
        """Do one run: compute the requested rows that the run directory does not hold yet.

        Raises:
            UsageError: If the settings cannot work. This is raised before any image is computed.
            RunError: If the work cannot continue, or a stop was requested before it began.
        """
        run = self.open_run(settings, name, study)
        return self.compute(run, self.reconcile_rows(run))

    def complete_all(self, runs: Sequence[Settings]) -> Outcome:
        """Do several runs in one directory, and combine their outcomes. An early end is raised."""
        outcomes = [self.complete(settings).raise_early_end() for settings in runs]
        if len(outcomes) == 1:
            return outcomes[0]
        entries = tuple(entry for outcome in outcomes for entry in outcome.scope.entries)
        total = self.compute_total_outcome()
        return replace(total, max_failed=outcomes[0].max_failed, scope=RowScope(entries))

    def open_run(self, settings: Settings, name: str = "", study: StudyRuns | None = None) -> Run:
        """Choose the images and the results, check them, and record the request under the lock.

        If an earlier run with the same settings has left all rows, the model is not loaded.
        """
        self.stop.raise_before_work()
        self._display.begin_run()
        options = read_options(RunOptions, settings)
        study = study or self.study
        directory = study.open_directory(options.out)
        code = UserCode(directory, options)
        cache_key = compute_cache_key(directory.kind.stored_name, settings, options)
        with translate_write_errors(directory.out):
            cached = load_cached_request(directory, cache_key)
            has_parts = bool(directory.list_parts())
        if cached:
            data = build_dataset(settings)
            request = replace(cached, settings=settings)
            if rows := self._open_finished_rows(directory, request, options, data):
                run = self._record(Run(options, directory, name, study, rows), data)
                _record_images(run, data)
                return run

        if options.uses_embedded_ray and (cached or not has_parts or code.needs_worker()):
            self._give_ray_head_start(options)
        with self.stop.interrupt_preparation():
            with pause_collection():
                from .reuse.inspection import Inspector  # It imports PyTorch.

            work, request, sites = self._build_request(study, settings, options)
            resolved = self.model.resolve_facts(settings, work).update_settings(request.settings)
            if resolved != request.settings:
                work, request = _apply_label_check(resolved, work, request)
                sites = self._open_sites(resolved, options, work)
            self._try_own_code(directory, request, options, work, code, sites)
        if complete_settings := registry.load_settings_completer(study.name):
            work, request = self._complete_settings(
                complete_settings, directory, options, work, request
            )
            sites = self._open_sites(request.settings, options, work)
        if request.settings["dataset"] != options.dataset:
            cache_key = None  # Only the model can tell how the labels are read.
        rows = self._open_rows(directory, code.add_versions(request, work), options.retry)
        inspector = Inspector(directory, work, code, options, sites)
        run = Run(options, directory, name, study, rows, inspector, cache_key)
        if options.stops_early:
            from .early_stopping import EarlyStopping

            run.early_stopping = EarlyStopping(directory, run.request, options.until, self.stop)
        return self._record(run, work.data)

    def reconcile_rows(self, run: Run) -> Worklist:
        """Drop the stored rows that are no longer valid, and list the images that lack rows."""
        work = costs = None
        if run.inspector:
            run.rows.drop_invalid(run.inspector)
            _record_images(run, run.inspector.work.data)
            with translate_write_errors(run.directory.out):
                work = run.inspector.work.with_kept_heatmaps(run.directory)
            costs = registry.build_costs(work)
        worklist = Worklist.from_balance(run.request, run.rows.subtract(work), work, costs)
        if not worklist.images:
            n_rows = worklist.n_requested_rows
            self._display.announce_rows(
                f"{run.directory.out}: {n_rows} of {n_rows} rows are there; nothing to compute"
            )
            self._display.show_progress(Status(images=0), run.cell_name)
        elif run.early_stopping is None:
            return worklist.shuffle(0, self.first_images)
        elif run.early_stopping.update_decision().verdict is None:
            return worklist.shuffle(run.early_stopping.seed, is_exact=True)
        return replace(worklist, images=[])

    def compute(
        self, run: Run, worklist: Worklist, preview: Callable[[], object] | None = None
    ) -> Outcome:
        """Let the workers compute and write the rows of a worklist, and count the stored rows.

        In a new directory, `preview` is called once a few of many images are finished. A stop
        during the computation is returned as the outcome's `error`, and other errors are raised.
        """
        if worklist.images:
            has_preview = len(worklist.images) >= MIN_IMAGES_FOR_PREVIEW and not run.early_stopping
            pool = self._start_workers(run, worklist)
            if preview and has_preview and not run.directory.list_parts():
                first, worklist = worklist.split(PREVIEW_IMAGES)
                self._drive(run, first, pool, run.request.n_images)
                if self.stop.reason is None:
                    preview()
            if self.stop.reason is None or not run.computed:
                self._drive(run, worklist, pool)
        return self._conclude(run)

    def check(self, settings: Settings) -> Work:
        """Run the tests with which `open_run` begins, except for the check against the labels.

        All code runs in this process, and nothing is written.
        """
        from .workers.local_pool import choose_local_device

        options = read_options(RunOptions, settings)
        cluster = options.cluster.copy()
        cluster.update(actors=0, cpu_actors=0, address=None)
        options, settings = replace(options, cluster=cluster), {**settings, "cluster": cluster}
        directory = self.study.open_directory(options.out)
        code = UserCode(directory, options)
        work, request, sites = self._build_request(self.study, settings, options)
        if choose_local_device(options) != "cpu":  # A run leaves this to its worker.
            registry.build_checks(work).check_settings()
        code.run_trials(self.model.open_trials(directory), request.settings, work, sites)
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

    def load_model(self, settings: Settings) -> Model:
        """Load the model before the first run, for a caller whose other settings depend on it.

        The result is the driver's CPU copy, which `complete` uses too. An embedded Ray starts
        meanwhile.
        """
        options = read_options(RunOptions, settings)
        with translate_write_errors(options.out):
            has_parts = bool(self.study.open_directory(options.out).list_parts())
        if options.uses_embedded_ray and not has_parts:
            self._give_ray_head_start(options)
        with self.stop.interrupt_preparation():
            return self.model.load(options)

    def lock_run_directory(self, out: str, wait_s: float) -> None:
        """Acquire the lock of a run's directory, and release the lock of any other directory."""
        if out == self._locked_out:
            return
        directory = self.study.open_directory(out)
        self._directory_stack.close()
        self._locked_out = ""
        locked = LockedDirectory(directory, wait_s, is_last_command=self.study.record_scope)
        with self.stop.interrupt_preparation():
            self._locked = self._directory_stack.enter_context(locked)
        self._locked_out = out
        with translate_write_errors(out):
            save_earlier_samples(directory)
        self._directory_stack.enter_context(self._display.count_afresh())

    def compute_total_outcome(self) -> Outcome:
        """Return the combined outcome of all runs so far, counting a shared row only once."""
        counts_by_out = (
            count_rows(self.study.open_directory(out), requests)
            for out, requests in self.study.requests_by_out.items()
        )
        return merge_outcomes(self.study.outcomes, sum(counts_by_out, RowCounts()))

    def _build_request(
        self, study: StudyRuns, settings: Settings, options: RunOptions
    ) -> tuple[Work, RunRequest, Sites]:
        """Load the model, and build the work of a run and its checked request."""
        from .checks import build_checked_request  # It imports PyTorch.

        work = registry.build_work(study.name, settings, model=self.model.load(options))
        if (level := work.data.class_level) is not None:
            # The recorded settings must give the same labels to commands that load no model.
            settings = {**settings, "dataset": {**options.dataset, "class_level": level}}
        sites = self._open_sites(settings, options, work)
        return work, build_checked_request(work, settings, options, sites, self.model), sites

    def _open_sites(self, settings: Settings, options: RunOptions, work: Work) -> Sites:
        """Decide where the user's code is tried. Nothing is started or called yet.

        A worker also answers for later runs without such code, because it keeps any patch.
        """
        from .user_code.examination_sites import LocalSite, Sites
        from .workers.local_pool import choose_local_device
        from .workers.worker_site import WorkerSite

        device = choose_local_device(options) if options.is_in_process else "cpu"
        examiner = self.model.open_examiner(settings, options, work, device)
        local = LocalSite(examiner, options.is_in_process)
        subjects = registry.build_checks(work).iter_trial_subjects()
        self._has_had_user_code |= any(subject.role != "network" for subject in subjects)
        if options.is_in_process or not self._has_had_user_code:
            return Sites(functions=local, network=local)
        wait_for_pool = partial(self._wait_for_pool, options)
        worker = WorkerSite(work.kind.study, settings, options, wait_for_pool, self.stop)
        return Sites(functions=worker, network=local)

    def _give_ray_head_start(self, options: RunOptions) -> None:
        """Start the first worker, which loads the model while the driver checks its own copy.

        The driver waits until that worker is requested. Its import of PyTorch would hold up the
        thread that starts Ray, and the worker needs longer than the driver to get ready.
        """
        pool = self._workers.start(options)
        with self.stop.interrupt_preparation():
            wait([pool], timeout=RAY_HEAD_START_S)

    def _wait_for_pool(self, options: RunOptions) -> WorkerPool:
        """Return the workers once Ray is connected. A signal ends the wait."""
        with self.stop.interrupt_preparation():
            pool = self._workers.wait_for_pool(options)
        self.stop.install_handlers()  # Ray replaces the signal handlers when it starts.
        return pool

    def _try_own_code(
        self,
        directory: RunDir,
        request: RunRequest,
        options: RunOptions,
        work: Work,
        code: UserCode,
        sites: Sites,
    ) -> None:
        """Run the user's code on one image, and then lock the run directory."""
        trials = self.model.open_trials(directory)
        code.run_trials(trials, request.settings, work, sites)
        self.lock_run_directory(options.out, options.lock.wait_s)
        if trials.forget_overtaken():
            code.run_trials(trials, request.settings, work, sites)

    def _complete_settings(
        self,
        complete_settings: registry.SettingsCompleter,
        directory: RunDir,
        options: RunOptions,
        work: Work,
        request: RunRequest,
    ) -> tuple[Work, RunRequest]:
        """Let a study decide a setting that depends on the stored rows or on the workers."""

        def list_devices() -> set[str]:
            groups = self._wait_for_pool(options).layout.groups
            return {"gpu" if "num_gpus" in group.resources else "cpu" for group in groups}

        with translate_write_errors(directory.out):
            completed = complete_settings(directory, request.settings, work, list_devices)
        if completed.message and completed.choice != self.model.announced_choice:
            _log(completed.message)
            self.model.announced_choice = completed.choice
        return completed.work, build_request(completed.work, completed.settings, request.images)

    def _open_rows(self, directory: RunDir, request: RunRequest, retry: str) -> CurrentRows:
        """Pair a request with the locked run directory."""
        request = replace(
            request,
            retries_failed=retry == "failed",
            follows_user_code=self._has_had_user_code,
        )
        return CurrentRows(self._locked.open_reader(directory), request, _log)

    def _open_finished_rows(
        self, directory: RunDir, cached: RunRequest, options: RunOptions, data: Shards
    ) -> CurrentRows | None:
        """Return the rows of a cached request, unless it may have work. This takes the lock."""
        if cached.split_stamp and cached.split_stamp != stamp_split(data):
            return None
        request = replace(cached, images=list(data.select_samples()))
        self.lock_run_directory(options.out, options.lock.wait_s)
        rows = self._open_rows(directory, request, options.retry)
        return rows if rows.is_finished() else None

    def _record(self, run: Run, data: Shards) -> Run:
        """Record a run's request in the locked directory, and say what the run assumes."""
        request, study = run.request, run.study
        if not study.chooses_slices and run.directory.out not in study.requests_by_out:
            check_overlapping_slices(run.directory, request.requested[0])
        self._locked.record_request(run.directory, request, study.record)
        study.requests_by_out.setdefault(run.directory.out, []).append(request)
        if request.statement:
            self._locked.announce_images(run.options, data, is_preview=study.chooses_slices)
            self._display.announce_statement(
                request.statement, is_preview=study.chooses_slices, is_cell=bool(run.cell_name)
            )
        else:
            self._locked.announce_dataset(run.options, data, is_helper=not study.record_scope)
        if run.early_stopping and len(request.scope.entries) > 1:
            _log(f"Early stopping decides by the metric {run.early_stopping.metric}.")
        record_removed_shards(run.directory, data, run.options.dataset)
        return run

    def _start_workers(self, run: Run, worklist: Worklist) -> WorkerPool:
        """Announce the work, and fit the workers to it. A stop until then raises `RunError`."""
        from ...inference.engine.memory import release_freed_memory
        from .workers.workload import describe_workload

        options = run.options
        # The progress display counts the images of a sweep's cells, unless some rows are stored.
        is_new_cell = run.cell_name and worklist.n_missing_rows == worklist.n_requested_rows
        if not (run.study.announces_work or is_new_cell):
            self._display.announce_rows(
                describe_missing_rows(options.out, worklist, self._display.unit)
            )
        if not options.is_in_process:
            release_freed_memory()  # From now on, only other processes run the model.
        self.stop.raise_before_work()
        pool = self._wait_for_pool(options)
        if self._advisor is not None:  # The first worker still has its GPU to itself.
            self._advisor.advise(options, worklist, pool)
        pace = self._gpu_trials.measure(options, worklist, pool)
        if workload := describe_workload(worklist, pace):
            pool.fit_layout(workload)
        pool.layout = replace(pool.layout, step_plan=pace.plan if pace else StepPlan())
        if pool.layout.divides_gpus and pace:  # They load their models during a preview.
            pool.provide_idle_actors(pool.layout.groups[0].actors)
        self._display.open_progress(options.out, run.study.name, pool.layout.describe())
        if run.early_stopping is not None:
            run.early_stopping.start()
        return pool

    def _drive(self, run: Run, worklist: Worklist, pool: WorkerPool, n_shown: int = 0) -> None:
        """Hand the images of a worklist to the workers, until all are done or the run is stopped.

        The progress of a preview is shown as a part of `n_shown` images.
        """
        from .driver import Driver
        from .workers.gpu_usage import describe_gpu_usage

        started_at = time.monotonic()
        self._display.carry_over()
        show = partial(self._display.show_progress, cell_name=run.cell_name, total_images=n_shown)
        stop = run.early_stopping or self.stop
        driver = Driver(run.options, worklist, pool, show, self._locked.lock.check, stop)
        with freeze_existing_objects():
            driver.evaluate()
        reports = pool.job.closing_reports
        usage = describe_gpu_usage(reports, pool.layout.fitting_workers_per_gpu)
        run.computed.append(
            Outcome(
                computed_images=driver.schedule.done,
                computed_rows=pool.job.rows,
                counters=pool.job.counters,
                seconds=time.monotonic() - started_at,
                remarks=[usage] if usage else [],
                patches=sorted({name for report in reports for name in report.patches}),
            )
        )

    def _conclude(self, run: Run) -> Outcome:
        """Drop what the new rows replace, count the stored rows, and record a finished request.

        An incomplete run is reported in the outcome's `error`, which is not raised.
        """
        request, early_stopping = run.request, run.early_stopping
        if patches := sorted({name for outcome in run.computed for name in outcome.patches}):
            run.rows.refuse_patches(patches)
        balance = run.rows.subtract()
        counts = count_rows(run.directory, [request], balance)
        is_decided = early_stopping is not None and early_stopping.is_decided
        error = None if is_decided else counts.missing_rows_error
        if error and self.stop.reason:
            n_done = request.n_images - sum(x.missing_nW.any(1).sum() for x in balance.shards)
            error = self.stop.build_error(
                f"The run was stopped by {self.stop.reason}. {n_done} of {request.n_images} "
                f"{self._display.unit} are done and saved. Run the same command again to compute "
                "the rest."
            )
        if run.inspector:
            known = self.model.recomputed_fingerprints.setdefault(run.study.name, {})
            run.rows.drop_replaced(run.inspector, known, is_finished=error is None)
        if error is None:
            state = "decided" if counts.missing_rows_error else "finished"
            self._locked.record_state(run.directory, request, state)
        outcome = merge_outcomes(run.computed, counts)
        verdict = [early_stopping.finish().format_text()] if early_stopping else []
        outcome = replace(
            outcome,
            scope=request.scope,
            images=request.n_images,
            remarks=[*outcome.remarks, *verdict],
            fingerprints=request.named_fingerprints,
            max_failed=run.options.max_failed,
            error=error,
        )
        if outcome.computed_images or error:
            run.study.outcomes.append(outcome)
        if outcome.failure is None:
            save_cached_request(run.directory, run.cache_key, request)
        return outcome


def _apply_label_check(
    settings: Settings, work: Work, request: RunRequest
) -> tuple[Work, RunRequest]:
    """Return the work and the request for settings that hold the result of the label check.

    The work is built again only if the check has found that the labels must be ignored.
    """
    from ...studies.base.statement import state_work

    if settings["dataset"] != request.settings["dataset"]:
        work = registry.build_work(work.kind.study, settings, model=work.model)
    statement = request.statement and state_work(settings, work).format_text(is_brief=True)
    return work, build_request(work, settings, request.images, statement)


def _record_images(run: Run, data: Shards) -> None:
    """Put a run's images into the directory's table, once the stored rows agree with them."""
    if run.study.record_scope:
        with translate_write_errors(run.directory.out):
            record_images(run.directory, data, run.request.images)


def _log(message: str) -> None:
    """Print a message at once, even if the output is redirected to a file."""
    print(message, flush=True)
