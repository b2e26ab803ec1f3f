"""From stored rows to the summary files, the HTML report and the tracker, for every study."""

import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, replace
from shlex import quote
from typing import Any

import yaml

from ..analysis.report import page
from ..analysis.report.method_styles import MethodStyles
from ..analysis.report.tables import Table
from ..analysis.statistics.groups import summarize_failures
from ..analysis.statistics.summary_files import replace_table, save_summary
from ..core.storage import RowScope, RunDir, RunView, Storage
from ..core.storage.gaps import list_gaps
from ..core.system.terminal import announce_if_slow
from ..data.listings import IMAGE_OPTIONS, share_listings
from ..studies.base import AggregationOptions, StudySummary, registry
from . import tracking
from .config.job_schemas import AggregateConfig
from .config.schema import TrackingConfig
from .report_choice import format_arguments, record_choice
from .run.reuse.stamps import ShardStamps
from .sweep import CellRecord, comparison, load_cell_records
from .sweep.comparison import CellScores


@share_listings()
def aggregate_and_report(
    config: AggregateConfig,
    scopes: Mapping[str, RowScope | None] | None = None,
    cells: Sequence[CellRecord] = (),
    notes: Sequence[str] = (),
    on_summaries: Callable[[Sequence[StudySummary]], None] = lambda summaries: None,
    on_table: registry.OnTable | None = None,
) -> tuple[str, str, Sequence[StudySummary]]:
    """Summarise the studies of a run, write the result files and the report, and track them.

    Tracking comes last, so that all files exist even if the tracker fails.

    Args:
        config: The settings of `aggregate`.
        scopes: The rows to cover, as `summarize_run` takes them. By default, the setting `rows`
            chooses among the rows of all studies.
        cells: The sweep that `scopes` belong to. Without `scopes`, all recorded cells are used.
        notes: Further warnings for the top of the report.
        on_summaries: Called as soon as the statistics are known, before any file is written.
        on_table: May be called still earlier, with the beginning of the text.

    Returns:
        The text for the terminal, the path of the report, and the summary of each study. The
        verdict of an audit or a search comes first among them.

    Raises:
        UsageError: If the run has no matching rows, or if the tracker cannot be used.
    """
    logged_settings = asdict(config)
    tracking.check_tracker_available(logged_settings)
    run = Storage(config.out)
    options = select_aggregation_options(config)
    sweep_cells = load_cell_records(run) if scopes is None else cells
    summaries = registry.summarize_run(
        config.out, replace(options, cells=sweep_cells), scopes, on_table
    )
    on_summaries(summaries)
    sweep_cells = next((summary.cells for summary in summaries if summary.cells), sweep_cells)
    for summary in summaries:
        save_study_files(run, summary, sweep_cells)
    notes = [*notes, *_list_notes(summaries)]
    conclusion = registry.conclude_studies(summaries, options)
    notes += conclusion.notes
    if conclusion.summary is not None:
        save_study_files(run, conclusion.summary, [])
        summaries = [conclusion.summary, *summaries]
    paragraphs = [summary.document.to_text() for summary in summaries]

    tables = {name: x for summary in summaries for name, x in summary.document.tables.items()}
    if scored_cells := _score_cells(config.out, options, summaries, sweep_cells):
        subject = " ".join(filter(None, (summary.subject for summary in summaries)))
        legend = " ".join(filter(None, (summary.cell_legend for summary in summaries)))
        table = replace(comparison.build_sweep_table(scored_cells, legend), subject=subject)
        tables["sweep"] = table
        save_summary(run, "sweep", table.records)
        save_table(run, "sweep", table)
        # The main job has shown these means as methods by cells.
        paragraphs += [table.to_text()] * all("cells" not in x.document for x in summaries)
    _remove_other_tables(run, list(tables))
    for summary in summaries:
        summary.renew_custom_tables()

    with announce_if_slow("Writing the report ...", sys.stderr):
        # A gallery also includes the images that any section links to.
        linked = (
            [x for summary in summaries for x in summary.linked_images] if config.gallery else []
        )
        sections = [summary.build_section(config.gallery, linked) for summary in summaries]
        if scored_cells:
            sections.append(comparison.build_sweep_section(scored_cells, tables["sweep"]))
        report_path = page.write_report(
            run,
            sections,
            confidence=config.confidence,
            notes=notes,
            arguments=format_arguments(config, MethodStyles.load(run, ()).chosen_names),
            tables=tables,
        )

    shows_last_command = scopes is not None and len(scopes) == 1 and all(scopes.values())
    record_choice(run, replace(config, rows="last") if shows_last_command else config)

    with announce_if_slow("Logging the results ...", sys.stderr):
        tracking.log_aggregation(logged_settings, summaries)
        for cell in scored_cells:
            numbers = {title: score.value for title, score in cell.scores.items()}
            fingerprints = {score.fingerprint for score in cell.scores.values()}
            tracking.log_sweep_cell(logged_settings, cell.options, numbers, summaries, fingerprints)
    text = "\n\n".join(paragraphs)
    return "\n".join([text, *(note for note in notes if note not in text)]), report_path, summaries


