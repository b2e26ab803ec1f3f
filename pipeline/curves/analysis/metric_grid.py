"""Arrange the results of a run as methods by metrics.

A grid holds the metrics that have scored the same explanations. A directory with several models or
datasets therefore has several grids. A method is recognised across metrics by its order
fingerprint, because one name may stand for different settings in different commands.
"""

import math
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from ...analysis.report.content import shorten_title
from ...attribution.methods.base import Method, MethodTraits
from ...attribution.methods.controls import AlmostFlat
from ...attribution.metrics.direction import ESTIMATE_PREFIX
from ...attribution.metrics.measures import Measure
from ...attribution.metrics.regions import Regions
from ...core.components.metric_settings import DEFAULT_METRIC, DEFAULT_METRICS
from ...inference.game import OBJECTIVES
from ...studies.base import AggregationOptions
from .comparison_groups import (
    SETUP_LABELS,
    ComparisonGroup,
    GroupLabels,
    ScoredRows,
    format_labels,
)
from .comparisons import Conclusions, list_beaten
from .control_tests import find_wins_over_controls
from .curve_sums import DEFAULT_MEASURE
from .marks import Mark, decide_marks
from .row_settings import RowSettings, StoredMetric
from .row_values import GroupFacts
from .subject import Subject
from .summaries import Summary

RESERVED_HEADINGS = ("setup", "method", "forwards", "is_control")
"""The other columns of a grid's file, which no metric may overwrite."""
_SETTING_NUMBER = re.compile(r"(?<==)-?\d+(?:\.\d+)?(?:e[-+]?\d+)?(?=, |$)")
MethodId = frozenset[str]
"""The order fingerprint of a method, or one for each of its pooled seeds."""


@dataclass(frozen=True, kw_only=True)
class GridCell:
    """The result of one method under one metric.

    Attributes:
        summary: The row of summary.parquet, which is that of the first seed for pooled seeds.
        fingerprints: The fingerprint of its rows, or one for each of its pooled seeds.
        n_left_out: The number of successful images that its column does not cover.
        n_empty: The number of images whose heatmap is constant, for the seed with the most.
        is_optimised: Whether the method has searched on this curve, under the same masking.
        outdated_rules: The name of the rules that it follows, if they have changed since.
        beats_controls: Whether it is significantly better than all controls, or None if untested.
        is_weak: Whether the grid has controls, and the method is not shown to beat them.
        reason: Why there is no value, or the most frequent error of the failed rows.
    """

    summary: Summary = field(default_factory=dict)
    fingerprints: Sequence[str] = ()
    mean: float = math.nan
    low: float = math.nan
    high: float = math.nan
    n: int = 0
    n_failed: int = 0
    n_left_out: int = 0
    n_empty: int = 0
    mark: Mark | None = None
    is_optimised: bool = False
    outdated_rules: str = ""
    beats_controls: bool | None = None
    is_weak: bool = False
    reason: str | None = None

    @property
    def n_rows(self) -> int:
        """The number of images on which the method has run."""
        return self.n + self.n_left_out + self.n_failed


@dataclass(frozen=True, kw_only=True)
class GridColumn:
    """One metric, or one of its two curves.

    Attributes:
        metric: The metric's name in the setting `metrics`, or else its measure.
        heading: Its unique name in files for programs. Tables for people derive their own.
        objective: The curve, or None for a metric without curves.
        sign: +1 if more is better, -1 if less is, and 0 if no method has a value.
        over: `patches` or `regions` if the metric scores these instead of pixels.
        measure: The displayed quantity, without the prefix of an estimate.
        settings: What produced the rows of its first method, or None if no method has rows.
        is_ranked: False if it has no best method, as when a search has optimised it.
    """

    metric: str
    heading: str
    objective: str | None = None
    sign: int = 0
    over: str | None = None
    measure: str = ""
    labels: GroupLabels = field(default_factory=GroupLabels)
    settings: RowSettings | None = None
    cells: Mapping[MethodId, GridCell] = field(default_factory=dict)
    is_ranked: bool = True

    @property
    def fingerprints(self) -> set[str]:
        """The fingerprints of all its rows."""
        return {fingerprint for cell in self.cells.values() for fingerprint in cell.fingerprints}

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


class GridMethod(NamedTuple):
    """One line of a grid.

    Attributes:
        forwards: The mean forward passes of all its orders of an image.
        cells: Its result in each column.
        component: The method, if it can be built from the stored settings.
    """

    title: str
    forwards: float
    cells: Sequence[GridCell]
    component: Method | None = None

    @property
    def n_empty(self) -> int:
        """The number of images whose heatmap is constant."""
        return max(cell.n_empty for cell in self.cells)

    @property
    def is_control(self) -> bool:
        """Whether the method never asks the model."""
        return MethodTraits(self.component).is_control


