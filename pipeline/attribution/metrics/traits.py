"""Read what a table must know about a metric, with defaults for the metrics of plugins."""

from collections.abc import Sequence
from typing import Any

from ...errors import UsageError
from .full_heatmaps import needs_full_heatmap

MEASURES_OVER_PLAYERS = frozenset(
    ("sparseness", "entropy", "sanity", "max_sensitivity", "relative_stability")
) | frozenset(("mas", "monotonicity", "srg"))
"""The measures that we always compute over players, whereas other tools may use pixels."""


def has_curve(judge: Any) -> bool:
    """Check whether one attribution gets different values for insertion and deletion."""
    return getattr(judge, "has_curve", True)


def is_over_players(judge: Any) -> bool:
    """Check whether a metric declares that it scores the players, and not the pixels."""
    return not getattr(judge, "reads_pixels", True)


def is_measure_over_players(measure: str) -> bool:
    """Check whether a row's `measure` alone shows that its value is over players."""
    return measure in MEASURES_OVER_PLAYERS


def explain_inapplicable(
    judge: Any, name: str, method: Any, n_players: int, input_hw: Sequence[int]
) -> str | None:
    """Return why a metric cannot score the method with this name, or None if it can."""
    is_placeholder = getattr(method, "is_placeholder", False)
    is_finished = is_placeholder or getattr(method, "is_stored", False)
    if is_finished and getattr(judge, "explains_again", 0):
        return f"This metric explains the image again, but {name} has only stored results."
    if is_placeholder and needs_full_heatmap(judge, method, input_hw):
        return (
            f"This metric reads every pixel, but the other run has only small copies of the "
            f"heatmaps of {name}. Use a metric over patches, such as regions, or pass the full "
            "heatmaps as stored heatmaps."
        )
    try:
        if check_methods_fit := getattr(judge, "fits", None):
            check_methods_fit({name: method}, n_players)
    except UsageError as error:
        return str(error).removeprefix("judge: ")
    return None
