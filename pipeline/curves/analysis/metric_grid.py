"""Arrange the results of a run as methods by metrics.

A grid holds the metrics that have scored the same explanations. A directory with several models or
datasets therefore has several grids. A method is recognised across metrics by its order
fingerprint, because one name may stand for different settings in different commands.
"""

import json
import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache, partial
from itertools import compress
from typing import Any, Literal, NamedTuple

import numpy as np
import pyarrow.compute as pc

from ...attribution.methods.base import MethodTraits, list_used_maskings
from ...attribution.methods.controls import AlmostFlat, PixelNoise
from ...attribution.methods.heatmaps import EMPTY_HEATMAP
from ...attribution.metrics.direction import (
    ESTIMATE_PREFIX,
    is_estimated_measure,
    is_most_important_first,
)
from ...attribution.metrics.traits import is_measure_over_players
from ...core.components import get_component_name
from ...studies.base.titles import shorten_title
from .comparison_groups import (
    GROUP_HEADINGS,
    GROUP_LABELS,
    ComparisonGroup,
    ScoredRows,
    build_comparison_groups,
    build_stored_method,
)
from .comparisons import Comparisons
from .control_tests import compare_with_controls
from .curve_sums import DEFAULT_MEASURE

SETUP_LABELS = ("dataset", "model", "weights", "players", "question")
"""The labels in which all results of a grid agree."""
Summary = Mapping[str, Any]
MethodId = frozenset[str]
"""The order fingerprint of a method, or one for each of its pooled seeds."""


@dataclass(frozen=True, kw_only=True)
class GridCell:
    """The result of one method under one metric.

    Attributes:
        summary: The row of summary.parquet, which is that of the first seed for pooled seeds.
        mark: `best` for the best mean on the images that all methods have, and `tie` for a method
            that is not significantly worse.
        is_optimised: Whether the method has searched on this curve, under the same masking.
        beats_controls: Whether it is significantly better than all controls, or None if untested.
        reason: Why there is no value, or the most frequent error of the failed rows.
    """

    summary: Summary = field(default_factory=dict)
    mean: float = math.nan
    low: float = math.nan
    high: float = math.nan
    n: int = 0
    n_failed: int = 0
    mark: Literal["best", "tie"] | None = None
    is_optimised: bool = False
    beats_controls: bool | None = None
    reason: str | None = None


@dataclass(frozen=True, kw_only=True)
class GridColumn:
    """One metric, or one of its two curves.

    Attributes:
        metric: The metric's name in the setting `metrics`, or else its measure.
        heading: Its unique name in files for programs. Tables for people derive their own.
        objective: The curve, or None for a metric without curves.
        sign: +1 if more is better, -1 if less is, and 0 if no method has a value.
        over: `patches` or `regions` if the metric scores these instead of pixels.
        labels: The values of `GROUP_LABELS`.
        provenance: The metadata of its rows.
    """

    metric: str
    heading: str
    objective: str | None = None
    sign: int = 0
    over: str | None = None
    labels: Mapping[str, Any] = field(default_factory=dict)
    provenance: Mapping[str, Any] = field(default_factory=dict)
    cells: Mapping[MethodId, GridCell] = field(default_factory=dict)


class GridMethod(NamedTuple):
    """One line of a grid.

    Attributes:
        forwards: The mean forward passes of all its orders of an image.
        n_empty: The number of images whose heatmap is constant.
        cells: Its result in each column.
        component: The method, if it can be built from the stored settings.
    """

    title: str
    forwards: float
    n_empty: int
    cells: Sequence[GridCell]
    component: Any = None

    @property
    def is_control(self) -> bool:
        """Whether the method never asks the model."""
        return MethodTraits(self.component).is_control


