"""Arrange the rows of a sweep as methods by cells, and test whether the methods' ranking holds.

Cells may differ in their model, masking or metric, so methods are compared only within a cell.
"""

import itertools
import math
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import NamedTuple

import numpy as np
from scipy import stats

from ...analysis.statistics.intervals import estimate_mean, has_too_few_samples
from ...core.cell_record import CellRecord
from ...data.listings import IMAGE_OPTIONS
from ...inference.game import OBJECTIVES
from ...runtime.sweep.cell_names import name_cells
from ...runtime.sweep.cell_scope import select_cell_scope
from ...runtime.sweep.definition import get_group_name
from .comparison_groups import GROUP_HEADINGS, ComparisonGroup, ScoredRows, build_comparison_groups
from .comparisons import compare_all_pairs, list_beaten
from .marks import Mark, decide_marks
from .metric_grid import GridColumn, MetricGrid
from .summaries import Summary

MODEL_NAMING_OPTIONS = frozenset(
    {"model", "model.name", "model.label", "model.weights", "experiment"}
)
Summaries = Mapping[tuple[tuple[str, ...], str], Summary]
"""The summary of each group and each pool of seeds, by its fingerprints and its objective."""
Summarize = Callable[[ScoredRows | None], Summaries]
"""Returns the summaries of a cell's `image_rows`, or else those of the whole run."""


@dataclass(frozen=True, kw_only=True)
class Cell:
    """One column of the comparison. Cells of the sweep that differ only in `methods` share it.

    Attributes:
        name: A short name, which no other cell has.
        options: The swept settings, except for `methods`.
        settings: The `options`, and whatever else tells the cell from those of other sweeps.
        scored_rows: The rows of the run, in which those of other cells belong to no group.
        is_shared: Whether several cells have these same rows.
        image_rows: If the sweep chooses images, all rows of the run, of which only those of the
            cell's own images count.
    """

    name: str
    options: Mapping[str, str]
    settings: Mapping[str, str]
    scored_rows: ScoredRows
    is_shared: bool
    image_rows: ScoredRows | None = None

    @property
    def fingerprints(self) -> set[str]:
        """The fingerprints of its rows."""
        return {key["fingerprint"] for key in self.scored_rows.keys}

    @cached_property
    def groups(self) -> dict[str, ComparisonGroup]:
        """The results of the methods, for each objective in which any method has a mean."""
        groups = self.arrange(self.scored_rows.value_N)
        return {objective: group for objective, group in groups.items() if group.scored}

    def arrange(self, value_N: np.ndarray) -> dict[str, ComparisonGroup]:
        """Arrange one value for each row of the run as images by methods, for each objective."""
        groups = build_comparison_groups(replace(self.scored_rows, value_N=value_N))
        return {group.labels.objective: group for group in groups}


class CellResult(NamedTuple):
    """The mean of one method in one cell, over the `n` images of its column."""

    mean: float
    low: float
    high: float
    n: int
    rank: int
    mark: Mark | None
    fingerprints: tuple[str, ...]


@dataclass(frozen=True, kw_only=True)
class MethodPair:
    """Two methods, and by the name of each cell that has both, how `first` fares against `second`.

    Attributes:
        leads: The mean lead, which is negative where `second` is better.
        significant: The cells in which the lead differs from 0 significantly.
    """

    first: str
    second: str
    leads: Mapping[str, float]
    significant: Sequence[str]

    def list_cells(self, sign: int) -> list[str]:
        """Return the cells in which `first` is ahead for a `sign` of 1, or behind for -1."""
        return [cell for cell, lead in self.leads.items() if sign * lead > 0]

    @property
    def is_reversed(self) -> bool:
        """Whether each method is ahead in some cell."""
        return bool(self.list_cells(1) and self.list_cells(-1))

    @property
    def is_significantly_reversed(self) -> bool:
        """Whether each method is significantly ahead in some cell."""
        return len({self.leads[cell] > 0 for cell in self.significant}) == 2


