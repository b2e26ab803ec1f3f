"""Test how methods are compared by quality and cost, and how the recommendation is presented."""

from itertools import permutations
from pathlib import Path

import numpy as np
import pyarrow as pa
import pytest

from jobs import recommend
from pipeline.recommendation import (
    Measurements,
    Race,
    Recommendation,
    collect_measurements,
    list_undecided_methods,
    list_worthwhile_methods,
)
from tests.support.processes import job

NAMES = ("random", "cam", "shap", "fast", "exact")


def values(n: int, means: tuple[float, ...], seed: int = 0, spread: float = 0.05) -> dict:
    """Worth on n images that differ among themselves by more than methods do."""
    rng = np.random.default_rng(seed)
    image_n = rng.normal(0, 0.2, n)
    return {
        name: image_n + mean + rng.normal(0, spread, n)
        for name, mean in zip(NAMES, means, strict=False)
    }


def test_each_has_to_add_to_the_best_cheaper_one() -> None:
    race = Race(names=NAMES, margin=0.02, alpha=0.05, rounds=1)
    compared = race.compare_methods(values(100, (0.3, 0.45, 0.45, 0.6, 0.601), spread=0.02))
    assert [one.verdict for one in compared] == ["better", "no better", "better", "no better"]
    assert [one.against for one in compared] == ["random", "cam", "cam", "fast"]
    assert list_worthwhile_methods(NAMES, compared) == ["random", "cam", "fast"]
    assert not list_undecided_methods(compared)


def test_images_follow_only_for_what_is_open() -> None:
    race = Race(names=NAMES, margin=0.02, alpha=0.05, rounds=5)
    every = values(128, (0.3, 0.5, 0.52, 0.8, 0.6))
    compared = race.compare_methods({name: one_n[:8] for name, one_n in every.items()})
    assert list_undecided_methods(compared) == ["cam", "shap"], "the others are far apart"
    asked = list_undecided_methods(compared)
    for n in (16, 32, 64, 128):
        seen = {name: one_n[: n if name in asked else 8] for name, one_n in every.items()}
        padded = {
            name: np.pad(one_n, (0, 128 - len(one_n)), constant_values=np.nan)
            for name, one_n in seen.items()
        }
        compared = race.compare_methods(padded)
    assert compared[1].gain.n > 8 == compared[2].gain.n


def test_equal_methods_are_seldom_told_apart() -> None:
    """However often it is looked at, with the margin 0."""
    wrong = 0
    for seed in range(400):
        race = Race(names=NAMES[:2], margin=0.0, alpha=0.05, rounds=5)
        every = values(128, (0.5, 0.5), seed)
        for n in (8, 16, 32, 64, 128):
            (one,) = race.compare_methods({name: one_n[:n] for name, one_n in every.items()})
            if one.verdict != "open":
                wrong += one.verdict == "better"
                break
    assert wrong <= 0.05 * 400


def test_worth_and_price() -> None:
    """Both areas count; an order that serves both objectives is paid once; failures are no 0."""
    row = {"dataset": "d", "shard": "s", "status": "ok", "order": [1, 0]}
    rows = [
        row | {"key": "a", "objective": "insertion", "auc_probability": 0.8, "fingerprint": "f"},
        row | {"key": "a", "objective": "deletion", "auc_probability": 0.2, "fingerprint": "f"},
        row | {"key": "b", "objective": "insertion", "auc_probability": 0.6, "fingerprint": "f"},
        row | {"key": "b", "objective": "deletion", "auc_probability": None, "fingerprint": "f"},
        row | {"key": "a", "objective": "insertion", "auc_probability": 0.9, "fingerprint": "g"},
        row | {"key": "a", "objective": "deletion", "auc_probability": 0.1, "fingerprint": "g"},
    ]
    for one in rows:
        one |= {"evaluations": 7, "seconds": 0.5}
    rows[3]["status"] = "failed"
    rows[5]["order"] = [0, 1]
    found = collect_measurements(
        pa.Table.from_pylist(rows), {"cam": "f", "fast": "g"}, ("insertion", "deletion")
    )
    assert found.get_quality_arrays()["cam"] == pytest.approx([0.8, np.nan], nan_ok=True)
    assert found.get_quality_arrays()["fast"] == pytest.approx([0.9, np.nan], nan_ok=True)
    assert (
        found.compute_mean_forwards("cam") == 7
        and found.compute_mean_forwards("fast") == 14
        and found.compute_mean_seconds("fast") == 0.5
    )


