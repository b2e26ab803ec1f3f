"""Decide how a metric reads a result that has players instead of a heatmap.

Up to version 0.3, a search was read by its ranks or scores, and the pointing game took a corner of
the first player. These are the released maps, which a night keeps if its baseline has used them.
"""

from collections.abc import Generator
from dataclasses import replace
from typing import Any

import numpy as np
import torch

from ...inference.game import Game, Objective, Query
from ..methods import Attribution
from ..methods.base import MethodTraits
from ..methods.gain_map import compute_gain_map, has_gains
from .curves import play_curve
from .protocol import MetricTraits


def reads_gain_map(metric: Any, method: Any) -> bool:
    """Check whether a metric gets the gain map of a method in place of its ranks or scores."""
    return has_gains(method) and MetricTraits(metric).depends_on_magnitudes


def differs_from_released_map(metric: Any, method: Any) -> bool:
    """Check whether a metric may score a method differently from version 0.3."""
    traits = MethodTraits(method)
    may_lack_heatmap = traits.may_lack_heatmap or not traits.has_pooled_heatmap
    return reads_gain_map(metric, method) or (MetricTraits(metric).reads_peak and may_lack_heatmap)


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
