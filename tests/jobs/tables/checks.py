"""List the differences between the tables of one output and the oracle's results.

Wording is free. A column is recognised by its values, and its heading only has to fit them.
"""

import re
from collections.abc import Callable, Iterator, Sequence

import numpy as np
from scipy.optimize import linear_sum_assignment

from tests.jobs.tables.outputs import Cell, Table
from tests.support.oracle.images import FOLDER, Setup
from tests.support.oracle.methods import CONTROLS
from tests.support.oracle.results import Result

TOLERANCE = 1e-4
DEFAULT_VALUES = ("probability", "masks", "zero")
"""A heading need not mention these values of a setting."""
TARGET_WORDS = {"prediction": "predict", "label": "label|true class"}
SUBSET_WORDS = {"all": "", "correct": r"\bcorrect", "wrong": "wrong|misclassified|incorrect"}
NO_BEST_NOTE = re.compile(r"(?i)\b(no|none|nobody|not)\b[^.]*\bbest\b")
Winners = dict[Result, set[str]]


def pair_up(first: Sequence, second: Sequence, fits: Callable) -> dict[int, int]:
    """Give as many items of `first` as possible a fitting item of `second` of their own."""
    fits_AB = np.array([[fits(a, b) for b in second] for a in first], bool)
    fits_AB = fits_AB.reshape(len(first), len(second))
    pairs = zip(*linear_sum_assignment(fits_AB, maximize=True), strict=True)
    return {a: b for a, b in pairs if fits_AB[a, b]}


def has_controls(result: Result) -> bool:
    return CONTROLS[-1] in result.values


def list_shown_methods(result: Result) -> list[str]:
    """Return the methods that every output must show. Controls may be folded into one row."""
    return [name for name in result.means if not (has_controls(result) and name in CONTROLS)]


def find_best_means(result: Result, methods: Sequence[str]) -> set[str]:
    signed = {name: result.column.sign * result.means[name] for name in methods}
    return {name for name in methods if signed[name] > max(signed.values()) - TOLERANCE}


def shows_mean(cell: Cell, result: Result) -> bool:
    """Check whether a cell has the mean and the count of its method in this result."""
    values = result.counted.get(cell.method)
    if not values or cell.n not in (None, len(values)):
        return False
    if cell.objective and result.column.objective not in (None, cell.objective):
        return False
    mean = result.means[cell.method]
    return abs(cell.mean - mean) <= cell.rounding + TOLERANCE * max(1, abs(mean))


def shows_column(cells: Sequence[Cell], result: Result) -> bool:
    methods = [cell.method for cell in cells]
    is_complete = set(list_shown_methods(result)) <= set(methods)
    return (
        is_complete
        and len(set(methods)) == len(methods)
        and all(shows_mean(cell, result) for cell in cells)
    )


def fits_heading(heading: str, result: Result, neighbours: Sequence[Result]) -> bool:
    """Check for the direction, the curve, the user's name, and what tells twin columns apart."""
    column, metric = result.column, result.column.metric
    words = ["↑" if column.sign > 0 else "↓", column.objective or ""]
    words += [metric.name] * (metric.name != metric.source)
    words += ["estim"] * bool(column.points)
    for twin in (other.column for other in neighbours if other.column.metric.name == metric.name):
        changes = set(metric.settings) - set(twin.metric.settings)
        words += [str(value) for _, value in changes if value not in DEFAULT_VALUES]
        if twin.metric == metric and column.fill not in (twin.fill, result.setup.masking):
            words.append(column.fill)
    return all(word.replace("_", "-") in heading.replace("_", "-") for word in words)


def match_columns(table: Table, results: Sequence[Result]) -> dict[Result, list[Cell]]:
    """Return the column of each result, where the table has one with fitting values and heading."""

    def fits(result: Result, cells: list[Cell]) -> bool:
        return shows_column(cells, result) and fits_heading(cells[0].heading, result, results)

    return {results[a]: table.columns[b] for a, b in pair_up(results, table.columns, fits).items()}


def group_by_setup(results: Sequence[Result]) -> dict[Setup, list[Result]]:
    groups: dict[Setup, list[Result]] = {}
    for result in results:
        if result.means:
            groups.setdefault(result.setup, []).append(result)
    return groups


def match_tables(tables: Sequence[Table], results: Sequence[Result]) -> list[tuple[Table, list]]:
    """Pair the main tables with the results of the setups that they resemble most."""
    tables = [table for table in tables if table.is_main]
    groups = list(group_by_setup(results).values())

    def rate(table: Table, group: list[Result]) -> float:
        # Two targets give the same values for the correctly classified images.
        names_target = re.search(TARGET_WORDS[group[0].setup.target], table.caption or "")
        return len(match_columns(table, group)) + 0.5 * bool(names_target)

    rating_TG = np.reshape([rate(a, b) for a in tables for b in groups], (len(tables), len(groups)))
    pairs = zip(*linear_sum_assignment(rating_TG, maximize=True), strict=True)
    return [(tables[a], groups[b]) for a, b in pairs]