class MetricGrid(NamedTuple):
    """The methods, sorted by the first column. `label` tells the grid from others, or is empty."""

    label: str
    columns: Sequence[GridColumn]
    methods: Sequence[GridMethod]

    @property
    def has_several_metrics(self) -> bool:
        """Whether the columns are more than the curves of one metric."""
        return len({(column.metric, column.labels.get("judge")) for column in self.columns}) > 1

    @property
    def controls(self) -> list[GridMethod]:
        """All controls of a run with the preset `controls`. A random order alone is too weak."""
        controls = [method for method in self.methods if method.is_control]
        has_preset = any(isinstance(method.component, AlmostFlat) for method in controls)
        return controls if has_preset and len(controls) < len(self.methods) else []

    @property
    def listed_methods(self) -> list[GridMethod]:
        """The methods that have a line of their own in a table for people."""
        is_folded = bool(self.controls)
        return [method for method in self.methods if not (is_folded and method.is_control)]

    def find_best_control(self, column: int) -> GridMethod | None:
        """Return the one of `controls` with the best mean in a column, if any has a mean."""
        scored = [method for method in self.controls if not math.isnan(method.cells[column].mean)]
        sign = self.columns[column].sign
        return max(scored, key=lambda method: sign * method.cells[column].mean, default=None)

    @property
    def curve_points(self) -> list[int]:
        """The numbers of points per curve with which the estimated columns were scored."""
        return sorted(
            {
                column.provenance["config"]["curve_points"]
                for column in self.columns
                if is_estimated_measure(column.labels.get("measure", ""))
            }
        )

    @property
    def n_images(self) -> int:
        """The largest number of images behind a mean."""
        return max(cell.n for method in self.methods for cell in method.cells)


def name_scored_players(summary: Summary, metadata: Mapping[str, Any]) -> str | None:
    """Return `patches` or `regions` if a group's metric scores its players instead of pixels."""
    is_regions = str(summary["judge"] or "regions").partition("(")[0] == "regions"
    for_old_rows = is_regions or is_measure_over_players(summary["measure"])
    if not metadata.get("metric_traits", {}).get("is_over_players", for_old_rows):
        return None
    return "patches" if str(summary["players"]).startswith("grid") else "regions"


def build_metric_grids(
    scored_rows: ScoredRows,
    summaries: Sequence[Summary],
    pooled_summaries: Sequence[Summary],
    comparisons: Comparisons,
    confidence: float,
) -> list[MetricGrid]:
    """Build the grids from the summary of each of `scored_rows.keys`, and of each pool of seeds."""
    builder = _GridBuilder(scored_rows, summaries, pooled_summaries, comparisons, confidence)
    columns = [builder.build_column(group) for group in build_comparison_groups(scored_rows)]
    columns.sort(key=lambda column: column.labels["objective"] != "insertion")
    families = _group_related_columns(_join_objectives(columns))
    setups = [_describe_setup(family[0], scored_rows) for family in families]
    varying = [name for name in setups[0] if len({setup[name] for setup in setups}) > 1]
    labels = [
        ", ".join(f"{GROUP_HEADINGS[name]} {setup[name]}" for name in varying if setup[name])
        for setup in setups
    ]
    return [builder.build_grid(*pair) for pair in zip(labels, families, strict=True)]


def collect_metric_names(grids: Sequence[MetricGrid]) -> dict[str, str]:
    """Map values of the column `judge` to their names in `metrics`, unless a name is ambiguous."""
    names = {
        column.labels["judge"]: column.metric
        for grid in grids
        for column in grid.columns
        if column.provenance.get("metric_list")
    }
    return names if len(set(names.values())) == len(names) else {}


@dataclass
class _RowFacts:
    """What the rows of one fingerprint and objective record besides their values."""

    order_fingerprint: str | None = None
    n_empty: int = 0
    errors: Counter[str] = field(default_factory=Counter)


