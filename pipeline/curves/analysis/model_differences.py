"""Compare the models or checkpoints of a sweep on the images that all of them predict alike.

A more confident model has higher curves for every order, so the AUCs themselves are not compared.
The quantities here are a method's lead over a random order, the players that it needs to restore
the prediction, the players that it saves as a group, and the shares of the variance that single
players and pairs explain.
"""

import logging
import math
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np

from ...analysis.statistics.intervals import Estimate, has_too_few_samples
from ...analysis.statistics.score_array import ScoreArray
from ...analysis.statistics.trimmed_means import linearise_trimmed_mean
from ...attribution.methods.random import Random
from ...core.storage.parts import to_float_array
from ...errors import UsageError
from ...runtime.sweep.definition import get_group_name
from ..class_orders import map_classes
from .cells import Cell
from .columns import GridColumn
from .sufficiency import inserts_in_order

MIN_COVERAGE = 0.95
"""A cell with a smaller share of the fullest cell's images would cost the others their images."""
SETUP_LABELS = ("dataset", "players", "masking", "curve_masking", "judge")


@dataclass(frozen=True, kw_only=True)
class ModelDifference:
    """One quantity of one method on `n` images.

    Attributes:
        quantity: `lead`, `needed`, `<objective>_saving`, or a share of the variance.
        reference: Its value for the first model.
        differences: Each other model's value minus `reference`, by the name of its cell.
    """

    quantity: str
    method: str
    reference: float
    differences: Mapping[str, Estimate]
    n: int


@dataclass(frozen=True, kw_only=True)
class ModelComparison:
    """The cells of a sweep that differ only in their model.

    Attributes:
        cells: The names of the compared cells. The first is the reference.
        fingerprints: The rows of these cells, which are those of their first metric.
        left_out: The names of the cells that lack too many images.
        n_images: The number of images that all compared cells have.
        n_alike: The number of those with the same prediction and target in all cells. Classes
            are compared by their names if the models have names.
    """

    cells: Sequence[str]
    fingerprints: frozenset[str]
    left_out: Sequence[str]
    n_images: int
    n_alike: int
    differences: Sequence[ModelDifference]


_Measurements = dict[tuple[str, str], np.ndarray]
"""The values of one cell on all images of the run, by quantity and method, with NaN for gaps."""


def compare_models(
    cells: Sequence[Cell],
    needed_N: np.ndarray,
    saved_N: np.ndarray,
    variance_shares: Mapping[str, np.ndarray],
    confidence: float,
) -> list[ModelComparison]:
    """Compare each set of cells whose classifiers differ, and whose other settings do not."""
    cells_by_setup: dict[tuple[Hashable, ...], list[Cell]] = {}
    for cell in cells:
        others = [item for item in cell.options.items() if get_group_name(item[0]) != "model"]
        if len(others) < len(cell.options) and np.isfinite(_read_column(cell, "prediction")).any():
            labels = map(cell.groups[0].key.get, SETUP_LABELS)
            cells_by_setup.setdefault((frozenset(others), *labels), []).append(cell)
    setups = [setup for setup in cells_by_setup.values() if len(setup) > 1]
    needed_N = np.where(needed_N > 0, needed_N, np.nan)  # No player explains a blank image.
    measured = {
        cell.name: _measure_quantities(cell, needed_N, saved_N, variance_shares)
        for setup in setups
        for cell in setup
    }
    comparisons = []
    for setup in setups:
        try:
            comparisons.append(_compare_setup(setup, measured, confidence))
        except UsageError as error:  # The other results need no data set.
            logging.getLogger(__name__).warning("The comparison of models is left out. %s", error)
    return comparisons


