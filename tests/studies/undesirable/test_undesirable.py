"""Test the mask optimiser, the greedy search and the controls on toy models, with exact results."""

import dataclasses
import math
from types import SimpleNamespace

import numpy as np
import pytest
import torch

from pixel_quorum.attribution.methods import HeatmapProgram, HeatmapRow, play
from pixel_quorum.attribution.methods.subset import Subset
from pixel_quorum.attribution.methods.undesirable import Undesirable, optimise_masks
from pixel_quorum.attribution.methods.undesirable_loss import MaskLoss
from pixel_quorum.attribution.scores.target import Target
from pixel_quorum.attribution.searches.greedy import Greedy
from pixel_quorum.data import Sample
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.engine import Engine, ObjectRows, Request
from pixel_quorum.models import Model
from pixel_quorum.studies.undesirable.controls import (
    CELL_MASK_CONTROLS,
    SAME_AREA_CONTROLS,
    build_control_mask,
    scale_to_area,
)
from pixel_quorum.studies.undesirable.measurements import (
    compute_phi,
    compute_residual,
    has_converged,
)
from pixel_quorum.studies.undesirable.programs import (
    MaskedImage,
    MaskedLogits,
    MaskRequest,
    OptimiseMasks,
)
from pixel_quorum.studies.undesirable.statistics import measure_mask_similarity
from pixel_quorum.studies.undesirable.work import MasksWork
from tests.support.games import build_table_game

pytestmark = pytest.mark.usefixtures("one_thread")
ANCHORS = ("none", "others", "target")


@pytest.fixture(scope="module")
def model():
    """A smooth classifier of 40 x 40 images into six classes, with gradients at every pixel."""
    torch.manual_seed(0)
    module = torch.nn.Sequential(
        torch.nn.Conv2d(3, 12, 5, stride=3),
        torch.nn.Tanh(),
        torch.nn.Conv2d(12, 12, 3, stride=2),
        torch.nn.Tanh(),
        torch.nn.Flatten(),
        torch.nn.LazyLinear(6),
    )
    module(torch.zeros(1, 3, 40, 40))
    for parameter in module.parameters():
        parameter.data *= 3
    module.eval().requires_grad_(False)
    return Model(module=module, preprocessing={"input_size": (3, 40, 40)})


def draw_images(count: int) -> torch.Tensor:
    return torch.randn(count, 3, 40, 40, generator=torch.Generator().manual_seed(1))


def build_variant(**settings) -> Undesirable:
    return Undesirable(**{"cells": 7, "steps": 30, "l1_weight": 0.3, "tv_weight": 0.1} | settings)


def optimise(model, variants, images, targets, seeds=None):
    return optimise_masks(model, images, targets, variants, seeds or [0] * len(variants))


def test_variants_give_equal_masks_without_gamma(model):
    variants = [build_variant(anchor=anchor, gamma=0.0) for anchor in ANCHORS]
    result = optimise(model, variants, draw_images(1).repeat(3, 1, 1, 1), [2, 2, 2])
    torch.testing.assert_close(result.mask_Bcc[0], result.mask_Bcc[1], atol=1e-6, rtol=0)
    torch.testing.assert_close(result.mask_Bcc[0], result.mask_Bcc[2], atol=1e-6, rtol=0)
    assert result.mask_Bcc.min() < 0.9  # The mask is not trivial.


@pytest.mark.thorough
def test_batched_optimisation_equals_single_optimisations(model):
    variants = [
        build_variant(anchor=a, gamma=g) for a, g in zip(ANCHORS, (0.3, 0.1, 0.02), strict=True)
    ]
    variants = [dataclasses.replace(v, noise=0.2) for v in variants] * 2
    images, targets, seeds = draw_images(6), [0, 1, 2, 3, 4, 5], [5, 6, 7, 8, 9, 10]
    together = optimise(model, variants, images, targets, seeds)
    for i, variant in enumerate(variants):
        alone = optimise(model, [variant], images[i : i + 1], targets[i : i + 1], [seeds[i]])
        torch.testing.assert_close(alone.mask_Bcc[0], together.mask_Bcc[i], atol=1e-4, rtol=0)
        torch.testing.assert_close(alone.loss_BT[0], together.loss_BT[i], atol=1e-4, rtol=0)


