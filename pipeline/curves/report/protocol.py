"""Describe how a table of methods by metrics was measured, in a paragraph for a paper."""

from collections.abc import Iterator, Sequence

from ...analysis.statistics.moments import MIN_UNITS
from ...attribution.methods.base import MethodTraits, list_used_maskings
from ...attribution.methods.gain_map import EXPONENTS
from ...attribution.metrics.full_heatmaps import has_pooled_heatmap
from ...core.components import get_component_name
from ...core.components.user_code.functions import read_arguments
from ...core.facts import EXPLAINED_OUTPUTS
from ...core.storage.provenance import StoredSettings
from ...core.system.counts import join_words
from ...studies.base.statement import (
    DECODING_FACTS,
    GEOMETRY_FACTS,
    VALUE_FACTS,
    NamedResult,
    Statement,
    describe_fill,
    is_default,
)
from ..analysis.aggregate import CurvesAggregate
from ..analysis.comparisons import TOO_FEW_IMAGES
from ..analysis.metric_grid import GridMethod, MetricGrid
from ..analysis.scored_rows import GroupLabels
from .assumptions import list_results, state_table
from .further_settings import list_further_settings
from .metric_sentences import describe_metrics, describe_settings
from .metric_table import MetricTable

TESTS_NOTE = (
    "Each pair of methods in a column had one two-sided t test, widened for skewness and for few "
    "images, from which all tables take their marks. A method that beat all others needed no "
    "further correction, and one that beat all controls had Holm's for the number of methods. "
    "Otherwise, any pairs with a control had Bonferroni's correction, and the rest had Holm's."
)


def describe_protocol(aggregate: CurvesAggregate, table: MetricTable) -> str:
    """State the data, the model, its input, the masking, each metric and the statistics.

    A second line lists the settings that the sentences leave out.
    """
    grid, variants = table.grid, _list_variants(table)
    results, statement = list_results(grid), state_table(aggregate, grid)
    stored = results[0].description.stored
    software = f"Pixel Quorum {stored.versions.get('pixel-quorum', '')}"
    names = join_words(list(variants))
    sentences = [
        f"We evaluated {names} on {grid.subject.images} with {software.strip()}.",
        *(
            f"{name} had {len(own)} variants ({'; '.join(own)})."
            for name, own in variants.items()
            if len(own) > 1
        ),
        *_describe_images(grid, results),
        *_describe_model(statement, stored),
        *_describe_explanations(aggregate, grid, statement),
        *describe_metrics(grid),
        *_describe_readings(aggregate, grid),
        *_describe_intervals(grid, aggregate.confidence),
        *_describe_tests(aggregate, table),
    ]
    settings = list_further_settings(results, aggregate.options)
    return f"{' '.join(sentences)}\n{settings}"


def _list_variants(table: MetricTable) -> dict[str, list[str]]:
    """Return what tells the rows of each method apart, by the method's display name."""
    variants: dict[str, list[str]] = {}
    for method in table.grid.listed_methods:
        name, _, variant = table.grid.shorten_title(method).partition(", ")
        variants.setdefault(table.aggregate.styles.format_title(name), []).append(
            variant or "default"
        )
    return variants


def _name_in_sentence(aggregate: CurvesAggregate, grid: MetricGrid, method: GridMethod) -> str:
    """Name a row without the comma that would make a variant look like a further method."""
    name, _, variant = grid.shorten_title(method).partition(", ")
    return aggregate.styles.format_title(name) + f" [{variant}]" * bool(variant)


def _describe_images(grid: MetricGrid, results: Sequence[NamedResult]) -> Iterator[str]:
    if chosen := grid.subject.selections.describe():
        yield f"We selected {chosen}."
    if any(result.description.stored.until.get("method") for result in results):
        yield "A sequential test could end the run before the last of them."


def _describe_model(statement: Statement, stored: StoredSettings) -> Iterator[str]:
    """Say which network was run, and how a file became its input."""

    def join_facts(*names: str) -> str:
        return ", ".join(fact.text for fact in statement.select(*names))

    size = stored.preprocessing.get("input_size")
    model = statement.model + (f" at {size[1]} x {size[2]} pixels" if size else "")
    details = join_facts("arguments", "precision")
    yield f"The model was {', '.join(filter(None, [model, details]))}."
    steps = (*DECODING_FACTS, *GEOMETRY_FACTS, *VALUE_FACTS)
    yield f"Each image became the input by these steps: {join_facts(*steps)}."
    guessed: dict[str, list[str]] = {}
    for name, fact in statement.facts.items():
        if name in steps and fact.is_assumed and not is_default(fact):
            guessed.setdefault(fact.origin, []).append(name)
    for origin, names in guessed.items():
        yield f"We assumed the {join_words(names)} from {origin}."
    if {"output", "activation"} <= statement.facts.keys():
        yield f"{join_facts('output').capitalize()}, and we applied {join_facts('activation')}."
    if any(fact.value != "logits" for fact in statement.select("gradients")):
        yield f"{join_facts('gradients').capitalize()}."


