"""Compute the statistics of a run and write its report.

The command writes summary.parquet, summary.csv, curves.parquet, tables/ and the HTML report, and
logs the results to the tracker. It also compares the methods image by image, and writes
comparisons.parquet, standings.parquet and related files. For a sweep it adds sweep.parquet and
sweep.csv with one row per cell, and heatmaps over two swept settings.

It covers all models and settings in the directory, without the rows of images that have since been
removed or changed. rows=last covers only the last command, and rows=all every stored row.

    pixel-quorum aggregate out=runs/pets tracking=online
    pixel-quorum aggregate out=runs/pets against=gradcam margin=0.01 cluster=label
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from shlex import quote
from typing import TYPE_CHECKING, Any

from omegaconf import MISSING
from pixel_quorum.core.components.limits import (
    QUANTITIES,
    ROW_CHOICES,
    at_least,
    inside,
    one_of,
    setting,
)
from pixel_quorum.core.components.options import read_options
from pixel_quorum.runtime.config import entry_point
from pixel_quorum.runtime.config.schema import WRITABLE_DIRECTORY, TrackingConfig

if TYPE_CHECKING:
    from pixel_quorum.analysis.report import Section
    from pixel_quorum.analysis.report.tables import Table
    from pixel_quorum.core.storage import RowScope, Storage
    from pixel_quorum.runtime.sweep import CellRecord
    from pixel_quorum.runtime.sweep.comparison import CellScores
    from pixel_quorum.studies.base import AggregationOptions, StudySummary


@dataclass
class AggregateConfig:
    """The settings of `pixel-quorum aggregate`. conf/aggregate.yaml explains each of them."""

    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    subset: str = "all"
    quantity: str = setting("value", one_of(*QUANTITIES))
    against: str | None = None
    margin: float = setting(0.0, at_least(0))
    cluster: str | None = None
    by: str | None = None
    cheap: str | None = None
    exact: str | None = None
    grid: int = setting(101, at_least(2))
    resamples: int = setting(2000, at_least(1))
    confidence: float = setting(0.95, inside(0, 1))
    seed: int = setting(0, at_least(0))
    gallery: int = setting(24, at_least(0))
    tracking: TrackingConfig = field(default_factory=TrackingConfig)
    plugins: list[str] = field(default_factory=list)
    rows: str = setting("current", one_of(*ROW_CHOICES))
    display_names: dict[str, Any] = field(default_factory=dict)


@entry_point("aggregate", AggregateConfig)
def main(settings: dict[str, Any]) -> None:
    """Aggregate a run, and print its tables and the path of its report."""
    text, report_path, _ = aggregate_and_report(settings)
    print(text)
    print_tracking_location(settings)
    print(f"report: {report_path}")


def print_tracking_location(settings: Mapping[str, Any]) -> None:
    """Say where the offline W&B runs are and how to upload them, if there are any."""
    from pixel_quorum.core.storage import Storage

    storage = Storage(settings["out"])
    if settings["tracking"]["mode"] == "offline" and storage.list_names("wandb"):
        command = f"pixel-quorum sync {quote(f'out={storage.out}')}"
        print(f"W&B: logged offline in {storage.location('wandb')}. To upload it, run: {command}")


def aggregate_and_report(
    settings: dict[str, Any], scopes: "Mapping[str, RowScope | None] | None" = None
) -> "tuple[str, str, Sequence[StudySummary]]":
    """Summarise the studies of a run, write the result files and the report, and track them.

    Tracking comes last, so that all files exist even if the tracker fails.

    Args:
        settings: The validated settings, with the fields of `AggregateConfig`.
        scopes: The rows to cover, as `summarize_run` takes them. By default, the setting `rows`
            chooses among the rows of all studies.

    Returns:
        The text for the terminal, the path of the report, and the summary of each study. The
        verdict of an audit or a search comes first among them.

    Raises:
        UsageError: If the run has no matching rows, or if the tracker cannot be used.
    """
    from pixel_quorum.analysis.report import page
    from pixel_quorum.core.storage import Storage
    from pixel_quorum.runtime import tracking
    from pixel_quorum.runtime.sweep import comparison, load_cell_records
    from pixel_quorum.studies.base import registry

    config = read_options(AggregateConfig, settings)
    tracking.check_tracker_available(settings)
    run = Storage(config.out)
    summaries = registry.summarize_run(settings, scopes)
    sweep_cells = load_cell_records(run) if scopes is None else []
    for summary in summaries:
        save_study_files(run, summary, sweep_cells)
    notes = _list_notes(summaries)
    summaries = _put_verdict_first(summaries, read_options(registry.AggregationOptions, settings))
    paragraphs = [summary.terminal_text for summary in summaries]
    sections = _build_study_sections(summaries, config.gallery)

    scores = [score for summary in summaries for score in summary.cell_scores]
    scored_cells = comparison.match_scores_to_cells(sweep_cells, scores)
    if scored_cells:
        paragraphs.append(_save_sweep_table(run, scored_cells).to_text())
        sections.insert(0, comparison.build_sweep_section(scored_cells))

    table_names = [name for summary in summaries for name in summary.tables]
    _remove_other_tables(run, [*table_names, "sweep"] if scored_cells else table_names)

    report_path = page.write_report(run, sections, confidence=config.confidence, notes=notes)

    tracking.log_aggregation(settings, summaries)
    for cell in scored_cells:
        numbers = {title: score.value for title, score in cell.scores.items()}
        tracking.log_sweep_cell(settings, cell.options, numbers)
    return "\n".join(["\n\n".join(paragraphs), *notes]), report_path, summaries


def _put_verdict_first(
    summaries: "Sequence[StudySummary]", options: "AggregationOptions"
) -> "list[StudySummary]":
    """Write the files of the run's verdict, if it has one, and put it before the studies."""
    if all(summary.results is None for summary in summaries):
        return list(summaries)
    from pixel_quorum.audits.verdict import presentation, records

    verdict = presentation.load_verdict(summaries, options)
    if verdict is None:
        return list(summaries)
    run = summaries[0].run
    has_gallery = any(summary.run.kind.study != "findings" for summary in summaries)
    summary = presentation.summarize_verdict(verdict, run, has_gallery=has_gallery)
    save_study_files(run, summary, [])
    records.save_json(run, verdict)
    return [summary, *summaries]


