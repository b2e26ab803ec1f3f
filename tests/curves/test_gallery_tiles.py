"""The gallery's tiles: the heatmaps and regions of an order, and which tiles include them."""

import numpy as np
import pytest
from PIL import Image

from pixel_quorum.curves.report.gallery_tiles import find_best_prefix
from tests.support.files import encode, write_tar
from tests.support.report_data import decode_numbers, list_items
from tests.support.summaries import summarize_with
from tests.support.synthetic import PREPROCESSING, make_curve_row, make_provenance, write_parts

SUBSET = {
    "_target_": "pixel_quorum.attribution.methods.subset.Subset",
    "score": {"_target_": "pixel_quorum.attribution.scores.target.Target"},
    "search": {"_target_": "pixel_quorum.attribution.searches.greedy.Greedy"},
}
PIXEL_STEPS = {"_target_": "pixel_quorum.attribution.metrics.pixel_steps.PixelSteps", "pixels": 224}
GAINS = {"own_value": [1.0] * 4, "interaction": [0.0] * 4}
SETTINGS = {"subset": "all", "grid": 5, "resamples": 20, "confidence": 0.95, "seed": 0}


@pytest.fixture
def build_tiles(tmp_path):
    """A function that stores rows of one image and returns their gallery tiles."""

    def build(*rows: dict, method_config: dict = SUBSET, metrics: dict | None = None) -> list[dict]:
        noise = np.random.default_rng(0).integers(0, 255, (8, 8, 3), dtype=np.uint8)
        write_tar(tmp_path / "s.tar", {"a.png": encode(Image.fromarray(noise), "PNG")})
        data = {
            "_target_": "pixel_quorum.data.shards.Shards",
            "name": "toy",
            "shards": f"{tmp_path}/s.tar",
            "class_names": "imagenet",
        }
        parts = []
        for fingerprint in dict.fromkeys(row["fingerprint"] for row in rows):
            metadata = make_provenance(
                fingerprint, "search", dataset=data, methods={"search": method_config}
            )
            if metrics and fingerprint in metrics:
                metadata["config"]["judge"] = metrics[fingerprint]
            part_rows = [row for row in rows if row["fingerprint"] == fingerprint]
            parts.append((part_rows, metadata | {"preprocessing": PREPROCESSING}))
        run = write_parts(tmp_path / "run", *parts)
        (study,) = summarize_with(SETTINGS | {"out": run.out})
        return list_items(study.build_section(1))

    return build


def list_regions(tiles: list[dict]) -> list[dict]:
    """Return the best region of each tile that has one."""
    return [tile["region"] for tile in tiles if tile["region"]]


def test_order_shared_by_both_objectives_has_one_heatmap_and_region(build_tiles):
    rows = [
        make_curve_row("a", "f", "search", objective=objective, **GAINS)
        for objective in ("insertion", "deletion")
    ]
    tiles = build_tiles(*rows)
    assert [tile["objective"] for tile in tiles] == ["insertion", "deletion"]
    assert [tile["values"] is not None for tile in tiles] == [True, False]
    assert len(list_regions(tiles)) == 1
    values_N = decode_numbers(tiles[0]["values"], "u1")[rows[0]["order"]]
    assert values_N / 255 == pytest.approx([1, 0.75, 0.5, 0.25], abs=0.01)
    assert not list_regions(tiles)[0]["cured"]


def test_different_orders_each_have_a_heatmap(build_tiles):
    orders = {"insertion": [0, 1, 2, 3], "deletion": [3, 1, 2, 0]}
    rows = [
        make_curve_row("a", "f", "search", objective=objective, order=order, **GAINS)
        for objective, order in orders.items()
    ]
    tiles = build_tiles(*rows)
    assert all(tile["values"] for tile in tiles)
    assert [decode_numbers(tile["order"]).tolist() for tile in tiles] == list(orders.values())


def test_heatmap_and_region_come_from_the_search_masking(build_tiles):
    row = make_curve_row("a", "f", "search", order_fingerprint="o", probability=[0, 1, 0, 0, 0.5])
    blur_columns = {"fingerprint": "e", "curve_masking": "blur", "probability": [0, 0, 0, 0, 1]}
    tiles = build_tiles(row | GAINS | blur_columns, row | GAINS)
    assert sum(tile["values"] is not None for tile in tiles) == 1
    (region,) = list_regions(tiles)
    assert region["caption"] == "25% of the pixels: probability 1.000, 0.500 for the whole image"


@pytest.mark.parametrize(
    "class_path",
    [
        "pixel_quorum.attribution.methods.random.Random",
        "pixel_quorum.attribution.methods.gone.Gone",
    ],
)
def test_tile_without_a_search_has_no_values_or_region(build_tiles, class_path):
    (tile,) = build_tiles(
        make_curve_row("a", "f", "search"), method_config={"_target_": class_path}
    )
    assert tile["objective"] == "insertion" and tile["values"] is tile["region"] is None


