"""Pair the rows of two runs that have the same image, game, method and objective.

Rows are never merged. If a run has several candidates for a pair, the error names the column that
distinguishes them. Rows without a partner are counted.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...analysis.statistics.stored_rows import StoredRows
from ...core.components import suggest_names
from ...core.storage import RunDir
from ...core.storage.parts import find_distinct_rows, mark_value
from ...core.system.counts import format_count, format_subject, join_words
from ...data.content import (
    have_different_inputs,
    keep_data_inputs,
)
from ...data.description import join_examples
from ...errors import UsageError
from ...studies.base.description import describe_results
from ...studies.base.differences import (
    INCIDENTAL_FIELDS,
    Difference,
    find_differences,
    format_differences,
)
from ..analysis.row_settings import read_row_settings
from ..rows import hide_sampled_curves, restore_method_orders

GAME_COLUMNS = (
    *("dataset", "model", "weights", "players", "masking", "curve_masking", "judge"),
    *("order_model", "order_weights", "n_players"),
)
"""The columns that define a game. Precision, actors and library versions may differ."""
COLUMNS_BY_ACROSS_OPTION = {
    "model": ("model", "weights"),
    "masking": ("masking",),
    "curve_masking": ("curve_masking",),
    "order_model": ("order_model", "order_weights"),
    "method": ("method",),
}
"""The values of the setting `across`, and the columns in which each value lets the runs differ."""
FREE_FIELDS = (*INCIDENTAL_FIELDS, "input.given_preprocessing", "model.precision", "model.ranking")
"""The fields of a description in which paired rows may differ without a warning."""
FIELDS_BY_ACROSS_OPTION = {
    "model": ("model.loader", "model.name", "model.options", "model.weights"),
    "masking": ("method.masking",),
    "curve_masking": ("metric.masking",),
    "order_model": ("method.orders",),
    "method": ("method.component", "method.orders.fingerprints"),
}
"""The further such fields, for each value of the setting `across`."""
SCORING_FIELDS = ("quantity.target", "quantity.answer", "metric.")
"""The fields that define a row's value, as opposed to those that a comparison puts to the test."""
IMAGE_COLUMNS = ("shard", "key")
METHOD_COLUMNS = ("method", "objective")
REQUIRED_COLUMNS = (
    *(*IMAGE_COLUMNS, *GAME_COLUMNS, *METHOD_COLUMNS),
    *("fingerprint", "content", "label", "prediction", "target", "order"),
    *("fraction", "auc_probability", "auc_top1", "flip", "measure", "value", "status", "stride"),
    *("counts", "method_order"),
)

RowFilter = Mapping[str, str | int | Sequence[str | int]]
"""The value, or the list of values, that some columns must have."""


class RowType(NamedTuple):
    """What the rows of all images under one method, metric and objective have in common."""

    method: str
    objective: str
    fingerprint: str


@dataclass(frozen=True, kw_only=True)
class RunRows:
    """The rows that one run contributes to a comparison.

    Attributes:
        rows: The selected rows that were computed successfully. Their strings are
            dictionary-encoded, and `has_curve` stands for their `fraction`.
        n_failed: The number of selected rows that failed.
        methods: The method and objective of all selected rows, including those that failed.
    """

    run: RunDir
    rows: pa.Table
    n_failed: int
    methods: Collection[RowType] = ()


