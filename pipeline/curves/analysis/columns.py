"""Turn groups of rows into the columns of tables, with their means, their tests and their marks.

The methods of a column are tested once, and every table selects its results from that column.
A method that ran with several seeds has one cell, which holds the mean of its seeds.
"""

import math
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property

import numpy as np

from ...analysis.report import GroupName
from ...analysis.statistics.ranking import ROUNDING_TOLERANCE, Mark, Ranking
from ...analysis.statistics.score_array import ScoreArray
from ...attribution.methods.base import MethodTraits
from ...attribution.methods.controls import AlmostFlat, PixelNoise
from ...attribution.metrics.direction import ESTIMATE_PREFIX
from ...attribution.metrics.measures import Measure
from ...attribution.metrics.regions import Regions
from ...core.components.metric_settings import DEFAULT_METRIC
from .curve_sums import DEFAULT_MEASURE
from .row_settings import RowSettings, StoredMetric
from .scored_rows import SETUP_LABELS, GroupLabels, RowGroup, ScoredRows
from .summaries import GroupSummarizer, Summary

RANK_POOLING_TOLERANCE = 1e-6
"""The relative difference below which two means are equal under a metric that pools ranks. It gives
a method and its copy the same orders, so rounding in different batches must not decide."""
MethodId = frozenset[str]
"""The `order_id` of a method, or one for each of its pooled seeds."""


@dataclass(frozen=True, kw_only=True)
class GridCell:
    """The result of one method under one metric. A cell without `groups` is a gap in its table.

    Attributes:
        groups: Its rows, with one group for each pooled seed. `fingerprints` are theirs.
        name: The name of its group, or of its pool of seeds.
        label: A short name, by which the columns of a sweep's cells know the same method.
        summary: The row of summary.parquet. Pooled seeds have their common means in it.
        n_left_out: The number of successful images that its column does not cover.
        seeds_sd: The sample standard deviation of the means of its seeds.
        beats_controls: Whether it is significantly better than all controls, or None if untested.
        is_weak: Whether its table has controls, and the method is not shown to beat them.
        reason: Why there is no value, or the most frequent error of the failed rows.
    """

    method: MethodId = frozenset()
    groups: Sequence[RowGroup] = ()
    fingerprints: Sequence[str] = ()
    name: GroupName = field(default_factory=lambda: GroupName(method="", variant="", model=""))
    label: str = ""
    summary: Summary = field(default_factory=dict)
    mean: float = math.nan
    low: float = math.nan
    high: float = math.nan
    n: int = 0
    n_failed: int = 0
    n_left_out: int = 0
    seeds_sd: float = math.nan
    mark: Mark | None = None
    beats_controls: bool | None = None
    is_weak: bool = False
    reason: str | None = None

    @property
    def n_rows(self) -> int:
        """The number of images on which the method has run."""
        return self.n + self.n_left_out + self.n_failed

    @property
    def is_optimised(self) -> bool:
        """Whether the method has searched on this curve, under the same masking."""
        return any(group.is_optimised for group in self.groups)

    @property
    def is_control(self) -> bool:
        """Whether the method declares that it ignores the model."""
        return any(MethodTraits(group.settings.method).is_control for group in self.groups)

    @property
    def outdated_rules(self) -> str:
        """The name of the rules that it follows, if they have changed since."""
        return self.groups[0].outdated_rules if self.groups else ""


def _build_empty_ranking() -> Ranking[MethodId]:
    return Ranking(scores=ScoreArray.from_values({}, np.zeros(0, int)), sign=0, confidence=0.95)


