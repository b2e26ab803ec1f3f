"""Decide how a metric reads a result that has players instead of a heatmap.

Up to version 0.3, a search was read by its ranks or scores, and the pointing game took a corner of
the first player. These are the released maps, which a night keeps if its baseline has used them.
"""

from typing import Any

from ..methods.base import MethodTraits
from ..methods.gain_map import has_gains
from .protocol import MetricTraits


def reads_gain_map(judge: Any, method: Any) -> bool:
    """Check whether a metric gets the gain map of a method in place of its ranks or scores."""
    traits = MetricTraits(judge)
    declared = traits.reads_magnitudes
    return has_gains(method) and bool(traits.reads_pixels if declared is None else declared)


def differs_from_released_map(judge: Any, method: Any) -> bool:
    """Check whether a metric may give a method another value than it would on the released map."""
    traits = MethodTraits(method)
    may_lack_heatmap = traits.may_lack_heatmap or not traits.has_pooled_heatmap
    return reads_gain_map(judge, method) or (MetricTraits(judge).reads_peak and may_lack_heatmap)