@dataclass(frozen=True, kw_only=True)
class MatchedRows:
    """The P pairs of rows of two runs, sorted by game, method, objective and image.

    Attributes:
        sides: The rows of the `out` run and of the `against` run.
        indices_P: The index of each pair's row in the first side.
        against_indices_P: The index of each pair's row in the second side.
        unmatched: For each side, the number of rows without a partner, by their description.
        n_changed_pairs: The number of pairs that were dropped because the bytes of their image or
            their label differ between the runs.
        free_fields: The fields of their descriptions in which the sides are meant to differ.
        plugins: The packages whose classes the descriptions may build.
    """

    sides: tuple[RunRows, RunRows]
    indices_P: np.ndarray
    against_indices_P: np.ndarray
    unmatched: tuple[Counter[str], Counter[str]]
    n_changed_pairs: int
    free_fields: Collection[str] = FREE_FIELDS
    plugins: Sequence[str] = ()

    def format_notes(self, names: tuple[str, str]) -> list[str]:
        """Return a line for each kind of omitted rows, and for each difference between the runs."""
        notes = []
        for side, name, unmatched in zip(self.sides, names, self.unmatched, strict=True):
            if unmatched:
                counts = ", ".join(f"{kind} ({count})" for kind, count in sorted(unmatched.items()))
                subject = format_subject(unmatched.total(), "rows", "have")
                notes.append(f"{name}: {subject} no match in the other run: {counts}.")
            if side.n_failed:
                rows = format_count(side.n_failed, "rows")
                verb = "is" if side.n_failed == 1 else "are"
                notes.append(f"{name}: {rows} failed and {verb} not compared.")
        if self.n_changed_pairs:
            notes.append(
                f"{self.n_changed_pairs} pairs of rows are not compared, because their image or "
                "label has changed."
            )
        return [*notes, *self._describe_differences(names)]

    def check_values_are_comparable(self, setting: str, names: tuple[str, str]) -> None:
        """Refuse a threshold on the difference of values that are not scored in the same way."""
        for _, difference in self._iter_differences():
            has_moved = difference.setting.endswith(".folder")
            if difference.field.startswith(SCORING_FIELDS) and not has_moved:
                clause = format_differences([difference], *(f"in {name}" for name in names))
                raise UsageError(
                    f"{setting}: The values of the two runs are not comparable, because {clause}. "
                    "Repeat one run with the settings of the other, or remove this threshold."
                )

    def _describe_differences(self, names: tuple[str, str]) -> list[str]:
        """Warn of each setting in which paired rows differ although the user has not said so."""
        methods_by_clause: dict[str, set[str]] = defaultdict(set)
        for method, difference in self._iter_differences():
            clause = format_differences([difference], *(f"in {name}" for name in names))
            methods_by_clause[clause].add(method)
        paired = self.sides[0].rows.select(["method"]).take(self.indices_P)
        all_methods = {method for (method,) in find_distinct_rows(paired, ["method"])[0]}
        notes = []
        for clause, methods in methods_by_clause.items():
            rows = "rows" if methods == all_methods else f"rows of {join_words(sorted(methods))}"
            notes.append(f"warning: The compared {rows} measure different things: {clause}.")
        return notes

    def _iter_differences(self) -> Iterator[tuple[str, Difference]]:
        """Yield each method with each setting in which its paired rows are not meant to differ."""
        indices = self.indices_P, self.against_indices_P
        pairs, _ = find_distinct_pairs(self.sides, indices, ["method", "fingerprint"])
        first, second = (
            describe_results(
                side.run.read_stored_settings(), self.plugins, [pair[number][1] for pair in pairs]
            )
            for number, side in enumerate(self.sides)
        )
        for (method, own), (_, other) in pairs:
            if own != other and first[own].stored.dataset and second[other].stored.dataset:
                for difference in find_differences(first[own], second[other], self.free_fields):
                    yield method, difference

    def count_left_out(self) -> dict[RowType, int]:
        """Count the successful rows of `against` without a pair, for each type of its rows."""
        against = self.sides[1]
        rows = against.rows.select(RowType._fields)
        counts = _count_methods(rows) - _count_methods(rows.take(self.against_indices_P))
        return {method: counts[method] for method in sorted(against.methods)}

    def select(self, is_kept_P: np.ndarray) -> MatchedRows:
        """Keep the marked pairs."""
        indices_P, against_P = self.indices_P[is_kept_P], self.against_indices_P[is_kept_P]
        return replace(self, indices_P=indices_P, against_indices_P=against_P)