def read_winners(tables: Sequence[Table], results: Sequence[Result]) -> Winners:
    return {
        result: {cell.method for cell in cells if cell.is_best}
        for table, group in match_tables(tables, results)
        for result, cells in match_columns(table, group).items()
    }


def check_cells(
    tables: Sequence[Table], results: Sequence[Result], *, is_complete: bool
) -> Iterator[str]:
    """Every displayed mean is right, and a complete output has a cell for every result."""
    cells = [cell for table in tables for cell in table.cells]
    if not cells:
        yield "There are no cells."
    for cell in cells:
        if not any(shows_mean(cell, result) for result in results):
            yield f"This cell is wrong: {cell}"
    wanted = [(result, name) for result in results for name in list_shown_methods(result)]
    found = pair_up(wanted, cells, lambda x, cell: cell.method == x[1] and shows_mean(cell, x[0]))
    for index, (result, name) in enumerate(wanted):
        if is_complete and index not in found:
            yield f"This cell is missing: {name} | {result}: {result.means[name]:.4f}"


def check_columns(tables: Sequence[Table], results: Sequence[Result]) -> Iterator[str]:
    """Each setup has one main table, in which each result has its own column and nothing else."""
    n_tables, n_setups = sum(table.is_main for table in tables), len(group_by_setup(results))
    if n_tables not in (0, n_setups):
        yield f"There are {n_tables} main tables for {n_setups} setups."
    for table, group in match_tables(tables, results):
        columns = match_columns(table, group)
        headings = [cells[0].heading for cells in table.columns]
        for result in (result for result in group if result not in columns):
            yield f"No column among {headings} has the values and the heading of {result}."
        if len(set(headings)) != len(headings) or len(headings) > len(group):
            yield f"The columns {headings} are not one for each of {len(group)} results."
        for result, cells in columns.items():
            controls = [name for name in result.means if name not in list_shown_methods(result)]
            shown = {cell.method for cell in cells}
            if controls and shown.isdisjoint(find_best_means(result, controls)):
                yield f"The best control is missing in {result}."


def is_winner(method: str, result: Result, marked: set[str]) -> bool:
    """Check for a marked method, or a control that equals the one which stands for all controls."""
    folded = set(result.means) - set(list_shown_methods(result))
    is_equal = method in folded & find_best_means(result, list(result.means))
    return method in marked or (is_equal and bool(marked & folded))


def check_marks(
    tables: Sequence[Table], results: Sequence[Result], winners: Winners
) -> Iterator[str]:
    """No worse mean is marked, and the marks are those of `winners`, where these are known."""
    for table in tables:
        for cell in table.cells:
            candidates = [result for result in results if shows_mean(cell, result)]
            if not candidates or cell.is_best is None:
                continue
            best_means = [find_best_means(result, list(result.means)) for result in candidates]
            is_worse = not any(cell.method in best for best in best_means)
            if cell.is_best and is_worse:
                yield f"A worse mean is marked as the best: {cell}"
            elif all(
                result in winners
                and cell.is_best != is_winner(cell.method, result, winners[result])
                for result in candidates
            ):
                yield f"The mark differs from that in results.tex: {cell}"


def check_winners(winners: Winners) -> Iterator[str]:
    """The best mean has the mark, unless a search has optimised the column."""
    for result, marked in winners.items():
        if marked and not result.is_ranked:
            yield f"{sorted(marked)} is marked in {result}, which a search has optimised."
        if result.is_ranked and len(result.means) > 1 and not marked:
            yield f"The best mean is not marked in {result}."


def check_notes(tables: Sequence[Table], results: Sequence[Result]) -> Iterator[str]:
    """A main table for people counts the images, and explains a column without a best method."""
    for table, group in match_tables(tables, results):
        if table.caption is None:
            continue
        numbers = set(map(int, re.findall(r"\b\d+\b", table.caption)))
        for result, cells in match_columns(table, group).items():
            for cell in (cell for cell in cells if cell.n is None):
                n = len(result.counted[cell.method])
                if numbers.isdisjoint([n, len(result.keys) - n]):
                    yield f"The caption does not say that {cell.method} has {n} images."
            is_unmarked = len(cells) > 1 and not any(cell.is_best for cell in cells)
            if is_unmarked and not NO_BEST_NOTE.search(table.caption):
                yield f"No note says why nobody is the best in {result}."


def check_captions(
    tables: Sequence[Table], results: Sequence[Result], subset: str
) -> Iterator[str]:
    """A caption names the model, the target and the images, unless they differ between its rows."""
    setups_by_table = {id(x): [group[0].setup] for x, group in match_tables(tables, results)}
    for table in (table for table in tables if table.cells):
        setups = setups_by_table.get(id(table), list(group_by_setup(results)))
        patterns = {"the data set": FOLDER, "the subset": SUBSET_WORDS[subset]}
        if len({setup.weights for setup in setups}) == 1:
            patterns["the model"] = "build_network"
        if len({setup.target for setup in setups}) == 1:
            patterns["the target"] = TARGET_WORDS[setups[0].target]
        for subject, pattern in patterns.items():
            if not re.search(pattern, table.caption):
                yield f"The caption does not name {subject}: {table.caption[:120]}"
