"""Arrange the rows of a sweep as methods by cells, with one table for each metric."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

import numpy as np

from ...core.cell_record import CellRecord
from ...core.components.limits import OBJECTIVES
from ...data.listings import IMAGE_OPTIONS
from ...runtime.aggregation import select_cell_scope
from ...runtime.sweep.cell_names import name_cells
from ...runtime.sweep.definition import get_group_name
from .cell_index import CellIndex
from .cell_rankings import CellRanking
from .columns import ColumnBuilder, GridColumn
from .metric_grid import MetricGrid, arrange_grids, number_twins
from .scored_rows import GROUP_HEADINGS, RowGroup, ScoredRows

MODEL_NAMING_OPTIONS = frozenset(
    {"model", "model.name", "model.label", "model.weights", "experiment"}
)


@dataclass(frozen=True, kw_only=True, eq=False)
class Cell:
    """One column of the comparison. Cells of the sweep that differ only in `methods` share it.

    Attributes:
        name: A short name, which no other cell has.
        options: The swept settings, except for `methods`.
        settings: The `options`, and whatever else tells the cell from those of other sweeps.
        groups: Its rows under one metric.
        builder: It has the rows of the run, of which only those of the cell's own images count.
        grids: The main tables of these images, whose columns have the tests and the marks.
        is_shared: Whether several cells have these same rows.
    """

    name: str
    options: Mapping[str, str]
    settings: Mapping[str, str]
    groups: Sequence[RowGroup]
    builder: ColumnBuilder
    grids: Sequence[MetricGrid]
    is_shared: bool

    @property
    def fingerprints(self) -> set[str]:
        """The fingerprints of its rows."""
        return {group.fingerprint for group in self.groups}

    def find_column(self, objective: str | None) -> GridColumn | None:
        """Return the main table's column of a curve, or of a metric without curves."""
        columns = (column for grid in self.grids for column in grid.columns)
        own = self.fingerprints
        return next((x for x in columns if x.objective == objective and x.fingerprints & own), None)

    def select_column(self, objective: str | None) -> GridColumn | None:
        """Return the cell's part of that column, if any of its methods has a mean."""
        if not (whole := self.find_column(objective)):
            return None
        own = self.fingerprints
        column = whole.select({whole.find_method(x) for x in whole.groups if x.fingerprint in own})
        return column if column.scored_cells else None


@dataclass(frozen=True, kw_only=True)
class MetricRankings:
    """The ranking of the methods in each cell of a sweep, under one metric.

    Attributes:
        metric: The metric's name, which is that of the first cell if the sweep varies the metric.
        rankings: One ranking for each curve. A metric without a curve has only one ranking.
    """

    metric: str
    cells: Sequence[Cell]
    rankings: Sequence[CellRanking]

    @property
    def fingerprints(self) -> set[str]:
        """The fingerprints of all its rows."""
        return set().union(*(cell.fingerprints for cell in self.cells))

    @property
    def has_curve(self) -> bool:
        """Whether the objectives of the rankings are curves."""
        return self.rankings[0].objective is not None


@dataclass
class _JoinedRecords:
    """The fingerprints of the records that have the same options and labels."""

    options: Mapping[str, str]
    labels: Mapping[str, str | None]
    fingerprints: dict[str, str] = field(default_factory=dict)


def rank_by_metric(
    builder: ColumnBuilder,
    records: Sequence[CellRecord],
    grids: Sequence[MetricGrid],
    subset: str,
) -> list[MetricRankings]:
    """Rank the methods in each cell under each metric, in the order in which these are listed.

    If each cell has one metric, the sweep may vary it. Its cells then stay side by side, except
    that metrics without a curve are kept apart from the curves.
    """
    columns = [column for grid in grids for column in grid.columns]
    column_of = {fingerprint: column for column in columns for fingerprint in column.fingerprints}
    joined = _join_records(builder.rows, records)
    if len(joined) < 2:
        return []
    metrics = [
        {x: column_of[x].metric for x in entry.fingerprints.values() if x in column_of}
        for entry in joined
    ]
    has_several_metrics = any(len(set(own.values())) > 1 for own in metrics)
    fingerprints_by_table: dict[tuple[str, bool], set[str]] = {}
    for fingerprint, metric in (item for own in metrics for item in own.items()):
        table = metric * has_several_metrics, column_of[fingerprint].objective is None
        fingerprints_by_table.setdefault(table, set()).add(fingerprint)
    cells, results = _build_cells(builder, grids, joined, subset), []
    for (_, is_curveless), fingerprints in fingerprints_by_table.items():
        own = _select_rows(cells, fingerprints)
        rankings = [
            CellRanking(objective, by_cell)
            for objective in ([None] if is_curveless else OBJECTIVES)
            if (by_cell := {x.name: column for x in own if (column := x.select_column(objective))})
        ]
        if own := [cell for cell in own if any(cell.name in x.columns for x in rankings)]:
            metric = column_of[own[0].groups[0].fingerprint].metric
            results.append(MetricRankings(metric=metric, cells=own, rankings=rankings))
    return results


