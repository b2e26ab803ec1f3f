"""Each metric gives the known result on constructed curves, games and boxes."""

import json
from dataclasses import replace

import numpy as np
import pytest
import torch
from PIL import Image

from pixel_quorum.api import evaluate_heatmaps, explain
from pixel_quorum.api.presets import build_preset
from pixel_quorum.attribution.methods import Attribution, rank_players_by_heatmap
from pixel_quorum.attribution.methods.gradcam import GradCam
from pixel_quorum.attribution.methods.libragrad import LibraGrad
from pixel_quorum.attribution.methods.random import Random
from pixel_quorum.attribution.methods.saliency import Saliency
from pixel_quorum.attribution.metrics import compute_player_importance
from pixel_quorum.attribution.metrics.boxes import Boxes
from pixel_quorum.attribution.metrics.curves import compute_auc
from pixel_quorum.attribution.metrics.direction import (
    get_declared_directions,
    get_direction_sign,
    get_measure_name,
    is_most_important_first,
)
from pixel_quorum.attribution.metrics.importance import compute_pixel_importance
from pixel_quorum.attribution.metrics.mas import Mas, compute_aligned_curve
from pixel_quorum.attribution.metrics.monotonicity import Monotonicity
from pixel_quorum.attribution.metrics.mu_fidelity import MuFidelity
from pixel_quorum.attribution.metrics.pixel_steps import PixelSteps, assign_pixel_steps
from pixel_quorum.attribution.metrics.regions import Regions
from pixel_quorum.attribution.metrics.sanity import Sanity, shuffle_model_weights
from pixel_quorum.attribution.metrics.srg import Srg
from pixel_quorum.data import Sample
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.game import Objective, build_toy_game, drive_coroutine
from pixel_quorum.inference.masking.blur import Blur
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.inference.players import (
    View,
    build_grid_regions,
    decode_heatmap,
    downsample_heatmap,
    encode_heatmap,
    upsample_heatmap,
)
from pixel_quorum.inference.players.bounding_boxes import rasterise_boxes
from pixel_quorum.inference.players.patch_grid import PatchGrid
from tests.support.files import encode
from tests.support.one_image import try_components

WEIGHTS = torch.tensor([0.5, -1.0, 2.0, 0.25])
ORDER = [2, 0, 3, 1]


def evaluate_additive_game(coalitions_CN):
    return coalitions_CN.double() @ WEIGHTS.double()


def build_attribution(**fields) -> Attribution:
    return Attribution(**({"order": ORDER, "evaluations": 0} | fields))


def run_metric(metric, attribution=None, objective="insertion", value=evaluate_additive_game):
    game, answer = build_toy_game(value, 4)
    return drive_coroutine(
        metric.judge(attribution or build_attribution(), objective, game), answer
    )


@pytest.mark.parametrize(
    ("points", "area", "expected"),
    [(224, "trapezoid", 0.0500), (10, "trapezoid", 0.0657), (196, "mean", 0.0475)],
    ids=["rise", "xplique", "moxi"],
)
def test_auc_rules_match_published_tools(points, area, expected):
    x_G = np.linspace(0, 1, points + 1)
    y_G = np.exp(-20 * x_G)
    assert compute_auc(x_G, y_G, area) == pytest.approx(expected, abs=5e-5)


def test_presets_have_the_settings_of_their_papers():
    moxi, rise, smdl = (build_preset("metrics", name) for name in ("moxi", "rise", "smdl_iclr"))
    assert (moxi.area, moxi.read, moxi.fixed_start) == ("mean", "top1", True)
    assert int(assign_pixel_steps(torch.rand(224, 224), None, rise.pixels).max()) + 1 == 224
    assert (smdl.insertion_steps, smdl.deletion_steps) == (10, 10)
    steps_P = assign_pixel_steps(torch.rand(20, 25), 10, None).flatten()
    assert steps_P.bincount().tolist() == [50] * 10