@dataclass(frozen=True, kw_only=True)
class Ranking:
    """The methods of one objective, the best first, and their pairs that occur in several cells.

    Attributes:
        controls: The methods that ignore the model.
        results: The result of each method, by the name of the cell.
        mean_ranks: The mean rank over the cells, among the methods that every cell has.
    """

    objective: str
    methods: Sequence[str]
    controls: Collection[str]
    pairs: Sequence[MethodPair]
    results: Mapping[str, Mapping[str, CellResult]]
    mean_ranks: Mapping[str, float]


@dataclass(frozen=True, kw_only=True)
class MetricRankings:
    """The ranking of the methods in each cell of a sweep, under one metric.

    Attributes:
        metric: The metric's name, which is that of the first cell if the sweep varies the metric.
        columns: The columns of the main tables that hold these results.
        rankings: One ranking for each curve. A metric without a curve has only one ranking.
    """

    metric: str
    columns: Sequence[GridColumn]
    cells: Sequence[Cell]
    rankings: Sequence[Ranking]

    @property
    def has_curve(self) -> bool:
        """Whether the objectives of the rankings are curves."""
        return self.columns[0].objective is not None


@dataclass
class _JoinedRecords:
    """The fingerprints of the records that have the same options and labels."""

    options: Mapping[str, str]
    labels: Mapping[str, str | None]
    fingerprints: dict[str, str] = field(default_factory=dict)


def add_unswept_models(
    records: Sequence[CellRecord], grids: Sequence[MetricGrid]
) -> list[CellRecord]:
    """Add a cell for each main table that no sweep has computed, if there are several models."""
    models = {(x.labels.model, x.labels.weights) for grid in grids for x in grid.columns if x.cells}
    swept = {fingerprint for record in records for fingerprint in record.fingerprints.values()}
    added = []
    for grid in grids:
        # The variants of a method have no name under which another model would have them too.
        has_variants = len({x.title.partition(", ")[0] for x in grid.methods}) < len(grid.methods)
        if len(models) > 1 and swept.isdisjoint(grid.fingerprints) and not has_variants:
            first_columns: dict[tuple[str, str | None], GridColumn] = {}
            for column in grid.columns:  # Further maskings follow the run's own.
                first_columns.setdefault((column.metric, column.objective), column)
            own = (x for column in first_columns.values() for x in sorted(column.fingerprints))
            added.append(CellRecord({}, {fingerprint: fingerprint for fingerprint in own}))
    return [*records, *added]


def collect_cells(scored_rows: ScoredRows, records: Sequence[CellRecord]) -> list[Cell]:
    """Return the cells that have results in their first metric, or none if there is only one."""
    joined = _join_records(scored_rows, records)
    cells = _build_cells(scored_rows, joined, _name_distinctly(joined))
    return cells if len(cells) > 1 or any(cell.is_shared for cell in cells) else []


def rank_by_metric(
    scored_rows: ScoredRows,
    records: Sequence[CellRecord],
    grids: Sequence[MetricGrid],
    summarize: Summarize,
    confidence: float,
) -> list[MetricRankings]:
    """Rank the methods in each cell under each metric, in the order in which these are listed.

    If each cell has one metric, the sweep may vary it. Its cells then stay side by side, except
    that metrics without a curve are kept apart from the curves.
    """
    columns = [column for grid in grids for column in grid.columns]
    column_of = {fingerprint: column for column in columns for fingerprint in column.fingerprints}
    joined = _join_records(scored_rows, records, keeps_all_metrics=True)
    if len(joined) < 2:
        return []
    names = _name_distinctly(joined)
    metrics = [
        {x: column_of[x].metric for x in entry.fingerprints.values() if x in column_of}
        for entry in joined
    ]
    has_several_metrics = any(len(set(own.values())) > 1 for own in metrics)
    fingerprints_by_table: dict[tuple[str, bool], set[str]] = {}
    for fingerprint, metric in (item for own in metrics for item in own.items()):
        table = metric * has_several_metrics, column_of[fingerprint].objective is None
        fingerprints_by_table.setdefault(table, set()).add(fingerprint)
    results = []
    for (_, is_curveless), fingerprints in fingerprints_by_table.items():
        selected = [
            replace(x, fingerprints={k: v for k, v in x.fingerprints.items() if v in fingerprints})
            for x in joined
        ]
        cells = _build_cells(scored_rows, selected, names)
        cells = list(map(_join_objectives, cells)) if is_curveless else cells
        shown = set().union(*(cell.fingerprints for cell in cells))
        own = [column for column in columns if shown & column.fingerprints]
        if cells:
            rankings = rank_in_cells(cells, summarize, confidence)
            results.append(
                MetricRankings(metric=own[0].metric, columns=own, cells=cells, rankings=rankings)
            )
    return results