@pytest.mark.parametrize("reduction", ["mean", "sum"])
@pytest.mark.parametrize("anchor", ANCHORS)
@pytest.mark.parametrize(("beta", "norm", "tv"), [(2.0, "mean", "root"), (3.0, "rms", "plain")])
def test_unmasked_loss_equals_the_score_and_has_finite_gradients(
    model, anchor, reduction, beta, norm, tv
):
    variant = Undesirable(anchor=anchor, reduction=reduction, beta=beta, norm=norm, tv=tv)
    images = draw_images(2)
    plain_BK = model.module(images)
    mask_Bcc = torch.ones(2, 28, 28, requires_grad=True)
    masked_images = variant.perturb(images, variant.blur(images), mask_Bcc)
    assert torch.equal(masked_images, images)
    loss_B = MaskLoss([variant] * 2, [3, 4], plain_BK)(mask_Bcc, model.module(masked_images))
    p_B = plain_BK.softmax(1)[[0, 1], [3, 4]]
    expected = 1 - p_B if anchor == "target" else -p_B
    torch.testing.assert_close(loss_B, expected, atol=2e-6, rtol=0)
    loss_B.sum().backward()
    assert mask_Bcc.grad.isfinite().all() and mask_Bcc.grad.abs().max() > 0


@pytest.mark.parametrize("anchor", ANCHORS)
def test_loss_matches_the_formula_of_the_paper(anchor):
    """The expected value is computed with explicit sums over cells and classes."""
    rng = np.random.default_rng(0)
    mask, original_logits, logits = rng.random((4, 4)), rng.normal(size=5), rng.normal(size=5)
    variant = Undesirable(anchor=anchor, gamma=0.7, tv_weight=1.3, l1_weight=2.1, cells=4)
    p = np.exp(logits[2]) / np.exp(logits).sum()
    others = [i for i in range(5) if i != 2]
    expected = (1 - p) if anchor == "target" else -p
    for i in range(4):
        for j in range(4):
            dy = mask[i + 1, j] - mask[i, j] if i < 3 else 0.0
            dx = mask[i, j + 1] - mask[i, j] if j < 3 else 0.0
            expected += (1.3 * math.hypot(dx, dy) + 2.1 * (1 - mask[i, j])) / 16
    if anchor == "others":
        expected += 0.7 * abs(np.mean([logits[i] - original_logits[i] for i in others]))
    if anchor == "target":
        expected += 0.7 * abs(logits[2] - original_logits[2])
    tensors = [torch.tensor(x[None], dtype=torch.float32) for x in (mask, logits, original_logits)]
    loss = MaskLoss([variant], [2], tensors[2])(tensors[0], tensors[1])
    assert float(loss) == pytest.approx(expected, abs=1e-3)  # Each root has an epsilon.


@pytest.mark.thorough
def test_sum_reduction_finds_no_undesirable_pixels(model):
    for anchor in ANCHORS:
        variant = Undesirable(anchor=anchor, reduction="sum", steps=60, decay="none")
        result = optimise(model, [variant] * 2, draw_images(2), [0, 1])
        assert (1 - result.mask_Bcc).max() <= 0.6


@pytest.mark.thorough
def test_each_anchor_limits_the_drift_of_its_logits(model):
    images, targets = draw_images(6), [0, 1, 2, 3, 4, 5]
    drift = {}
    for anchor in ANCHORS:
        result = optimise(
            model, [build_variant(anchor=anchor, gamma=0.1, steps=60)] * 6, images, targets
        )
        change_BK = result.logits_BK - result.original_logits_BK
        target_change_B = change_BK[range(6), targets]
        drift[anchor] = (
            target_change_B.abs().mean(),
            ((change_BK.sum(1) - target_change_B) / 5).abs().mean(),
        )
    assert drift["target"][0] < 0.7 * drift["others"][0]
    assert drift["others"][1] < 0.7 * drift["target"][1]