def find_distinct_pairs(
    sides: Sequence[RunRows], indices: Sequence[np.ndarray], columns: Sequence[str]
) -> tuple[list[tuple[tuple[Any, ...], tuple[Any, ...]]], np.ndarray]:
    """Do the same as `find_distinct_rows` for the values that pairs have on their two sides."""
    (first, first_P), (second, second_P) = (
        find_distinct_rows(side.rows.select(columns).take(indices_P), columns)
        for side, indices_P in zip(sides, indices, strict=True)
    )
    codes = pa.table({"first": first_P, "second": second_P})
    distinct, pair_P = find_distinct_rows(codes, codes.column_names)
    return [(first[i], second[j]) for i, j in distinct], pair_P


def match_rows(
    run: RunDir,
    against_run: RunDir,
    *,
    across: Sequence[str] = (),
    where: tuple[RowFilter, RowFilter] = ({}, {}),
    plugins: Sequence[str] = (),
) -> MatchedRows:
    """Pair the successful rows of a run and of a reference run, which may be the same directory.

    `across` lists the keys of `COLUMNS_BY_ACROSS_OPTION` in which paired rows may differ. `where`
    holds a filter for each run, as `filter_rows` takes it.

    Raises:
        UsageError: If `across` or a filter is invalid, if a run has two candidates for one pair,
            or if there are no pairs.
    """
    key_columns = _select_key_columns(across)
    runs, options = (run, against_run), ("where", "against_where")
    tables = [
        filter_rows(
            StoredRows.read(source, REQUIRED_COLUMNS, _drop_curves).rows,
            wanted,
            f"{option} of {source.out}",
        )
        for source, wanted, option in zip(runs, where, options, strict=True)
    ]
    side, against_side = sides = tuple(
        map(_keep_successful_rows, runs, _label_metrics(runs, tables), strict=True)
    )
    codes = _number_keys(sides, key_columns)
    for arguments in zip(sides, codes, options, strict=True):
        _check_single_candidates(*arguments)
    _, indices_P, against_indices_P = np.intersect1d(
        codes[0], codes[1], assume_unique=True, return_indices=True
    )
    if not len(indices_P):
        raise UsageError(
            f"The runs {run.out} and {against_run.out} have no row in common: "
            f"{_explain_mismatch(side, against_side, key_columns)}"
        )
    contents, content_P = find_distinct_pairs(sides, (indices_P, against_indices_P), ["content"])
    # A row without a content hash counts as unchanged.
    is_changed = [have_different_inputs(keep_data_inputs(a or ""), b) for (a,), (b,) in contents]
    changed_P = np.array(is_changed)[content_P]
    if changed_P.all():
        raise UsageError(
            f"The runs {run.out} and {against_run.out} have the same keys, but the bytes or the "
            "labels of all images differ, or else their mosaic partners or donors. Evaluate both "
            "runs on the same copy and split of the dataset."
        )
    return MatchedRows(
        sides=(side, against_side),
        indices_P=indices_P[~changed_P],
        against_indices_P=against_indices_P[~changed_P],
        unmatched=(
            _count_unmatched(side, indices_P, against_side, key_columns),
            _count_unmatched(against_side, against_indices_P, side, key_columns),
        ),
        n_changed_pairs=int(changed_P.sum()),
        free_fields=[*FREE_FIELDS, *(x for name in across for x in FIELDS_BY_ACROSS_OPTION[name])],
        plugins=plugins,
    )


def filter_rows(rows: pa.Table, where: RowFilter, option: str) -> pa.Table:
    """Keep the rows with the requested values. `option` starts the message of a `UsageError`."""
    for column, value in where.items():
        if column not in rows.column_names:
            useful_columns = (*GAME_COLUMNS, *METHOD_COLUMNS, "fingerprint")
            available = ", ".join(name for name in useful_columns if name in rows.column_names)
            raise UsageError(f"{option}: There is no column {column}. Use one of {available}.")
        values = value if isinstance(value, list | tuple) else [value]
        column_type = rows.schema.field(column).type
        if pa.types.is_dictionary(column_type):
            column_type = column_type.value_type
        try:
            value_set = pa.array(values, column_type)
        except pa.ArrowException, TypeError, ValueError:
            raise UsageError(
                f"{option}: {column}={value} has the wrong type. Give a value of type "
                f"{column_type}."
            ) from None
        is_kept_R = np.asarray(pc.is_in(rows[column], value_set=value_set))
        if not is_kept_R.any():
            existing = sorted(set(map(str, pc.unique(rows[column]).to_pylist())))
            raise UsageError(
                f"{option}: No row has {column}={value}. Use an existing value "
                f"({join_examples(existing)})."
            )
        rows = rows if is_kept_R.all() else rows.filter(is_kept_R)
    return rows


