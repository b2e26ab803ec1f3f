"""Metrics that explain an image again work with stored orders and use the method's own masking."""

import pytest

from pixel_quorum.attribution.methods.kernel_shap import KernelShap
from pixel_quorum.attribution.methods.saliency import Saliency
from pixel_quorum.attribution.metrics.complexity import Complexity
from pixel_quorum.attribution.metrics.sanity import Sanity
from pixel_quorum.attribution.metrics.stability import Stability
from pixel_quorum.inference.masking.blur import Blur
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.studies.base.registry import build_costs
from tests.support.one_image import build_curves_work, compute_image_rows, make_image_sample

pytestmark = pytest.mark.usefixtures("one_thread")
METHODS = {"kernel_shap": KernelShap(forwards=12), "saliency": Saliency()}
"""The scores of KernelSHAP depend on the masking."""


@pytest.mark.thorough
@pytest.mark.parametrize("judge", [Complexity(), Stability(samples=2), Sanity()])
def test_stored_and_new_orders_score_equally_under_any_curve_masking(tiny_model, judge):
    stored_rows, _ = compute_image_rows(
        build_curves_work(tiny_model, methods=METHODS), make_image_sample()
    )
    results = []
    for curve_masking in (Zero(), Blur()):
        evaluation = build_curves_work(
            tiny_model, methods=METHODS, curve_masking=curve_masking, metric=judge
        )
        rows, forwards = compute_image_rows(evaluation, make_image_sample(), stored_rows)
        assert {row["status"] for row in rows.values()} == {"ok"}
        assert forwards <= build_costs(evaluation).estimate_forwards(
            evaluation.expected_rows, stored_rows
        )
        assert forwards == 2 or not isinstance(judge, Complexity)
        new_rows, _ = compute_image_rows(evaluation, make_image_sample())
        results += [{key: row["value"] for key, row in table.items()} for table in (rows, new_rows)]
    for values in results[1:]:
        assert values == pytest.approx(results[0], rel=1e-5, abs=1e-7)