class _GridBuilder:
    """Looks up the results of a run by fingerprint and objective, and builds grids from them."""

    def __init__(
        self,
        scored_rows: ScoredRows,
        summaries: Sequence[Summary],
        pooled_summaries: Sequence[Summary],
        comparisons: Comparisons,
        confidence: float,
    ):
        self._confidence = confidence
        self._build_component = cache(
            partial(build_stored_method, scored_rows.provenance, plugins=scored_rows.plugins)
        )
        self._rows = scored_rows
        self._summaries = {_identify(summary): summary for summary in summaries}
        self._pooled = {_identify(summary): summary for summary in pooled_summaries}
        self._facts = dict(zip(self._summaries, _read_row_facts(scored_rows), strict=True))
        self._provenance = scored_rows.stored_rows.run.index_provenance()
        self._beaten = {
            _identify(row)
            for row in comparisons.comparisons
            if row["chosen"] and row["verdict"] == "worse"
        }

    def build_column(self, group: ComparisonGroup) -> GridColumn:
        """Build the column of some comparable methods, including those that have always failed."""
        labels, objective = group.labels, group.labels["objective"]
        marks, wins = self._mark_methods(group), self._test_against_controls(group)
        cells = {}
        for summary in self._summaries.values():
            if all(summary.get(label) == labels[label] for label in GROUP_LABELS):
                seeds = self._list_seeds(summary["fingerprint"])
                row_ids = [(seed, objective) for seed in seeds if (seed, objective) in self._facts]
                orders = (self._facts[row_id].order_fingerprint or row_id[0] for row_id in row_ids)
                cell = self._build_cell(row_ids, marks.get(seeds[0]))
                cells[frozenset(orders)] = replace(cell, beats_controls=wins.get(seeds[0]))
        summary = self._summaries[group.members[0].fingerprints[0], objective]
        provenance = self._provenance.get(summary["fingerprint"], {})
        measure = labels["measure"] if self._rows.quantity == "value" else self._rows.quantity
        prefix = ""
        if is_estimated_measure(measure):
            prefix, measure = "estimated ", measure.removeprefix(ESTIMATE_PREFIX)
        metric = (provenance.get("metric_list") or {}).get("name") or measure
        name = measure if metric == "regions" else metric
        name = "AUC" if name == DEFAULT_MEASURE else name
        has_curve = self._has_curve(summary)
        return GridColumn(
            metric=metric,
            heading=f"{prefix}{objective} {name}" if has_curve else name,
            objective=objective if has_curve else None,
            sign=group.sign if any(cell.n for cell in cells.values()) else 0,
            over=summary["scored_over"],
            labels=labels,
            provenance=provenance,
            cells=cells,
        )

    def build_grid(self, label: str, columns: Sequence[GridColumn]) -> MetricGrid:
        """Order the columns as the command has listed them, and give each gap its reason."""
        listed: list[str] = []
        inapplicable: dict[str, Mapping[str, str]] = {}
        metric_lists = filter(None, (column.provenance.get("metric_list") for column in columns))
        for metric_list in sorted(metric_lists, key=lambda entry: -len(entry["names"])):
            listed += metric_list["names"]
            inapplicable = metric_list["inapplicable"] | inapplicable
        scored = [column.metric for column in columns]
        unscored = [name for name, gaps in inapplicable.items() if gaps and name not in scored]
        columns = [*columns, *(GridColumn(metric=name, heading=name) for name in unscored)]
        order = [*listed, DEFAULT_MEASURE, *scored]
        columns.sort(key=lambda column: (order.index(column.metric), _get_other_masking(column)))

        method_ids = dict.fromkeys(method for column in columns for method in column.cells)
        methods = [self._build_method(method, columns, inapplicable) for method in method_ids]
        names = {cell.summary["method"] for column in columns for cell in column.cells.values()}
        for name in next(iter(inapplicable.values()), {}):
            if name not in names:  # No metric applies to it.
                cells = [_explain_gap(column, name, inapplicable) for column in columns]
                methods.append(GridMethod(name, math.nan, 0, cells))
        titles = number_twins([method.title for method in methods])
        methods = [method._replace(title=titles[i]) for i, method in enumerate(methods)]
        methods.sort(
            key=lambda method: [
                math.inf if math.isnan(cell.mean) else -column.sign * cell.mean
                for column, cell in zip(columns, method.cells, strict=True)
            ]
        )
        return MetricGrid(label, _name_distinctly(columns), methods)

    def _build_method(
        self,
        method: MethodId,
        columns: Sequence[GridColumn],
        inapplicable: Mapping[str, Mapping[str, str]],
    ) -> GridMethod:
        summaries = [column.cells[method].summary for column in columns if method in column.cells]
        fullest = max(summaries, key=lambda summary: summary["n"])
        return GridMethod(
            title=max(map(self._shorten_title, summaries), key=len),
            forwards=fullest["evaluations_total"],
            component=self._build_component(fullest["fingerprint"]),
            n_empty=self._facts[_identify(fullest)].n_empty,
            cells=[
                column.cells.get(method) or _explain_gap(column, fullest["method"], inapplicable)
                for column in columns
            ],
        )

    def _build_cell(self, row_ids: Sequence[tuple[str, str]], mark: Any) -> GridCell:
        """Build the cell of a method from the rows of each of its seeds."""
        first_id = next((row_id for row_id in row_ids if row_id in self._pooled), row_ids[0])
        summary = {**self._summaries[first_id], **self._pooled.get(first_id, {})}
        summary["method"] = self._summaries[first_id]["method"]
        errors = sum((self._facts[row_id].errors for row_id in row_ids), Counter[str]())
        quantity = self._rows.quantity
        return GridCell(
            summary=summary,
            mean=summary[quantity],
            low=summary[f"{quantity}_low"],
            high=summary[f"{quantity}_high"],
            n=summary["n"],
            n_failed=max(self._summaries[row_id]["failed"] for row_id in row_ids),
            mark=mark,
            is_optimised=self._is_optimised(summary),
            reason=max(sorted(errors), key=errors.__getitem__, default=None),
        )

    def _mark_methods(self, group: ComparisonGroup) -> dict[str, str]:
        """Return `best` or `tie` for the first fingerprint of each method that is not beaten."""
        if len(group.members) < 2 or not group.complete_n.any():
            return {}
        mean_M = group.sign * group.value_nM[group.complete_n].mean(0)
        return {
            member.fingerprints[0]: "best" if mean == mean_M.max() else "tie"
            for member, mean in zip(group.members, mean_M, strict=True)
            if (member.fingerprints[0], group.labels["objective"]) not in self._beaten
        }

    def _test_against_controls(self, group: ComparisonGroup) -> dict[str, bool | None]:
        """Return `beats_controls` for the first fingerprint of each other method."""
        fingerprints = [member.fingerprints[0] for member in group.members]
        components = list(map(self._build_component, fingerprints))
        is_control_M = np.array([MethodTraits(method).is_control for method in components])
        if not any(isinstance(method, AlmostFlat | PixelNoise) for method in components):
            return {}  # The column comes from a command without the preset.
        value_nM = group.sign * group.value_nM
        wins = compare_with_controls(
            value_nM[:, ~is_control_M], value_nM[:, is_control_M], group.cluster_n, self._confidence
        )
        return dict(zip(compress(fingerprints, ~is_control_M), wins, strict=True))

    def _list_seeds(self, fingerprint: str) -> tuple[str, ...]:
        pools = (pool.fingerprints for pool in self._rows.pools)
        return next((seeds for seeds in pools if fingerprint in seeds), (fingerprint,))

    def _has_curve(self, summary: Summary) -> bool:
        """Check whether a metric's value depends on the objective."""
        measure, fingerprint = summary["measure"], summary["fingerprint"]
        has_one_direction = measure in (self._rows.directions.get(fingerprint) or {})
        if summary["n"] and has_one_direction and math.isnan(summary["auc_probability"]):
            return measure in ("srg", "mas", "monotonicity")  # A scalar output has no such AUC.
        traits = self._provenance.get(fingerprint, {}).get("metric_traits", {})
        return traits.get("has_curve", True)

    def _is_optimised(self, summary: Summary) -> bool:
        rows, fingerprint = self._rows, summary["fingerprint"]
        if not self._has_curve(summary) or summary.get("order_model"):
            return False
        method = self._build_component(fingerprint)
        if not MethodTraits(method).searches:
            return False
        used = map(get_component_name, list_used_maskings(method, summary["masking"]))
        return summary["curve_masking"] in used and is_most_important_first(
            summary["measure"], summary["objective"], rows.directions.get(fingerprint)
        )

    def _shorten_title(self, summary: Summary) -> str:
        """Return a title without the labels that the grid or the column shows."""
        title = summary["title"]
        for key in self._rows.keys:  # The two curves of a metric may have different maskings.
            if key["fingerprint"] == summary["fingerprint"]:
                masking = f", {GROUP_HEADINGS['curve_masking']} {key['curve_masking']}"
                title = title.replace(masking, "", 1)
        return shorten_title(title, [str(summary.get(label)) for label in (*SETUP_LABELS, "judge")])