class MetricGrid(NamedTuple):
    """The methods, sorted by the first column. `label` tells the grid from others, or is empty."""

    label: str
    subject: Subject
    columns: Sequence[GridColumn]
    methods: Sequence[GridMethod]

    @property
    def fingerprints(self) -> set[str]:
        """The fingerprints of all its rows."""
        return {fingerprint for column in self.columns for fingerprint in column.fingerprints}

    @property
    def has_many_metrics(self) -> bool:
        """Whether the methods are ranked by more than one metric, or than the default metrics."""
        metrics = {
            (column.metric, column.labels.judge) for column in self.columns if column.is_ranked
        }
        return len(metrics) > 1 and sorted(x for x, _ in metrics) != sorted(DEFAULT_METRICS)

    @property
    def controls(self) -> list[GridMethod]:
        """All controls of a run with the preset `controls`."""
        has_preset = _has_controls([method.component for method in self.methods])
        return [method for method in self.methods if has_preset and method.is_control]

    @property
    def listed_methods(self) -> list[GridMethod]:
        """The methods that have a line of their own in a table for people.

        The variants of a method that differ only in numbers stand together, sorted by these.
        """
        is_folded = bool(self.controls)
        families: dict[str, list[GridMethod]] = {}
        for method in self.methods:
            if not (is_folded and method.is_control):
                families.setdefault(_SETTING_NUMBER.sub("", method.title), []).append(method)
        return [
            method
            for family in families.values()
            for method in sorted(
                family, key=lambda x: [*map(float, _SETTING_NUMBER.findall(x.title))]
            )
        ]

    def shorten_title(self, method: GridMethod) -> str:
        """Return a method's title for people, without a masking that all methods have."""
        maskings = {x["masking"] for column in self.columns for x in column.summaries}
        return shorten_title(method.title, list(map(str, maskings)) if len(maskings) == 1 else [])

    def find_best_control(self, column: int) -> GridMethod | None:
        """Return the one of `controls` with the best mean in a column, if any has a mean."""
        scored = [method for method in self.controls if not math.isnan(method.cells[column].mean)]
        sign = self.columns[column].sign
        return max(scored, key=lambda method: sign * method.cells[column].mean, default=None)

    @property
    def curve_points(self) -> list[int]:
        """The numbers of points per curve with which the estimated columns were scored."""
        estimated = (
            x for x in self.columns if x.settings and x.settings.is_estimate(x.labels.objective)
        )
        return sorted({points for x in estimated if (points := x.stored_metric.curve_points)})

    @property
    def n_images(self) -> int:
        """The largest number of images behind a mean."""
        return max(cell.n for method in self.methods for cell in method.cells)


def complete_cell_summaries(grids: Sequence[MetricGrid], summaries: Sequence[Summary]) -> None:
    """Give each cell's summary the columns that the curves have added. Pools must come last."""
    completed: dict[tuple[str, str], Summary] = {}
    for summary in summaries:
        completed.setdefault(_identify(summary), {}).update(summary)
    for column in (column for grid in grids for column in grid.columns):
        for cell in column.cells.values():
            cell.summary.update(completed[_identify(cell.summary)] | cell.summary)


def find_weak_groups(grids: Sequence[MetricGrid], scored_rows: ScoredRows) -> set[tuple[str, str]]:
    """Return the fingerprint and objective of all rows whose cell does not beat the controls.

    A cell stands for all seeds of its method, and for both objectives of a metric without curves.
    """
    return {
        (seed, objective)
        for grid in grids
        for column in grid.columns
        for cell in column.cells.values()
        if cell.is_weak
        for seed in scored_rows.list_seeds(cell.summary["fingerprint"])
        for objective in ([column.objective] if column.objective else OBJECTIVES)
    }