def test_encoded_curve_matches_its_row(build_tiles):
    row = make_curve_row("a", "f", "search", log_odds=[-400.0, -1.25, 0.0, 1.25, 400.0])
    (tile,) = build_tiles(row)
    assert decode_numbers(tile["fraction"]) / 65535 == pytest.approx(row["fraction"], abs=1e-5)
    assert decode_numbers(tile["probability"]) / 65535 == pytest.approx(
        row["probability"], abs=1e-5
    )
    odds = decode_numbers(tile["log_odds"], "<i2") / 100
    assert odds.tolist() == [-327.67, -1.25, 0.0, 1.25, 327.67]
    assert tile["top1"] == "00111" and tile["n"] == 4 and tile["flip"] == 2


def test_region_that_corrects_a_mistake_is_captioned(build_tiles):
    row = make_curve_row("a", "f", "search", prediction=971, target=892, label=892)
    row |= {"probability": [0.0, 0.4, 0.5, 0.6, 0.1], "top1": [False, True, True, False, False]}
    (region,) = list_regions(build_tiles(row))
    assert region["cured"] and region["k"] == 2
    caption = "without the dark regions (50% of the pixels) the prediction is wall clock (892)"
    assert region["caption"] == f"{caption}: probability 0.500, 0.100 for the whole image"


def test_uncorrected_mistake_shows_the_most_probable_region(build_tiles):
    row = make_curve_row("a", "f", "search", prediction=971, target=892, top1=[False] * 5)
    (region,) = list_regions(build_tiles(row | {"probability": [0.0, 0.4, 0.5, 0.6, 0.1]}))
    assert not region["cured"] and region["k"] == 3
    caption = "75% of the pixels, but the target is never the prediction: "
    caption += "probability 0.600, 0.100 for the whole image"
    assert region["caption"] == caption


def test_pair_interactions_are_scaled_by_the_largest(build_tiles):
    (tile,) = build_tiles(make_curve_row("a", "f", "search", pairs=[0.0, -2.0, 2.0, 1.0, 0.0, 0.0]))
    assert tile["pairs"]["largest"] == 2.0
    assert decode_numbers(tile["pairs"]["halves"], "u1").tolist() == [128, 0, 255, 191, 128, 128]


def test_deletion_pairs_have_the_sign_and_unit_of_the_steps(build_tiles):
    row = make_curve_row("a", "f", "search", objective="deletion", pairs=[0, -2, 2, 0, 0, 0])
    pairwise = {"_target_": "pixel_quorum.attribution.methods.pairwise.Pairwise"}
    (tile,) = build_tiles(row, method_config=pairwise)
    assert tile["pairs"]["largest"] == 6.0
    assert decode_numbers(tile["pairs"]["halves"], "u1").tolist()[1:3] == [255, 0]


def test_best_prefix_is_the_first_nonempty_maximum():
    row = {"probability": [0.9, 0.2, 0.8, 0.8, 0.1], "top1": [True, True, False, False, False]}
    assert find_best_prefix(row) == 2 and find_best_prefix(row, top1=True) == 1
    assert find_best_prefix(row | {"top1": [True, *[False] * 4]}, top1=True) == 0


def test_tile_without_a_replayable_curve_shows_its_value_under_its_column(build_tiles):
    no_curve = dict.fromkeys(
        ("fraction", "probability", "top1", "auc_probability", "auc_top1", "flip")
    )
    fidelity_row = make_curve_row(
        "a", "f", "search", judge="mu_fidelity", measure="mu_fidelity", value=0.25
    )
    pixel_row = make_curve_row("a", "g", "search", judge="pixel_steps(pixels=224)", flip=190)
    pixel_row |= {"measure": "auc_probability", "value": 0.5}
    tiles = build_tiles(fidelity_row | no_curve, pixel_row, metrics={"g": PIXEL_STEPS})
    assert [tile["caption"] for tile in tiles] == ["value 0.250", "value 0.500"]
    assert "mu-fidelity" in tiles[0]["column"] and tiles[1]["column"].startswith("insertion AUC")
    assert not any("fraction" in tile for tile in tiles), "These tiles have no curve to replay."


@pytest.mark.parametrize(
    ("label", "metric", "is_replayed"),
    [("steps", PIXEL_STEPS, False), ("pixel_steps_of_mine", {"_target_": "mine.Steps"}, True)],
)
def test_pixel_curve_is_recognised_by_its_class(build_tiles, label, metric, is_replayed):
    row = make_curve_row("a", "f", "search", judge=label, measure="auc_probability", value=0.5)
    (tile,) = build_tiles(row, metrics={"f": metric})
    assert ("fraction" in tile) == is_replayed


def test_a_metric_that_ranks_pixels_replays_the_order_of_its_curve(build_tiles):
    ranking = {"_target_": "pixel_quorum.attribution.metrics.regions.Regions", "pooling": "rank"}
    row = make_curve_row("a", "f", "search", order=[3, 1, 2, 0], method_order=[0, 1, 2, 3])
    (tile,) = build_tiles(row | {"value": 0.5}, metrics={"f": ranking})
    assert decode_numbers(tile["order"]).tolist() == [0, 1, 2, 3]
    assert decode_numbers(tile["replay"]["order"]).tolist() == [3, 1, 2, 0]
    probability_G = decode_numbers(tile["replay"]["probability"]) / 65535
    assert probability_G == pytest.approx(row["probability"], abs=1e-4)