def test_best_mask_has_the_lowest_loss(model):
    variant = build_variant(decay="none", rate=0.3)
    result = optimise(model, [variant] * 3, draw_images(3), [0, 1, 2])
    compute_loss = MaskLoss([variant] * 3, [0, 1, 2], result.original_logits_BK)
    images = draw_images(3)
    with torch.no_grad():
        masked_images = variant.perturb(images, variant.blur(images), result.best_mask_Bcc)
        best_B = compute_loss(result.best_mask_Bcc, model.module(masked_images))
    torch.testing.assert_close(best_B, result.best_loss_B, atol=1e-5, rtol=0)
    all_losses_BT = torch.cat([result.loss_BT, result.final_loss_B[:, None]], 1)
    torch.testing.assert_close(best_B, all_losses_BT.min(1).values, atol=1e-5, rtol=0)
    assert result.mask_Bcc.min() >= 0 and result.mask_Bcc.max() <= 1


def test_seed_determines_the_noise(model):
    variant = build_variant(noise=0.2, start="uniform")
    mask, same_seed, other_seed = (
        optimise(model, [variant], draw_images(1), [0], [seed]).mask_Bcc for seed in (1, 1, 2)
    )
    assert torch.equal(mask, same_seed) and not torch.equal(mask, other_seed)


def test_batch_rejects_variants_with_different_steps(model):
    with pytest.raises(ValueError, match="anchor and weights only"):
        optimise(model, [build_variant(), build_variant(steps=3)], draw_images(2), [0, 1])


@pytest.mark.slow
def test_splitting_a_batch_after_out_of_memory_keeps_the_masks(model):
    requests = [
        MaskRequest(x, i, build_variant(anchor=a), i)
        for i, (x, a) in enumerate(zip(draw_images(3), ANCHORS, strict=True))
    ]
    program = OptimiseMasks(build_variant().shared_settings)

    def request_masks(rows):
        return (yield Request(program, ObjectRows(rows)))

    class SingleRowProgram(OptimiseMasks):
        def launch(self, model, pieces, spent):
            if sum(map(len, pieces)) > 1:
                raise torch.OutOfMemoryError("too large")
            return super().launch(model, pieces, spent)

    engine = Engine(model, tokens_per_batch=10_000)
    ((results, seconds, *_),) = engine.run([request_masks(requests)], in_flight=1)
    assert seconds > 0 and engine.counters.forwards == 3 * build_variant().most_forwards(0)
    program = SingleRowProgram(build_variant().shared_settings)
    splitting_engine = Engine(model, tokens_per_batch=10_000)
    ((split_results, *_),) = splitting_engine.run([request_masks(requests)], in_flight=1)
    for result, split_result in zip(results, split_results, strict=True):
        torch.testing.assert_close(result.mask_Bcc, split_result.mask_Bcc, atol=1e-4, rtol=0)


def test_heatmap_is_the_upsampled_mask(model):
    variant = build_variant()
    rows = ObjectRows([HeatmapRow(draw_images(1)[0], 0)])
    heatmaps = HeatmapProgram(variant).launch(model, [rows], lambda forwards: None)
    mask_Bcc = optimise(model, [variant], draw_images(1), [0]).mask_Bcc
    torch.testing.assert_close(heatmaps[0], variant.upsample_mask(mask_Bcc, (40, 40))[0])


@pytest.mark.parametrize(
    "settings",
    [
        *({"anchor": "all"}, {"beta": 0.5}, {"kernel": 4}, {"steps": 0}, {"noise": -1}),
        *({"rate": 0}, {"rate": float("inf")}, {"cells": 2.5}, {"seed": 0.5}),
    ],
)
def test_invalid_variant_setting_is_named(settings):
    with pytest.raises(UsageError, match=next(iter(settings))):
        Undesirable(**settings)