class GridBuilder:
    """Arranges a run's results as tables of methods by metrics, which are called grids.

    `summaries` and `facts` have an entry for each of `scored_rows.keys`.
    """

    def __init__(
        self,
        scored_rows: ScoredRows,
        groups: Sequence[ComparisonGroup],
        summaries: Sequence[Summary],
        pooled_summaries: Sequence[Summary],
        conclusions: Sequence[Conclusions],
        facts: Sequence[GroupFacts],
        options: AggregationOptions,
    ):
        self._options = options
        self._groups = {group.labels: group for group in groups}
        self._rows = scored_rows
        self._summaries = {_identify(summary): summary for summary in summaries}
        self._pooled = {_identify(summary): summary for summary in pooled_summaries}
        self._facts = dict(zip(self._summaries, facts, strict=True))
        self._conclusions = dict(zip(self._groups, conclusions, strict=True))

    def build_grids(self) -> list[MetricGrid]:
        """Build a grid for each set of columns that have scored the same explanations."""
        columns = [self._build_column(group) for group in self._groups.values()]
        columns.sort(key=lambda column: column.labels.objective != "insertion")
        families = _group_related_columns(_join_objectives(columns))
        setups = [_describe_setup(family[0], self._rows) for family in families]
        varying = [name for name in setups[0] if len({setup[name] for setup in setups}) > 1]
        labels = [format_labels({x: setup[x] for x in varying if setup[x]}) for setup in setups]
        return [self._build_grid(*pair) for pair in zip(labels, families, strict=True)]

    def _build_column(self, group: ComparisonGroup) -> GridColumn:
        """Build the unmarked column of some methods, including those that have always failed."""
        labels, objective = group.labels, group.labels.objective
        cells = {}
        for summary in self._summaries.values():
            if GroupLabels.from_row(summary) == labels:
                seeds = self._rows.list_seeds(summary["fingerprint"])
                row_ids = [(seed, objective) for seed in seeds if (seed, objective) in self._facts]
                orders = (self._facts[row_id].order_fingerprint or row_id[0] for row_id in row_ids)
                method, stored = (
                    frozenset(orders),
                    self._rows.settings[summary["fingerprint"]].stored,
                )
                # Outdated rows remain beside their successors until a run has replaced them.
                if method not in cells or not stored.may_be_outdated(summary["fingerprint"]):
                    cells[method] = self._build_cell(row_ids)
        summary = next((x for x in cells.values() if x.n), next(iter(cells.values()))).summary
        settings = self._rows.settings[summary["fingerprint"]]
        metric = settings.metric
        measure = labels.measure if self._rows.quantity == "value" else self._rows.quantity
        prefix = ""
        if metric.curve_points and self._rows.quantity == "value":
            prefix, measure = "estimated ", measure.removeprefix(ESTIMATE_PREFIX)
        is_default = metric.name == DEFAULT_METRIC and metric.has_class(Regions)
        name = measure if is_default else metric.name or measure
        name = "AUC" if name == DEFAULT_MEASURE else name
        has_curve = self._facts[_identify(summary)].has_curve
        return GridColumn(
            metric=metric.name or measure,
            heading=f"{prefix}{objective} {name}" if has_curve else name,
            objective=objective if has_curve else None,
            sign=group.sign if any(cell.n for cell in cells.values()) else 0,
            over=summary["scored_over"],
            measure=measure,
            labels=labels,
            settings=settings,
            cells=cells,
            is_ranked=group.is_ranked,
        )

    def _build_grid(self, label: str, columns: Sequence[GridColumn]) -> MetricGrid:
        """Mark the columns, order them as the command has listed them, and explain each gap."""
        own = {cell.summary["fingerprint"] for column in columns for cell in column.cells.values()}
        has_controls = _has_controls([self._rows.settings[name].method for name in own])
        columns = [self._mark_column(column, has_controls) for column in columns]
        listed: list[str] = []
        inapplicable: dict[str, Mapping[str, str]] = {}
        metric_lists = filter(None, (x.settings and x.settings.stored.metric_list for x in columns))
        for metric_list in sorted(metric_lists, key=lambda entry: -len(entry["names"])):
            listed += metric_list["names"]
            inapplicable = metric_list["inapplicable"] | inapplicable
        inapplicable = self._add_own_reasons(columns, inapplicable)
        scored = [name for x in columns for name in (x.metric, *x.stored_metric.names)]
        unscored = [name for name, gaps in inapplicable.items() if gaps and name not in scored]
        columns = [*columns, *(GridColumn(metric=name, heading=name) for name in unscored)]
        order = [*listed, DEFAULT_METRIC, DEFAULT_MEASURE, *scored]
        columns.sort(key=lambda column: (order.index(column.metric), _get_other_masking(column)))

        method_ids = dict.fromkeys(method for column in columns for method in column.cells)
        methods = [self._build_method(method, columns, inapplicable) for method in method_ids]
        names = {cell.summary["method"] for column in columns for cell in column.cells.values()}
        for name in next(iter(inapplicable.values()), {}):
            if name not in names:  # No metric applies to it.
                cells = [_explain_gap(column, name, inapplicable) for column in columns]
                methods.append(GridMethod(name, math.nan, cells))
        titles = number_twins([method.title for method in methods])
        methods = [method._replace(title=titles[i]) for i, method in enumerate(methods)]
        methods.sort(
            key=lambda method: [
                math.inf if math.isnan(cell.mean) else -column.sign * cell.mean
                for column, cell in zip(columns, method.cells, strict=True)
            ]
        )
        subject = Subject.from_rows(self._rows, own, self._options.subset)
        return MetricGrid(label, subject, _name_distinctly(columns), methods)

    def _add_own_reasons(
        self, columns: Sequence[GridColumn], inapplicable: Mapping[str, Mapping[str, str]]
    ) -> dict[str, Mapping[str, str]]:
        """Add why a metric does not apply to a method, which only the method's command may know."""
        merged = dict(inapplicable)
        for cell in (cell for column in columns for cell in column.cells.values()):
            method, settings = (
                cell.summary["method"],
                self._rows.settings[cell.summary["fingerprint"]],
            )
            if metric_list := settings.stored.metric_list:
                for metric, reasons in metric_list["inapplicable"].items():
                    if metric in merged and method in reasons:
                        merged[metric] = {**merged[metric], method: reasons[method]}
        return merged

    def _build_method(
        self,
        method: MethodId,
        columns: Sequence[GridColumn],
        inapplicable: Mapping[str, Mapping[str, str]],
    ) -> GridMethod:
        summaries = [column.cells[method].summary for column in columns if method in column.cells]
        fullest = max(summaries, key=lambda summary: summary["n"])
        # A metric such as the mosaic uses only one of a method's orders, and knows only its cost.
        costliest = max(summaries, key=lambda x: (self._count_objectives(x), x["n"]))
        return GridMethod(
            title=max(map(_name_row, summaries), key=len),
            forwards=costliest["evaluations_total"],
            component=self._rows.settings[fullest["fingerprint"]].method,
            cells=[
                column.cells.get(method) or _explain_gap(column, fullest["method"], inapplicable)
                for column in columns
            ],
        )

    def _count_objectives(self, summary: Summary) -> int:
        """Count the objectives under which a summary's fingerprint has values."""
        row_ids = ((summary["fingerprint"], objective) for objective in OBJECTIVES)
        return sum(self._summaries[x]["n"] > 0 for x in row_ids if x in self._summaries)

    def _build_cell(self, row_ids: Sequence[tuple[str, str]]) -> GridCell:
        """Build the cell of a method from the rows of each of its seeds."""
        first_id = next((row_id for row_id in row_ids if row_id in self._pooled), row_ids[0])
        summary = {**self._summaries[first_id], **self._pooled.get(first_id, {})}
        summary["method"] = self._summaries[first_id]["method"]
        summary["failed"] = max(self._summaries[row_id]["failed"] for row_id in row_ids)
        errors = sum((self._facts[row_id].errors for row_id in row_ids), Counter[str]())
        quantity, fingerprint = self._rows.quantity, first_id[0]
        return GridCell(
            summary=summary,
            fingerprints=[seed for seed, _ in row_ids],
            mean=summary[quantity],
            low=summary[f"{quantity}_low"],
            high=summary[f"{quantity}_high"],
            n=summary["n"],
            n_failed=summary["failed"],
            n_left_out=min(self._summaries[row_id]["left_out"] for row_id in row_ids),
            n_empty=max(self._facts[row_id].n_empty for row_id in row_ids),
            is_optimised=self._facts[first_id].is_optimised,
            outdated_rules=self._rows.settings[fingerprint].name_outdated_rules(fingerprint),
            reason=max(sorted(errors), key=errors.__getitem__, default=None),
        )

    def _mark_column(self, column: GridColumn, has_controls: bool) -> GridColumn:
        """Add the marks and the outcomes of the tests to the cells of a column."""
        group = self._groups[column.labels]
        objective, members = group.labels.objective, group.members
        wins = find_wins_over_controls(group, self._options.confidence)
        marks = decide_marks(group, list_beaten(group, self._conclusions[group.labels], group.best))
        if any(cell.summary["objective"] != objective for cell in column.cells.values() if cell.n):
            marks = [None] * len(members)  # The methods of the other objective were not tested.
        index_by_seed = {seed: i for i, x in enumerate(members) for seed in x.fingerprints}
        cells = {}
        for method, cell in column.cells.items():
            cells[method] = replace(cell, is_weak=has_controls)
            if (index := index_by_seed.get(cell.summary["fingerprint"])) is not None:
                cells[method] = replace(
                    cell,
                    mark=marks[index],
                    beats_controls=wins[index],
                    is_weak=has_controls and not wins[index],
                )
        return replace(column, cells=cells)