def _identify(row: Summary) -> tuple[str, str]:
    return row["fingerprint"], row["objective"]


def _read_row_facts(scored_rows: ScoredRows) -> list[_RowFacts]:
    """Return the facts of each of `scored_rows.keys`."""
    facts = [_RowFacts() for _ in scored_rows.keys]
    columns = ("order_fingerprint", "details", "error")
    for row_n, table in scored_rows.stored_rows.read_batches(columns):
        group_n = scored_rows.group_N[row_n]
        is_empty = pc.equal(table["details"], json.dumps(EMPTY_HEATMAP))
        is_empty_n = np.asarray(pc.fill_null(is_empty, False))
        for group, first in zip(*np.unique(group_n, return_index=True), strict=True):
            facts[group].order_fingerprint = table["order_fingerprint"][first].as_py()
            facts[group].n_empty += int(is_empty_n[group_n == group].sum())
        for index in np.flatnonzero(~scored_rows.stored_rows.ok_N[row_n]):
            facts[group_n[index]].errors[table["error"][index].as_py() or ""] += 1
    return facts


def _join_objectives(columns: Sequence[GridColumn]) -> list[GridColumn]:
    """Give a metric without curves one column, which prefers the cells of the earlier objective.

    A method that has only the later objective was not tested against the others. The column then
    has no marks.
    """
    joined: dict[tuple[Any, ...], GridColumn] = {}
    for column in columns:
        key = tuple({**column.labels, "objective": column.objective}.values())
        first = joined.setdefault(key, column)
        if column.cells.keys() - first.cells.keys():
            cells = {**column.cells, **first.cells}
            unmarked = {method: replace(cell, mark=None) for method, cell in cells.items()}
            joined[key] = replace(first, cells=unmarked)
    return list(joined.values())


