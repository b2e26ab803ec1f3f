"""Name the values of a check for a tracker, in which the checks of a history are the steps.

The plain name of a quantity holds its value for the checkpoint, such as `accuracy`. The suffix
`_before` gives the value that it is compared with, and `_loss` says how much worse it has become.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any

from ..runtime import tracking
from ..runtime.tracking.metadata import TIME_KEY
from .accuracy import ACCURACY, CLASS_ACCURACY
from .age import AGE
from .collapse import CONFIDENCE
from .history import HistoryRecord
from .verdicts import PASS, REGRESSION

RENAMED_KINDS = {"flips": "counted_flips", CONFIDENCE: "confidence", AGE: "age_days"}
PLAIN_KINDS = ("counted_flips", "changed_orders", "moved", "age_days")
"""The tested mean of these kinds is no loss, but the value that their names describe."""


def log_history(settings: Mapping[str, Any], history: Sequence[HistoryRecord]) -> None:
    """Log all checks, of which the last is new, and send an alert unless it has passed."""
    is_private, latest = tracking.TrackingOptions.from_settings(settings).private, history[-1]
    # A model may have thousands of classes, so only the latest check gives their results.
    steps = [_collect_values(x, is_private, has_classes=x is latest) for x in history]
    alert = None
    if latest["verdict"] != PASS:
        title, *lines = latest["summary"]
        alert = (title, "\n".join(lines), "ERROR" if latest["verdict"] == REGRESSION else "WARN")
    config = {name: latest[name] for name in ("baseline", "checkpoint")}
    tracking.log_checks(settings, config, steps, alert)


def _collect_values(
    record: HistoryRecord, is_private: bool, *, has_classes: bool
) -> dict[str, Any]:
    """Return the values of one check. The record of an earlier release may lack some of them."""
    checkpoint = record.get("checkpoint", {})
    values = {name: record.get(name) for name in ("verdict", "images", "needed", "flips")}
    values |= {name: checkpoint.get(name) for name in ("model", "weights")}
    if "first" in record:
        values[TIME_KEY] = datetime.fromisoformat(record["first"]).timestamp()
    values["checkpoint"] = record.get("file")
    values["baseline_weights"] = record.get("baseline", {}).get("weights")
    values["notes"] = " ".join(record.get("notes", ()))
    for totals in record.get("metrics", {}).get("now", [])[:1]:  # It may not have been tested.
        values[ACCURACY] = totals[ACCURACY]
    for mean in record.get("means", ()):
        title = ", ".join(filter(None, [mean["method"], mean["metric"]]))
        name = f"{mean['objective']}/{title}/{mean['measure']}"
        values |= {name: mean["now"], f"{name}_before": mean["before"]}
    for quantity in record["quantities"]:
        is_about_data = quantity["subject"] and not quantity.get("method")  # It may name a class.
        if not (is_private and is_about_data) and (
            has_classes or quantity["kind"] != CLASS_ACCURACY
        ):
            values |= _name_quantity(quantity)
    return values


def _name_quantity(quantity: Mapping[str, Any]) -> dict[str, Any]:
    kind = RENAMED_KINDS.get(quantity["kind"], quantity["kind"])
    if quantity.get("is_only_change"):  # `orders` holds the loss of a rank correlation.
        kind = "changed_orders"
    name = "/".join(filter(None, (kind, quantity["subject"])))
    has_no_direction = quantity.get("method") and quantity.get("sign") == 0 and kind != "orders"
    tested = name if kind in PLAIN_KINDS else f"{name}_{'change' if has_no_direction else 'loss'}"
    values = {
        f"{tested}{end}": quantity[field]
        for end, field in (("", "mean"), ("_low", "low"), ("_high", "high"))
    }
    values[f"{name}_verdict"] = quantity["word"]
    if quantity.get("now") is not None:
        # A method's value may combine its curves, as the insertion minus the deletion AUC does.
        plain = f"{name}/{quantity['measure']}" if quantity.get("method") else name
        values |= {plain: quantity["now"], f"{plain}_before": quantity["before"]}
    return values