def _build_cells(
    builder: ColumnBuilder,
    grids: Sequence[MetricGrid],
    joined: Sequence[_JoinedRecords],
    subset: str,
) -> list[Cell]:
    """Return each cell with its rows under all metrics. Equal choices of images share a builder."""
    results = {builder.rows.counted_N.tobytes(): (builder, grids)}
    settings, cells = _describe_distinctly(joined), []
    names = number_twins([name or "methods" for name in name_cells(settings)], " #")
    for entry, name, own_settings in zip(joined, names, settings, strict=True):
        rows = select_images(builder.rows, entry.options) or builder.rows
        if (images := rows.counted_N.tobytes()) not in results:
            own = builder.select_rows(rows)
            results[images] = own, arrange_grids(rows, own.columns, CellIndex({}), subset)
        own_builder, own_grids = results[images]
        cells.append(
            Cell(
                name=name,
                options=entry.options,
                settings=own_settings,
                groups=builder.rows.find_groups(set(entry.fingerprints.values())),
                builder=own_builder,
                grids=own_grids,
                is_shared=False,
            )
        )
    return cells


def _select_rows(cells: Sequence[Cell], fingerprints: set[str]) -> list[Cell]:
    """Keep some rows of each cell. Cells that then have the same rows become one cell."""
    cells_by_rows: dict[tuple[tuple[RowGroup, ...], frozenset[str], ColumnBuilder], list[Cell]] = {}
    for cell in cells:
        groups = tuple(group for group in cell.groups if group.fingerprint in fingerprints)
        # A sweep over other options keeps its own column, even for the same rows.
        cells_by_rows.setdefault((groups, frozenset(cell.options), cell.builder), []).append(cell)
    return [
        replace(own[0], name=" + ".join(x.name for x in own), groups=groups, is_shared=len(own) > 1)
        for (groups, *_), own in cells_by_rows.items()
    ]


def select_images(scored_rows: ScoredRows, options: Mapping[str, str]) -> ScoredRows | None:
    """Count only the images that a cell has chosen, if the last command has recorded its choice."""
    stored_rows = scored_rows.stored_rows
    choice = {name: value for name, value in options.items() if name in IMAGE_OPTIONS}
    entries = select_cell_scope(stored_rows.run, choice).entries if choice else ()
    if not entries:
        return None
    chosen = {
        (shard, key)
        for keys_by_shard in {id(x.keys_by_shard): x.keys_by_shard for x in entries}.values()
        for shard, keys in keys_by_shard.items()
        for key in keys.to_pylist()
    }
    image_I, number_N = np.unique(stored_rows.image_N, return_inverse=True)
    names = stored_rows.get_image_names(image_I)
    is_chosen_N = np.array([(shard, key) in chosen for _, shard, key in names])[number_N]
    return replace(
        scored_rows,
        counted_N=scored_rows.counted_N & is_chosen_N,
        value_N=np.where(is_chosen_N, scored_rows.value_N, np.nan),
    )


def _join_records(scored_rows: ScoredRows, records: Sequence[CellRecord]) -> list[_JoinedRecords]:
    """Join the records that differ only in their methods.

    Equal options are not enough, because the directory may hold sweeps with other fixed settings.
    """
    keys = {group.fingerprint: group.key for group in scored_rows.groups}
    joined: list[_JoinedRecords] = []
    for record in records:
        stored = {name: value for name, value in record.fingerprints.items() if value in keys}
        if not stored:
            continue
        key = keys[next(iter(stored.values()))]
        labels = {label: key.get(label) for label in GROUP_HEADINGS}
        labels["model"] = scored_rows.names[key["fingerprint"]].model
        options = {name: value for name, value in record.options.items() if name != "methods"}
        for entry in joined:
            has_conflict = (entry.fingerprints | stored) != (stored | entry.fingerprints)
            if (entry.options, entry.labels) == (options, labels) and not has_conflict:
                entry.fingerprints |= stored
                break
        else:
            joined.append(_JoinedRecords(options, labels, stored))
    return joined


def _describe_distinctly(joined: Sequence[_JoinedRecords]) -> list[dict[str, str]]:
    """Return the options of each cell, with the labels that tell it from those of other sweeps."""
    described = []
    for entry in joined:
        model = {"label.model": str(entry.labels["model"])} if _hides_model(entry, joined) else {}
        twins = [other for other in joined if other.options == entry.options]
        if model and not entry.options:  # The model alone names the result of a plain run.
            twins = [other for other in twins if other.labels["model"] == entry.labels["model"]]
        labels = {
            f"label.{label}": str(value)
            for label, value in entry.labels.items()
            if any(other.labels[label] != value for other in twins)
        }
        described.append({**model, **entry.options, **labels})
    return described


def _hides_model(entry: _JoinedRecords, joined: Sequence[_JoinedRecords]) -> bool:
    """Check whether another cell has another model, although no swept setting shows that."""
    if MODEL_NAMING_OPTIONS.intersection(option.lstrip("+") for option in entry.options):
        return False
    model_options = [option for option in entry.options if get_group_name(option) == "model"]
    return any(
        other.labels["model"] != entry.labels["model"]
        and all(other.options.get(x, entry.options[x]) == entry.options[x] for x in model_options)
        for other in joined
    )
