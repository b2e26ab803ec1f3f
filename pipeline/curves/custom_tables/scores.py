"""List every mean and cost of a directory as a score, with its label on each axis."""

import math
import posixpath
import re
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import product

from ...analysis.report.score_tables import Label, MarkedValue, Score
from ...analysis.report.tables import format_number
from ...data.listings import IMAGE_OPTIONS
from ...errors import UsageError
from ...runtime.sweep.definition import format_value
from ...studies.base.statement import describe_target
from ..analysis.aggregate import TableAggregate
from ..analysis.cell_index import CellIndex
from ..analysis.cells import MODEL_NAMING_OPTIONS, select_images
from ..analysis.columns import GridCell, GridColumn
from ..analysis.magnitudes import mark_magnitudes
from ..analysis.metric_grid import GridMethod, MetricGrid, arrange_grids, get_other_masking
from ..analysis.scored_rows import RowGroup
from ..analysis.setting_values import SettingValues, normalise_value
from ..analysis.subject import SUBSET_NOUNS, shorten_model
from ..report.column_titles import build_column_titles
from ..report.marks import ARROWS, CONTROL_ROW, format_cell

NAMED_AXES = ("method", "model", "metric", "objective", "subset", "target", "dataset")
"""Any other axis is a setting, or else `variant` or `setup`, which tell the last results apart."""
BUILT_IN_AXES = (*NAMED_AXES, "variant", "setup")
COST_LABELS = {
    "passes": Label("passes", key="cost: passes", spellings=["passes"]),
    "seconds": Label("seconds", key="cost: seconds", spellings=["seconds"]),
}
CONTROLS_LABEL = Label(CONTROL_ROW, "all controls", spellings=["controls"])
MetricKey = tuple[str, str | None, str]


@dataclass(frozen=True, kw_only=True)
class StoredScore(Score):
    """A mean, or a cost of a method.

    Attributes:
        source: It is equal for the scores that show one measurement under several labels.
        column: The tested column of a mean, or None for a cost.
        cells: The result of its method, or those of all controls.
        cost: The unformatted value of a cost.
    """

    source: Hashable
    aggregate: TableAggregate
    column: GridColumn | None
    cells: Sequence[GridCell]
    cost: float = math.nan


