"""The statement of the best method: its lead, its certainty, and the methods that tie with it."""

import numpy as np
import pytest

from pipeline import studies
from pipeline.evaluation.analysis import best_method
from pipeline.evaluation.analysis.aggregate import aggregate_curves
from tests.support.synthetic import curve, made, seal

RANDOM = "pipeline.methods.random.Random"
SETTINGS = {"subset": "all", "grid": 5, "resamples": 500, "confidence": 0.95, "seed": 0}


def run_of(tmp_path, areas: dict[str, list[float | None]], objective: str = "insertion"):
    """Rows with these areas, one an image; None failed."""
    parts = []
    for method, values in areas.items():
        rows = [
            curve(f"{i:03}", method, method, objective=objective, auc_probability=area)
            | ({} if area is not None else {"status": "failed", "error": "no"})
            for i, area in enumerate(values)
        ]
        node = {"_target_": RANDOM} if method == "random" else {"_target_": "pipeline.x.Moxi"}
        parts.append((rows, made(method, method, methods={method: node})))
    return seal(tmp_path / "run", *parts)


def found_in(run, **more) -> list[best_method.BestMethod]:
    found = aggregate_curves(run, studies.AggregationOptions(**SETTINGS | more))
    return best_method.find_best_methods(found.comparisons)


def test_a_small_but_steady_lead_wins_where_intervals_of_areas_overlap(tmp_path):
    spread = np.linspace(0.1, 0.9, 20)
    run = run_of(tmp_path, {"a": list(spread), "b": list(spread - 0.02), "c": list(spread / 2)})
    (one,) = found_in(run)
    assert (one.title, one.n, one.tied_rivals) == ("a", 20, []) and one.probability_best >= 0.999
    nearest, far = one.rivals
    assert nearest.title == "b" and nearest.n_worse == far.n_worse == 20
    assert (nearest.low, nearest.difference, nearest.high) == pytest.approx((0.02,) * 3)
    assert one.marks == {"a": "best"}
    (found,) = studies.summarize_run(SETTINGS | {"out": run.out})
    html = found.build_section(0).html
    assert "<b>a</b> is better than b and c" in html and "0.020 [0.020, 0.020]" in html
    assert html.count('<tr class="best"><td') == 1 and "≈</span>" not in html


def test_what_cannot_be_told_apart_is_no_winner(tmp_path):
    rng = np.random.default_rng(0)
    noise = rng.normal(0, 0.1, (2, 30))
    run = run_of(tmp_path, {"a": list(0.5 + noise[0]), "b": list(0.5 + noise[1])})
    (one,) = found_in(run)
    (rival,) = one.tied_rivals
    assert rival.low <= 0 <= rival.high and one.marks[rival.title] == "tie"
    (found,) = studies.summarize_run(SETTINGS | {"out": run.out})
    html = found.build_section(0).html
    assert "cannot be told apart from" in html and html.count("≈</span>") == 1
    assert (
        f"About {best_method.round_to_two_digits(rival.more_images):,} more images would settle it."
        in html
    )


def test_beating_a_control_is_said_where_methods_cannot_be_told_apart(tmp_path):
    """Eight images, on all of which two equal methods are far ahead of a random order."""
    rng = np.random.default_rng(1)
    known = {m: list(0.85 + rng.normal(0, 0.03, 8)) for m in ("moxi", "fast", "gradcam")}
    run = run_of(tmp_path, known | {"random": list(0.4 + rng.normal(0, 0.2, 8))})
    (one,) = found_in(run)
    assert "is better than random, but cannot be told apart from" in one.outcome


def test_of_deletion_the_smallest_area_is_the_best(tmp_path):
    (one,) = found_in(run_of(tmp_path, {"a": [0.5] * 4, "b": [0.2] * 4}, "deletion"))
    assert one.title == "b" and one.rivals[0].difference == pytest.approx(0.3)


def test_methods_are_compared_on_the_images_that_both_have(tmp_path):
    (one,) = found_in(run_of(tmp_path, {"a": [0.4] * 4, "b": [0.1, 0.1, 0.1, None]}))
    assert one.n == one.rivals[0].n == 3 and one.mean == pytest.approx(0.4)


def test_the_page_says_what_the_table_says_whatever_the_reference_is(tmp_path):
    rng = np.random.default_rng(1)
    areas = {m: list(rng.normal(0.5 - 0.02 * i, 0.1, 9)) for i, m in enumerate("abc")}
    run = run_of(tmp_path, areas)
    (one,) = found_in(run)
    assert (one,) == tuple(found_in(run, against="c"))
    (found,) = studies.summarize_run(SETTINGS | {"out": run.out})
    html, rival = found.build_section(0).html, one.rivals[0]
    assert f"{rival.difference:.3f} [{rival.low:.3f}, {rival.high:.3f}]" in html
    ends = sorted((-rival.low, -rival.high))
    assert f"{-rival.difference:+.3f} [{ends[0]:+.3f}, {ends[1]:+.3f}]" in found.terminal_text


def test_one_method_alone_is_no_contest(tmp_path):
    run = run_of(tmp_path, {"a": [0.5, 0.6]})
    assert found_in(run) == []
    (found,) = studies.summarize_run(SETTINGS | {"out": run.out})
    assert 'id="verdicts"' not in found.build_section(0).html


def test_methods_with_the_same_mean_are_no_better_than_each_other(tmp_path):
    run = run_of(tmp_path, {"a": [1.0] * 8, "b": [1.0] * 8, "c": [0.5] * 8})
    (one,) = found_in(run)
    assert one.text == "insertion, 8 images: a is no better than b on these images"
    (found,) = studies.summarize_run(SETTINGS | {"out": run.out})
    assert (
        "the next best" not in found.build_section(0).html and "-0.000" not in found.terminal_text
    )


def test_a_method_that_failed_everywhere_takes_the_verdict_from_nobody(tmp_path):
    run = run_of(tmp_path, {"a": [0.5] * 8, "b": [0.4] * 8, "c": [None] * 8})
    (one,) = found_in(run)
    assert (one.title, one.outcome, one.n) == ("a", "is better than b", 8)


def test_a_share_has_no_interval_beyond_one(tmp_path):
    hits = [1.0] * 7 + [0.0]
    rows = [
        curve(f"{i}", "a", "a", measure="pointing", value=hit, auc_probability=None)
        for i, hit in enumerate(hits)
    ]
    run = seal(tmp_path / "run", (rows, made("a", "a")))
    (found,) = studies.summarize_run(SETTINGS | {"out": run.out})
    assert 0 < found.rows[0]["value_low"] < 0.875 and found.rows[0]["value_high"] == 1


def test_a_small_difference_that_is_clear_does_not_read_as_none(tmp_path):
    spread = np.linspace(0.1, 0.9, 20)
    run = run_of(tmp_path, {"a": list(spread), "b": list(spread - 2e-5)})
    (one,) = found_in(run)
    assert one.text.endswith(
        "a is better than b; ahead of b, the next best, by 0.00002 [0.00002, 0.00002]"
    )