def test_the_order_in_which_methods_are_given_recommends_none() -> None:
    """Of equal price the better one comes first, of equal quality that of the first name."""
    worth = {"cheap": 0.2, "good": 0.9, "better": 0.91, "alike": 0.91, "dear": 0.5}
    price = {"cheap": 1, "dear": 9} | dict.fromkeys(("good", "better", "alike"), 4)
    images = [("d", "s", str(i)) for i in range(12)]
    found = set()
    for names in permutations(worth):
        held = Measurements(
            quality={name: dict.fromkeys(images, worth[name]) for name in names},
            forwards={name: dict.fromkeys(images, price[name]) for name in names},
        )
        ordered = held.sort_by_cost(names)
        compared = Race(names=ordered, margin=0.02, alpha=0.05, rounds=1).compare_methods(
            held.get_quality_arrays()
        )
        said = Recommendation(
            names=ordered, comparisons=compared, measurements=held, margin=0.02, confidence=0.95
        )
        found.add((*ordered, said.choice, said.format_advice()))
    ((*ordered, choice, _),) = found
    assert ordered == ["cheap", "alike", "better", "good", "dear"] and choice == "alike"


def test_no_difference_of_areas_is_said_to_be_beyond_one() -> None:
    images = [("d", "s", str(i)) for i in range(2)]
    worth = {
        "random": dict(zip(images, (0.02, 0.1), strict=True)),
        "fast": dict.fromkeys(images, 0.9),
    }
    held = Measurements(quality=worth, forwards=dict.fromkeys(worth, dict.fromkeys(images, 1)))
    race = Race(names=["random", "fast"], margin=0.02, alpha=0.05, rounds=3)
    compared = race.compare_methods(held.get_quality_arrays())
    said = Recommendation(
        names=["random", "fast"],
        comparisons=compared,
        measurements=held,
        margin=0.02,
        confidence=0.95,
    )
    for row in said.build_table().records:
        assert 0 <= row["worth_low"] <= row["worth_high"] <= 1
        for low, high in (("low", "high"), ("less_low", "less_high")):
            assert row[low] is None or -1 <= row[low] < row[high] <= 1


@pytest.mark.thorough
def test_the_job(tmp_path: Path, shared_ray: str, demo_shards: str) -> None:
    """An answer in words, a table, and rows that a report is made of; twice costs nothing."""
    asked = [
        *("dataset.name=demo", f"dataset.shards={demo_shards}", "model=timm", "players=patch2"),
        *("model.name=test_efficientnet", "model.weights=random", f"out={tmp_path}", shared_ray),
        *("methods=[random_0,rollout,gradcam,moxi_fast,moxi_insertion]", "cluster.actors=1"),
    ]
    said = job("recommend", *asked).stdout
    assert "use " in said and "left out: rollout: " in said
    assert "left out: moxi_insertion: The method has no order for deletion" in said
    table = (tmp_path / "recommendation.csv").read_text().splitlines()
    assert {line.split(",")[0] for line in table[1:]} == {"random_0", "gradcam", "moxi_fast"}
    again = job("recommend", *asked).stdout
    assert "forwards: 0;" in again
    assert again.partition("forwards:")[0].endswith(said.partition("forwards:")[0][-200:])


def test_a_method_that_is_added_is_asked_beside_those_of_the_job():
    found = recommend.main.settings(["dataset=demo", "+methods=smdl_fast"])["methods"]
    assert "smdl_fast" in found and found["occlusion"]["patch"] == 32
