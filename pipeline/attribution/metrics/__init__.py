"""Metrics, which score an order or a heatmap. The setting `metrics` lists those of a run.

A metric is a coroutine that may query the model through the image's game. It returns the columns of
the row: `measure` names the result and `value` holds it. A metric that evaluates an insertion or
deletion curve also returns the columns of that curve.

Shared modules:
    protocol: The `Metric` protocol that every metric implements.
    measures: What a metric declares about its values, such as their title and range.
    importance: The importance of each player or pixel according to an explanation.
    full_heatmaps: When a metric needs more than the stored copy of a heatmap.
    traits: Whether a metric has a curve, is over players, and applies to a method.
    localisation: The measures that compare a heatmap with boxes or a mask.
    quantus_objects: Calls a metric of Quantus for `function`.
    curves: Insertion and deletion curves and their AUC.
    direction: Whether more of a measure is better.
    replay_cache: Shares an expensive computation between the objectives of one image.

Each other module implements one metric. `regions` is the default.
"""

from .importance import compute_player_importance
from .measures import Measure
from .protocol import Metric

__all__ = ["Measure", "Metric", "compute_player_importance"]