def test_value_is_auc_of_the_read_quantity():
    default = run_metric(Regions())
    assert (default["measure"], default["value"]) == ("auc_probability", default["auc_probability"])
    log_odds = run_metric(Regions(read="log_odds"))
    assert log_odds["measure"] == "auc_log_odds"
    assert log_odds["value"] == pytest.approx(np.trapezoid([0, 2, 2.5, 2.75, 1.75], dx=0.25))
    # In a toy game, the logits equal the log-odds.
    assert run_metric(Regions(read="logit"))["value"] == log_odds["value"]
    insertion = run_metric(Regions(read="top1", area="mean", fixed_start=True))
    assert (insertion["measure"], insertion["value"], insertion["top1"][0]) == (
        "mean_top1",
        1.0,
        False,
    )
    deletion = run_metric(Regions(read="top1", area="mean", fixed_start=True), objective="deletion")
    assert (
        deletion["top1"].tolist() == [True, False, False, False, False] and deletion["value"] == 0
    )


def test_least_first_insertion_is_reversed_deletion_curve():
    insertion = run_metric(Regions(first="least"))
    deletion = run_metric(Regions(), objective="deletion")
    np.testing.assert_allclose(insertion["probability"], deletion["probability"][::-1])
    assert insertion["measure"] == "auc_probability_least_first"
    incomplete = run_metric(Regions(first="least"), build_attribution(order=[2]))
    assert len(incomplete["fraction"]) == 5  # The unranked players come first, one per step.


@pytest.mark.parametrize("objective", ["insertion", "deletion"])
def test_srg_is_auc_difference_between_order_and_its_reverse(objective):
    most, least = (
        run_metric(Regions(first=first), objective=objective)["value"]
        for first in ("most", "least")
    )
    gain = run_metric(Srg(), objective=objective)
    assert gain["value"] == pytest.approx(abs(most - least)) and gain["value"] > 0
    assert gain["auc_probability"] == most
    worst = run_metric(Srg(), build_attribution(order=ORDER[::-1]), objective)
    assert worst["value"] == pytest.approx(-gain["value"])


def test_mu_fidelity_of_an_additive_game_is_one():
    metric = MuFidelity(grid=None, subset=0.5, samples=20)
    # The sigmoid is nearly linear in this range.
    value = lambda c: evaluate_additive_game(c) / 100 - 1  # noqa: E731
    assert run_metric(metric, build_attribution(scores_N=WEIGHTS), value=value)[
        "value"
    ] == pytest.approx(1)
    assert run_metric(metric, build_attribution(scores_N=-WEIGHTS), value=value)[
        "value"
    ] == pytest.approx(-1)
    pearson = run_metric(
        replace(metric, correlation="pearson"), build_attribution(scores_N=WEIGHTS), value=value
    )
    assert 0.999 < pearson["value"] <= 1
    assert run_metric(metric, build_attribution(scores_N=torch.ones(4)))["value"] == 0
    with pytest.raises(ValueError, match="the same effect"):
        run_metric(metric, build_attribution(scores_N=WEIGHTS), value=lambda c: torch.ones(len(c)))


def test_mas_penalises_only_magnitudes_that_differ_from_response():
    response_G = np.array([0.1, 0.5, 0.7, 0.9])  # The ends are rescaled to 0 and 1.
    importance_G = (response_G - 0.1) / 0.8
    np.testing.assert_allclose(
        compute_aligned_curve(response_G, importance_G, "insertion"), importance_G
    )
    np.testing.assert_allclose(
        compute_aligned_curve(response_G[::-1], 1 - importance_G[::-1], "deletion"),
        importance_G[::-1],
    )
    misaligned = compute_aligned_curve(response_G, np.array([0, 0, 0, 1.0]), "insertion")
    np.testing.assert_allclose(misaligned, [0, 0, 0, 1])  # m - |m - 0| = 0
    with pytest.raises(ValueError, match="has the same probability"):
        compute_aligned_curve(np.full(4, 0.3), importance_G, "insertion")
    assert 0 <= run_metric(Mas(), build_attribution(scores_N=WEIGHTS))["value"] <= 1
    assert len(run_metric(Mas(), build_attribution(order=[2]))["fraction"]) == 3


