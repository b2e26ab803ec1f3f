"""Read the gain map of a search and the pairs of a stored row, for pictures and exports."""

from collections.abc import Callable, Mapping
from typing import Any

import numpy as np
from numpy.typing import ArrayLike

from ..attribution.methods.gain_map import has_gains, read_gain_map
from ..attribution.methods.interaction import convert_deletion_interactions
from ..attribution.methods.pairwise import Pairwise
from ..errors import UsageError

MIN_SHOWN_GAIN = 0.01
"""A picture that highlights players leaves those with a smaller value dark."""
MethodBuilder = Callable[[Any], Any]
"""Returns the method of a row, or raises UsageError if its class may not be imported."""


def find_gain_map(row: Mapping[str, Any], build_method: MethodBuilder) -> np.ndarray | None:
    """Return a stored search's importance of each player (N,), or None for other methods."""
    if row.get("own_value") is None:
        return None
    try:
        is_search = has_gains(build_method(row))
    except UsageError:
        is_search = row["scores"] is None
    return read_gain_map(row, row["objective"]) if is_search else None


def find_gaining_players(row: Mapping[str, Any], build_method: MethodBuilder) -> np.ndarray | None:
    """Return a stored search's gain map with the values below `MIN_SHOWN_GAIN` set to 0."""
    gain_map_N = find_gain_map(row, build_method)
    return None if gain_map_N is None else gain_map_N * (gain_map_N >= MIN_SHOWN_GAIN)


def read_pair_interactions(row: Mapping[str, Any], pairs: ArrayLike, method: Any) -> np.ndarray:
    """Convert a row's column `pairs` to the unit and sign that the interactions of steps have."""
    pairs_P = np.asarray(pairs, np.float64)
    if isinstance(method, Pairwise) and row["objective"] == "deletion":
        return convert_deletion_interactions(pairs_P, row["n_players"] - 1)
    return pairs_P