def test_residual_is_accurate_when_the_probability_rounds_to_one():
    logits_K = torch.tensor([60.0, 0.0, 0.0])
    assert compute_residual(logits_K, 0) == pytest.approx(2 * math.exp(-60), rel=1e-9)
    assert compute_residual(logits_K, 1) == pytest.approx(1.0)
    assert compute_phi(0.4, 0.1) == pytest.approx(75.0)


def test_masked_logits_match_the_plain_model(model):
    (image_CHW,) = draw_images(1)
    mask_cc = torch.rand(7, 7, generator=torch.Generator().manual_seed(0))
    variant = build_variant()
    rows = ObjectRows([MaskedImage(image_CHW, mask_cc)])
    logits = MaskedLogits(variant).launch(model, [rows], lambda forwards: None)
    enlarged = torch.nn.UpsamplingBilinear2d((40, 40))(mask_cc[None, None])
    blurred = variant.blur(image_CHW[None])
    expected = model.module(image_CHW[None] * enlarged + blurred * (1 - enlarged))
    torch.testing.assert_close(logits[0], expected[0], atol=1e-4, rtol=1e-4)


def test_blur_matches_the_gaussian_kernel_of_the_paper():
    x = torch.zeros(1, 1, 31, 31)
    x[0, 0, 15, 15] = 1.0
    taps = np.exp(-(np.arange(-5, 6) ** 2) / 50)
    expected = np.outer(taps, taps) / taps.sum() ** 2
    np.testing.assert_allclose(Undesirable().blur(x)[0, 0, 10:21, 10:21], expected, atol=1e-6)
    edge = Undesirable().blur(torch.arange(31.0).expand(1, 1, 31, 31))[0, 0, 0]
    reflected = np.pad(np.arange(31.0), 5, mode="reflect")
    np.testing.assert_allclose(edge, np.convolve(reflected, taps / taps.sum(), "valid"), atol=1e-4)


def test_same_area_controls_permute_the_mask_values():
    mask_cc = torch.rand(6, 6, generator=torch.Generator().manual_seed(0))
    saliency_cc = torch.rand(6, 6, generator=torch.Generator().manual_seed(1))
    for name in SAME_AREA_CONTROLS:
        control_cc = build_control_mask(name, mask_cc, saliency_cc, np.random.default_rng(0))
        assert torch.equal(control_cc.flatten().sort().values, mask_cc.flatten().sort().values)
        assert not torch.equal(control_cc, mask_cc)
    inverse = build_control_mask("inverse_saliency", mask_cc, saliency_cc, np.random.default_rng(0))
    assert torch.equal(
        inverse.flatten().argsort(stable=True), saliency_cc.flatten().argsort(stable=True)
    )
    assert (
        build_control_mask("full_blur", mask_cc, saliency_cc, np.random.default_rng(0)).sum() == 0
    )
    assert set(SAME_AREA_CONTROLS) < set(CELL_MASK_CONTROLS)