def test_monotonicity_is_fraction_of_steps_in_expected_direction():
    assert run_metric(Monotonicity())["value"] == 0.75  # Player 1 lowers the output.
    assert run_metric(Monotonicity(), objective="deletion")["value"] == 0.75
    value = lambda c: c.double() @ WEIGHTS.abs().double()  # noqa: E731
    assert run_metric(Monotonicity(), value=value)["value"] == 1


def test_downsampled_heatmap_survives_encoding():
    heat_HW = torch.rand(96, 64) * 1e-9  # Gradients can be this small.
    cells_hw = downsample_heatmap(heat_HW)
    assert cells_hw.shape == (56, 56) and float(cells_hw.abs().max()) == 1
    torch.testing.assert_close(decode_heatmap(encode_heatmap(cells_hw)), cells_hw, rtol=0, atol=0)
    assert downsample_heatmap(torch.rand(8, 100)).shape == (8, 56)
    assert upsample_heatmap(cells_hw, (96, 64)).shape == (96, 64)


def test_importance_comes_from_heatmap_scores_or_ranks(tiny_model):
    regions_HW = PatchGrid(grid=2).cut(8, 8)
    game, _ = build_toy_game(evaluate_additive_game, 4)
    game = replace(game, regions_HW=regions_HW)
    heat_HW = torch.arange(64.0).view(8, 8)
    importance_HW = compute_pixel_importance(rank_players_by_heatmap(heat_HW, regions_HW, 1), game)
    assert torch.equal(importance_HW, heat_HW)
    assert compute_pixel_importance(
        build_attribution(scores_N=WEIGHTS), game
    ).unique().tolist() == sorted(WEIGHTS.tolist())
    assert compute_player_importance(build_attribution(order=[2]), 4).tolist() == [0, 0, 4, 0]


def build_sample(size=(40, 80), boxes=((20, 10, 40, 30),), field="boxes") -> Sample:
    height, width = size
    pixels = np.random.default_rng(0).integers(0, 255, (height, width, 3), dtype=np.uint8)
    annotation = json.dumps({field: boxes}).encode()
    encoded = encode(Image.fromarray(pixels), "PNG")
    return Sample(shard="s", key="k", encoded=encoded, label=1, members={"json": annotation})


PREPROCESSING = {
    **{"input_size": (3, 20, 20), "mean": (0, 0, 0), "std": (1, 1, 1), "crop_pct": 1.0},
    **{"interpolation": "bicubic", "crop_mode": "center"},
}


def test_boxes_follow_the_image_through_resize_and_crop():
    """The 40 x 80 image is halved and cropped to 20 x 20, which keeps its columns 20 to 60."""
    inside_HW = rasterise_boxes([(20, 10, 40, 30)], "xyxy", build_sample(), PREPROCESSING)
    expected_HW = torch.zeros(20, 20, dtype=torch.bool)
    expected_HW[5:15, 0:10] = True
    assert torch.equal(inside_HW, expected_HW)
    assert torch.equal(
        rasterise_boxes([(20, 10, 20, 20)], "xywh", build_sample(), PREPROCESSING), expected_HW
    )
    assert rasterise_boxes([(0, 0, 80, 40)], "xyxy", build_sample(), PREPROCESSING).all()
    with pytest.raises(ValueError, match="cut away"):
        rasterise_boxes([(0, 0, 10, 40)], "xyxy", build_sample(), PREPROCESSING)
    with pytest.raises(ValueError, match="do not form a box"):
        rasterise_boxes([(30, 0, 10, 40)], "xyxy", build_sample(), PREPROCESSING)


