"""Compare methods whose orders were scored under several maskings.

A search also finds the artefacts of the masking that it plays against. The methods are therefore
ranked by their mean quality under the *unseen* maskings, which none of them has used. The quality
of an image is the mean of its insertion AUC and of 1 minus its deletion AUC.
"""

import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from ...analysis.statistics.intervals import Estimate, estimate_difference, has_too_few_samples
from ...analysis.statistics.ranking import Mark, Ranking
from ...analysis.statistics.score_array import ScoreArray
from ...attribution.methods.base import list_searched_maskings, list_used_maskings
from ...core.components import get_component_name
from ...core.components.limits import OBJECTIVES
from ...studies.base import AggregationOptions
from .columns import GridCell, GridColumn, MethodId, has_strong_controls
from .curve_sums import AUC_NAMES
from .metric_grid import MetricGrid
from .scored_rows import GroupLabels, RowGroup, ScoredRows
from .subject import Subject


@dataclass(frozen=True, kw_only=True)
class MethodUnderMaskings:
    """The quality of one method under each masking, and the best method's lead over it.

    Attributes:
        title: Its title in the main table.
        used_maskings: The maskings with which it found its orders.
        quality: Its mean quality by masking.
        unseen_quality: Its mean quality over the unseen maskings.
        n: The number of images on which it has all curves. Its means cover these.
        lead: The first method's lead in that mean on their common images, or None for itself.
        behind_under: The maskings under which the best method's lead is significant.
    """

    title: str
    used_maskings: Sequence[str]
    quality: Mapping[str, float]
    unseen_quality: float
    n: int
    mark: Mark | None
    lead: Estimate | None
    behind_under: Sequence[str]


@dataclass(frozen=True, kw_only=True)
class MaskingComparison:
    """Methods that have both curves under the same maskings, of which at least one is unseen.

    Attributes:
        columns: The columns of one metric that are compared.
        methods: The methods, the best under the unseen maskings first.
        is_leader_weak: Whether the first method is not shown to beat the controls.
    """

    subject: Subject
    columns: Sequence[GridColumn]
    maskings: Sequence[str]
    unseen_maskings: Sequence[str]
    methods: Sequence[MethodUnderMaskings]
    is_leader_weak: bool

    @property
    def fingerprints(self) -> set[str]:
        """The fingerprints of the compared rows."""
        return set().union(*(column.fingerprints for column in self.columns))


def compare_under_maskings(
    scored_rows: ScoredRows, grids: Sequence[MetricGrid], options: AggregationOptions
) -> list[MaskingComparison]:
    """Compare the methods of each model and metric whose AUCs exist under several maskings."""
    columns_by_metric: dict[GroupLabels, list[GridColumn]] = {}
    for column in (column for grid in grids for column in grid.columns):
        if column.labels.measure in AUC_NAMES and scored_rows.quantity == "value":
            metric = column.labels._replace(curve_masking=None, objective="")
            columns_by_metric.setdefault(metric, []).append(column)
    titles = {cell.method: x.title for grid in grids for x in grid.methods for cell in x.cells}
    comparisons = (
        _compare_metric(scored_rows, own, titles, options) for own in columns_by_metric.values()
    )
    return [comparison for comparison in comparisons if comparison is not None]