def _count_methods(rows: pa.Table) -> Counter[RowType]:
    return Counter({RowType(*x): n for x, n in _count_distinct(rows, RowType._fields).items()})


def _count_distinct(rows: pa.Table, columns: Sequence[str]) -> dict[tuple[Any, ...], int]:
    distinct, index_R = find_distinct_rows(rows, columns)
    return dict(zip(distinct, np.bincount(index_R).tolist(), strict=True))


def _list_values(side: RunRows, column: str) -> set[Any]:
    return {value for (value,) in find_distinct_rows(side.rows, [column])[0]}


def _drop_curves(rows: pa.Table) -> pa.Table:
    rows = restore_method_orders(hide_sampled_curves(rows))
    return rows.append_column("has_curve", rows["fraction"].is_valid()).drop_columns("fraction")


def _select_key_columns(across: Sequence[str]) -> list[str]:
    """Return the columns that must be equal in paired rows, after validating `across`."""
    unknown = [option for option in across if option not in COLUMNS_BY_ACROSS_OPTION]
    if unknown:
        suggestion = suggest_names(unknown[0], list(COLUMNS_BY_ACROSS_OPTION))
        raise UsageError(f"across={unknown}: Runs cannot be compared across this. {suggestion}")
    free_columns = {column for option in across for column in COLUMNS_BY_ACROSS_OPTION[option]}
    all_columns = (*IMAGE_COLUMNS, *GAME_COLUMNS, *METHOD_COLUMNS)
    return [column for column in all_columns if column not in free_columns]


def _number_keys(sides: Sequence[RunRows], key_columns: Sequence[str]) -> list[np.ndarray]:
    """Number the rows of both runs alike, by game, method and objective, and then by image."""
    codes = [np.zeros(len(side.rows), np.int64) for side in sides]
    for columns in (key_columns[len(IMAGE_COLUMNS) :], IMAGE_COLUMNS):
        found = [find_distinct_rows(side.rows, columns) for side in sides]
        keys = sorted({x for distinct, _ in found for x in distinct}, key=lambda x: [*map(str, x)])
        ranks = {key: rank for rank, key in enumerate(keys)}
        for code_R, (distinct, index_R) in zip(codes, found, strict=True):
            code_R *= len(keys)
            code_R += np.array([ranks[key] for key in distinct], np.int64)[index_R]
    return codes


def _label_metrics(runs: Sequence[RunDir], tables: Sequence[pa.Table]) -> Sequence[pa.Table]:
    """Let the columns `judge` and `measure` of both runs stand for the metric, not for its name.

    If only the runs differ in a metric's settings, the stored names still pair their rows, so that
    a folder of masks may have moved.
    """
    found = [find_distinct_rows(rows, ["fingerprint", "judge", "measure"]) for rows in tables]
    sides = [{fingerprint: judge for fingerprint, judge, _ in distinct} for distinct, _ in found]
    stored_settings = [stored for run in runs for stored in run.read_stored_settings()]
    stored = sides[0] | sides[1]
    settings = read_row_settings(stored_settings, stored)
    metrics = {fingerprint: own.metric for fingerprint, own in settings.items()}

    def is_ambiguous(judges: Mapping[str, str | None]) -> bool:
        pairs = {(judge, metrics[fingerprint].label) for fingerprint, judge in judges.items()}
        return len(pairs) > len(set(judges.values()))

    are_drawn_alike = len({metric.shares_sample for metric in metrics.values()}) == 1
    if are_drawn_alike and is_ambiguous(stored) and not any(map(is_ambiguous, sides)):
        return tables
    labelled = []
    for rows, (distinct, index_R) in zip(tables, found, strict=True):
        columns = {
            "judge": [metrics[name].label or judge for name, judge, _ in distinct],
            "measure": [metrics[name].function_measure or measure for name, _, measure in distinct],
        }
        for name, values in columns.items():
            column = pa.array(values, pa.string()).dictionary_encode().take(index_R)
            rows = rows.set_column(rows.column_names.index(name), name, column)
        labelled.append(rows)
    return labelled


