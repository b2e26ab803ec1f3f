"""Make cells of the runs that no sweep has computed."""

from collections.abc import Mapping, Sequence

from ...core.cell_record import CellRecord
from .columns import GridColumn
from .metric_grid import MetricGrid, get_other_masking
from .scored_rows import RowGroup, ScoredRows
from .setting_values import SettingValues, normalise_value


def add_later_runs(
    scored_rows: ScoredRows, records: Sequence[CellRecord], grids: Sequence[MetricGrid]
) -> list[CellRecord]:
    """Add the other results of a directory to the cells of its sweeps, or give them new cells."""
    values = SettingValues(scored_rows, records)
    swept = {name: x for record in records for name, x in record.fingerprints.items()}
    known = {fingerprint for record in records for fingerprint in record.fingerprints.values()}
    options = dict.fromkeys(option for record in records for option in record.options)
    cells = [(record.options, dict(record.fingerprints)) for record in records]
    for grid in grids:
        columns = (column for column in grid.columns if not get_other_masking(column))
        groups = {group.fingerprint: group for column in columns for group in column.groups}
        added = {
            group: {x: found[0] for x in options if (found := values.list_values(x, group))}
            for group in groups.values()
            if group.fingerprint not in known
        }
        # The result that most options concern gives a new cell all its values.
        for group in sorted(added, key=lambda group: -len(added[group])):
            homes = [
                fingerprints
                for cell_options, fingerprints in cells
                if (members := [groups[x] for x in fingerprints.values() if x in groups])
                and all(_are_scored_alike(group, member) for member in members)
                and _has_options(values, group, cell_options)
            ]
            for fingerprints in homes:
                _add_result(fingerprints, group, scored_rows, swept)
            if not homes:
                cells.append((added[group], {}))
                for other in groups.values():
                    if _are_scored_alike(group, other) and _has_options(
                        values, other, added[group]
                    ):
                        _add_result(cells[-1][1], other, scored_rows, swept)
    return [CellRecord(*cell) for cell in cells]


def _are_scored_alike(first: RowGroup, second: RowGroup) -> bool:
    """Check for one masking, and for the same settings if the metrics have the same name."""
    is_other_metric = first.settings.metric.name != second.settings.metric.name
    has_one_masking = first.key["masking"] == second.key["masking"]
    return has_one_masking and (is_other_metric or first.labels.judge == second.labels.judge)


def _has_options(values: SettingValues, group: RowGroup, options: Mapping[str, str]) -> bool:
    """Check that a group has the value of each of some options that concerns it."""
    found = ((values.list_values(option, group), value) for option, value in options.items())
    return all(not own or normalise_value(x) in map(normalise_value, own) for own, x in found)


def _add_result(
    fingerprints: dict[str, str], group: RowGroup, scored_rows: ScoredRows, swept: Mapping[str, str]
) -> None:
    """Enter a group into a cell, under the name that the sweep has for its method and metric."""
    if group.fingerprint in fingerprints.values():
        return
    names = [f"{group.name.metric}/{group.name.method}", group.name.method, group.name.title]
    if not any("/" in name for name in swept):
        names = names[1:]
    free = (name for name in names if fingerprints.get(name) not in scored_rows.names)
    fingerprints[next(free, group.fingerprint)] = group.fingerprint


def list_model_cells(grids: Sequence[MetricGrid]) -> list[CellRecord]:
    """Return a cell for each main table of a directory that has several models, but no sweep."""
    models = {(x.labels.model, x.labels.weights) for grid in grids for x in grid.columns if x.cells}
    cells = []
    for grid in grids:
        # The variants of a method have no name under which another model would have them too.
        has_variants = len({x.title.partition(", ")[0] for x in grid.methods}) < len(grid.methods)
        if len(models) > 1 and not has_variants:
            first_columns: dict[tuple[str, str | None], GridColumn] = {}
            for column in grid.columns:  # Further maskings follow the run's own.
                first_columns.setdefault((column.metric, column.objective), column)
            own = (x for column in first_columns.values() for x in sorted(column.fingerprints))
            cells.append(CellRecord({}, {fingerprint: fingerprint for fingerprint in own}))
    return cells
