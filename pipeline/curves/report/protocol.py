"""Describe how a table of methods by metrics was measured, in a paragraph for a paper."""

from collections.abc import Iterator, Sequence

from ...analysis.statistics.moments import MIN_UNITS
from ...attribution.methods.base import MethodTraits, uses_masking
from ...attribution.methods.gain_map import EXPONENTS
from ...attribution.metrics.full_heatmaps import has_pooled_heatmap
from ...core.system.counts import join_words
from ..analysis.aggregate import CurvesAggregate
from ..analysis.metric_grid import GridMethod, MetricGrid
from .metric_sentences import describe_fill, describe_metrics


def describe_protocol(aggregate: CurvesAggregate, grid: MetricGrid) -> str:
    """State the data, the model, the masking, each metric and the statistics."""
    names = [aggregate.styles.format_title(method.title) for method in grid.listed_methods]
    sentences = [
        *_describe_setup(grid, names),
        *describe_metrics(grid),
        *_describe_readings(aggregate, grid),
        *_describe_statistics(grid, aggregate.confidence),
    ]
    return " ".join(sentences)


def _describe_setup(grid: MetricGrid, names: Sequence[str]) -> Iterator[str]:
    column = next(column for column in grid.columns if column.cells)
    assert column.settings is not None
    labels, stored, subject = column.labels, column.settings.stored, grid.subject
    summaries = [cell.summary for cell in column.cells.values()]
    software = f"Pixel Quorum {stored.versions.get('pixel-quorum', '')}".strip()
    yield f"We evaluated {join_words(names)} on {subject.images} with {software}."
    size = stored.preprocessing.get("input_size")
    pixels = f" at {size[1]} x {size[2]} pixels" if size else ""
    yield f"The model was {subject.models}{pixels}, and we explained {subject.targets}."
    if sources := sorted({row["order_model"] for row in summaries if row.get("order_model")}):
        yield f"Orders were taken from {' and '.join(sources)}."
    if any(column.over for column in grid.columns) or any(map(_ranks_players, grid.methods)):
        side = str(labels.players).removeprefix("grid")
        players = f"{side} x {side} patches" if side.isdigit() else f"regions by {labels.players}"
        yield f"Each image was divided into {players}."
    methods = zip(names, grid.listed_methods, strict=True)
    if masked := [name for name, method in methods if uses_masking(method.component)]:
        fills = sorted({describe_fill(str(summary["masking"])) for summary in summaries})
        yield f"For {join_words(masked)}, the hidden parts were {' or '.join(fills)}."


def _describe_readings(aggregate: CurvesAggregate, grid: MetricGrid) -> Iterator[str]:
    """Say how the metrics have read the results of the methods."""
    if any(column.stored_metric.smooths_heatmaps for column in grid.columns):
        if not all(map(_ranks_players, grid.methods)):
            yield "For metrics over pixels, coarse heatmaps were enlarged bilinearly."
        if any(map(_ranks_players, grid.methods)):
            yield "For a method without a heatmap, each pixel had the score or rank of its patch."
    yield from _describe_player_maps(aggregate, grid)
    if any(MethodTraits(method.component).has_separate_orders for method in grid.methods):
        curves = "Where a method has an insertion and a deletion order, each curve used its own"
        has_others = any(column.cells and not column.objective for column in grid.columns)
        yield curves + ", and all other metrics used the insertion order" * has_others + "."
    if points := " or ".join(map(str, grid.curve_points)):
        yield (
            f"The areas were estimated without bias from both ends and about {points} evenly "
            "spaced points of each curve, whose random offset all methods shared for an image."
        )
        if any(cell.is_optimised for method in grid.methods for cell in method.cells):
            yield "A search kept the whole curve that it had followed."


def _describe_player_maps(aggregate: CurvesAggregate, grid: MetricGrid) -> Iterator[str]:
    """Yield the protocol's sentences on gain maps and pointing, if the rows have used them."""
    titles: dict[str, None] = {}
    points_at_middle = False
    for method in grid.methods:
        for column, cell in zip(grid.columns, method.cells, strict=True):
            fingerprint = cell.summary.get("fingerprint", "")
            settings = aggregate.settings.get(fingerprint)
            has_map = settings and settings.description.metric.heatmap_rules
            if settings and has_map and not settings.stored.may_be_outdated(fingerprint):
                if column.stored_metric.reads_peak:
                    points_at_middle |= _ranks_players(method)
                else:
                    titles[aggregate.styles.format_title(method.title)] = None
    if titles:
        yield (
            f"Where magnitudes matter, each patch of {join_words(list(titles))} had the share of "
            "the gain in log-odds that was still missing before its step, taken from the insertion "
            f"curve, or else from the deletion curve to the power of {EXPONENTS['deletion']}."
        )
    if points_at_middle:
        yield "Without a heatmap, the pointing game took the middle of the first patch."


def _describe_statistics(grid: MetricGrid, confidence: float) -> Iterator[str]:
    if grid.n_images < MIN_UNITS:
        yield f"We report means with {100 * confidence:g}% bootstrap intervals."
    else:
        yield (
            f"We report means with {100 * confidence:g}% intervals, from a normal approximation "
            "with a correction for skewness, or from a bootstrap for heavy tails and for fewer "
            f"than {MIN_UNITS:,} independent images."
        )
    if len(grid.listed_methods) > 1:
        yield (
            "For each metric, we compared the methods with the best one by paired tests on the "
            "same images, with a correction for multiple comparisons."
        )
    if grid.controls:
        controls = join_words(sorted(set(map(_describe_control, grid.controls))))
        yield f"The controls, which do not use the model, were {controls}."
        yield (
            "A method beats them if paired tests show it to be better than each, at the "
            f"{100 - 100 * confidence:g}% level after Holm's correction for the number of methods."
        )


def _describe_control(method: GridMethod) -> str:
    return MethodTraits(method.component).description or method.title


def _ranks_players(method: GridMethod) -> bool:
    return not has_pooled_heatmap(method.component)
