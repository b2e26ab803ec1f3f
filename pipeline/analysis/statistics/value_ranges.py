"""The bounds of the quantities in rows. Confidence intervals are clipped to these bounds."""

import re

from ...attribution.metrics.measures import UNIT_RANGE, Measures, find_measure
from .intervals import UNBOUNDED, Range


def get_value_range(
    measure: str, quantity: str = "value", own_measures: Measures | None = None
) -> Range:
    """Return the lowest and the highest value that a quantity can have.

    `own_measures` holds the declarations of a metric that is not built in.
    """
    name = measure if quantity == "value" else quantity
    is_unit_auc = re.match("(auc|mean)_(probability|top1|accuracy)", name) is not None
    return UNIT_RANGE if is_unit_auc else find_measure(name, own_measures).value_range or UNBOUNDED


def get_difference_range(within: Range) -> Range:
    """Return the bounds of a difference, such as (-1, 1) for two values from 0 to 1."""
    width = within[1] - within[0]
    return -width, width