def _group_related_columns(columns: Sequence[GridColumn]) -> list[list[GridColumn]]:
    """Group the columns of one setup that share a method, or are the curves of one metric."""

    def are_related(first: GridColumn, second: GridColumn) -> bool:
        differing = {label for label in GROUP_LABELS if first.labels[label] != second.labels[label]}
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


def _describe_setup(column: GridColumn, scored_rows: ScoredRows) -> dict[str, Any]:
    summary = next(iter(column.cells.values())).summary
    setup = {label: summary.get(label) for label in ("dataset", "players", "masking", "question")}
    return {"model": scored_rows.names[summary["fingerprint"]].model, **setup}


def _get_other_masking(column: GridColumn) -> str:
    """Return a column's masking if the setting `curve_masking` has changed it, or else ""."""
    config = column.provenance.get("config", {})
    is_changed = config.get("curve_masking") != config.get("masking")
    return str(column.labels["curve_masking"]) if is_changed else ""


def _explain_gap(
    column: GridColumn, method: str, inapplicable: Mapping[str, Mapping[str, str]]
) -> GridCell:
    # Any further sentences advise on a refused run, which does not suit the caption of a table.
    reason = inapplicable.get(column.metric, {}).get(method, "").partition(". ")[0]
    reason = reason.replace(f"but {method} ", "but the method ")
    if not reason and method in column.provenance.get("fingerprints", {}) and column.objective:
        reason = f"There is no {column.objective} order."
    return GridCell(reason=reason or "It has not been computed.")


def _name_distinctly(columns: Sequence[GridColumn]) -> list[GridColumn]:
    """Add the masking or the metric's settings to the headings that would otherwise be equal."""
    headings = []
    for column in columns:
        twins = [other.labels for other in columns if other.heading == column.heading]
        differences = [
            str(column.labels.get(label))
            for label in ("judge", "curve_masking")
            if len({labels.get(label) for labels in twins}) > 1
        ]
        is_repeated = bool(differences) and differences[0].partition("(")[0] == column.heading
        headings.append(", ".join(differences if is_repeated else [column.heading, *differences]))
    return [replace(columns[i], heading=name) for i, name in enumerate(number_twins(headings))]


def number_twins(names: Sequence[str]) -> list[str]:
    """Make equal names distinct."""
    return [
        name if names.count(name) == 1 else f"{name}, variant {names[: index + 1].count(name)}"
        for index, name in enumerate(names)
    ]
