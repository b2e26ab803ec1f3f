"""Test how methods are compared by quality and cost, and how the recommendation is presented."""

import csv
from itertools import permutations
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from pixel_quorum.analysis.statistics.decision import decide_from_gains
from pixel_quorum.analysis.statistics.score_array import ScoreArray
from pixel_quorum.curves.recommendation.advice import Recommendation
from pixel_quorum.curves.recommendation.measurements import Measurements, collect_measurements
from pixel_quorum.curves.recommendation.race import (
    Race,
    list_undecided_methods,
    list_worthwhile_methods,
)
from pixel_quorum.curves.recommendation.rounds import choose_curve_masking
from pixel_quorum.errors import UsageError
from pixel_quorum.jobs import recommend
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.processes import run_job

NAMES = ("random", "cam", "shap", "fast", "exact")


def draw_qualities(n: int, means: tuple[float, ...], seed: int = 0, spread: float = 0.05) -> dict:
    """Draw each method's quality on n images, with a large effect that all methods share."""
    rng = np.random.default_rng(seed)
    image_n = rng.normal(0, 0.2, n)
    return {
        name: image_n + mean + rng.normal(0, spread, n)
        for name, mean in zip(NAMES, means, strict=False)
    }


def build_array(qualities: dict) -> ScoreArray[str]:
    return ScoreArray.from_values(qualities, np.arange(len(next(iter(qualities.values())))))


def test_each_method_is_compared_with_the_best_cheaper_method() -> None:
    race = Race(names=NAMES, margin=0.02, alpha=0.05, rounds=1)
    comparisons = race.compare_methods(
        build_array(draw_qualities(100, (0.3, 0.45, 0.45, 0.6, 0.601), spread=0.02))
    )
    assert [comparison.verdict for comparison in comparisons] == [
        "better",
        "no better",
        "better",
        "no better",
    ]
    assert [comparison.against for comparison in comparisons] == ["random", "cam", "cam", "fast"]
    assert list_worthwhile_methods(NAMES, comparisons) == ["random", "cam", "fast"]
    assert not list_undecided_methods(comparisons)


def test_only_undecided_methods_get_more_images() -> None:
    race = Race(names=NAMES, margin=0.02, alpha=0.05, rounds=4)
    qualities = draw_qualities(128, (0.3, 0.5, 0.52, 0.8, 0.6))
    first_round = {name: quality_n[:16] for name, quality_n in qualities.items()}
    comparisons = race.compare_methods(build_array(first_round), is_last=False)
    assert list_undecided_methods(comparisons) == ["cam", "shap"], "the others are far apart"
    for name in ("random", "fast", "exact"):
        qualities[name][16:] = np.nan
    comparisons = race.compare_methods(build_array(qualities))
    assert comparisons[1].gain.n > 16 == comparisons[2].gain.n


def test_a_round_has_the_interval_of_early_stopping() -> None:
    qualities = draw_qualities(16, (0.5, 0.55))
    race = Race(names=NAMES[:2], margin=0.0, alpha=0.05, rounds=4)
    (comparison,) = race.compare_methods(build_array(qualities), is_last=False)
    decision = decide_from_gains(qualities["cam"] - qualities["random"], 128, margin=0, alpha=0.05)
    assert (comparison.gain.low, comparison.gain.high) == (decision.low, decision.high)


def test_measurements_average_both_aucs_and_count_a_shared_order_once() -> None:
    """A failed image has the quality NaN, not 0."""
    row = {"dataset": "d", "shard": "s", "status": "ok", "order": [1, 0]}
    rows = [
        row | {"key": "a", "objective": "insertion", "auc_probability": 0.8, "fingerprint": "f"},
        row | {"key": "a", "objective": "deletion", "auc_probability": 0.2, "fingerprint": "f"},
        row | {"key": "b", "objective": "insertion", "auc_probability": 0.6, "fingerprint": "f"},
        row | {"key": "b", "objective": "deletion", "auc_probability": None, "fingerprint": "f"},
        row | {"key": "a", "objective": "insertion", "auc_probability": 0.9, "fingerprint": "g"},
        row | {"key": "a", "objective": "deletion", "auc_probability": 0.1, "fingerprint": "g"},
    ]
    for result_row in rows:
        result_row |= {"evaluations": 7, "seconds": 0.5}
    rows[3]["status"] = "failed"
    rows[5]["order"] = [0, 1]
    for result_row in rows:  # The curves have followed other orders than the methods.
        result_row |= {"method_order": result_row["order"], "order": [0, 1]}
    measurements = collect_measurements(
        pa.Table.from_pylist(rows), {"cam": "f", "fast": "g"}, {"insertion": 1, "deletion": -1}
    )
    assert measurements.quality["cam"] == pytest.approx([0.8, np.nan], nan_ok=True)
    assert measurements.quality["fast"] == pytest.approx([0.9, np.nan], nan_ok=True)
    assert measurements.forwards["cam"] == 7
    assert measurements.forwards["fast"] == 14
    assert measurements.device_s["fast"] == 0.5


