"""Notice a classifier whose probabilities have collapsed towards chance.

The default tests of the methods ignore the scale of the logits, and the accuracy does too.
"""

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ..analysis.statistics.units import ImageName, Units, list_image_names
from ..attribution.metrics.direction import ESTIMATE_PREFIX
from ..core.storage import RunDir
from ..core.storage.parts import to_float_array
from .verdicts import Quantity

CONFIDENCE = "lost_confidence"
TOLERANCE = 0.67
"""The share of the lead over chance that may be lost. Label smoothing can cost half."""
MIN_LEAD = 0.1
"""A baseline with a smaller mean lead has no confidence to lose."""
FINGERPRINT_COLUMNS = ("fingerprint", "against_fingerprint")


def check_confidence(
    drift: pa.Table, runs: tuple[RunDir, RunDir], n_classes: int, units: Units
) -> list[Quantity]:
    """Return the lost share of the confidence, if deletion curves of the predictions show it."""
    has_curve = pc.or_kleene(
        drift["auc_difference"].is_valid(), pc.starts_with(drift["measure"], ESTIMATE_PREFIX)
    )
    first = pc.index(pc.and_(has_curve, pc.equal(drift["objective"], "deletion")), True).as_py()
    if first < 0:
        return []
    fingerprints = [drift[column][first].as_py() for column in FINGERPRINT_COLUMNS]
    paired = drift.select(["shard", "key", "correct", "against_correct"]).filter(
        pc.equal(drift["fingerprint"], fingerprints[0])
    )
    sides = list(map(_read_probabilities, runs, fingerprints, strict=True))
    images = sorted(set(list_image_names(paired)).intersection(*sides))
    now_n, before_n = (np.array([side[image] for image in images]) for side in sides)
    lead_n = before_n - 1 / max(2, n_classes)
    if not (images and lead_n.mean() >= MIN_LEAD):
        return []
    share = (before_n - now_n).mean() / lead_n.mean()
    gain_n = to_float_array(paired["correct"]) - to_float_array(paired["against_correct"])
    quantity = Quantity(
        kind=CONFIDENCE,
        subject="",
        tolerance=TOLERANCE,
        # These values have the mean and the standard error of the ratio.
        values_n=share + (before_n - now_n - share * lead_n) / lead_n.mean(),
        unit_n=units.number_images(images),
        metric_values=(float(before_n.mean()), float(now_n.mean())),
        has_same_rows=fingerprints[0] == fingerprints[1],
        has_margin=True,
        doubt="the accuracy has risen" if np.nansum(gain_n) > 0 else "",
    )
    return [quantity]


def _read_probabilities(run: RunDir, fingerprint: str) -> dict[ImageName, float]:
    """Return the prediction's probability for each whole image, where a deletion curve starts."""
    columns = ["shard", "key", "prediction", "target", "probability"]
    rows = run.read(columns, fingerprint=fingerprint, objective="deletion", status="ok")
    has_points = pc.list_value_length(pc.field("probability")) > 0
    rows = rows.filter(has_points & (pc.field("target") == pc.field("prediction")))
    start_n = to_float_array(pc.list_element(rows["probability"], 0))
    return dict(zip(list_image_names(rows), start_n.tolist(), strict=True))
