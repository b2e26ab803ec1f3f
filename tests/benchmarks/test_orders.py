"""The comparisons of methods measure the product's AUCs, and resume without stale results."""

import argparse
import io
from dataclasses import dataclass, replace

import numpy as np
import pytest
from PIL import Image
from webdataset import TarWriter

from benchmarks.attribution import screened, unseen_maskings
from benchmarks.attribution.orders import Bench, OrderMeasurement, RowFile
from pixel_quorum.api.presets import build_preset
from pixel_quorum.attribution.metrics.regions import Regions
from pixel_quorum.inference.game import OBJECTIVES
from pixel_quorum.inference.game.standalone import build_toy_game, drive_coroutine
from pixel_quorum.inference.masking.black import Black
from pixel_quorum.inference.masking.token_drop import TokenDrop
from pixel_quorum.inference.players.patch_grid import PatchGrid
from tests.support.searches import build_small_vit

WEIGHTS = np.array([0.5, -1.0, 2.0, 0.25])
MOXI = OrderMeasurement(method=build_preset("methods", "moxi_fast"))


def add_weights(coalitions_CN):
    return coalitions_CN.numpy() @ WEIGHTS


@dataclass(frozen=True)
class Failing:
    def explain(self, game):
        yield from ()
        raise ValueError("The heatmap is constant.")


def test_aucs_match_the_default_metric():
    game, answer = build_toy_game(add_weights, 4)
    row = drive_coroutine(MOXI.measure(game), answer)
    explanation = drive_coroutine(MOXI.method.explain(game), answer)
    for objective in OBJECTIVES:
        columns = drive_coroutine(Regions().judge(explanation[objective], objective, game), answer)
        assert row["auc"][objective] == pytest.approx(columns["value"])


def test_sparse_curve_is_integrated_between_its_points():
    game, answer = build_toy_game(add_weights, 4)
    row = drive_coroutine(replace(MOXI, steps=(1, 3, 9)).measure(game), answer)
    probabilities = 1 / (1 + np.exp(-np.array([0, 2, 2.75, 1.75])))
    assert row["auc"]["insertion"] == pytest.approx(np.trapezoid(probabilities, [0, 0.25, 0.75, 1]))


def test_two_orders_from_the_same_passes_count_those_passes_once():
    def add_with_redundancy(coalitions_CN):
        return (
            add_weights(coalitions_CN) - 1.9 * (coalitions_CN[:, 2] & coalitions_CN[:, 3]).numpy()
        )

    game, answer = build_toy_game(add_with_redundancy, 4)
    measurement = OrderMeasurement(method=build_preset("methods", "banzhaf_pairs"))
    row = drive_coroutine(measurement.measure(game), answer)
    assert row["orders"]["insertion"] != row["orders"]["deletion"]
    assert row["total_forwards"] == 2**4


def test_truncated_line_loses_only_its_own_row(tmp_path):
    path = tmp_path / "rows.jsonl"
    RowFile(path).append("a", {"value": 1})
    RowFile(path).append("b", {"value": 2})
    path.write_text(path.read_text()[:-3])
    RowFile(path).append("c", {"value": 3})
    assert RowFile(path).rows == {"a": {"value": 1}, "c": {"value": 3}}


@pytest.mark.thorough
def test_more_images_and_other_settings_compute_only_what_is_missing(tmp_path):
    with TarWriter(str(tmp_path / "images.tar")) as tar:
        for seed in range(3):
            encoded = io.BytesIO()
            pixels = np.random.default_rng(seed).integers(0, 256, (32, 32, 3), dtype=np.uint8)
            Image.fromarray(pixels).save(encoded, "png")
            tar.write({"__key__": f"image{seed}", "png": encoded.getvalue()})
    bench = Bench(model=build_small_vit(), players=PatchGrid(grid=2), masking=TokenDrop())
    measurements = {
        "failing": OrderMeasurement(method=Failing()),  # type: ignore[arg-type]
        "moxi": replace(MOXI, other_maskings=(Black(),)),
    }

    def measure(bench, images, no_run=False):
        data = str(tmp_path / "images.tar")
        options = argparse.Namespace(data=data, out=tmp_path, images=images, no_run=no_run)
        return bench.measure(measurements, options)

    first = measure(bench, 1)
    assert measure(bench, 3, no_run=True) == first
    results = measure(bench, 2)
    assert len(results["moxi"]) == 2 and not results["failing"]
    assert len((tmp_path / "rows.jsonl").read_text().strip().splitlines()) == 4
    assert all(row["auc"] != row["other_aucs"][0] for row in results["moxi"].values())
    assert not measure(replace(bench, masking=Black()), 2, no_run=True)["moxi"]


def build_row(insertion, deletion):
    aucs = {"insertion": insertion, "deletion": deletion}
    forwards = dict.fromkeys(OBJECTIVES, 5)
    return {"auc": aucs, "other_aucs": [aucs], "forwards": forwards, "total_forwards": 10}


def test_a_loss_is_positive_for_both_objectives_if_exact_search_is_better():
    exact = {"a": build_row(0.9, 0.1), "only exact": build_row(0.0, 1.0)}
    results = {"moxi_insertion": exact, "moxi_deletion": exact, "cheap": {"a": build_row(0.7, 0.4)}}
    assert screened.format_loss_line(results, "cheap", "insertion")[2:5] == ["1", "0.900", "+0.200"]
    assert screened.format_loss_line(results, "cheap", "deletion")[2:5] == ["1", "0.100", "+0.300"]


def test_methods_are_compared_on_the_images_that_both_have():
    results = {
        "moxi_robust": {"a": build_row(0.9, 0.1), "b": build_row(0.5, 0.5)},
        "lime": {},
        "gradcam": {"a": build_row(0.7, 0.3)},
    }
    results["gradcam"]["a"]["other_aucs"] = [build_row(x, 0.2)["auc"] for x in (0.4, 0.8)]
    for row in results["moxi_robust"].values():
        row["other_aucs"] = [build_row(x, 0.2)["auc"] for x in (0.6, 0.8)]
    moxi, gradcam = unseen_maskings.build_table(results, "").rows
    assert moxi[:4] == ["moxi_robust", "2", "10", "0.700"]
    assert gradcam == [
        "gradcam",
        "1",
        "10",
        "0.700",
        "0.600",
        "0.800",
        "+0.200",
        "+0.100",
        "+0.000",
        "+0.050",
    ]