def _keep_successful_rows(run: RunDir, rows: pa.Table) -> RunRows:
    is_ok_R = mark_value(rows["status"], "ok")
    return RunRows(
        run=run,
        rows=rows if is_ok_R.all() else rows.filter(is_ok_R),
        n_failed=int((~is_ok_R).sum()),
        methods=set(_count_methods(rows)),
    )


def _check_single_candidates(side: RunRows, code_R: np.ndarray, option: str) -> None:
    """Raise UsageError if two rows of a run, which have two fingerprints, share their number."""
    sorted_R = np.sort(code_R)
    if len(repeated := sorted_R[1:][np.diff(sorted_R) == 0]):
        indices = np.flatnonzero(code_R == repeated[0])[:2].tolist()
        raise UsageError(_format_ambiguity(side.run, side.rows, indices, option))


def _format_ambiguity(run: RunDir, rows: pa.Table, indices: list[int], option: str) -> str:
    """Describe how two rows with the same match key differ, and how to select one of them."""
    columns = [*METHOD_COLUMNS, *GAME_COLUMNS, "fingerprint"]
    first, second = rows.select(columns).take(pa.array(indices)).to_pylist()
    column = next(column for column in columns if first[column] != second[column])
    values = sorted([str(first[column]), str(second[column])])
    short_values = [value[:8] for value in values] if column == "fingerprint" else values
    return (
        f"The run {run.out} has {first['method']} with two settings for the same images: {column} "
        f"is {' and '.join(short_values)}. Choose one with +{option}.{column}={values[0]}."
    )


def _count_unmatched(
    side: RunRows, paired_P: np.ndarray, other_side: RunRows, key_columns: Sequence[str]
) -> Counter[str]:
    """Count the rows without a partner, by method and by game settings that the other run lacks."""
    counts: Counter[str] = Counter()
    if len(paired_P) == len(side.rows):
        return counts
    other_values = {x: _list_values(other_side, x) for x in key_columns if x in GAME_COLUMNS}
    columns = ["method", *other_values]
    rows = side.rows.select(columns).take(np.delete(np.arange(len(side.rows)), paired_P))
    for (method, *values), n_rows in _count_distinct(rows, columns).items():
        differences = [
            f"{column} {value}"
            for column, value in zip(other_values, values, strict=True)
            if value not in other_values[column]
        ]
        counts[f"{method} with {', '.join(differences)}" if differences else method] += n_rows
    return counts


def _explain_mismatch(side: RunRows, against_side: RunRows, key_columns: Sequence[str]) -> str:
    """Return text that names the columns in which two runs share no value, and a fix.

    If there is no such column, the text states that no image has a matching row in both runs.
    """
    differences = []
    options = []
    for column in key_columns:
        values, against_values = _list_values(side, column), _list_values(against_side, column)
        if not values or not against_values or values & against_values:
            continue
        listed = join_examples(sorted(map(str, values)))
        against_listed = join_examples(sorted(map(str, against_values)))
        differences.append(f"{column} is {listed} and {against_listed}")
        options += [name for name, columns in COLUMNS_BY_ACROSS_OPTION.items() if column in columns]
    cause = "; ".join(differences) or (
        "no image has a successful row with the same method and settings in both runs"
    )
    if options:
        return f"{cause}. Add across=[{','.join(dict.fromkeys(options))}] to compare them anyway."
    return f"{cause}. Evaluate both runs on the same images with the same settings."
