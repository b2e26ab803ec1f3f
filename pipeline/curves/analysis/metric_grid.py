"""Arrange the results of a run as methods by metrics.

A grid holds the metrics that have scored the same explanations. A directory with several models or
datasets therefore has several grids. A method is recognised across metrics by the ID of its orders,
because one name may stand for different settings in different commands.
"""

import math
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from ...analysis.report.content import shorten_title
from ...attribution.methods.base import Method, MethodTraits
from ...attribution.methods.controls import AlmostFlat
from ...core.components.metric_settings import DEFAULT_METRIC, DEFAULT_METRICS
from .cell_index import CellIndex
from .columns import GridCell, GridColumn, MethodId
from .curve_sums import DEFAULT_MEASURE
from .scored_rows import SETUP_LABELS, RowGroup, ScoredRows, format_labels
from .subject import Subject

RESERVED_HEADINGS = ("setup", "method", "forwards", "is_control")
"""The other columns of a grid's file, which no metric may overwrite."""
_SETTING_NUMBER = re.compile(r"(?<==)-?\d+(?:\.\d+)?(?:e[-+]?\d+)?(?=, |$)")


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
    def seconds(self) -> float:
        """The mean time of all its orders of an image, which the row of each order stores."""
        return max(self.cells, key=lambda cell: cell.n).summary.get("seconds", math.nan)

    @property
    def n_empty(self) -> int:
        """The number of images whose heatmap is constant."""
        return max((group.n_empty for cell in self.cells for group in cell.groups), default=0)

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
        metrics = {(x.metric, x.labels.judge) for x in self.columns if x.ranking.is_fair}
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
        best = self.columns[column].find_best(method.cells[column] for method in self.controls)
        return next((method for method in self.controls if method.cells[column] is best), None)

    @property
    def curve_points(self) -> list[int]:
        """The numbers of points per curve with which the estimated columns were scored."""
        estimated = (column for column in self.columns if column.is_estimate)
        return sorted({points for x in estimated if (points := x.stored_metric.curve_points)})

    @property
    def n_images(self) -> int:
        """The largest number of images behind a mean."""
        return max(cell.n for method in self.methods for cell in method.cells)


def arrange_grids(
    scored_rows: ScoredRows, columns: Sequence[GridColumn], cells: CellIndex, subset: str
) -> list[MetricGrid]:
    """Build a grid for each set of columns that have scored the same explanations.

    A metric without curves gets one column. The grids of a sweep follow the order of its cells.
    """
    labels = {column.labels for column in columns}
    columns = [
        column
        for column in columns
        if column.objective
        or column.labels.objective == "insertion"
        or column.labels._replace(objective="insertion") not in labels
    ]
    columns.sort(key=lambda x: (x.labels.objective != "insertion", cells.locate(x.fingerprints)))
    families = _group_related_columns(columns)
    setups = [_describe_setup(family[0].groups[0]) for family in families]
    varying = [name for name in setups[0] if len({setup[name] for setup in setups}) > 1]
    return [
        _build_grid(
            format_labels({name: setup[name] for name in varying if setup[name]}),
            Subject.from_rows(scored_rows, set().union(*(x.fingerprints for x in family)), subset),
            family,
        )
        for setup, family in zip(setups, families, strict=True)
    ]


def _build_grid(label: str, subject: Subject, columns: Sequence[GridColumn]) -> MetricGrid:
    """Order the columns as the command has listed them, and explain each gap."""
    if _has_controls([group.settings.method for column in columns for group in column.groups]):
        columns = list(map(_mark_weak_cells, columns))
    listed: list[str] = []
    inapplicable: dict[str, Mapping[str, str]] = {}
    metric_lists = filter(None, (x.settings and x.settings.stored.metric_list for x in columns))
    for metric_list in sorted(metric_lists, key=lambda entry: -len(entry["names"])):
        listed += metric_list["names"]
        inapplicable = metric_list["inapplicable"] | inapplicable
    inapplicable = _add_own_reasons(columns, inapplicable)
    scored = [name for x in columns for name in (x.metric, *x.stored_metric.names)]
    unscored = [name for name, gaps in inapplicable.items() if gaps and name not in scored]
    columns = [*columns, *(GridColumn(metric=name, heading=name) for name in unscored)]
    order = [*listed, DEFAULT_METRIC, DEFAULT_MEASURE, *scored]
    columns.sort(key=lambda column: (order.index(column.metric), get_other_masking(column)))

    method_ids = dict.fromkeys(method for column in columns for method in column.cells)
    methods = [_build_method(method, columns, inapplicable) for method in method_ids]
    names = {group.name.method for column in columns for group in column.groups}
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
    return MetricGrid(label, subject, _name_distinctly(columns), methods)