def test_recommendation_does_not_depend_on_the_order_of_methods() -> None:
    """Methods of equal cost are sorted by quality, and then by name."""
    quality = {"cheap": 0.2, "good": 0.9, "better": 0.91, "alike": 0.91, "dear": 0.5}
    cost = {"cheap": 1, "dear": 9} | dict.fromkeys(("good", "better", "alike"), 4)
    outcomes = set()
    for names in permutations(quality):
        measurements = Measurements(
            quality=build_array({name: np.full(12, quality[name]) for name in names}),
            forwards=cost,
        )
        ordered = measurements.sort_by_cost(names)
        comparisons = Race(names=ordered, margin=0.02, alpha=0.05, rounds=1).compare_methods(
            measurements.quality
        )
        recommendation = Recommendation(
            names=ordered,
            comparisons=comparisons,
            measurements=measurements,
            margin=0.02,
            confidence=0.95,
        )
        outcomes.add((*ordered, recommendation.choice, recommendation.format_advice()))
    ((*ordered, choice, _),) = outcomes
    assert ordered == ["cheap", "alike", "better", "good", "dear"] and choice == "alike"


def test_intervals_stay_within_the_possible_range() -> None:
    quality = build_array({"random": [0.0] * 5 + [0.9], "fast": [1.0] * 6})
    measurements = Measurements(quality, dict.fromkeys(quality.labels, 1))
    race = Race(names=["random", "fast"], margin=0.02, alpha=0.05, rounds=3)
    comparisons = race.compare_methods(measurements.quality)
    recommendation = Recommendation(
        names=["random", "fast"],
        comparisons=comparisons,
        measurements=measurements,
        margin=0.02,
        confidence=0.95,
    )
    for row in recommendation.build_table().records:
        assert 0 <= row["worth_low"] <= row["worth_high"] <= 1
        for low, high in (("low", "high"), ("less_low", "less_high")):
            assert row[low] is None or -1 <= row[low] < row[high] <= 1


@pytest.mark.slow
def test_recommend_writes_advice_and_resumes_without_forward_passes(
    tmp_path: Path, shared_ray: str, demo_shards: str
) -> None:
    """Methods that do not fit the model or the objectives are left out with a reason."""
    arguments = [
        *("dataset.name=demo", f"dataset.shards={demo_shards}", "model=timm", "players=patch2"),
        *("model.name=test_efficientnet", "model.weights=random", f"out={tmp_path}", shared_ray),
        *("methods=[random_0,rollout,gradcam,moxi_fast,moxi_insertion]", "cluster.actors=1"),
    ]
    output = run_job("recommend", *arguments).stdout
    assert "use " in output and "left out: rollout: " in output
    assert "left out: moxi_insertion: The method has no order for deletion" in output
    for text in (output, (tmp_path / "recommendation.md").read_text()):
        assert "can change them: quality." in text
    table = (tmp_path / "recommendation.csv").read_text().splitlines()
    assert {line.split(",")[0] for line in table[1:]} == {"random_0", "gradcam", "moxi_fast"}
    rows = pq.read_table(tmp_path / "results").to_pylist()
    assert {(row["masking"], row["curve_masking"]) for row in rows} == {("zero", "blur")}
    second_output = run_job("recommend", *arguments).stdout
    assert "forward passes: 0;" in second_output
    assert second_output.partition("forward passes:")[0].endswith(
        output.partition("forward passes:")[0][-200:]
    )


def test_added_method_joins_the_default_candidates():
    methods = recommend.main.settings(["dataset=demo", "+methods=smdl_fast"])["methods"]
    assert "smdl_fast" in methods and methods["occlusion"]["patch"] == 32


@pytest.mark.parametrize(
    ("masking", "expected"), [("zero", "Blur"), ("blur", "Zero"), ("token_drop", "Zero")]
)
def test_the_curves_use_a_masking_that_no_search_has_used(tmp_path, masking, expected):
    settings = recommend.main.settings(["dataset=demo", f"masking={masking}", f"out={tmp_path}"])
    assert choose_curve_masking(settings)["_target_"].endswith(expected)


def test_a_search_under_two_maskings_is_scored_under_a_third(tmp_path):
    settings = recommend.main.settings(["dataset=demo", "+methods=moxi_robust", f"out={tmp_path}"])
    assert choose_curve_masking(settings)["_target_"].endswith("LinearImputation")


@pytest.mark.usefixtures("one_thread")
def test_a_search_is_not_ranked_on_the_curves_that_it_has_optimised(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    pets.save_pets(Path("pets"), [{"name": "cat"}, {"name": "dog"}] * 5, with_boxes=False)
    arguments = ("recommend", "pets", *pets.SETTINGS, "model.weights=null", "plugins=[tests]")
    arguments += ("methods=[random_0,moxi_fast]", "label_check=skip", "margin=0", "out=run")
    assert run_job_inline(*arguments, "curve_maskings=[zero]") == 0
    output = capsys.readouterr().out
    random, search = csv.DictReader(Path("run/recommendation.csv").read_text().splitlines())
    assert float(search["worth"]) > float(random["worth"]) + 0.05
    assert "use random_0" in output and "not ranked: moxi_fast" in output and not search["verdict"]
    with pytest.raises(UsageError, match="compares the areas under curves"):
        run_job_inline(*arguments, "metrics=[sparseness]")
