"""The sequence of the main job, from shards through workers and rows to curves and W&B.

1. `build_dataset` lists and indexes the shards.
2. `RunSession.complete` hands the images without rows to Ray workers. There, `work.py` turns each
   image into rows, with the orders and interactions of `explainer.py`, and they become Parquet.
3. `write_report` lets `study.py` aggregate the rows to curves, which go to the report and to W&B.

PyTorch is imported late, so that Ray can start meanwhile.
"""

import itertools
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from typing import Any

from ..core.compat.old_settings import upgrade_settings
from ..core.components import suggest_names
from ..core.components.metric_settings import UNNAMED, read_metrics, replace_metrics
from ..core.storage import RowScope, RunDir
from ..data import build_dataset
from ..errors import RunError, UnusableMethodError, UsageError
from ..runtime import tracking
from ..runtime.completion import complete_study, print_failed_rows, print_summary
from ..runtime.config import history, record_command
from ..runtime.config.composition import list_presets, load_preset
from ..runtime.run.outcome import Outcome
from ..runtime.run.preview import PARTIAL_REPORT_PREFIX, Preview, select_preview
from ..runtime.run.session import RunSession
from ..runtime.run.stopping import listen_for_stop
from ..runtime.sweep import CellRecord
from ..runtime.verification.default_directory import check_run_directory
from ..studies.base import StudySummary
from .announcer import RunAnnouncer
from .rows import CURVES

PREVIEW_THRESHOLD_S = 120.0
"""A preview report is written only if the whole run is expected to take longer than this."""
OWN_SETTINGS = ("metrics", "curve_maskings", "display_names")
"""The settings that are not stored with the rows. Each file has its own metric as `judge`."""
OPTIONAL_METHOD = "gradcam"
"""The default method that does not suit every model. It is left out unless the user asks for it."""


def run_main_job(settings: Mapping[str, Any]) -> None:
    """Do the work of `pixel-quorum run`."""
    try:
        compute_and_report(settings)
    except UnusableMethodError as error:
        compute_and_report(drop_optional_method(settings, error))


def compute_and_report(settings: Mapping[str, Any]) -> None:
    """Compute the missing rows of all methods in the settings, and report the requested rows.

    If too many rows fail, the successful rows are reported before the `RunError` is raised.
    """
    evaluation, *further_runs = list_evaluations(settings)
    check_run_directory(settings)

    # 1. Indexing the first shard reports a mistake in the dataset before the model is loaded. A
    # folder of images is a single shard.
    data = build_dataset(evaluation)
    n_images = sum(len(positions) for _, positions in itertools.islice(data.select_samples(), 1))
    print("Checking a few images ...", flush=True)
    announcer = RunAnnouncer(data, is_local=settings["cluster"]["address"] is None)
    is_new = not RunDir(settings["out"], CURVES).list_parts()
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
                    "evaluate",
                    stop,
                    record=record_command,
                    on_worklist=announcer,
                    images=announcer.total_images,
                ) as session,
            ):
                outcome = session.complete_after_preview(evaluation, preview, further_runs)
        except RunError as error:
            tracked_run.__exit__(type(error), error, error.__traceback__)
            scope = session.scope if session else RowScope()
            if scope.entries and scope.open(settings["out"], CURVES).count_rows():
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
    settings: Mapping[str, Any],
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
        headline = "" if len(cells) > 1 else summary.texts.get("answer", "")  # It is for one cell.
        if prefix:
            headline = prefix + (headline or "The report covers the images that are finished.")
        table = "" if is_preview else f"\n{summary.main_result}\n"
        return "\n".join(filter(None, [table, headline]))

    def show(answer: str) -> None:
        print(answer, flush=True)
        after_table()

    if (stored_answer := record.read_answer()) is not None:
        show(stored_answer)
    else:
        _, _, summaries = aggregation.aggregate_and_report(
            settings, {"evaluate": scope}, cells, notes, lambda found: show(format_answer(found))
        )
        record.save(format_answer(summaries), summaries)
    aggregation.print_tracking_location(settings)
    print(f"report: {RunDir(settings['out'], CURVES).location('report', 'index.html')}", flush=True)


def compute_curves(settings: Mapping[str, Any]) -> Outcome:
    """Do the work of `pixel-quorum evaluate`, which stores the rows and writes no report."""
    return complete_study("evaluate", prepare_evaluation(settings))


def prepare_evaluation(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Check the settings of a run or a cell, and return those of its first evaluation."""
    return list_evaluations(settings)[0]


def list_evaluations(settings: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the settings of `evaluate` for a run, and then for each of its `curve_maskings`."""
    maskings = load_maskings(settings.get("curve_maskings", ()), settings)
    evaluation = resolve_orders(
        {name: value for name, value in settings.items() if name not in OWN_SETTINGS}
    )
    metrics = read_metrics(settings)
    masked = _select_masked_metrics(settings) if maskings else {}
    return [
        replace_metrics(evaluation, metrics),
        *(replace_metrics(evaluation | {"curve_masking": fill}, masked) for fill in maskings),
    ]


def _select_masked_metrics(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the entries of `metrics` that draw their curves under `curve_masking`."""
    from ..attribution.metrics.protocol import MetricTraits
    from .build import build_metrics

    selected = {
        name: read_metrics(settings)[name]
        for name, judge in build_metrics(settings).items()
        if name == UNNAMED or MetricTraits(judge).uses_curve_masking
    }
    if not selected:
        raise UsageError(
            "curve_maskings: None of the metrics has a curve whose masking can be chosen. Add "
            "regions to metrics, or remove curve_maskings."
        )
    return selected


def resolve_orders(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Look up the run that the setting `orders` names, if there is one."""
    if not settings.get("orders"):
        return dict(settings)
    from .stored_orders import resolve_stored_orders

    return resolve_stored_orders(settings)


def load_maskings(names: Sequence[str], settings: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the settings of each preset of `masking` under which the run is not scored anyway."""
    presets = list_presets("masking")
    for name in names:
        if name not in presets:
            raise UsageError(
                f"curve_maskings: There is no masking {name}. {suggest_names(name, presets)}"
            )
    maskings = [upgrade_settings(load_preset("masking", name)) for name in dict.fromkeys(names)]
    return [masking for masking in maskings if masking != settings["curve_masking"]]


def drop_optional_method(settings: Mapping[str, Any], error: UnusableMethodError) -> dict[str, Any]:
    """Leave out the unusable method with a warning, or raise `error` if the user needs it."""
    methods = {name: node for name, node in settings["methods"].items() if name != error.method}
    is_chosen = any(word.lstrip("+").startswith("methods") for word in history.CURRENT_COMMAND)
    if error.method != OPTIONAL_METHOD or is_chosen or not methods:
        raise error
    print(f"warning: {OPTIONAL_METHOD} is left out. {error}", flush=True)
    return {**settings, "methods": methods}


def build_preview_settings(settings: Mapping[str, Any], images: int) -> dict[str, Any] | None:
    """Select a preview, unless the run reads tar shards or takes its images in a random order."""
    dataset = settings["dataset"]
    is_shuffled = dataset.get("seed") is not None or settings["until"]["method"]
    return None if is_shuffled or "path" not in dataset else select_preview(settings, images)
