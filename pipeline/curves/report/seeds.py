"""Present the deviation between seeds as a table of its own, apart from the intervals."""

from collections.abc import Sequence
from itertools import accumulate

from ...analysis.report.document import Output, TableBlock
from ...analysis.report.tables import Record, Table, choose_number_format, format_count_range
from ..analysis.aggregate import CurvesAggregate
from ..analysis.seed_deviations import DATASET_SEED, METHOD_SEED, SeedDeviation
from .metric_table import MetricTable
from .table_columns import TableColumns

CAPTION = (
    "Each seed gives one mean over the images. The table has the average of these means, and their "
    "sample standard deviation (SD), which is not a confidence interval over the images."
)
COMMON_IMAGES_NOTE = "The means cover the images that all seeds have."
OWN_IMAGES_NOTE = f"For {DATASET_SEED}, each mean covers the images that its seed has drawn."


def build_seed_blocks(aggregate: CurvesAggregate, columns: TableColumns) -> dict[str, TableBlock]:
    """Build the table with a row for each metric and each method that has several seeds, if any."""
    deviations, tables = aggregate.seed_deviations, list(columns.tables.values())
    if not deviations:
        return {}
    blocks: dict[str, list[list[str]]] = {}
    for entry in deviations:
        spec = choose_number_format([entry.mean, entry.deviation], ".3f")
        title = tables[entry.grid].titles[entry.column]
        blocks.setdefault(title, []).append(
            [
                title,
                _name_setup(aggregate, tables, entry),
                aggregate.styles.format_title(entry.method),
                f"{len(entry.means)}" + f" of {entry.source}" * (entry.source != METHOD_SEED),
                format_count_range(entry.counts),
                format(entry.mean, spec),
                format(entry.deviation, spec),
            ]
        )
    headings = ["metric", "results of", "method", "seeds", "images", "mean", "SD"]
    rows = [row for block in blocks.values() for row in block]
    if not any(row[1] for row in rows):
        headings, *rows = ([row[0], *row[2:]] for row in (headings, *rows))
    is_sampled = {entry.source == DATASET_SEED for entry in deviations}
    notes = [COMMON_IMAGES_NOTE] * (False in is_sampled) + [OWN_IMAGES_NOTE] * (True in is_sampled)
    table = Table(
        headings,
        rows,
        " ".join([CAPTION, *notes]),
        records=[_build_record(aggregate, tables, entry) for entry in deviations],
        n_label_columns=headings.index("method") + 1,
        ruled_rows=list(accumulate(map(len, blocks.values())))[:-1],
    )
    outputs = Output.FILES | Output.PAGE | Output.TRACKER
    return {"seeds": TableBlock(table, outputs, heading="Deviation between seeds")}


def _name_setup(
    aggregate: CurvesAggregate, tables: Sequence[MetricTable], entry: SeedDeviation
) -> str:
    """Name the cells of a deviation, or else whatever tells its grid from the others."""
    return aggregate.cell_index.name_shared_options(entry.fingerprints) or (
        tables[entry.grid].grid.label if entry.source in (METHOD_SEED, DATASET_SEED) else ""
    )


def _build_record(
    aggregate: CurvesAggregate, tables: Sequence[MetricTable], entry: SeedDeviation
) -> Record:
    """Return the unformatted values, under the names that the files of the main tables use."""
    grid = tables[entry.grid].grid
    return {
        "setup": grid.label or None,
        "cell": aggregate.cell_index.name_shared_options(entry.fingerprints) or None,
        "method": entry.method,
        "metric": grid.columns[entry.column].record_name,
        "seed_of": entry.source,
        "seeds": len(entry.means),
        "n": min(entry.counts),
        "mean": entry.mean,
        "sd": entry.deviation,
    }
