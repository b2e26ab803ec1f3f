"""Convert values of a set function to heights of the curve whose AUC a search maximises.

If a set's score is the log-odds of a probability, the curve shows that probability. Otherwise it
shows the score.
"""

from collections.abc import Iterable

import numpy as np

from .base import HasProbability, SetFunction, SetValues


def get_probability(set_function: SetFunction, point: SetValues) -> float | None:
    """Return the probability that the value of one set stands for.

    Args:
        set_function: The set function.
        point: The value of a single set.

    Returns:
        The probability whose log-odds are the set's score, or None if the score is not a log-odds
        value.
    """
    return set_function.chance(point) if isinstance(set_function, HasProbability) else None


def get_curve_slope(set_function: SetFunction, point: SetValues) -> float:
    """Return the derivative of the curve's height with respect to a set's score.

    Args:
        set_function: The set function.
        point: The value of a single set.

    Returns:
        p (1 - p) if the score is the log-odds of a probability p, and 1 otherwise.
    """
    probability = get_probability(set_function, point)
    return 1.0 if probability is None else probability * (1 - probability)


def get_curve_height(set_function: SetFunction, point: SetValues) -> float:
    """Return the height of the insertion or deletion curve at one set of picked players.

    Args:
        set_function: The set function.
        point: The value of a single set.

    Returns:
        The probability if the set's score is its log-odds, and the score itself otherwise.
    """
    probability = get_probability(set_function, point)
    return float(point.value_C[0]) if probability is None else probability


def get_curve_heights(set_function: SetFunction, path: Iterable[SetValues]) -> np.ndarray:
    """Return the height of the curve after each player of an order.

    Args:
        set_function: The set function.
        path: The value of each prefix of the order.

    Returns:
        One height for each prefix.
    """
    return np.array([get_curve_height(set_function, point) for point in path])


def predict_curve_rise(set_function: SetFunction, point: SetValues, increase: float) -> float:
    """Compute how much the curve would rise at one set if that set's score were larger.

    Args:
        set_function: The set function.
        point: The value of a single set.
        increase: The assumed increase of the score.

    Returns:
        The change of the curve's height.
    """
    probability = get_probability(set_function, point)
    if probability is None:
        return increase
    return float((point.value_C[0] + increase).sigmoid()) - probability


def compute_curve_drop(set_function: SetFunction, before: SetValues, after: SetValues) -> float:
    """Compute how far the curve falls from one set to another set.

    Args:
        set_function: The set function.
        before: The value of the first set.
        after: The value of the second set.

    Returns:
        The first height minus the second height. It is negative if the curve rises.
    """
    return get_curve_height(set_function, before) - get_curve_height(set_function, after)