def _join_objectives(cell: Cell) -> Cell:
    """Put all methods under one objective, as the main table does for a metric without curves."""
    rows = cell.scored_rows
    chosen: dict[str, int] = {}
    for index, key in enumerate(rows.keys):
        if key["objective"] == OBJECTIVES[0] or key["fingerprint"] not in chosen:
            chosen[key["fingerprint"]] = index
    rows = _keep_groups(rows, list(chosen.values()))
    keys = [{**key, "objective": OBJECTIVES[0]} for key in rows.keys]
    return replace(cell, scored_rows=replace(rows, keys=keys))


def _build_cells(
    scored_rows: ScoredRows, joined: Sequence[_JoinedRecords], names: Sequence[str]
) -> list[Cell]:
    """Return the cells that have results. Those with the same rows become one cell."""
    image_rows = [_select_images(scored_rows, entry.options) for entry in joined]
    indices_by_rows: dict[tuple[frozenset[str], frozenset[str], bytes], list[int]] = {}
    for index, (entry, own) in enumerate(zip(joined, image_rows, strict=True)):
        # A sweep over other options keeps its own column, even for the same rows.
        images = own.counted_N.tobytes() if own else b""
        key = frozenset(entry.fingerprints.values()), frozenset(entry.options), images
        indices_by_rows.setdefault(key, []).append(index)
    settings = _describe_distinctly(joined)
    cells = [
        Cell(
            name=" + ".join(names[index] for index in indices),
            options=joined[indices[0]].options,
            settings=settings[indices[0]],
            scored_rows=_restrict(image_rows[indices[0]] or scored_rows, fingerprints),
            is_shared=len(indices) > 1,
            image_rows=image_rows[indices[0]],
        )
        for (fingerprints, *_), indices in indices_by_rows.items()
    ]
    return [cell for cell in cells if cell.groups]


def _select_images(scored_rows: ScoredRows, options: Mapping[str, str]) -> ScoredRows | None:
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


def rank_in_cells(cells: Sequence[Cell], summarize: Summarize, confidence: float) -> list[Ranking]:
    """Compare all pairs of methods in each cell. The tests of an objective hold together."""
    rankings = [_rank_objective(cells, x, summarize, confidence) for x in OBJECTIVES]
    return [ranking for ranking in rankings if ranking.methods]


def _list_results(
    group: ComparisonGroup, summaries: Summaries, quantity: str, confidence: float
) -> dict[str, CellResult]:
    marks = decide_marks(
        group, list_beaten(group, compare_all_pairs(group, confidence), group.best)
    )
    results = {}
    for index in group.scored:
        member = group.members[index]
        # Without a curve, the rows of a method may have only the other objective.
        row_ids = ((member.fingerprints, x) for x in (group.labels.objective, *OBJECTIVES))
        summary = next(summaries[row_id] for row_id in row_ids if row_id in summaries)
        results[member.label] = CellResult(
            mean=float(group.mean_M[index]),
            low=summary[f"{quantity}_low"],
            high=summary[f"{quantity}_high"],
            n=int(np.isfinite(group.value_nM[:, index]).sum()),
            rank=1 + sum(group.compare_means(x, group.mean_M[index]) > 0 for x in group.mean_M),
            mark=marks[index],
            fingerprints=member.fingerprints,
        )
    return results


def _average_ranks(results: Collection[Mapping[str, CellResult]]) -> dict[str, float]:
    """Average the ranks among the methods that every cell has. Tied methods share their ranks.

    A method that only some cells have would push the others down in these cells alone.
    """
    common = [x for x in next(iter(results), ()) if all(x in cell for cell in results)]
    if len(results) < 2 or len(common) < 2:
        return {}
    rank_CM = stats.rankdata([[cell[x].rank for x in common] for cell in results], axis=1)
    return dict(zip(common, rank_CM.mean(0).tolist(), strict=True))


