"""The sequence of the main job, from images through workers and rows to curves and W&B.

`compute_and_report` and `compute_missing_rows` are the outline. PyTorch is imported late, so that
Ray can start meanwhile.
"""

import logging
from collections.abc import Callable, Container, Iterator, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING

from ..core.components.options import Settings
from ..core.storage import RowScope, RunDir
from ..core.system.logged_warnings import repeat_warnings
from ..data import build_dataset
from ..data.selection_checks import check_selection
from ..errors import RunError, UnusableMethodError
from ..runtime import tracking
from ..runtime.completion import (
    PARTIAL_REPORT_PREFIX,
    print_failed_rows,
    print_next_command,
    print_summary,
    report_row_counts,
)
from ..runtime.config import record_command
from ..runtime.run.outcome import Outcome
from ..runtime.run.reuse.worklist import Worklist
from ..runtime.run.session import Run, RunSession
from ..runtime.run.stopping import listen_for_stop
from ..runtime.sweep import CellRecord
from ..runtime.verification.default_directory import check_run_directory
from ..studies.base import StudySummary
from .announcer import announce_worklist
from .evaluation import Evaluation
from .rows import CURVES

if TYPE_CHECKING:
    from ..studies.base.work import Work

logger = logging.getLogger(__name__)

PREVIEW_THRESHOLD_S = 120.0
"""A preview report is written only if the whole run is expected to take longer than this."""
UNFINISHED_NOTE = (
    "This report covers only the images that were finished when it was written. Its commands "
    "complete the run, and then give other numbers."
)
COMMAND_SETTINGS = ("report", "display_names")
"""The settings of `run` that no worker gets."""
REPORT_MODULES = ("pixel_quorum.curves.study", "pixel_quorum.analysis.report.figures")
"""These import SciPy's statistics and Matplotlib, which takes a third of a small report's time."""

ReportWriter = Callable[..., None]
"""`write_report`, bound to the settings of a command."""


def run_main_job(settings: Settings, optional_methods: Container[str] = ()) -> None:
    """Do the work of `pixel-quorum run`. An optional method is left out if it cannot work."""
    retry_without_unusable_method(compute_and_report, settings, optional_methods)


def check_main_job(
    settings: Settings, session: RunSession, optional_methods: Container[str] = ()
) -> tuple[Settings, Work]:
    """Run the tests of `run_main_job`, and return the settings and the work that it would use."""
    evaluation = prepare_run(settings)
    check_run_directory(settings)
    return retry_without_unusable_method(
        lambda x: (x, session.check(x)), evaluation, optional_methods
    )


def compute_and_report(settings: Settings) -> None:
    """Compute the missing rows of all methods in the settings, and report the requested rows."""
    evaluation = prepare_run(settings)
    check_run_directory(settings)
    report = partial(write_report, settings) if settings["report"] else None
    outcome = compute_missing_rows(evaluation, report)
    if report:
        _report_outcome(outcome, report)
    else:
        report_row_counts(outcome)
        print_next_command(str(settings["out"]))


def compute_missing_rows(evaluation: Settings, report: ReportWriter | None = None) -> Outcome:
    """Do one tracked run with the result of `prepare_run`, and print what it has computed.

    With `report`, the run announces its duration, and reports a preview or an early end.
    """
    if report:
        print("Checking a few images ...", flush=True)
    with (
        _report_early_end(report) as started_runs,
        ThreadPoolExecutor(1, "import") as importer,
        tracking.track_evaluation(evaluation) as log_outcome,
        listen_for_stop(evaluation) as stop,
        RunSession(
            "curves", stop, record=record_command, announces_work=bool(report), advises=True
        ) as session,
    ):
        # The request names the images and the results. It is checked, and then recorded in `out`.
        run = session.open_run(evaluation)
        started_runs.append(run)
        # Stored rows are reused unless their image or their code has changed.
        worklist = session.reconcile_rows(run)
        preview = _prepare_report(run, worklist, report, importer) if report else None
        # On the workers, `CurvesWork` computes the rows of each image, and a `Writer` stores them.
        outcome = session.compute(run, worklist, preview)
        log_outcome(outcome.raise_early_end())
    print_summary(outcome)
    return outcome