@dataclass(frozen=True, kw_only=True, eq=False)
class GridColumn:
    """The results of comparable methods under one metric, or under one of its two curves.

    Attributes:
        metric: The metric's name in the setting `metrics`, or else its measure.
        heading: Its unique name in files for programs. Tables for people derive their own.
        objective: The curve, or None for a metric without curves.
        over: `patches` or `regions` if the metric scores these instead of pixels.
        measure: The displayed quantity, without the prefix of an estimate.
        settings: What produced the rows of its first method, or None if no method has rows.
        groups: All its rows, including those that only repeat the measurement of a cell.
        ranking: The values and the tests of the methods that have a mean.
    """

    metric: str
    heading: str
    objective: str | None = None
    over: str | None = None
    measure: str = ""
    labels: GroupLabels = field(default_factory=GroupLabels)
    settings: RowSettings | None = None
    cells: Mapping[MethodId, GridCell] = field(default_factory=dict)
    groups: Sequence[RowGroup] = ()
    ranking: Ranking[MethodId] = field(default_factory=_build_empty_ranking)

    @property
    def sign(self) -> int:
        """+1 if more is better, -1 if less is, and 0 if that is unknown or there is no value."""
        return self.ranking.sign

    @property
    def scored_cells(self) -> list[GridCell]:
        """The cells that have a mean."""
        return [self.cells[method] for method in self.ranking.scores.labels]

    @cached_property
    def fingerprints(self) -> set[str]:
        """The fingerprints of all its rows."""
        return {group.fingerprint for group in self.groups}

    @cached_property
    def order_fingerprints(self) -> set[str]:
        """The fingerprints of the stored orders that it scores."""
        return {group.order_fingerprint for group in self.groups}

    @property
    def is_estimate(self) -> bool:
        """Whether `curve_points` has left out points of its curves."""
        return self.settings is not None and self.settings.is_estimate(self.labels.objective)

    @property
    def record_name(self) -> str:
        """The column's name in the CSV file of the main table."""
        return self.heading + (f" over {self.over}" if self.over else "")

    @property
    def stored_metric(self) -> StoredMetric:
        """The metric with all its settings."""
        return self.settings.metric if self.settings else StoredMetric(names=[self.metric])

    @property
    def summaries(self) -> list[Summary]:
        """The summary of each cell."""
        return [cell.summary for cell in self.cells.values()]

    @property
    def declaration(self) -> Measure:
        """What the metric declares about the displayed quantity."""
        return self.stored_metric.find_measure(self.measure)

    def select(self, methods: Collection[MethodId]) -> GridColumn:
        """Keep some methods, and mark the best of these by the tests of the whole column."""
        cells = {method: cell for method, cell in self.cells.items() if method in methods}
        scored = [cell for cell in self.scored_cells if cell.method in cells]
        is_unbiased = len({cell.outdated_rules for cell in scored}) == 1 and not any(
            cell.is_optimised for cell in scored
        )
        ranking = self.ranking.select(
            (cell.method for cell in scored), is_fair=self.ranking.is_fair or is_unbiased
        )
        cells = {x: replace(cell, mark=ranking.marks.get(x)) for x, cell in cells.items()}
        groups = [x for x in self.groups if any(x.order_id in method for method in cells)]
        return replace(self, cells=_label_cells(cells), groups=groups, ranking=ranking)

    def find_method(self, group: RowGroup) -> MethodId:
        """Return the method whose cell shows the measurement of one of the column's groups."""
        return next(method for method in self.cells if group.order_id in method)

    def find_best(self, cells: Iterable[GridCell]) -> GridCell | None:
        """Return the one of some cells with the best mean, or without a direction the highest."""
        scored = (cell for cell in cells if not math.isnan(cell.mean))
        return max(scored, key=lambda cell: (self.sign or 1) * cell.mean, default=None)

    def find_cell(self, method: str | None) -> GridCell | None:
        """Return the first cell with a mean that has this title, method name or label."""
        cells = self.scored_cells
        return next((x for x in cells if method in (x.name.title, x.name.method, x.label)), None)