def _score_cells(
    out: str,
    options: AggregationOptions,
    summaries: Sequence[StudySummary],
    cells: Sequence[CellRecord],
) -> list[CellScores]:
    """Return the scores of each cell, over the images that this cell has selected.

    Cells that differ only in their images share their fingerprints. Only the last command records
    which images each of them has, so such cells of an earlier command are left out.
    """
    cells_by_images: dict[tuple[tuple[str, str], ...], list[CellRecord]] = {}
    for cell in cells:
        choice = tuple(x for x in cell.options.items() if x[0] in IMAGE_OPTIONS)
        cells_by_images.setdefault(choice, []).append(cell)
    scored_cells = []
    for choice, own_cells in cells_by_images.items():
        own_summaries = summaries
        if choice:
            scopes = {x.run.kind.study: select_cell_scope(x.run, dict(choice)) for x in summaries}
            scopes = {study: scope for study, scope in scopes.items() if scope.entries}
            cell_options = replace(options, cells=own_cells)
            own_summaries = registry.summarize_run(out, cell_options, scopes) if scopes else []
        scores = [score for summary in own_summaries for score in summary.cell_scores]
        scored_cells += comparison.match_scores_to_cells(own_cells, scores)
    order = [cell.options for cell in cells]
    return sorted(scored_cells, key=lambda cell: order.index(cell.options))


class GrowingText:
    """Prints a text whose first lines are known before the others."""

    def __init__(self) -> None:
        self._printed = ""

    def print(self, text: str) -> None:
        """Print the lines that the text has gained since the last call."""
        if text.strip():
            print(f"{text}\n".removeprefix(self._printed), end="", flush=True)
            self._printed = f"{text}\n"


def build_report_config(settings: Mapping[str, Any], *, is_tracked: bool = True) -> AggregateConfig:
    """Return the settings of `aggregate` with which another command reports its own rows."""
    tracker = TrackingConfig(**settings["tracking"])
    return AggregateConfig(
        out=settings["out"],
        tracking=tracker if is_tracked else replace(tracker, mode="disabled"),
        plugins=settings.get("plugins", []),
        display_names=settings.get("display_names", {}),
    )


def select_aggregation_options(config: AggregateConfig) -> AggregationOptions:
    """Return the part of the settings from which the studies compute their statistics."""
    return AggregationOptions(
        rows=config.rows,
        label_check=config.label_check,
        subset=config.subset,
        quantity=config.quantity,
        against=config.against,
        margin=config.margin,
        cluster=config.cluster,
        by=config.by,
        grid=config.grid,
        resamples=config.resamples,
        confidence=config.confidence,
        seed=config.seed,
        plugins=config.plugins,
        display_names=config.display_names,
    )


def print_tracking_location(out: str, mode: str) -> None:
    """Say where the offline W&B runs are and how to upload them, if there are any."""
    storage = Storage(out)
    if mode == "offline" and storage.list_names("wandb"):
        command = f"pixel-quorum sync {quote(f'out={storage.out}')}"
        print(f"W&B: logged offline in {storage.location('wandb')}. To upload it, run: {command}")


def save_study_files(
    run: Storage, summary: StudySummary, sweep_cells: Sequence[CellRecord]
) -> None:
    """Write a study's summary, with a column for each swept setting, and its other tables.

    A Parquet table of an earlier aggregation is deleted if this summary has no such table.
    """
    rows = comparison.add_sweep_columns(summary.rows, sweep_cells)
    save_summary(run, summary.name, rows, summary.optional_columns)
    for name, arrow_table in summary.extra_files.items():
        replace_table(run, name, arrow_table)
    with announce_if_slow("Writing the scores of all images ...", sys.stderr):
        for name, batches in summary.build_image_files().items():
            replace_table(run, name, batches)
    for name, table in summary.document.tables.items():
        save_table(run, name, table)


def _list_notes(summaries: Sequence[StudySummary]) -> list[str]:
    """Return the warnings about the images, and about failed, outdated and missing rows."""
    failure_lines = [
        summarize_failures(summary.run) if summary.failures is None else summary.failures
        for summary in summaries
    ]
    views = [summary.run for summary in summaries if isinstance(summary.run, RunView)]
    outdated_lines = [view.describe_outdated_rows() for view in views]
    gaps = dict.fromkeys(gap for view in views for gap in list_gaps(view))
    caveats = [line for summary in summaries for line in summary.caveats]
    lines = [*gaps, *caveats, *failure_lines, *outdated_lines, *_compare_data_versions(summaries)]
    return [line for line in lines if line]


def save_table(run: Storage, name: str, table: Table) -> None:
    """Write a table to `<out>/tables` in each of its file formats."""
    for extension, content in table.to_all_formats().items():
        run.write(run.path(f"tables/{name}.{extension}"), content.encode())


def _compare_data_versions(summaries: Sequence[StudySummary]) -> list[str]:
    """Return a warning for each study that saw another version of the data than the first study."""
    first, *others = (summary.run for summary in summaries)
    return [
        f"The files of the dataset have changed between `{first.kind.job}` and `{run.kind.job}`. "
        "Run the earlier command again, so that both describe the same images."
        for run in others
        if ShardStamps(run).differs_from(ShardStamps(first))
    ]


def _remove_other_tables(run: Storage, names: Sequence[str]) -> None:
    """Delete the tables that an earlier aggregation left in `<out>/tables`, except `names`.

    They describe other rows. Only a table that exists in all of our formats is taken to be ours.
    """
    extensions = list(Table([], []).to_all_formats())
    files = set(run.list_names("tables"))
    for name in {file.rpartition(".")[0] for file in files} - set(names):
        table_files = [f"{name}.{extension}" for extension in extensions]
        if files.issuperset(table_files):
            for file in table_files:
                run.remove(run.path("tables", file))


def select_cell_scope(run: RunDir, options: Mapping[str, str]) -> RowScope:
    """Return the requests of the last command that have these values of `dataset`'s settings."""

    def has_values(dataset: Mapping[str, Any]) -> bool:
        values = ((dataset.get(x.removeprefix("dataset.")), text) for x, text in options.items())
        return all(str(value) == text or value == yaml.safe_load(text) for value, text in values)

    entries = run.scope.entries if isinstance(run, RunView) else ()
    return RowScope(tuple(entry for entry in entries if has_values(entry.settings.dataset)))