def _prepare_report(
    run: Run, worklist: Worklist, report: ReportWriter, importer: Executor
) -> Callable[[], None] | None:
    """Announce the duration of a run, and return what writes its preview if the run is long."""
    seconds = announce_worklist(worklist, is_local=run.options.cluster["address"] is None)
    if seconds > PREVIEW_THRESHOLD_S:
        return partial(report, PARTIAL_REPORT_PREFIX, run.request.scope, is_preview=True)
    if worklist.images and not run.options.is_in_process:
        for name in REPORT_MODULES:  # The driver would otherwise only wait for its workers.
            importer.submit(import_module, name)
    return None


@contextmanager
def _report_early_end(report: ReportWriter | None) -> Iterator[list[Run]]:
    """If a block ends in a `RunError`, report the finished rows of any run that it has listed."""
    runs: list[Run] = []
    try:
        yield runs
    except RunError:
        for run in runs:
            if report and run.request.scope.open(run.options.out, CURVES).has_rows():
                report(PARTIAL_REPORT_PREFIX, run.request.scope)
        raise


def _report_outcome(outcome: Outcome, report: ReportWriter) -> None:
    """Print the table and write the report. Too many failed rows raise a `RunError` afterwards."""
    if outcome.failure is None:
        print_failed_rows(outcome)
    if outcome.row_counts.failures.total() < outcome.row_counts.present or not outcome.failure:
        report(scope=outcome.scope)
    if outcome.failure is not None:
        raise outcome.failure


def write_report(
    settings: Settings,
    prefix: str = "",
    scope: RowScope | None = None,
    *,
    is_preview: bool = False,
    cells: Sequence[CellRecord] = (),
    notes: Sequence[str] = (),
) -> None:
    """Print the main result of a run, and then write and track the report.

    Without a `scope`, the report covers all current curves. `cells` and `notes` describe a sweep.
    A preview prints no table, and is not tracked.
    """
    from ..runtime import aggregation
    from ..runtime.report_record import ReportRecord

    request = [settings, prefix, is_preview, cells, notes]
    config = aggregation.build_report_config(settings, is_tracked=not is_preview)
    record = ReportRecord(config, CURVES, scope, request)

    def format_answer(summaries: Sequence[StudySummary]) -> str:
        (summary,) = summaries
        table = "" if is_preview else f"\n{summary.document.to_text()}"
        answer = summary.document.texts.get(
            "answer", "The report covers the images that are finished."
        )
        return "\n".join(filter(None, [table, prefix and prefix + answer]))

    output = aggregation.GrowingText()

    if (stored_answer := record.read_answer()) is not None:
        output.print(stored_answer)
    else:
        _, _, summaries = aggregation.aggregate_and_report(
            config,
            {"curves": scope},
            cells,
            [*notes, *[UNFINISHED_NOTE] * bool(prefix)],
            on_summaries=lambda found: output.print(format_answer(found)),
            on_table=None if is_preview else lambda first: output.print(f"\n{first}"),
        )
        record.save(format_answer(summaries), summaries)
    if not is_preview:
        repeat_warnings()
    aggregation.print_tracking_location(config.out, config.tracking.mode)
    print(f"report: {RunDir(config.out, CURVES).location('report', 'index.html')}", flush=True)


def prepare_run(settings: Settings) -> Settings:
    """Check the choice of images, and return settings in which no name is left to look up."""
    check_selection(build_dataset(settings))
    return resolve_orders({name: x for name, x in settings.items() if name not in COMMAND_SETTINGS})


def resolve_orders(settings: Settings) -> Settings:
    """Look up the run that the setting `orders` names, if there is one."""
    if not Evaluation.read(settings).orders:
        return dict(settings)
    from .stored_orders import resolve_stored_orders

    return resolve_stored_orders(settings)


def retry_without_unusable_method[Result](
    action: Callable[[Settings], Result], settings: Settings, optional_methods: Container[str]
) -> Result:
    """Call `action`. If an optional method cannot work, warn and call it again without it."""
    try:
        return action(settings)
    except UnusableMethodError as error:
        methods = dict(Evaluation.read(settings).methods)
        if error.method not in optional_methods or len(methods) == 1:
            raise
        logger.warning("%s is left out. %s", error.method, error)
        del methods[error.method]
        return action({**settings, "methods": methods})
