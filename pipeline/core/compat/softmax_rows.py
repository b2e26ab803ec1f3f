"""Find the rows in which version 0.4 has read log-probabilities in place of the logits.

A run computes them again, because their fingerprints have changed. A baseline keeps them, and a
night pairs its rows without regard to fingerprints. Their metadata lacks the fact `gradients`, and
does not say whether the network ended in a softmax.
"""

from collections.abc import Iterable, Sequence

from ...studies.base.description import ResultDescription
from ..components import build_component
from .corrections import reads_logits

SOFTMAX_CAUSE = (
    "The network ends in a softmax. An earlier version has computed the baseline's rows of {} from "
    "the log-probabilities, whereas they now follow the logits, so they cannot be compared."
)


def list_methods_wrong_behind_softmax(
    results: Iterable[ResultDescription], plugins: Sequence[str]
) -> list[str]:
    """Name the methods whose stored rows are wrong if their network ends in a softmax."""
    return sorted({x.method.name for x in results if _is_wrong_behind_softmax(x, plugins)})


def _is_wrong_behind_softmax(result: ResultDescription, plugins: Sequence[str]) -> bool:
    if "gradients" in result.stored.read_model_facts():
        return False
    components = [result.metric.component]
    if not result.method.orders:  # A night does not compute the orders of another run again.
        components += [result.method.component, result.method.players, result.method.masking]
    return reads_logits(
        [build_component(x.settings, allowed=plugins) for x in components if x.settings]
    )