def _rank_objective(
    cells: Sequence[Cell], objective: str, summarize: Summarize, confidence: float
) -> Ranking:
    groups = {cell.name: cell.groups[objective] for cell in cells if objective in cell.groups}
    results = {
        cell.name: _list_results(
            groups[cell.name], summarize(cell.image_rows), cell.scored_rows.quantity, confidence
        )
        for cell in cells
        if cell.name in groups
    }
    methods = list(dict.fromkeys(itertools.chain(*results.values())))
    n_tests = sum(math.comb(len(by_method), 2) for by_method in results.values())
    controls = {x.label for group in groups.values() for x in group.members if x.is_control}
    pairs, wins = [], Counter[str]()
    for first, second in itertools.combinations(methods, 2):
        leads, significant = {}, []
        for name, group in groups.items():
            if first not in results[name] or second not in results[name]:
                continue
            i, j = map([member.label for member in group.members].index, (first, second))
            difference_n, cluster_n = group.subtract(i, j)
            lead = estimate_mean(group.sign * difference_n, cluster_n)
            leads[name] = lead.mean
            is_unlikely = n_tests * lead.compute_p_value() < 1 - confidence
            if is_unlikely and not has_too_few_samples(lead, confidence):
                significant.append(name)
        if balance := sum(map(np.sign, leads.values())):
            wins[first if balance > 0 else second] += 1
        if len(leads) > 1:
            pairs.append(
                MethodPair(first=first, second=second, leads=leads, significant=significant)
            )
    mean_ranks = _average_ranks(results.values())
    methods.sort(key=lambda method: (mean_ranks.get(method, math.inf), -wins[method]))
    return Ranking(
        objective=objective,
        methods=methods,
        controls=controls,
        pairs=pairs,
        results=results,
        mean_ranks=mean_ranks,
    )


def _join_records(
    scored_rows: ScoredRows, records: Sequence[CellRecord], *, keeps_all_metrics: bool = False
) -> list[_JoinedRecords]:
    """Join the records that differ only in their methods.

    Equal options are not enough, because the directory may hold sweeps with other fixed settings.
    """
    keys = {key["fingerprint"]: key for key in scored_rows.keys}
    joined: list[_JoinedRecords] = []
    for record in records:
        stored = {name: value for name, value in record.fingerprints.items() if value in keys}
        if not stored:
            continue
        key = keys[next(iter(stored.values()))]
        if not keeps_all_metrics:
            stored = {
                x: value for x, value in stored.items() if keys[value]["judge"] == key["judge"]
            }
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


def _name_distinctly(joined: Sequence[_JoinedRecords]) -> list[str]:
    """Name cells by their options, then by their labels, and as a last resort by a number."""
    names = [name or "methods" for name in name_cells(_describe_distinctly(joined))]
    return [
        name if names.count(name) == 1 else f"{name} #{names[: index + 1].count(name)}"
        for index, name in enumerate(names)
    ]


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


def _restrict(scored_rows: ScoredRows, fingerprints: frozenset[str]) -> ScoredRows:
    """Keep the groups of some fingerprints, and the pools of seeds that are complete among them."""
    rows = _keep_groups(scored_rows, scored_rows.find_groups(fingerprints))
    return replace(
        rows,
        # A cell has one question, even if earlier commands have spelled its target differently.
        keys=[{**key, "question": None} for key in rows.keys],
        pools=[pool for pool in rows.pools if fingerprints.issuperset(pool.fingerprints)],
    )


def _keep_groups(scored_rows: ScoredRows, kept: Sequence[int]) -> ScoredRows:
    """Keep the rows of the given groups, and mark all other rows with the group index -1."""
    new_groups = np.full(len(scored_rows.keys) + 1, -1, np.int16)  # The last entry serves -1.
    new_groups[list(kept)] = range(len(kept))
    return replace(
        scored_rows,
        keys=[scored_rows.keys[index] for index in kept],
        measures=[scored_rows.measures[index] for index in kept],
        group_N=new_groups[scored_rows.group_N],
    )