def _compare_setup(
    all_cells: Sequence[Cell], measured: Mapping[str, _Measurements], confidence: float
) -> ModelComparison:
    """Subtract the first cell's quantities from those of the other cells."""
    sizes = {cell.name: np.isfinite(_read_column(cell, "prediction")).sum() for cell in all_cells}
    left_out = [name for name, size in sizes.items() if size < MIN_COVERAGE * max(sizes.values())]
    cells = [cell for cell in all_cells if cell.name not in left_out]
    prediction_CI, target_CI = np.stack([_read_classes(cell, cells[0]) for cell in cells], 1)
    is_alike_I = ((prediction_CI == prediction_CI[0]) & (target_CI == target_CI[0])).all(0)
    cluster_I = np.nan_to_num(_spread_rows(cells[0], cells[0].builder.rows.cluster_N)).astype(int)
    names = [cell.name for cell in cells]
    differences = []
    for quantity, method in measured[names[0]]:
        values = {
            x: measured[x][quantity, method] for x in names if (quantity, method) in measured[x]
        }
        scores = ScoreArray.from_values(values, cluster_I).keep_images(is_alike_I)
        scores = scores.keep_common_images()
        if len(values) < 2 or not len(scores.image_n):
            continue
        if quantity.endswith("_saving"):
            scores = replace(
                scores, value_Rn=np.stack([*map(linearise_trimmed_mean, scores.value_Rn)])
            )
        estimates = {
            name: _hide_unsound_interval(
                scores.contrast(name, names[0], confidence=confidence), confidence
            )
            for name in scores.labels[1:]
        }
        differences.append(
            ModelDifference(
                quantity=quantity,
                method=method,
                reference=scores.means[names[0]],
                differences=estimates,
                n=len(scores.image_n),
            )
        )
    return ModelComparison(
        cells=names,
        fingerprints=frozenset().union(*(cell.fingerprints for cell in cells)),
        left_out=left_out,
        n_images=int(np.isfinite(prediction_CI).all(0).sum()),
        n_alike=int(is_alike_I.sum()),
        differences=differences,
    )


def _hide_unsound_interval(estimate: Estimate, confidence: float) -> Estimate:
    is_unsound = has_too_few_samples(estimate, confidence)
    return replace(estimate, low=math.nan, high=math.nan) if is_unsound else estimate


def _measure_quantities(
    cell: Cell, needed_N: np.ndarray, saved_N: np.ndarray, variance_shares: Mapping[str, np.ndarray]
) -> _Measurements:
    """Return each method's lead over a random order, and the quantities that rows hold."""
    leads: dict[str, list[np.ndarray]] = {}
    measurements: _Measurements = {}
    for objective in dict.fromkeys(group.objective for group in cell.groups):
        groups = [group for group in cell.groups if group.objective == objective]
        if not (column := cell.select_column(objective if groups[0].has_curve else None)):
            continue
        values = _spread_methods(cell, column, cell.builder.rows.value_N)
        randoms = [
            x for x in column.scored_cells if isinstance(x.groups[0].settings.method, Random)
        ]
        controls = [values.pop(control.label) for control in randoms]
        for method, value_I in values.items() if controls and column.sign else ():
            leads.setdefault(method, []).append(column.sign * (value_I - np.mean(controls, 0)))
        quantities = {"needed": needed_N} if inserts_in_order(groups[0]) else {}
        for quantity, value_N in (
            quantities | {f"{objective}_saving": saved_N, **variance_shares}
        ).items():
            values = _spread_methods(cell, column, value_N)
            measurements |= {(quantity, method): value_I for method, value_I in values.items()}
    measurements |= {("lead", method): np.mean(own, 0) for method, own in leads.items()}
    order = ["lead", "needed", "deletion_saving", "insertion_saving", *variance_shares]
    return dict(sorted(measurements.items(), key=lambda entry: order.index(entry[0][0])))


def _spread_methods(cell: Cell, column: GridColumn, value_N: np.ndarray) -> dict[str, np.ndarray]:
    """Return the value on each image of the run, for each method that has any."""
    scores = cell.builder.arrange(column.scored_cells, value_N).drop_empty_results()
    return {column.cells[x].label: _spread(cell, scores.image_n, scores[x]) for x in scores.labels}


def _read_classes(cell: Cell, reference: Cell) -> np.ndarray:
    """Return a cell's predictions and targets (2, I), as the reference's model numbers them."""
    stored = cell.groups[0].settings.stored, reference.groups[0].settings.stored
    mapping = map_classes(*stored, cell.builder.rows.plugins)
    columns = (_read_column(cell, column).tolist() for column in ("prediction", "target"))
    return np.array([[mapping.get(index, index) for index in column] for column in columns], float)


def _read_column(cell: Cell, column: str) -> np.ndarray:
    """Return a column in which a cell's rows of one image agree, for each image of the run."""
    return _spread_rows(cell, to_float_array(cell.builder.rows.stored_rows.rows[column]))


def _spread_rows(cell: Cell, value_N: np.ndarray) -> np.ndarray:
    row_n = cell.builder.rows.select_counted_rows(cell.groups)
    return _spread(cell, cell.builder.rows.stored_rows.image_N[row_n], value_N[row_n])


def _spread(cell: Cell, image_n: np.ndarray, value_n: np.ndarray) -> np.ndarray:
    value_I = np.full(cell.builder.rows.stored_rows.image_N.max() + 1, np.nan)
    value_I[image_n] = value_n
    return value_I
