"""Metrics over pixels read a heatmap at its own resolution, and an empty heatmap has a value."""

import json
import math
from dataclasses import dataclass, replace

import pytest
import torch
from PIL import Image
from torch import nn

from pixel_quorum.api import evaluate_heatmaps
from pixel_quorum.api.presets import build_preset
from pixel_quorum.attribution.methods import HeatMap, rank_players_by_heatmap
from pixel_quorum.attribution.methods.saliency import Saliency
from pixel_quorum.attribution.metrics.pixel_steps import _sort_pixels
from pixel_quorum.attribution.metrics.protocol import MetricTraits
from pixel_quorum.attribution.metrics.traits import is_measure_over_players
from pixel_quorum.inference.players import build_grid_regions, decode_heatmap
from pixel_quorum.studies.base.work.corrections import describe_heatmap_reading
from tests.support.files import encode
from tests.support.one_image import build_curves_work, compute_image_rows, make_image_sample

pytestmark = pytest.mark.usefixtures("one_thread")


def test_curve_takes_the_pixels_of_a_fine_heatmap_in_their_own_order():
    weights_HW = torch.randn(80, 80, generator=torch.Generator().manual_seed(0))
    layer = nn.Linear(3 * 80 * 80, 2, bias=False).requires_grad_(False)
    layer.weight.zero_()[0, : 80 * 80] = weights_HW.flatten() / 1000
    network = nn.Sequential(nn.Flatten(), layer).eval()
    result = evaluate_heatmaps(
        weights_HW, network, torch.ones(1, 3, 80, 80), 0, metric="smdl_iclr", output="softmax"
    )
    gains = weights_HW.flatten().sort(descending=True).values.view(10, -1).sum(1) / 1000
    assert result.curves[0]["insertion"].log_odds[1:] == pytest.approx(gains.cumsum(0), abs=1e-4)
    assert result.attributions[0]["insertion"].full_heat_HW is None


@pytest.mark.parametrize("metric", ["smdl_iclr", "average_drop", "sparseness"])
def test_stored_order_gets_the_value_of_a_new_order(tiny_model, metric):
    sample, methods = make_image_sample(), {"saliency": Saliency()}
    stored, _ = compute_image_rows(build_curves_work(tiny_model, methods=methods), sample)
    work = build_curves_work(tiny_model, methods=methods, metric=build_preset("metrics", metric))
    new, new_forwards = compute_image_rows(work, sample)
    resumed, resumed_forwards = compute_image_rows(work, sample, stored)
    assert resumed_forwards == new_forwards - (metric == "sparseness")
    for row_id, row in new.items():
        assert resumed[row_id]["value"] == row["value"]
        assert decode_heatmap(row["heat"]).shape == (56, 56)


@pytest.mark.parametrize(
    ("metric", "method", "side", "was_wrong"),
    [
        ("rise", "saliency", 224, True),
        ("pointing", "blurred_random", 224, True),
        ("mu_fidelity", "lime_slico", 224, True),
        ("rise", "saliency", 56, False),
        ("rise", "moxi_fast", 224, False),
        ("energy", "lime", 224, False),
        ("regions", "saliency", 224, False),
        ("sparseness", "saliency", 224, False),
    ],
)
def test_only_rows_that_read_a_pooled_copy_change_their_fingerprint(
    metric, method, side, was_wrong
):
    components = build_preset("metrics", metric), build_preset("methods", method)
    assert bool(describe_heatmap_reading(*components, (side, side))) == was_wrong


@dataclass(frozen=True)
class Empty(HeatMap):
    def heatmaps(self, model, images_BCHW, targets):
        return torch.zeros_like(images_BCHW[:, 0])


@pytest.mark.parametrize(
    ("metric", "value"),
    {
        **dict.fromkeys(["pointing", "energy", "mask_pointing", "mask_energy", "mask_iou"], 0),
        **dict.fromkeys(["sparseness", "mu_fidelity", "max_sensitivity", "relative_stability"], 0),
        **{"mask_ap": 0.5, "entropy": math.log(4), "sanity": 1},
    }.items(),
)
def test_empty_heatmap_gets_its_stated_value(tiny_model, metric, value):
    mask = Image.new("L", (160, 160))
    mask.paste(255, (0, 0, 80, 160))  # The object includes the first pixel, which wins a tie.
    members = {"json": b'{"boxes": [[0, 0, 80, 160]]}', "seg.png": encode(mask, "PNG")}
    component = build_preset("metrics", metric)
    if metric.startswith("mask_"):
        component = replace(component, member="seg.png")
    work = build_curves_work(tiny_model, methods={"empty": Empty()}, metric=component)
    rows, _ = compute_image_rows(work, replace(make_image_sample(), members=members))
    row = rows["empty", "insertion"]
    assert row["value"] == pytest.approx(value)
    assert json.loads(row["details"]) == {"empty_heatmap": True}
    assert is_measure_over_players(row["measure"]) == MetricTraits(component).is_over_players


def test_constant_heatmap_ranks_players_of_any_size_by_index():
    heat_HW = torch.full((50, 50), 0.1, dtype=torch.float64)
    assert rank_players_by_heatmap(heat_HW, build_grid_regions(7, 50, 50), 0).order == [*range(49)]


def test_pixels_are_ordered_as_by_a_stable_sort():
    heat_P = torch.cat([torch.randn(60).round(decimals=1), torch.tensor([0, -0.0, 1e-40, -1e38])])
    expected_P = heat_P.argsort(descending=True, stable=True)
    assert _sort_pixels(heat_P.view(8, 8)).tolist() == expected_P.tolist()