def _describe_explanations(
    aggregate: CurvesAggregate, grid: MetricGrid, statement: Statement
) -> Iterator[str]:
    """Say what the methods have explained, and what they have hidden for that."""
    yield f"We explained {grid.subject.targets}."
    by_output: dict[str, list[str]] = {}
    masked: dict[tuple[str, ...], list[str]] = {}
    arguments: list[str] = []
    for method in grid.listed_methods:
        name = _name_in_sentence(aggregate, grid, method)
        if row := next((cell.summary for cell in method.cells if cell.summary), None):
            stored = aggregate.settings[row["fingerprint"]].stored
            by_output.setdefault(stored.get_explained_output(row["fingerprint"]), []).append(name)
            maskings = list_used_maskings(method.component, str(row["masking"]))
            if fills := dict.fromkeys(describe_fill(get_component_name(x)) for x in maskings):
                masked.setdefault(tuple(fills), []).append(name)
            settings = aggregate.settings[row["fingerprint"]].description.method.component.settings
            if values := read_arguments(settings, aggregate.stored_rows.run):
                arguments.append(f"We ran {name}{describe_settings(values)}")
    yield from arguments
    for output, names in by_output.items():
        if output != "unknown":
            yield f"{join_words(names)} explained {EXPLAINED_OUTPUTS[output]}."
    for fact in statement.select("layers"):
        yield f"We computed {fact.text}."
    summaries = [cell.summary for column in grid.columns for cell in column.cells.values()]
    if sources := sorted({row["order_model"] for row in summaries if row.get("order_model")}):
        yield f"Orders were taken from {' and '.join(sources)}."
    if "players" in statement.facts:
        yield f"Each image was divided into {statement.facts['players'].text}."
    for fills, names in masked.items():
        text = ", and in other passes ".join(fills)
        yield f"For {join_words(names)}, the hidden parts were {text}."


def _describe_readings(aggregate: CurvesAggregate, grid: MetricGrid) -> Iterator[str]:
    """Say how the metrics have read the results of the methods."""
    metrics = [column.stored_metric for column in grid.columns if column.over]
    reads_means = any(not metric.ranks_pixels for metric in metrics)
    if reads_means and any(has_pooled_heatmap(method.component) for method in grid.methods):
        yield "Unless stated otherwise, a heatmap ranked the parts of an image by its mean in each."
    if any(column.stored_metric.smooths_heatmaps for column in grid.columns):
        has_heatmap = [has_pooled_heatmap(method.component) for method in grid.methods]
        if any(has_heatmap):
            yield "Coarse heatmaps were enlarged bilinearly."
        if not all(has_heatmap):
            yield "For a method without a heatmap, each pixel had the score or rank of its patch."
    yield from _describe_player_maps(aggregate, grid)
    if any(MethodTraits(method.component).has_separate_orders for method in grid.methods):
        curves = "Where a method has an insertion and a deletion order, each curve used its own"
        has_others = any(column.cells and not column.objective for column in grid.columns)
        yield curves + ", and all other metrics used the insertion order" * has_others + "."
    if points := " or ".join(map(str, grid.curve_points)):
        has_exact = any(x.objective and x.cells and not x.is_estimate for x in grid.columns)
        areas = "The areas that are marked as estimates" if has_exact else "The areas"
        yield (
            f"{areas} were estimated without bias from both ends and about {points} evenly "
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
                    points_at_middle |= not has_pooled_heatmap(method.component)
                else:
                    titles[_name_in_sentence(aggregate, grid, method)] = None
    if titles:
        yield (
            f"Where magnitudes matter, each patch of {join_words(list(titles))} had the share of "
            "the gain in log-odds that was still missing before its step, taken from the insertion "
            f"curve, or else from the deletion curve to the power of {EXPONENTS['deletion']}."
        )
    if points_at_middle:
        yield "Without a heatmap, the pointing game took the middle of the first patch."


def _describe_intervals(grid: MetricGrid, confidence: float) -> Iterator[str]:
    if grid.n_images < MIN_UNITS:
        level = f"{100 * confidence:g}%"
        yield f"We report means with {level} bootstrap intervals, widened for few images."
    else:
        yield (
            f"We report means with {100 * confidence:g}% intervals, from a normal approximation "
            "with a correction for skewness, or from a bootstrap for heavy tails and for fewer "
            f"than {MIN_UNITS:,} independent images."
        )


def _describe_tests(aggregate: CurvesAggregate, table: MetricTable) -> Iterator[str]:
    """Name the columns whose tests comparisons.parquet holds, and say why others have none."""
    grid = table.grid
    titles = {x.labels: f'"{title}"' for x, title in zip(grid.columns, table.titles, strict=True)}
    tested: dict[str, list[str]] = {}
    for row in aggregate.comparisons.comparisons:
        if (title := titles.get(GroupLabels.from_row(row))) and row["verdict"] != TOO_FEW_IMAGES:
            given = aggregate.styles.format_title(str(aggregate.options.against))
            tested.setdefault("the best one" if row["chosen"] else given, []).append(title)
    for reference, own in tested.items():
        columns = join_words([title for title in titles.values() if title in own])
        yield (
            f"For {columns}, we compared the methods with {reference} by paired tests on the same "
            "images, with a correction for multiple comparisons within each column."
        )
    if tested:
        yield TESTS_NOTE
    optimised: dict[str, list[str]] = {}
    for index, column in enumerate(grid.columns):
        searches = [
            _name_in_sentence(aggregate, grid, x)
            for x in grid.methods
            if x.cells[index].is_optimised
        ]
        if searches and len(column.scored_cells) > 1 and not column.ranking.is_fair:
            optimised.setdefault(join_words(searches), []).append(titles[column.labels])
    for searches, own in optimised.items():
        yield f"{searches} had optimised {join_words(own)}, so we name no best method there."
    if grid.controls:
        controls = {MethodTraits(x.component).description or x.title for x in grid.controls}
        yield f"The controls, which do not use the model, were {join_words(sorted(controls))}."
    if grid.controls and any(x.beats_controls is not None for y in grid.methods for x in y.cells):
        yield "A method beats them if these tests show it to be better than each."