def _mark_weak_cells(column: GridColumn) -> GridColumn:
    """Mark the methods that are not shown to beat the controls, if the metric has a direction."""
    cells = {x: replace(cell, is_weak=not cell.beats_controls) for x, cell in column.cells.items()}
    return replace(column, cells=cells) if column.sign else column


def _add_own_reasons(
    columns: Sequence[GridColumn], inapplicable: Mapping[str, Mapping[str, str]]
) -> dict[str, Mapping[str, str]]:
    """Add why a metric does not apply to a method, which only the method's command may know."""
    merged = dict(inapplicable)
    for group in (group for column in columns for group in column.groups):
        if metric_list := group.settings.stored.metric_list:
            method = group.name.method
            for metric, reasons in metric_list["inapplicable"].items():
                if metric in merged and method in reasons:
                    merged[metric] = {**merged[metric], method: reasons[method]}
    return merged


def _build_method(
    method: MethodId, columns: Sequence[GridColumn], inapplicable: Mapping[str, Mapping[str, str]]
) -> GridMethod:
    """Build a method's line. Its title has no label that the grid or a column shows."""
    cells = [column.cells[method] for column in columns if method in column.cells]
    group = max(cells, key=lambda cell: cell.n).groups[0]
    maskings = {x.key["masking"] for y in columns for x in y.groups if x.order_id in method}

    def name_row(cell: GridCell) -> str:
        masking = format_labels({"curve_masking": cell.summary["curve_masking"]})
        labels = [str(cell.summary.get(label)) for label in (*SETUP_LABELS, "metric")]
        return shorten_title(
            cell.name.title, [masking, *labels, *[*maskings] * (len(maskings) > 1)]
        )

    # A metric such as the mosaic uses only one of a method's orders, and knows only its cost.
    costliest = max(
        cells, key=lambda x: (x.summary["evaluations_total"] > x.summary["evaluations"], x.n)
    )
    return GridMethod(
        title=max(map(name_row, cells), key=len),
        forwards=costliest.summary["evaluations_total"],
        component=group.settings.method,
        cells=[
            column.cells.get(method) or _explain_gap(column, group.name.method, inapplicable)
            for column in columns
        ],
    )


def _has_controls(methods: Sequence[Method | None]) -> bool:
    """Check for the preset `controls` beside other methods. A random order alone is too weak."""
    has_preset = any(isinstance(method, AlmostFlat) for method in methods)
    return has_preset and not all(MethodTraits(method).is_control for method in methods)


def _group_related_columns(columns: Sequence[GridColumn]) -> list[list[GridColumn]]:
    """Group the columns of one setup that share a method, or are the curves of one metric."""

    def are_related(first: GridColumn, second: GridColumn) -> bool:
        differing = {
            x for x, value in first.labels._asdict().items() if value != getattr(second.labels, x)
        }
        shares_method = not first.order_fingerprints.isdisjoint(second.order_fingerprints)
        return differing == {"objective"} or (shares_method and differing.isdisjoint(SETUP_LABELS))

    families = list(range(len(columns)))
    for i, column in enumerate(columns):
        related = {families[j] for j in range(i) if are_related(column, columns[j])} | {i}
        families = [min(related) if family in related else family for family in families]
    return [
        [column for column, other in zip(columns, families, strict=True) if other == family]
        for family in sorted(set(families))
    ]


def _describe_setup(group: RowGroup) -> dict[str, str]:
    labels = ("dataset", "players", "masking", "question")
    return {"model": group.name.model, **{label: group.key.get(label) or "" for label in labels}}


def get_other_masking(column: GridColumn) -> str:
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


def number_twins(names: Sequence[str], separator: str = ", variant ") -> list[str]:
    """Make equal names distinct."""
    return [
        name if names.count(name) == 1 else f"{name}{separator}{names[: index + 1].count(name)}"
        for index, name in enumerate(names)
    ]