def _name_row(summary: Summary) -> str:
    """Return a title without the labels that the grid or the column shows."""
    masking = format_labels({"curve_masking": summary["curve_masking"]})
    labels = [str(summary.get(label)) for label in (*SETUP_LABELS, "metric")]
    return shorten_title(summary["title"], [masking, *labels])


def _has_controls(methods: Sequence[Method | None]) -> bool:
    """Check for the preset `controls` beside other methods. A random order alone is too weak."""
    has_preset = any(isinstance(method, AlmostFlat) for method in methods)
    return has_preset and not all(MethodTraits(method).is_control for method in methods)


def _identify(row: Summary) -> tuple[str, str]:
    return row["fingerprint"], row["objective"]


def _join_objectives(columns: Sequence[GridColumn]) -> list[GridColumn]:
    """Give a metric without curves one column, which prefers the cells of the earlier objective."""
    joined: dict[GroupLabels, GridColumn] = {}
    for column in columns:
        key = column.labels._replace(objective=column.objective or "")
        first = joined.setdefault(key, column)
        if column.cells.keys() - first.cells.keys():
            joined[key] = replace(first, cells={**column.cells, **first.cells})
    return list(joined.values())


def _group_related_columns(columns: Sequence[GridColumn]) -> list[list[GridColumn]]:
    """Group the columns of one setup that share a method, or are the curves of one metric."""

    def are_related(first: GridColumn, second: GridColumn) -> bool:
        differing = {
            x for x, value in first.labels._asdict().items() if value != getattr(second.labels, x)
        }
        shares_method = not first.cells.keys().isdisjoint(second.cells)
        return differing == {"objective"} or (shares_method and differing.isdisjoint(SETUP_LABELS))

    families = list(range(len(columns)))
    for i, column in enumerate(columns):
        related = {families[j] for j in range(i) if are_related(column, columns[j])} | {i}
        families = [min(related) if family in related else family for family in families]
    return [
        [column for column, other in zip(columns, families, strict=True) if other == family]
        for family in sorted(set(families))
    ]