def _list_notes(summaries: "Sequence[StudySummary]") -> list[str]:
    """Return the warnings about failed, outdated and missing rows."""
    from pixel_quorum.analysis import statistics
    from pixel_quorum.core.storage import RunView

    failure_lines = [statistics.summarize_failures(summary.run) for summary in summaries]
    views = [summary.run for summary in summaries if isinstance(summary.run, RunView)]
    outdated_lines = [view.describe_outdated_rows() for view in views]
    lines = [*failure_lines, *outdated_lines, *_compare_data_versions(summaries)]
    results = {summary.name: summary.results for summary in summaries}
    if "audit" in results and "findings" in results:
        n_done, n_images = len(results["audit"].rows), len(results["findings"].evidence)
        if n_done < n_images:
            lines.append(
                f"The evidence covers {n_done} of {n_images} images. Misclassified images come "
                "first, so its rates do not describe the whole dataset yet."
            )
    return [line for line in lines if line]


def save_study_files(
    run: "Storage", summary: "StudySummary", sweep_cells: "Sequence[CellRecord]"
) -> None:
    """Write a study's summary, with a column for each swept setting, and its other tables.

    A Parquet table of an earlier aggregation is deleted if this summary has no such table.
    """
    from pixel_quorum.analysis import statistics
    from pixel_quorum.runtime.sweep import comparison

    rows = comparison.add_sweep_columns(summary.rows, sweep_cells)
    statistics.save_summary(run, summary.name, rows, summary.optional_columns)
    for name, arrow_table in summary.extra_files.items():
        statistics.replace_table(run, name, arrow_table)
    for name, table in summary.tables.items():
        _save_table(run, name, table)


def _save_sweep_table(run: "Storage", scored_cells: "Sequence[CellScores]") -> "Table":
    """Write the table of a sweep's cells as sweep.parquet, sweep.csv and in tables/.

    A cell is one run of a sweep, with one value for each swept setting.
    """
    from pixel_quorum.analysis import statistics
    from pixel_quorum.runtime.sweep import comparison

    table = comparison.build_sweep_table(scored_cells)
    statistics.save_summary(run, "sweep", table.records)
    _save_table(run, "sweep", table)
    return table


def _save_table(run: "Storage", name: str, table: "Table") -> None:
    """Write a table to `<out>/tables` in each of its file formats."""
    for extension, content in table.to_all_formats().items():
        run.write(run.path(f"tables/{name}.{extension}"), content.encode())


def _compare_data_versions(summaries: "Sequence[StudySummary]") -> list[str]:
    """Return a warning for each study that saw another version of the data than the first study."""
    from pixel_quorum.runtime.run.stamps import ShardStamps

    first, *others = (summary.run for summary in summaries)
    return [
        f"The files of the dataset have changed between `{first.kind.job}` and `{run.kind.job}`. "
        "Run the earlier command again, so that both describe the same images."
        for run in others
        if ShardStamps(run).differs_from(ShardStamps(first))
    ]


def _remove_other_tables(run: "Storage", names: Sequence[str]) -> None:
    """Delete the tables that an earlier aggregation left in `<out>/tables`, except `names`.

    They describe other rows. Only a table that exists in all of our formats is taken to be ours.
    """
    from pixel_quorum.analysis.report.tables import Table

    extensions = list(Table([], []).to_all_formats())
    files = set(run.list_names("tables"))
    for name in {file.rpartition(".")[0] for file in files} - set(names):
        table_files = [f"{name}.{extension}" for extension in extensions]
        if files.issuperset(table_files):
            for file in table_files:
                run.remove(run.path("tables", file))


def _build_study_sections(
    summaries: "Sequence[StudySummary]", n_gallery_images: int
) -> "list[Section]":
    """Build each study's section of the HTML report.

    A gallery also includes the images that any section links to, unless `n_gallery_images` is 0.
    """
    linked_images = []
    if n_gallery_images:
        linked_images = [image for summary in summaries for image in summary.linked_images]
    return [summary.build_section(n_gallery_images, linked_images) for summary in summaries]


if __name__ == "__main__":
    main()
