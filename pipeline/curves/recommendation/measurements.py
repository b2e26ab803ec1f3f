"""Read the quality and the cost of each method on each image from result rows."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field

import numpy as np
import pyarrow as pa

from ...analysis.statistics.groups import IMAGE_COLUMNS
from ...analysis.statistics.score_array import ScoreArray
from ...core.storage.parts import find_distinct_rows, mark_value, to_float_array
from ..rows import restore_method_orders

RESULT_COLUMNS = (
    *(*IMAGE_COLUMNS, "fingerprint", "objective", "status"),
    *("order", "method_order", "evaluations", "seconds", "auc_probability"),
)


@dataclass(frozen=True)
class Measurements:
    """The quality of each method on each image, and its mean costs per successful image.

    Attributes:
        quality: The mean over the objectives of the insertion AUC and of 1 minus the deletion AUC.
            Larger is better. It is NaN where the method failed.
        forwards: The forward passes of the method, without those of its curves.
    """

    quality: ScoreArray[str]
    forwards: Mapping[str, float]
    device_s: Mapping[str, float] = field(default_factory=dict)

    def sort_by_cost(self, methods: Collection[str]) -> list[str]:
        """Sort methods by their measured forward passes, the cheapest method first.

        Methods of equal cost are sorted by their quality on the images that they all have, and then
        by name. Methods of unknown cost come last.
        """
        by_cost = self.quality.select(methods).pivot(
            lambda method: np.nan_to_num(self.forwards[method], nan=np.inf)
        )
        keys = {
            method: (cost, -np.nan_to_num(mean), method)
            for cost, rivals in by_cost.items()
            for method, mean in rivals.keep_common_images().means.items()
        }
        return sorted(keys, key=keys.__getitem__)


def collect_measurements(
    rows: pa.Table, fingerprints: Mapping[str, str], signs: Mapping[str, int]
) -> Measurements:
    """Extract the quality and the cost of some methods from result rows.

    `fingerprints` is indexed by method. `signs` is 1 for each objective whose AUC should be large,
    and -1 for the others. An image needs a successful row for each of these objectives.
    """
    rows = restore_method_orders(rows.select(list(RESULT_COLUMNS)))
    _, image_N = find_distinct_rows(rows, IMAGE_COLUMNS)
    is_ok_N = mark_value(rows["status"], "ok")
    results = {
        (method, objective): np.flatnonzero(
            is_ok_N
            & mark_value(rows["fingerprint"], fingerprint)
            & mark_value(rows["objective"], objective)
        )
        for method, fingerprint in fingerprints.items()
        for objective in signs
    }

    def average_objectives(value_N: np.ndarray) -> ScoreArray[str]:
        scores = ScoreArray.from_rows(results, value_N, image_N, image_N)
        return scores.average(lambda result: result[0], needs_all=True)

    auc_N = to_float_array(rows["auc_probability"])
    is_low_N = np.array([signs.get(objective) == -1 for objective in rows["objective"].to_pylist()])
    forwards_N = to_float_array(rows["evaluations"]) * _count_searches(rows, image_N, signs)
    return Measurements(
        quality=average_objectives(np.where(is_low_N, 1 - auc_N, auc_N)),
        forwards=average_objectives(forwards_N).means,
        # The seconds of a row already cover all orders of the method.
        device_s=average_objectives(to_float_array(rows["seconds"])).means,
    )


def _count_searches(
    rows: pa.Table, image_N: np.ndarray, objectives: Collection[str]
) -> Sequence[int]:
    """Count the distinct orders of each row's method and image. Equal orders share one search."""
    keys = list(zip(rows["fingerprint"].to_pylist(), image_N.tolist(), strict=True))
    orders: dict[tuple[str, int], set[tuple[int, ...]]] = {key: set() for key in keys}
    for key, row in zip(keys, rows.select(["objective", "order"]).to_pylist(), strict=True):
        if row["objective"] in objectives:
            orders[key].add(tuple(row["order"] or ()))
    return [len(orders[key]) for key in keys]
