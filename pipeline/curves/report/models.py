"""Present the paired differences between the models of a sweep."""

from ...analysis.report.document import AnyBlock, Output, TableBlock, Text
from ...analysis.report.file_names import number_stems
from ...analysis.report.tables import Table, format_bounds
from ...analysis.statistics.intervals import Estimate
from ...attribution.methods.pairs.details import SHARES
from ...core.system.counts import format_count
from ..analysis.aggregate import CurvesAggregate
from ..analysis.model_differences import ModelComparison
from .cells import list_cells, name_metric

QUANTITY_STYLES = {
    "lead": ("lead over random", "z.3f"),
    "needed": ("patches needed", "z.1f"),
    "insertion_saving": ("patches saved in insertion", "z.1f"),
    "deletion_saving": ("patches saved in deletion", "z.1f"),
    **{name: (title, "z.0%") for name, title in SHARES.items()},
}


def build_model_blocks(aggregate: CurvesAggregate) -> dict[str, AnyBlock]:
    """Build a table for each set of cells that differ in their model, and explain its gaps."""
    blocks: dict[str, AnyBlock] = {}
    for stem, comparison in number_stems("models", aggregate.model_comparisons).items():
        metric_title = name_metric(aggregate, aggregate.metric_rankings[0])
        table = _build_model_table(aggregate, comparison, metric_title)
        if table.rows:
            heading = f"Differences from {comparison.cells[0]}"
            outputs = Output.FILES | Output.PAGE | Output.TRACKER
            blocks[stem] = TableBlock(table, outputs, heading=heading)
        gaps = "\n".join(_describe_gaps(comparison, metric_title))
        blocks[f"{stem}/verdict"] = Text(gaps, Output.PAGE | Output.TRACKER)
    return blocks


def _build_model_table(
    aggregate: CurvesAggregate, comparison: ModelComparison, metric_title: str
) -> Table:
    """Build a row for each quantity and method, and a record for each difference."""
    reference, *others = comparison.cells
    rows, records = [], []
    for entry in comparison.differences:
        title, spec = QUANTITY_STYLES[entry.quantity]
        method = aggregate.styles.format_title(entry.method)
        differences = [_format_difference(entry.differences.get(name), spec) for name in others]
        rows.append([method, title, str(entry.n), format(entry.reference, spec), *differences])
        records += [
            {
                "method": entry.method,
                "quantity": entry.quantity,
                "cell": name,
                "reference": reference,
                "reference_value": entry.reference,
                "difference": estimate.mean,
                "difference_low": estimate.low,
                "difference_high": estimate.high,
                "n": entry.n,
            }
            for name, estimate in entry.differences.items()
        ]
    caption = (
        f"Values in {list_cells([reference])}, and the paired differences of the other cells with "
        f"{100 * aggregate.confidence:g}% confidence intervals, on the {comparison.n_alike} of "
        f"{format_count(comparison.n_images, 'images')} that all models predict alike."
    )
    if cells := aggregate.cell_index.name_part(comparison.fingerprints):
        caption += f" The table covers the cells with {cells}."
    if any(entry.quantity == "lead" for entry in comparison.differences):
        caption += f" The lead over a random order is measured in {metric_title}."
    headings = ["method", "quantity", "images", *comparison.cells]
    return Table(headings, rows, caption, records=records)


def _format_difference(estimate: Estimate | None, spec: str) -> str:
    if estimate is None:
        return "-"
    return format_bounds(estimate.mean, estimate.low, estimate.high, f"+{spec}")


def _describe_gaps(comparison: ModelComparison, metric_title: str) -> list[str]:
    """Say why any paired differences are missing."""
    sentences = [
        f"The paired differences leave out {name}, which lacks too many images."
        for name in comparison.left_out
    ]
    has_lead = any(entry.quantity == "lead" for entry in comparison.differences)
    if not comparison.n_alike:
        sentences.append(
            f"No image is predicted alike in {list_cells(comparison.cells)}, so there are no "
            "paired differences."
        )
    elif len(comparison.cells) > 1 and not has_lead:
        sentences.append(
            "To compare the models by a method's lead over a random order, random_0 and another "
            f"method need values in the first metric, {metric_title}."
        )
    return sentences
