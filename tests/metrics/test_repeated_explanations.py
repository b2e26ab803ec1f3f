"""Metrics that explain an image again work with stored orders and use the method's own masking."""

import pytest

from pipeline.masking.blur import Blur
from pipeline.masking.zero import Zero
from pipeline.methods.kernel_shap import KernelShap
from pipeline.methods.saliency import Saliency
from pipeline.metrics.complexity import Complexity
from pipeline.metrics.sanity import Sanity
from pipeline.metrics.stability import Stability
from tests.support.one_image import rows_of, sample, work

pytestmark = pytest.mark.usefixtures("one_thread")
METHODS = {"kernel_shap": KernelShap(forwards=12), "saliency": Saliency()}
"""Scores of the first depend on the masking."""


@pytest.mark.thorough
@pytest.mark.parametrize("judge", [Complexity(), Stability(samples=2), Sanity()])
def test_explanations_are_judged_alike_whoever_has_found_them(tiny_model, judge):
    known, _ = rows_of(work(tiny_model, methods=METHODS), sample())
    found = []
    for curve_masking in (Zero(), Blur()):
        judging = work(tiny_model, methods=METHODS, curve_masking=curve_masking, judge=judge)
        rows, forwards = rows_of(judging, sample(), known)
        assert {row["status"] for row in rows.values()} == {"ok"}
        assert forwards <= judging.estimate_forwards(judging.expected_rows, known)
        assert forwards == 2 or not isinstance(judge, Complexity)
        anew, _ = rows_of(judging, sample())
        found += [{at: row["value"] for at, row in each.items()} for each in (rows, anew)]
    for values in found[1:]:
        assert values == pytest.approx(found[0], rel=1e-5, abs=1e-7)
