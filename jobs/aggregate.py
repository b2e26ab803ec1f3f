"""Turn the rows of a run into summary.parquet, summary.csv, curves.parquet, tables/, a W&B run and
a report.

Methods are compared image by image: comparisons.parquet, standings.parquet and others beside. Of a
sweep also sweep.parquet and sweep.csv, a row a cell, and maps over two swept options.

    pixel-quorum aggregate out=runs/pets tracking=online
    pixel-quorum aggregate out=runs/pets against=gradcam margin=0.01 cluster=label
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from omegaconf import MISSING

from pipeline.components.limits import QUANTITIES, at_least, inside, one_of, setting
from pipeline.config import entry_point
from pipeline.config.schema import WRITABLE_DIRECTORY, TrackingConfig

if TYPE_CHECKING:
    from pipeline.report.tables import Table
    from pipeline.storage import Storage
    from pipeline.studies import StudySummary
    from pipeline.sweep.comparison import CellScores


@dataclass
class AggregateConfig:
    """Settings: see conf/aggregate.yaml."""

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


@entry_point("aggregate", AggregateConfig)
def main(settings: dict[str, Any]) -> None:
    """Whatever a run is about: files first, W&B last; prints the tables."""
    told, place, _ = aggregate_and_report(settings)
    print(f"{told}\nreport: {place}")


def aggregate_and_report(settings: dict[str, Any]) -> "tuple[str, str, Sequence[StudySummary]]":
    """Tables as text, where the report is, and what was found."""
    from pipeline import statistics, studies, tracking
    from pipeline.report import page
    from pipeline.storage import Storage
    from pipeline.sweep import comparison, load_cell_records

    statistics.check(settings)
    if tracked := settings["tracking"]["mode"] != "disabled":
        tracking.check_tracker_available(settings)
    run = Storage(settings["out"])
    found = studies.summarize_run(settings)
    swept = load_cell_records(run)
    scores = [score for one in found for score in one.cell_scores]
    lines = comparison.match_scores_to_cells(swept, scores) if swept else []
    for one in found:
        summary = comparison.add_sweep_columns(one.rows, swept) if swept else one.rows
        statistics.save_summary(run, one.name, summary, one.optional_columns)
        for name, rows in one.extra_files.items():
            statistics.replace_table(run, name, rows)
        for name, table in one.tables.items():
            for extension, content in table.to_all_formats().items():
                run.write(run.path(f"tables/{name}.{extension}"), content.encode())
    told = [one.terminal_text for one in found]
    if lines:
        told.append(_save(run, lines).to_text())
    notes = [note for one in found if (note := statistics.summarize_failures(one.run))]
    sections = [comparison.build_sweep_section(lines)] if lines else []
    linked = [image for one in found for image in one.linked_images if settings["gallery"]]
    sections += [one.build_section(settings["gallery"], linked) for one in found]
    place = page.write_report(run, sections, confidence=settings["confidence"], notes=notes)
    if tracked:
        tracking.log_aggregation(settings, found)
        for line in lines:
            tracking.log_sweep_cell(
                settings, line.options, {t: s.value for t, s in line.scores.items()}
            )
    return "\n".join(["\n\n".join(told), *notes]), place, found


def _save(run: "Storage", lines: "Sequence[CellScores]") -> "Table":
    """The cells of a sweep, side by side: sweep.parquet, sweep.csv and in tables/."""
    from pipeline import statistics
    from pipeline.sweep import comparison

    table = comparison.build_sweep_table(lines)
    statistics.save_summary(run, "sweep", table.records)
    for extension, content in table.to_all_formats().items():
        run.write(run.path(f"tables/sweep.{extension}"), content.encode())
    return table


if __name__ == "__main__":
    main()