def _compare_metric(
    scored_rows: ScoredRows,
    columns: Sequence[GridColumn],
    titles: Mapping[MethodId, str],
    options: AggregationOptions,
) -> MaskingComparison | None:
    """Compare the methods of columns that differ only in their masking and their objective."""
    maskings = sorted({str(column.labels.curve_masking) for column in columns})
    if len(maskings) < 2 or len(columns) < len(maskings) * len(OBJECTIVES):
        return None
    cells_by_method = _find_methods(columns)
    qualities = _arrange_qualities(scored_rows, columns, cells_by_method)
    cells = {method: cells_by_method[method][0] for method, _ in qualities.labels}
    confidence = options.confidence
    used = {method: _name_used_maskings(cell.groups[0]) for method, cell in cells.items()}
    unseen = [name for name in maskings if all(name not in own for own in used.values())]
    if len(cells) < 2 or not unseen:
        return None

    def average(names: Collection[str]) -> ScoreArray[MethodId]:
        own = qualities.select(label for label in qualities.labels if label[1] in names)
        return own.average(lambda label: label[0])

    overall, by_masking = average(unseen), {name: average([name]) for name in maskings}
    best, *rivals = sorted(cells, key=lambda method: -overall.means[method])
    # The best method is chosen on the same images, so the intervals hold for all pairs together.
    pair_confidence = 1 - (1 - confidence) / math.comb(len(cells), 2)

    def estimate_lead(scores: ScoreArray[MethodId], rival: MethodId) -> Estimate:
        return estimate_difference(
            *scores.subtract(best, rival), confidence=pair_confidence, within=(-1, 1)
        )

    def is_behind(scores: ScoreArray[MethodId], rival: MethodId) -> bool:
        lead = estimate_lead(scores, rival)
        return lead.low > 0 and not has_too_few_samples(lead, confidence)

    controls = [method for method, cell in cells.items() if cell.is_control]
    ranking = Ranking(scores=overall, sign=1, confidence=confidence, controls=controls)
    marks = ranking.mark_unbeaten([rival for rival in rivals if is_behind(overall, rival)])
    return MaskingComparison(
        subject=Subject.from_rows(
            scored_rows, {x for y in columns for x in y.fingerprints}, options.subset
        ),
        columns=columns,
        maskings=maskings,
        unseen_maskings=unseen,
        methods=[
            MethodUnderMaskings(
                title=titles[method],
                used_maskings=used[method],
                quality={name: scores.means[method] for name, scores in by_masking.items()},
                unseen_quality=overall.means[method],
                n=overall.counts[method],
                mark=marks.get(method),
                lead=None if method == best else estimate_lead(overall, method),
                behind_under=[name for name in maskings if is_behind(by_masking[name], method)],
            )
            for method in (best, *rivals)
        ],
        is_leader_weak=has_strong_controls(cells.values())
        and not ranking.wins_over_controls.get(best),
    )


def _find_methods(columns: Sequence[GridColumn]) -> dict[MethodId, list[GridCell]]:
    """Return the cell in each column, for the methods of which one run has scored all columns."""
    cells_by_run: dict[tuple[object, str], dict[GridColumn, GridCell]] = {}
    for column in columns:
        for cell in column.scored_cells:
            identity = cell.method if cell.groups[0].records_orders else cell.label
            for masking in {x.key["masking"] for x in column.groups if x.order_id in cell.method}:
                cells_by_run.setdefault((identity, masking), {})[column] = cell
    complete = (list(own.values()) for own in cells_by_run.values() if len(own) == len(columns))
    return {cells[0].method: cells for cells in complete}


def _arrange_qualities(
    scored_rows: ScoredRows,
    columns: Sequence[GridColumn],
    cells: Mapping[MethodId, Sequence[GridCell]],
) -> ScoreArray[tuple[MethodId, str]]:
    """Return the quality by method and masking, on the images with all of a method's curves."""
    places = {
        group: (method, column)
        for method, own in cells.items()
        for column, cell in zip(columns, own, strict=True)
        for group in cell.groups
    }
    aucs = scored_rows.arrange(places).average(places.__getitem__)
    complete = aucs.average(lambda place: place[0], needs_all=True)
    values = {
        (method, column): np.where(
            np.isnan(complete[method]), np.nan, auc_n if column.sign > 0 else 1 - auc_n
        )
        for (method, column), auc_n in zip(aucs.labels, aucs.value_Rn, strict=True)
    }
    qualities = ScoreArray.from_values(values, aucs.cluster_n).drop_empty_results()
    return qualities.average(lambda place: (place[0], str(place[1].labels.curve_masking)))


def _name_used_maskings(group: RowGroup) -> list[str]:
    method, run_masking = group.settings.method, group.key["masking"]
    used = map(get_component_name, list_used_maskings(method, run_masking))
    return list(dict.fromkeys([*used, *list_searched_maskings(method, run_masking)]))