def test_controls_are_scaled_to_the_area_of_the_mask():
    """Border cells cover half as many pixels, and cells without blur stay unblurred."""
    variant = build_variant()
    cell_areas_cc = variant.sum_per_cell(torch.full((1, 40, 40), 1 / 1600))[0]
    assert float(cell_areas_cc.sum()) == pytest.approx(1)
    assert (
        float(cell_areas_cc[0, 0])
        < 0.6 * float(cell_areas_cc[0, 3])
        < 0.4 * float(cell_areas_cc[3, 3])
    )
    for seed, sharpness in ((0, 1), (1, 4), (2, 20)):
        generator = torch.Generator().manual_seed(seed)
        mask_cc = (sharpness * torch.rand(7, 7, generator=generator)).clamp(max=1)
        blurred_HW = 1 - variant.upsample_mask(mask_cc[None], (40, 40))[0]
        area = float(blurred_HW.mean())
        for name in ("random", "shifted"):
            moved_cc = build_control_mask(name, mask_cc, mask_cc, np.random.default_rng(seed))
            scaled_cc = scale_to_area(moved_cc, area, cell_areas_cc)
            control_blur_HW = 1 - variant.upsample_mask(scaled_cc[None], (40, 40))[0]
            assert float(control_blur_HW.mean()) == pytest.approx(area, abs=1e-6)
            assert scaled_cc.min() >= 0 and scaled_cc.max() <= 1
            assert torch.equal(scaled_cc == 1, moved_cc == 1)
    full_cc = scale_to_area(torch.eye(7), 1.0, cell_areas_cc)  # This area cannot be reached.
    assert torch.equal(full_cc, torch.eye(7))
    assert torch.equal(scale_to_area(torch.ones(7, 7), 0.0, cell_areas_cc), torch.ones(7, 7))


def test_mask_of_ones_is_upsampled_to_exact_ones():
    for cells, side in ((7, 40), (28, 64), (28, 224), (5, 33)):
        for align in (True, False):
            variant = build_variant(cells=cells, align_corners=align)
            ones_HW = variant.upsample_mask(torch.ones(1, cells, cells), (side, side))[0]
            assert torch.equal(ones_HW, torch.ones(side, side))


def test_best_step_identifies_the_best_mask(model):
    """With noise, the best step need not have the lowest recorded loss."""
    for noise in (0.0, 0.3):
        result = optimise(
            model,
            [build_variant(noise=noise)] * 4,
            draw_images(4),
            [0, 1, 2, 3],
            seeds=[1, 2, 3, 4],
        )
        for i, step in enumerate(result.best_step_B.tolist()):
            is_final_mask = torch.equal(result.best_mask_Bcc[i], result.mask_Bcc[i])
            assert is_final_mask or step < 30
            if not noise:
                losses_T = torch.cat([result.loss_BT[i], result.final_loss_B[i : i + 1]])
                assert (
                    float(losses_T[step]) == float(result.best_loss_B[i]) == float(losses_T.min())
                )
            if step == 30:
                assert float(result.best_loss_B[i]) == float(result.final_loss_B[i])


def build_greedy_search(stop: str = "flip", **settings) -> Subset:
    """Build the greedy search for undesirable players as its preset does."""
    score = Target(visible="others", sign=1)
    return Subset(score=score, search=Greedy(), stop=stop, gain=True, **settings)


def test_greedy_hides_only_players_that_raise_the_value():
    for seed in range(5):
        value = build_table_game(6, seed)
        (result,) = play(build_greedy_search(), value, 6).values()
        hidden = torch.zeros(7, 6, dtype=torch.bool)
        for step, player in enumerate(result.order):
            hidden[step + 1 :, player] = True
        path_values = value(~hidden[: len(result.order) + 1])
        assert (path_values.diff() > 0).all()
        remaining = [p for p in range(6) if p not in result.order]
        for k in range(len(result.order)):  # Each pick is the best candidate.
            candidates = [p for p in range(6) if p not in result.order[:k]]
            candidate_sets = hidden[k].repeat(len(candidates), 1)
            candidate_sets[torch.arange(len(candidates)), candidates] = True
            assert value(~candidate_sets).max() == path_values[k + 1]
        is_predicted = bool(value(torch.ones(1, 6, dtype=torch.bool)) > 0)
        if remaining and (is_predicted or path_values[-1] <= 0):
            last = hidden[len(result.order)].repeat(len(remaining), 1)
            last[torch.arange(len(remaining)), remaining] = True
            assert value(~last).max() <= path_values[-1] + 1e-5
        steps = len(result.order) + (
            1 if remaining and (is_predicted or path_values[-1] <= 0) else 0
        )
        assert result.evaluations == sum(6 - k for k in range(steps))


