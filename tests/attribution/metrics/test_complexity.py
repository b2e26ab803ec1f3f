"""Sparseness and entropy follow the papers' formulas, and orders without scores are rejected."""

from dataclasses import replace

import numpy as np
import pytest
import torch

from benchmarks.attribution.presets import build_named_method
from pixel_quorum.api import explain
from pixel_quorum.attribution.methods import Attribution, play
from pixel_quorum.attribution.methods.random import Random
from pixel_quorum.attribution.methods.saliency import Saliency
from pixel_quorum.attribution.metrics.complexity import (
    Complexity,
    compute_entropy,
    compute_gini_index,
)
from pixel_quorum.attribution.metrics.direction import get_direction_sign, get_measure_name
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.game import build_toy_game, drive_coroutine
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.inference.players.patch_grid import PatchGrid
from tests.support.one_image import try_components


def measure_complexity(scores: list[float], measure: str) -> float:
    game, answer = build_toy_game(lambda c: c.double().sum(1), len(scores))
    attribution = Attribution(order=[0], evaluations=0, scores_N=torch.tensor(scores))
    return drive_coroutine(
        Complexity(measure=measure).judge(attribution, "insertion", game), answer
    )["value"]


def test_sparseness_is_the_gini_index():
    assert measure_complexity([1, 1, 1, 1], "sparseness") == pytest.approx(0)
    assert measure_complexity([0, 0, -3, 0], "sparseness") == pytest.approx(3 / 4)
    score_N = np.random.default_rng(0).random(20) ** 3
    # The Gini index can also be defined by the differences of all pairs.
    differences = np.abs(score_N[:, None] - score_N).sum()
    expected = differences / (2 * 20 * score_N.sum())
    assert measure_complexity(score_N.tolist(), "sparseness") == pytest.approx(expected, abs=1e-6)
    assert compute_gini_index(np.sort(score_N)) == pytest.approx(expected)


def test_entropy_is_computed_from_normalised_absolute_scores():
    assert measure_complexity([2, -2, 2, 2], "entropy") == pytest.approx(np.log(4))
    assert measure_complexity([0, 0, 5, 0], "entropy") == 0
    expected = -(0.25 * np.log(0.25) + 0.75 * np.log(0.75))
    assert measure_complexity([1, -3], "entropy") == pytest.approx(expected)
    assert compute_entropy(np.array([1.0, 3.0])) == pytest.approx(expected)
    assert measure_complexity([0, 0], "entropy") == pytest.approx(np.log(2))


def test_higher_sparseness_and_lower_entropy_are_better():
    for objective in ("insertion", "deletion"):
        assert get_direction_sign(get_measure_name(Complexity()), objective) == 1
        assert get_direction_sign(get_measure_name(Complexity(measure="entropy")), objective) == -1


def test_orders_without_scores_are_refused_before_any_work(tiny_model):
    settings = {
        "masking": Zero(),
        "metric": Complexity(),
        "target": "prediction",
    }
    regions_HW = PatchGrid(grid=2).cut(*tiny_model.input_hw)
    methods = {"saliency": Saliency(), "random_0": Random()}
    with pytest.raises(
        UsageError, match=r"metrics: .* sparseness needs scores, but random_0 ranks"
    ):
        try_components(tiny_model, regions_HW, methods=methods, **settings)
    try_components(tiny_model, regions_HW, methods={"saliency": Saliency()}, **settings)
    x_BCHW = torch.randn(1, 3, *tiny_model.input_hw)
    with pytest.raises(UsageError, match="this order has none"):
        explain(tiny_model, x_BCHW, method=Random(), grid=2, metric="entropy")


@pytest.mark.parametrize(
    "name",
    "moxi_insertion moxi_deletion moxi_fast moxi_minus moxi_rivals moxi_joint class_targeted "
    "pairwise random_0 shapley_permutation kernel_shap lime".split(),
)
def test_scored_attribute_matches_presence_of_scores(name):
    method = build_named_method(name)
    weights_N = torch.arange(5).double() - 1.5
    explanation = play(method, lambda c: c.double() @ weights_N, 5)
    for attribution in explanation.values():
        assert (attribution.scores_N is not None) == getattr(method, "scored", True)


def test_complexity_costs_no_forward_pass_and_is_equal_for_stored_scores(tiny_model):
    x_BCHW = torch.randn(2, 3, *tiny_model.input_hw)
    result = explain(tiny_model, x_BCHW, method=Saliency(), grid=4, metric="sparseness")
    assert result.forwards == 2 * 3  # Each image needs the two ends and the method's pass.
    curves, scores_N = result.curves[0], result.attributions[0]["insertion"].scores_N
    assert scores_N is not None and curves["insertion"].value == curves["deletion"].value
    stored = replace(result.attributions[0]["insertion"], scores_N=scores_N.float())
    game, answer = build_toy_game(lambda c: c.double().sum(1), 16)
    columns = drive_coroutine(Complexity().judge(stored, "insertion", game), answer)
    assert columns["value"] == curves["insertion"].value