def test_pointing_and_energy_match_worked_example():
    regions_HW = PatchGrid(grid=2).cut(20, 20)  # The box covers columns 0 to 9 and rows 5 to 14.
    game, _ = build_toy_game(evaluate_additive_game, 4)
    game = replace(
        game,
        view=View(torch.zeros(3, 20, 20), PREPROCESSING, build_sample()),
        regions_HW=regions_HW,
    )

    def measure(metric: Boxes, attribution: Attribution) -> float:
        return drive_coroutine(metric.judge(attribution, "insertion", game), lambda query: None)[
            "value"
        ]

    exact = Boxes(tolerance=0)
    peak_HW = torch.zeros(20, 20)
    peak_HW[7, 3] = 1
    assert measure(exact, rank_players_by_heatmap(peak_HW, regions_HW, 1)) == 1
    assert measure(exact, rank_players_by_heatmap(peak_HW.T, regions_HW, 1)) == 0
    assert measure(Boxes(tolerance=3), rank_players_by_heatmap(peak_HW.T, regions_HW, 1)) == 1
    energy = Boxes(measure="energy")
    left_heavy = build_attribution(scores_N=torch.tensor([3.0, 1.0, 0.0, -5.0]))
    assert measure(energy, left_heavy) == pytest.approx(3 * 50 / (3 * 100 + 100))
    game_without_boxes = replace(
        game, view=View(torch.zeros(3, 20, 20), PREPROCESSING, build_sample(field="other"))
    )
    with pytest.raises(ValueError, match=r"no box in the field 'boxes'"):
        drive_coroutine(
            energy.judge(left_heavy, "insertion", game_without_boxes), lambda query: None
        )


@pytest.mark.usefixtures("one_thread")
def test_pixel_steps_match_region_curve_and_use_their_own_masking(tiny_model):
    """The heatmap is constant on each quarter, so four pixel steps equal four players."""
    x_BCHW = torch.randn(2, 3, *tiny_model.input_hw)
    quarters_HW = PatchGrid(grid=2).cut(*tiny_model.input_hw)
    maps_BHW = torch.tensor([[4.0, 1, 3, 2], [1, 2, 3, 4]])[:, quarters_HW]
    metric = PixelSteps(insertion_steps=4, deletion_steps=4)
    by_pixels = evaluate_heatmaps(
        maps_BHW, tiny_model, x_BCHW, target=[1, 2], grid=4, metric=metric
    )
    by_region = evaluate_heatmaps(maps_BHW, tiny_model, x_BCHW, target=[1, 2], grid=2)
    for pixel_curves, region_curves in zip(by_pixels.curves, by_region.curves, strict=True):
        for objective in ("insertion", "deletion"):
            actual, expected = pixel_curves[objective], region_curves[objective]
            np.testing.assert_allclose(actual.log_odds, expected.log_odds, atol=2e-3)
            np.testing.assert_allclose(actual.fraction, expected.fraction)
    blurred = replace(metric, insertion_masking=Blur(sigma=2.0))
    blurred_curves = evaluate_heatmaps(
        maps_BHW, tiny_model, x_BCHW, target=[1, 2], grid=4, metric=blurred
    ).curves[0]
    assert blurred_curves["insertion"].curve_masking == "blur(sigma=2)"
    assert blurred_curves["deletion"].curve_masking is None
    assert blurred_curves["deletion"].value == pytest.approx(by_pixels.curves[0]["deletion"].value)
    assert blurred_curves["insertion"].value != by_pixels.curves[0]["insertion"].value


@pytest.mark.usefixtures("one_thread")
def test_sanity_check_detects_method_that_ignores_the_model(tiny_model):
    x_BCHW = torch.randn(2, 3, *tiny_model.input_hw)
    control = explain(tiny_model, x_BCHW, method=Random(), grid=4, metric=Sanity())
    gradcam = explain(tiny_model, x_BCHW, method=GradCam(), grid=4, metric="sanity")
    for a, b in zip(control.curves, gradcam.curves, strict=True):
        assert a["insertion"].value == 1 and b["insertion"].value < 0.9
    shuffled_model = shuffle_model_weights(tiny_model, 0)
    assert shuffled_model is shuffle_model_weights(tiny_model, 0)
    pairs = zip(tiny_model.module.parameters(), shuffled_model.module.parameters(), strict=True)
    has_changed = False
    for original, shuffled in pairs:
        torch.testing.assert_close(original.flatten().sort()[0], shuffled.flatten().sort()[0])
        has_changed |= not torch.equal(original, shuffled)
    assert has_changed