def _describe_setup(column: GridColumn, scored_rows: ScoredRows) -> dict[str, str]:
    summary = next(iter(column.cells.values())).summary
    setup = {
        label: summary.get(label) or "" for label in ("dataset", "players", "masking", "question")
    }
    return {"model": scored_rows.names[summary["fingerprint"]].model, **setup}


def _get_other_masking(column: GridColumn) -> str:
    """Return a column's masking if the setting `curve_masking` has changed it, or else ""."""
    stored = column.settings and column.settings.stored
    is_changed = stored and stored.curve_masking != stored.masking
    return str(column.labels.curve_masking) if is_changed else ""


def _explain_gap(
    column: GridColumn, method: str, inapplicable: Mapping[str, Mapping[str, str]]
) -> GridCell:
    # Any further sentences advise on a refused run, which does not suit the caption of a table.
    reason = inapplicable.get(column.metric, {}).get(method, "").partition(". ")[0]
    reason = reason.replace(f"but {method} ", "but the method ")
    is_requested = column.settings and method in column.settings.stored.fingerprints
    has_variant = any(summary["method"] == method for summary in column.summaries)
    if not reason and is_requested and not has_variant and column.objective:
        reason = f"There is no {column.objective} order."
    return GridCell(reason=reason or "It has not been computed.")


def _name_distinctly(columns: Sequence[GridColumn]) -> list[GridColumn]:
    """Add the masking or the metric's settings to the headings that would otherwise be equal."""
    headings = []
    for column in columns:
        twins = [other.labels for other in columns if other.heading == column.heading]
        differences = [
            str(getattr(column.labels, label))
            for label in ("judge", "curve_masking")
            if len({getattr(labels, label) for labels in twins}) > 1
        ]
        is_repeated = bool(differences) and differences[0].partition("(")[0] == column.heading
        headings.append(", ".join(differences if is_repeated else [column.heading, *differences]))
    headings = number_twins([*RESERVED_HEADINGS, *headings])[len(RESERVED_HEADINGS) :]
    return [replace(columns[i], heading=name) for i, name in enumerate(headings)]


def number_twins(names: Sequence[str]) -> list[str]:
    """Make equal names distinct."""
    return [
        name if names.count(name) == 1 else f"{name}, variant {names[: index + 1].count(name)}"
        for index, name in enumerate(names)
    ]