class ScoreLabeller:
    """Lists the scores of some aggregations, which differ only in their subset.

    `axes` are those that the layout names. The swept settings become axes in any case.
    """

    def __init__(self, aggregates: Sequence[TableAggregate], axes: Sequence[str]):
        self._aggregates = aggregates
        self._named_options = [axis for axis in axes if axis not in BUILT_IN_AXES]
        cells = aggregates[0].options.cells
        swept = [option.lstrip("+") for cell in cells for option in cell.options]
        others = [x for x in (*swept, "players", "masking") if x not in ("methods", *IMAGE_OPTIONS)]
        self.options = [
            x for x in dict.fromkeys([*self._named_options, *others]) if x not in BUILT_IN_AXES
        ]
        columns = {
            _identify_metric(column): replace(column, objective=None)
            for aggregate in aggregates
            for grid in aggregate.metric_grids
            for column in grid.columns
            if column.scored_cells
        }
        titles = build_column_titles(list(columns.values()))
        self._metric_titles = dict(zip(columns, titles, strict=True))

    def iter_scores(self) -> Iterator[StoredScore]:
        """Yield the means of each main table, and then its costs."""
        for aggregate in self._aggregates:
            values = SettingValues(aggregate.builder.rows, aggregate.options.cells)
            for images, grids in self._iter_image_choices(aggregate):
                for grid in grids:
                    for score, groups in self._iter_results(aggregate, grid):
                        for group in groups:
                            labels = _label_setup(aggregate, grid, group, values) | images
                            for settings in self._iter_settings(values, group):
                                yield replace(score, labels=settings | labels | dict(score.labels))

    def _iter_image_choices(
        self, aggregate: TableAggregate
    ) -> Iterator[tuple[dict[str, Label], Sequence[MetricGrid]]]:
        """Yield the main tables, or those of each choice of images that the layout names."""
        options = [option for option in self._named_options if option in IMAGE_OPTIONS]
        if not options:
            yield {}, aggregate.metric_grids
            return
        choices = dict.fromkeys(
            tuple((option, cell.options[option]) for option in options)
            for cell in aggregate.options.cells
            if cell.options.keys() >= set(options)
        )
        for choice in choices:
            if (rows := select_images(aggregate.builder.rows, dict(choice))) is None:
                raise UsageError(
                    f"{options[0]}: Only the last command records which images each value has "
                    "chosen. Repeat the sweep, which computes nothing."
                )
            columns = aggregate.builder.select_rows(rows).columns
            grids = arrange_grids(rows, columns, CellIndex({}), aggregate.options.subset)
            yield {option: _label_value(option, value) for option, value in choice}, grids

    def _iter_results(
        self, aggregate: TableAggregate, grid: MetricGrid
    ) -> Iterator[tuple[StoredScore, list[RowGroup]]]:
        """Yield each mean and cost with the labels of its method and metric, and with its rows."""
        lines = [
            ([method], _label_method(aggregate, grid, method)) for method in grid.listed_methods
        ]
        if grid.controls:
            lines.append((grid.controls, {"method": CONTROLS_LABEL}))
            lines += [
                ([method], _label_method(aggregate, grid, method)) for method in grid.controls
            ]
        for methods, labels in lines:
            all_groups, block = [], CONTROL_ROW * ("variant" not in labels)
            for index, column in enumerate(grid.columns):
                cells = [x.cells[index] for x in methods if not math.isnan(x.cells[index].mean)]
                if not cells:
                    continue
                groups = [x for x in column.groups if x.order_id in cells[0].method]
                all_groups += groups
                score = StoredScore(
                    labels | self._label_metric(column),
                    format_cell(cells[0]),
                    block,
                    source=(column, labels["method"].identity, cells[0].method),
                    aggregate=aggregate,
                    column=column,
                    cells=cells,
                )
                yield score, groups
            costs = {
                "passes": (max(method.forwards for method in methods), ",.0f"),
                "seconds": (max(method.seconds for method in methods), ".3f"),
            }
            for name, (cost, number_format) in costs.items():
                score = StoredScore(
                    labels | {"metric": COST_LABELS[name]},
                    MarkedValue(format_number(cost, number_format)),
                    block,
                    source=(grid.columns[0], labels["method"].identity, methods[0].title, name),
                    aggregate=aggregate,
                    column=None,
                    cells=[max(methods[0].cells, key=lambda cell: cell.n)],
                    cost=cost,
                )
                yield score, all_groups

    def _label_metric(self, column: GridColumn) -> dict[str, Label]:
        key, arrow = _identify_metric(column), ARROWS[column.sign]
        masking = get_other_masking(column).partition("(")[0]
        name = f"{column.metric}/{masking}" if masking else column.metric
        signs = arrow * (not column.objective) + mark_magnitudes(column.summaries)
        labels = {"metric": Label(self._metric_titles[key], repr(key), signs, [name])}
        return labels | (
            {"objective": Label(column.objective, signs=arrow)} if column.objective else {}
        )

    def _iter_settings(self, values: SettingValues, group: RowGroup) -> Iterator[dict[str, Label]]:
        """Yield a group's labels on the axes of settings, once for each of its values."""
        labels = {}
        for option in self.options:
            own = [] if option in IMAGE_OPTIONS else values.list_values(option, group)
            if len(own) == 1 or (own and option in self._named_options):
                labels[option] = [_label_value(option, value) for value in own]
        for combination in product(*labels.values()):
            yield dict(zip(labels, combination, strict=True))


def _identify_metric(column: GridColumn) -> MetricKey:
    return column.metric, column.labels.judge, get_other_masking(column)


def _label_value(option: str, value: str) -> Label:
    text = format_value(value, option).strip("'\"")
    return Label(text, normalise_value(text), spellings=[text, text.partition("(")[0]])


def _label_method(
    aggregate: TableAggregate, grid: MetricGrid, method: GridMethod
) -> dict[str, Label]:
    name, _, variant = grid.shorten_title(method).partition(", ")
    seeds = [group.name.method for cell in method.cells for group in cell.groups]
    spellings = [name, name.partition(" (")[0], *seeds]
    return {
        "method": Label(aggregate.styles.format_title(name), name, spellings=spellings),
        "variant": Label(variant),
    }


def _label_setup(
    aggregate: TableAggregate, grid: MetricGrid, group: RowGroup, values: SettingValues
) -> dict[str, Label]:
    """Label the model, the images and the target. A model has every name that a user has typed."""
    stored, subset, model = group.settings.stored, aggregate.options.subset, group.name.model
    typed = [
        format_value(value).strip("'\"")
        for option in sorted(MODEL_NAMING_OPTIONS)
        for value in values.list_values(option, group)
    ]
    spellings = [model, *typed, *map(posixpath.basename, typed), re.split("[.@]", model)[0]]
    images = SUBSET_NOUNS.get(subset, "all images" if subset == "all" else subset)
    target = describe_target(stored).removeprefix("the ")
    return {
        "model": Label(shorten_model(aggregate.builder.rows, model), model, spellings=spellings),
        "dataset": Label(str(group.labels.dataset)),
        "subset": Label(images, spellings=[subset]),
        "target": Label(target, spellings=[str(stored.target)]),
        "setup": Label(grid.label),
    }
