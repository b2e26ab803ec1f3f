"""Decide how a metric reads a result that has players instead of a heatmap."""

from collections.abc import Generator
from dataclasses import replace
from typing import Any

import numpy as np
import torch

from ...inference.game import Game, Objective, Query
from ..methods import Attribution
from ..methods.gain_map import compute_gain_map, has_gains
from .curves import play_curve
from .protocol import MetricTraits


def reads_gain_map(metric: Any, method: Any) -> bool:
    """Check whether a metric gets the gain map of a method in place of its ranks or scores."""
    return has_gains(method) and MetricTraits(metric).depends_on_magnitudes


def add_gain_map(
    attribution: Attribution, objective: Objective, game: Game
) -> Generator[Query, Any, Attribution]:
    """Return a search's result with the gain map of its curve as `scores_N`."""
    order = attribution.order
    curve = yield from play_curve(order, game.n_players, objective, game.ends, attribution.path)
    change_S = np.diff(curve.value_C.double().numpy())[: len(order)]
    gain_S = change_S if objective == "insertion" else -change_S
    gain_map_N = compute_gain_map(order, gain_S, objective, game.n_players)
    return replace(attribution, scores_N=torch.from_numpy(gain_map_N), has_gain_map=True)
