"""The bounds of the quantities in rows. Confidence intervals are clipped to these bounds."""

import re

from .intervals import UNBOUNDED, Range

UNIT_RANGE_MEASURES = (
    *("pointing", "energy", "mask_pointing", "mask_energy", "mask_ap", "mask_iou", "mask_accuracy"),
    *("average_drop", "confidence_increase", "monotonicity", "mas", "sparseness"),
    *("pooled_mask_iou", "pooled_mask_accuracy"),
)
"""The measures that lie between 0 and 1, apart from AUCs of probabilities and of top-1 accuracy."""


def get_value_range(measure: str, quantity: str = "value") -> Range:
    """Return the lowest and the highest value that a quantity can have.

    Returns:
        (0, 1) for probabilities, fractions and their AUCs, and `UNBOUNDED` otherwise.
    """
    name = measure if quantity == "value" else quantity
    is_unit_auc = re.match("(auc|mean)_(probability|top1|accuracy)", name) is not None
    return (0.0, 1.0) if is_unit_auc or name in UNIT_RANGE_MEASURES else UNBOUNDED


def get_difference_range(within: Range) -> Range:
    """Return the bounds of a difference, such as (-1, 1) for two values from 0 to 1."""
    width = within[1] - within[0]
    return -width, width