def test_greedy_stops_where_the_target_becomes_the_prediction():
    def value(coalitions_CN):  # Hiding any player helps, and hiding two flips the prediction.
        return 1.5 - coalitions_CN.sum(1).double() + 2

    (result,) = play(build_greedy_search(), value, 5).values()
    assert result.order == [0, 1]
    (full_result,) = play(build_greedy_search("full"), value, 5).values()
    assert full_result.order == [0, 1, 2, 3, 4]
    (empty_result,) = play(build_greedy_search(), lambda c: c.sum(1).double(), 5).values()
    assert empty_result.order == [] and empty_result.evaluations == 5
    (budget_result,) = play(build_greedy_search(budget=1), value, 5).values()
    assert budget_result.order == [0] and budget_result.evaluations == 5


def test_failing_variant_does_not_fail_other_variants(model):
    work = MasksWork(
        data=SimpleNamespace(name="toy"),
        model=model,
        fingerprints={"good": "x", "bad": "y"},
        variants={"good": build_variant(steps=2), "bad": build_variant(steps=3, noise=3e38)},
        controls=["random", "greedy"],
        greedy_grid=4,
    )
    sample = Sample(shard="s", key="k", encoded=b"", label=None)
    task = work.compute_rows((sample, draw_images(1)[0]), work.expected_rows, {})
    (rows,) = Engine(model).run([task], in_flight=1)
    status = {row["method"]: row["status"] for row in rows}
    assert status == {"good": "ok", "bad": "failed"}
    assert "not finite" in next(row["error"] for row in rows if row["method"] == "bad")


@pytest.mark.thorough
def test_images_at_different_stages_share_batches(model):
    """The unmasked pass of one image is batched with the masked passes of other images."""
    work = MasksWork(
        data=SimpleNamespace(name="toy"),
        model=model,
        fingerprints={"f_tc": "x"},
        variants={"f_tc": build_variant(anchor="others", steps=3)},
        controls=["random", "inverse_saliency", "greedy"],
        greedy_grid=4,
    )

    def create_task(i: int, image_CHW):
        sample = Sample(shard="s", key=str(i), encoded=b"", label=i)
        return work.compute_rows((sample, image_CHW), work.expected_rows, {})

    def compute_rows(in_flight: int, budget: int) -> list[dict]:
        engine = Engine(model, tokens_per_batch=budget)
        tasks = (create_task(i, x) for i, x in enumerate(draw_images(5)))
        rows = [row for part in engine.run(tasks, in_flight=in_flight) for row in part]
        return sorted(rows, key=lambda row: row["key"])

    first_request = next(create_task(0, draw_images(1)[0]))
    assert first_request.rows[0].mask_cc.shape == (7, 7)
    for row, batched_row in zip(compute_rows(1, 6), compute_rows(3, 30), strict=True):
        assert row["status"] == batched_row["status"] == "ok", batched_row
        np.testing.assert_array_equal(row["mask"], batched_row["mask"])
        assert row["residual_random"] == pytest.approx(batched_row["residual_random"], abs=1e-5)
        assert row["residual_greedy"] == pytest.approx(batched_row["residual_greedy"], abs=1e-5)


def test_mask_similarity_of_equal_disjoint_and_empty_masks():
    mask, other_mask = np.ones(49), np.ones(49)
    mask[[8, 9, 15, 16]] = other_mask[[8, 9, 15, 16]] = 0
    assert measure_mask_similarity(np.stack([mask, other_mask]), side=56) == pytest.approx(
        (1.0, 1.0)
    )
    other_mask = np.roll(mask, 28)
    overlap, correlation = measure_mask_similarity(np.stack([mask, other_mask]), side=56)
    assert overlap == 0 and correlation < 0
    empty_similarity = measure_mask_similarity(np.ones((2, 49)), side=56)
    assert np.isnan(empty_similarity).all()


def test_converged_means_that_the_loss_has_settled():
    assert has_converged(torch.linspace(1, 0, 100).clamp_min(0.4))
    assert not has_converged(torch.linspace(1, 0, 20))