class ColumnBuilder:
    """Builds columns from the rows and the summaries of a run, or of one selection of images."""

    def __init__(self, summarizer: GroupSummarizer, confidence: float):
        self.summarizer = summarizer
        self.rows = summarizer.rows
        self._confidence = confidence
        self._has_fair_alternative = _find_columns_with_fair_alternative(self.rows.groups)

    @cached_property
    def columns(self) -> list[GridColumn]:
        """A column for each set of comparable groups.

        Under a metric without curves, the column for insertion also takes the methods that have
        only a deletion order, so that this one column can stand for the metric.
        """
        groups_by_labels: dict[GroupLabels, list[RowGroup]] = {}
        for group in self.rows.groups:
            groups_by_labels.setdefault(group.labels, []).append(group)
        columns = []
        for labels, groups in groups_by_labels.items():
            deleted = groups_by_labels.get(labels._replace(objective="deletion"), [])
            columns.append(self._build_column(_join_objectives(groups, deleted)))
        return columns

    def select_rows(self, rows: ScoredRows) -> ColumnBuilder:
        """Return a builder for the same groups, of which other rows count."""
        return ColumnBuilder(self.summarizer.select_rows(rows), self._confidence)

    def _build_column(self, groups: Sequence[RowGroup]) -> GridColumn:
        """Build the column of comparable groups, including those that have always failed."""
        cells = self._build_cells(groups)
        first = next((x for x in cells.values() if x.n), next(iter(cells.values())))
        group, quantity = first.groups[0], self.rows.quantity
        metric, objective = group.settings.metric, groups[0].objective
        measure, prefix = group.measure if quantity == "value" else quantity, ""
        if metric.curve_points and quantity == "value":
            prefix, measure = "estimated ", measure.removeprefix(ESTIMATE_PREFIX)
        is_default = metric.name == DEFAULT_METRIC and metric.has_class(Regions)
        name = measure if is_default else metric.name or measure
        name = "AUC" if name == DEFAULT_MEASURE else name
        pools_ranks = metric.settings.get("pooling") == "rank"
        scored = [cell for cell in cells.values() if math.isfinite(cell.mean)]
        ranking = Ranking(
            scores=self.arrange(scored, self.rows.value_N),
            sign=group.get_sign(quantity) if scored else 0,
            confidence=self._confidence,
            controls=[cell.method for cell in scored if cell.is_control],
            value_range=group.get_value_range(quantity),
            tolerance=RANK_POOLING_TOLERANCE if pools_ranks else ROUNDING_TOLERANCE,
            is_fair=self._is_fair(groups, scored),
        )
        wins = ranking.wins_over_controls if has_strong_controls(scored) else {}
        return GridColumn(
            metric=metric.name or measure,
            heading=f"{prefix}{objective} {name}" if group.has_curve else name,
            objective=objective if group.has_curve else None,
            over=first.summary["scored_over"],
            measure=measure,
            labels=groups[0].labels,
            settings=group.settings,
            cells={
                method: replace(x, mark=ranking.marks.get(method), beats_controls=wins.get(method))
                for method, x in cells.items()
            },
            groups=groups,
            ranking=ranking,
        )

    def rank_by_steps(self, column: GridColumn, flip_N: np.ndarray) -> GridColumn:
        """Return a column of curves whose means and marks are those of the steps until the flip."""
        scores = self.arrange(column.cells.values(), flip_N).drop_empty_results()
        ranking = Ranking(
            scores=scores,
            sign=-1 if column.groups[0].takes_important_first else 0,
            confidence=self._confidence,
            controls=[method for method in column.ranking.controls if method in scores],
            is_fair=column.ranking.is_fair,
        )
        cells = {
            method: replace(
                column.cells[method],
                mean=mean,
                low=math.nan,
                high=math.nan,
                n=scores.counts[method],
                mark=ranking.marks.get(method),
                is_weak=False,
            )
            for method, mean in scores.means.items()
        }
        return replace(column, cells=cells, ranking=ranking)

    def arrange(self, cells: Iterable[GridCell], value_N: np.ndarray) -> ScoreArray[MethodId]:
        """Arrange one value of each row as the array of some cells, whose seeds are averaged."""
        methods = {group: cell.method for cell in cells for group in cell.groups}
        return self.rows.arrange(methods, value_N).average(methods.__getitem__)

    def _build_cells(self, groups: Sequence[RowGroup]) -> dict[MethodId, GridCell]:
        """Build one cell for each method, even if several groups hold the same measurement."""
        fingerprints = {group.fingerprint for group in groups}
        seeds: dict[tuple[str, ...], list[RowGroup]] = {}
        for group in groups:
            pool = group.pool.fingerprints if group.pool else ()
            is_pooled = pool and fingerprints.issuperset(pool)
            seeds.setdefault(pool if is_pooled else (group.fingerprint,), []).append(group)

        def rate(cell: GridCell) -> tuple[bool, int]:
            # Outdated rows remain beside their successors until a run has replaced them.
            group = cell.groups[0]
            return not group.settings.stored.may_be_outdated(group.fingerprint), cell.n

        cells: dict[MethodId, GridCell] = {}
        for cell in map(self._build_cell, seeds.values()):
            cells[cell.method] = max(cells.get(cell.method, cell), cell, key=rate)
        return _label_cells(cells)

    def _build_cell(self, groups: Sequence[RowGroup]) -> GridCell:
        """Build the unmarked cell of a method from the group of each of its seeds."""
        first, quantity = groups[0], self.rows.quantity
        singles = [self.summarizer.summaries[group,] for group in groups]
        summary = self.summarizer.summaries[tuple(groups)]
        name = first.pool.name if first.pool and len(groups) > 1 else first.name
        errors = sum((group.errors for group in groups), Counter[str]())
        return GridCell(
            method=frozenset(group.order_id for group in groups),
            groups=groups,
            fingerprints=[group.fingerprint for group in groups],
            name=name,
            summary=summary,
            mean=summary[quantity],
            low=summary[f"{quantity}_low"],
            high=summary[f"{quantity}_high"],
            n=summary["n"],
            n_failed=max(single["failed"] for single in singles),
            n_left_out=min(single["left_out"] for single in singles),
            seeds_sd=float(np.std([x[quantity] for x in singles], ddof=1))
            if groups[1:]
            else math.nan,
            reason=max(sorted(errors), key=errors.__getitem__, default=None),
        )

    def _is_fair(self, groups: Sequence[RowGroup], cells: Sequence[GridCell]) -> bool:
        """Check that neither a search nor the rules of an earlier release favour any method.

        A search wins its own curve by construction. Searches may be ranked there only against each
        other, and only if the run does not score their orders in any other way.
        """
        if len({group.outdated_rules for group in groups}) > 1:
            return False
        are_optimised = {cell.is_optimised for cell in cells}
        return True not in are_optimised or (
            False not in are_optimised and groups[0].labels not in self._has_fair_alternative
        )


