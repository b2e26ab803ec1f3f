"""Measure how many players are enough for the model to make its original decision.

The number for one image is the flip of its insertion curve: the count of visible players at which
the explained prediction first becomes the top-1 class. The class may lead with a low probability
there, so that probability is always stated too. If the blank image already gives the prediction, no
player explains it, and the image is counted separately.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np

from ...analysis.statistics.means import count_distinct
from ...core.storage.parts import to_float_array
from .columns import GridCell, GridColumn
from .scored_rows import RowGroup, ScoredRows


@dataclass(frozen=True, kw_only=True)
class Sufficiency:
    """The number of players that are enough for the decision, in the order of one method.

    Attributes:
        column: The steps until the flip of all methods that are compared with it.
        cell: The method. It needs the fewest players, and is a control only if all methods are.
        players_needed: Its median, which is NaN if the blank image gives every prediction.
        probability: The median probability of the prediction with the players that it needs.
        whole_probability: The median probability of the prediction for the whole images.
        n_players: The median number of players of an image.
        n: The number of images behind `players_needed`.
        n_blank: The number of further images, whose blank image gives the same prediction.
    """

    column: GridColumn
    cell: GridCell
    players_needed: float
    probability: float
    whole_probability: float
    n_players: int
    n: int
    n_blank: int


def compute_median_steps(flip_n: np.ndarray) -> float:
    """Return the median flip of the images that need any player for it, or NaN if none does."""
    return _compute_median(flip_n[flip_n > 0])


def inserts_in_order(group: RowGroup) -> bool:
    """Check whether a group's curves insert one player per step, in the order of its method."""
    metric = group.settings.metric
    return group.objective == "insertion" and metric.follows_order(group.measure, "insertion")


def select_needed_players(scored_rows: ScoredRows, flip_N: np.ndarray) -> np.ndarray:
    """Return the flip of each row that explains the prediction, and NaN for the other rows."""
    rows = scored_rows.stored_rows.rows
    is_other_N = np.abs(to_float_array(rows["target"]) - to_float_array(rows["prediction"])) > 0
    return np.where(is_other_N, np.nan, flip_N)


def measure_sufficiency(
    scored_rows: ScoredRows, column: GridColumn, readings: Mapping[str, np.ndarray]
) -> Sufficiency | None:
    """Summarise a column of steps until the flip, unless it cannot tell what the decision needs.

    `readings` are the columns that were read off the curves.
    """
    if not (column.cells and inserts_in_order(column.groups[0])):
        return None
    cell = min(
        column.cells.values(), key=lambda x: (x.is_control, x.mean, x.summary["evaluations"])
    )
    row_n = scored_rows.select_counted_rows(cell.groups)
    needed_n = select_needed_players(scored_rows, readings["flip"])[row_n]
    if np.isnan(needed_n).all():
        return None
    row_m, image_N = row_n[needed_n > 0], scored_rows.stored_rows.image_N
    return Sufficiency(
        column=column,
        cell=cell,
        players_needed=compute_median_steps(needed_n),
        probability=_compute_median(readings["flip_probability"][row_m]),
        whole_probability=_compute_median(readings["whole_probability"][row_m]),
        n_players=int(np.nanmedian(readings["n_players"][row_n])),
        n=count_distinct(image_N[row_m]),
        n_blank=count_distinct(image_N[row_n[needed_n == 0]]),
    )


def _compute_median(values: np.ndarray) -> float:
    return float(np.median(values)) if len(values) else math.nan
