"""Convert the results of `banzhaf_pairs` to the format of the package shapiq."""

from __future__ import annotations  # `inspect.signature` would evaluate the name from shapiq.

from collections.abc import Mapping
from itertools import combinations
from typing import TYPE_CHECKING, Any, Literal

import numpy as np
from scipy.spatial.distance import squareform

from ..attribution.methods import Attribution
from ..attribution.methods.pairs.details import PairDetails
from ..errors import UsageError
from .results import Explained

if TYPE_CHECKING:
    from shapiq import InteractionValues

NEEDED_COLUMNS = ("scores", "pairs", "details", "evaluations")


def to_shapiq(
    result: Explained | Attribution | Mapping[str, Any], *, index: Literal["BII", "FBII"] = "BII"
) -> InteractionValues:
    """Convert one image's result of `banzhaf_pairs` to shapiq's `InteractionValues`.

    It holds the fitted interactions of all pairs, whether they are confirmed or not.

    Args:
        result: The result of `explain` for one image, one of its `attributions`, or a row of a run
            as a dictionary or a pandas series.
        index: `"BII"` gives each player its Banzhaf value, and the baseline is the mean value of a
            coalition. `"FBII"`, the faithful Banzhaf index, has the same pairs, and its terms add
            up to the fitted value of the whole image. Use it for force and waterfall plots.

    Returns:
        The values of the orders 0 to 2, in log-odds.

    Raises:
        UsageError: If the result is not that of `banzhaf_pairs` for one image, or if shapiq is not
            installed.

    Example:
        >>> result = explain("resnet18", "cat.jpg", method="banzhaf_pairs", grid=4)
        >>> to_shapiq(result).plot_network()
    """
    if index not in ("BII", "FBII"):
        raise UsageError(f"index={index!r}: Use 'BII' or 'FBII'.")
    scores, pairs, stored_details, evaluations = _read_columns(result)
    details = PairDetails.parse(stored_details)
    if details is None:
        raise UsageError(
            "result: It has no Banzhaf interactions. Pass a successful result of the method "
            "banzhaf_pairs."
        )
    try:
        from shapiq import InteractionValues
    except ImportError:
        raise UsageError(
            "to_shapiq: shapiq is not installed. Run `pip install 'pixel-quorum[shapiq]'`."
        ) from None

    value_N, interaction_P = np.asarray(scores, np.float64), np.asarray(pairs, np.float64)
    baseline = details.mean_value
    if index == "FBII":
        baseline += float(interaction_P.sum() / 4 - value_N.sum() / 2)
        value_N = value_N - squareform(interaction_P).sum(1) / 2
    groups = [group for size in range(3) for group in combinations(range(len(value_N)), size)]
    return InteractionValues(
        values=np.concatenate([[baseline], value_N, interaction_P]),
        interaction_lookup={group: position for position, group in enumerate(groups)},
        index=index,
        n_players=len(value_N),
        min_order=0,
        max_order=2,
        baseline_value=baseline,
        estimated=not details.exact,
        estimation_budget=int(evaluations),
    )


def _read_columns(result: Any) -> tuple[Any, ...]:
    """Return the `NEEDED_COLUMNS` of a row, or the same values of a result in memory."""
    if isinstance(result, Explained):
        if len(result.attributions) != 1:
            raise UsageError(
                f"result: It explains {len(result.attributions)} images. Pass one of them, such as "
                "result.attributions[0]['insertion']."
            )
        result = result.attributions[0][result.objective]
    if isinstance(result, Attribution):
        return result.scores_N, result.pairs, result.details, result.evaluations
    is_row = hasattr(result, "keys") and not hasattr(result, "columns")
    if not is_row or not all(name in result for name in NEEDED_COLUMNS):
        raise UsageError(
            f"result: This {type(result).__name__} is not a row with the columns "
            f"{', '.join(NEEDED_COLUMNS)}. Pass one such row, as in rows.to_pylist()[0], or the "
            "result of explain."
        )
    return tuple(result[name] for name in NEEDED_COLUMNS)