def _label_cells(cells: Mapping[MethodId, GridCell]) -> dict[MethodId, GridCell]:
    """Label each cell by its method, or by its whole title if the method has several variants."""
    n_namesakes = Counter(cell.name.method for cell in cells.values() if cell.n)
    return {
        method: replace(x, label=x.name.title if n_namesakes[x.name.method] > 1 else x.name.method)
        for method, x in cells.items()
    }


def _join_objectives(first: Sequence[RowGroup], others: Sequence[RowGroup]) -> list[RowGroup]:
    """Add to some groups those `others` that have no curve, and whose fingerprint they lack."""
    known = {group.fingerprint for group in first}
    return [*first, *(x for x in others if not x.has_curve and x.fingerprint not in known)]


def has_strong_controls(cells: Iterable[GridCell]) -> bool:
    """Check whether some cells include the preset `controls`. A random order alone is too weak."""
    methods = (group.settings.method for cell in cells for group in cell.groups)
    return any(isinstance(method, AlmostFlat | PixelNoise) for method in methods)


def _find_columns_with_fair_alternative(groups: Sequence[RowGroup]) -> set[GroupLabels]:
    """Return the columns whose orders are also scored by a metric that no search has optimised."""
    optimised = {group.labels for group in groups if group.is_optimised}
    tainted = {group.fingerprint for group in groups if group.labels in optimised}
    sources = {x: (x.order_id, *map(x.key.get, SETUP_LABELS)) for x in groups}
    scored_fairly = {sources[group] for group in groups if group.fingerprint not in tainted}
    return {group.labels for group in groups if sources[group] in scored_fairly}
