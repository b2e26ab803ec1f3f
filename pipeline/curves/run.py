"""The sequence of the main job, from shards through workers and rows to curves and W&B.

1. `prepare_run` resolves the names in the settings, and `build_dataset` indexes the shards.
2. `RunSession.complete` makes the plan, reconciles it with the stored rows, and hands the images
   without rows to Ray workers. There, `work.py` turns each image into rows, with the orders and
   interactions of `explainer.py`, and they become Parquet.
3. `write_report` lets `study.py` aggregate the rows to curves, which go to the report and to W&B.

PyTorch is imported late, so that Ray can start meanwhile.
"""

import itertools
from collections.abc import Callable, Container, Sequence
from contextlib import ExitStack
from typing import TYPE_CHECKING

from ..core.components.options import Settings, read_options
from ..core.storage import RowScope, RunDir
from ..data import build_dataset
from ..data.selection_checks import check_selection
from ..errors import RunError, UnusableMethodError
from ..runtime import tracking
from ..runtime.completion import complete_study, print_failed_rows, print_summary
from ..runtime.config import record_command
from ..runtime.run.preview import PARTIAL_REPORT_PREFIX, Preview, select_preview
from ..runtime.run.session import RunSession
from ..runtime.run.settings import RunOptions
from ..runtime.run.stopping import listen_for_stop
from ..runtime.sweep import CellRecord
from ..runtime.verification.default_directory import check_run_directory
from ..studies.base import StudySummary
from .announcer import RunAnnouncer
from .evaluation import Evaluation
from .rows import CURVES

if TYPE_CHECKING:
    from ..studies.base.work import Work

PREVIEW_THRESHOLD_S = 120.0
"""A preview report is written only if the whole run is expected to take longer than this."""
UNFINISHED_NOTE = (
    "This report covers only the images that were finished when it was written. Its commands "
    "complete the run, and then give other numbers."
)
COMMAND_SETTINGS = ("report", "display_names")
"""The settings of `run` that no worker gets."""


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
    """Compute the missing rows of all methods in the settings, and report the requested rows.

    If too many rows fail, the successful rows are reported before the `RunError` is raised.
    """
    evaluation = prepare_run(settings)
    options = read_options(RunOptions, evaluation)
    check_run_directory(settings)
    if not settings["report"]:
        complete_study("curves", evaluation)
        return

    # 1. Indexing the first shard reports a mistake in the dataset before the model is loaded. A
    # folder of images is a single shard.
    data = build_dataset(evaluation)
    n_images = sum(len(positions) for _, positions in itertools.islice(data.select_samples(), 1))
    print("Checking a few images ...", flush=True)
    announcer = RunAnnouncer(is_local=options.cluster["address"] is None)
    is_new = not RunDir(options.out, CURVES).list_parts()
    session: RunSession | None = None

    def report_preview() -> None:
        if session and announcer.estimated_s > PREVIEW_THRESHOLD_S:
            write_report(settings, PARTIAL_REPORT_PREFIX, session.scope, is_preview=True)

    preview_settings = build_preview_settings(evaluation, n_images) if is_new else None
    preview = Preview(preview_settings, n_images, report_preview) if preview_settings else None
    announcer.total_images = n_images if preview else 0

    with ExitStack() as tracked_run:
        log_outcome = tracked_run.enter_context(tracking.track_evaluation(evaluation))

        # 2. The workers compute and store the rows.
        try:
            with (
                listen_for_stop(evaluation) as stop,
                RunSession(
                    "curves",
                    stop,
                    record=record_command,
                    on_worklist=announcer,
                    advises=True,
                    images=announcer.total_images,
                ) as session,
            ):
                outcome = session.complete_after_preview(evaluation, preview)
        except RunError as error:
            tracked_run.__exit__(type(error), error, error.__traceback__)
            scope = session.scope if session else RowScope()
            if scope.entries and scope.open(options.out, CURVES).has_rows():
                write_report(settings, PARTIAL_REPORT_PREFIX, scope)
            raise
        tracked_run.callback(log_outcome, outcome)
        print_summary(outcome)
        if outcome.failure is None:
            print_failed_rows(outcome)

        # 3. The rows become a table, and then a report and a W&B run.
        counts = outcome.row_counts
        if outcome.failure is None or counts.failures.total() < counts.present:
            write_report(settings, scope=outcome.scope, after_table=tracked_run.close)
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
    after_table: Callable[[], None] = lambda: None,
) -> None:
    """Print the main result of a run, call `after_table`, and then write and track the report.

    Without a `scope`, the report covers all current curves. `cells` and `notes` describe a sweep.
    A preview prints no table, and is not tracked.
    """
    from ..runtime import aggregation
    from ..runtime.report_record import ReportRecord

    request = [settings, prefix, is_preview, cells, notes]
    settings = aggregation.build_report_settings(settings, is_tracked=not is_preview)
    record = ReportRecord(settings, CURVES, scope, request)

    def format_answer(summaries: Sequence[StudySummary]) -> str:
        (summary,) = summaries
        # The headline is for one cell.
        is_needless = len(cells) > 1 or (summary.terminal_text_has_answer and not prefix)
        headline = "" if is_needless else summary.texts.get("answer", "")
        if prefix:
            headline = prefix + (headline or "The report covers the images that are finished.")
        table = "" if is_preview else f"\n{summary.terminal_text}\n"
        return "\n".join(filter(None, [table, headline]))

    output = aggregation.GrowingText()

    def show(answer: str) -> None:
        output.print(answer)
        after_table()

    if (stored_answer := record.read_answer()) is not None:
        show(stored_answer)
    else:
        _, _, summaries = aggregation.aggregate_and_report(
            settings,
            {"curves": scope},
            cells,
            [*notes, *[UNFINISHED_NOTE] * bool(prefix)],
            on_summaries=lambda found: show(format_answer(found)),
            on_table=None if is_preview else lambda first: output.print(f"\n{first}"),
        )
        record.save(format_answer(summaries), summaries)
    aggregation.print_tracking_location(settings)
    print(f"report: {RunDir(settings['out'], CURVES).location('report', 'index.html')}", flush=True)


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
        print(f"warning: {error.method} is left out. {error}", flush=True)
        del methods[error.method]
        return action({**settings, "methods": methods})


def build_preview_settings(settings: Settings, images: int) -> Settings | None:
    """Select a preview, unless the run reads tar shards or `until` decides the images' order."""
    evaluation = Evaluation.read(settings)
    is_folder = "path" in evaluation.dataset
    return select_preview(settings, images) if is_folder and not evaluation.until.method else None