def test_grid_need_not_divide_image_size():
    assert build_grid_regions(9, 224, 224).unique().numel() == 81
    assert build_grid_regions(7, 3, 5).unique().numel() == 15


@pytest.mark.parametrize(
    ("build", "message"),
    [
        (lambda: Regions(first="last"), r"metric\.first"),
        (lambda: Regions(read="odds"), r"metric\.read"),
        (lambda: PixelSteps(), "insertion_steps=None"),
        (lambda: PixelSteps(insertion_steps=3), "deletion_steps=None"),
        (
            lambda: PixelSteps(insertion_steps=3, deletion_steps=3, pixels=1),
            "pixels=1 do not define",
        ),
        (lambda: MuFidelity(subset=1.0), r"metric\.subset=1"),
        (lambda: Boxes(form="yx"), r"metric\.form"),
    ],
)
def test_invalid_setting_is_named_in_error(build, message):
    with pytest.raises(UsageError, match=message):
        build()


def test_direction_follows_declaration_and_only_an_area_has_a_default():
    objectives = ("insertion", "deletion")
    assert [get_direction_sign("top_pick", o) for o in objectives] == [0, 0]
    assert [get_direction_sign("top_pick", o, {"top_pick": None}) for o in objectives] == [1, -1]
    assert [get_direction_sign("auc_probability", o) for o in objectives] == [1, -1]
    assert [
        get_direction_sign("top_pick", o, {"top_pick": True}) for o in ("insertion", "deletion")
    ] == [1, 1]
    for measure in ("srg", "mu_fidelity", "monotonicity", "pointing", "energy"):
        assert get_direction_sign(measure, "deletion") == 1
    assert (
        get_direction_sign("auc_probability", "insertion", get_declared_directions(Monotonicity()))
        == -1
    )


@pytest.mark.parametrize(
    ("metric", "value_signs", "auc_signs"),  # Each pair is (insertion, deletion).
    [
        (Regions(), (1, -1), (1, -1)),
        (Regions(first="least", read="top1", area="mean"), (-1, 1), (-1, 1)),
        (Monotonicity(), (1, 1), (-1, -1)),
        (Srg(), (1, 1), (1, -1)),
        (Mas(), (1, -1), (1, -1)),
        (Sanity(), (-1, -1), (1, -1)),
        (Boxes(measure="energy"), (1, 1), (1, -1)),
    ],
    ids=lambda parameter: type(parameter).__name__ if not isinstance(parameter, tuple) else "",
)
def test_each_metric_declares_direction_of_value_and_aucs(metric, value_signs, auc_signs):
    measure, directions = get_measure_name(metric), get_declared_directions(metric)
    objectives: tuple[Objective, ...] = ("insertion", "deletion")
    assert tuple(get_direction_sign(measure, o, directions) for o in objectives) == value_signs
    for name in ("auc_probability", "auc_top1", "auc_normalised"):
        assert (
            tuple(get_direction_sign(measure, o, directions, name) for o in objectives) == auc_signs
        )
    assert [is_most_important_first(measure, o, directions) for o in objectives] == [
        auc_signs[0] > 0,
        auc_signs[1] < 0,
    ]


def test_dry_run_of_box_metric_needs_no_boxes(tiny_model):
    try_components(
        tiny_model,
        PatchGrid(grid=2).cut(*tiny_model.input_hw),
        masking=Zero(),
        methods={"random": Random()},
        metric=Boxes(),
        target="prediction",
    )


class ConstantHeatmap(Saliency):
    """A method whose heatmap is zero for every image."""

    def heatmaps(self, model, images_BCHW, targets):
        return torch.zeros(len(targets), *model.input_hw)


def test_dry_run_accepts_constant_heatmap(tiny_model):
    """The dry run's image is blank, so a constant heatmap is valid, also from a nested method."""
    try_components(
        tiny_model,
        PatchGrid(grid=2).cut(*tiny_model.input_hw),
        masking=Zero(),
        methods={"flat": ConstantHeatmap(), "within": LibraGrad(method=ConstantHeatmap())},
        metric=Regions(),
        target="prediction",
    )
