"""Where a method wins: paired differences by group, and the largest wins and losses."""

import numpy as np
import pytest
from scipy import stats

from benchmarks.attribution.group_errors import DIFFERENCES, has_significant_group
from pixel_quorum import load_comparison
from pixel_quorum.errors import UsageError
from tests.curves.test_comparisons import summarize
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

N_IMAGES = 120
RNG = np.random.default_rng(0)
CONFIDENCE_N = RNG.permutation(N_IMAGES) / 128
THEIRS_N = RNG.uniform(0.3, 0.6, N_IMAGES)
# The method gains only on the least confident third, where it raises both curves.
MINE_N = THEIRS_N + RNG.normal(0, 0.05, N_IMAGES) + 0.1 * (CONFIDENCE_N < 40 / 128)


def write_run(folder, n_classes=4, **columns):
    parts = []
    for method, value_N in {"mine": MINE_N, "gradcam": THEIRS_N}.items():
        rows = [
            make_curve_row(
                f"{number:03}",
                method,
                method,
                objective=objective,
                auc_probability=value_N[number],
                confidence=CONFIDENCE_N[number],
                label=number % n_classes,
                **{name: make(method, number) for name, make in columns.items()},
            )
            for number in range(N_IMAGES)
            for objective in ("insertion", "deletion")
        ]
        settings = {"_target_": "pixel_quorum.attribution.methods.gradcam.GradCam"}
        parts.append((rows, make_provenance(method, method, methods={method: settings})))
    return write_parts(folder, *parts)


def list_groups(run, by, objective="insertion"):
    rows = load_comparison(run.out, against="gradcam", by=by).differences.to_pylist()
    return [row for row in rows if row["objective"] == objective and row["group"] is not None]


def test_an_advantage_in_one_third_is_found_with_corrected_intervals(tmp_path):
    run = write_run(tmp_path)
    groups = list_groups(run, "confidence")
    assert [row["group"] for row in groups] == ["0.00 to 0.30", "0.31 to 0.62", "0.62 to 0.93"]
    assert [row["verdict"] for row in groups] == ["better", "not told apart", "not told apart"]
    assert list_groups(run, "confidence", "deletion")[0]["verdict"] == "worse"
    thirds_Gn = (MINE_N - THEIRS_N)[CONFIDENCE_N.argsort()].reshape(3, -1)
    for row, difference_n in zip(groups, thirds_Gn, strict=True):
        assert (row["n"], row["difference"]) == (40, pytest.approx(difference_n.mean()))
        mean, spread = difference_n.mean(), np.sqrt(1 + 10 / 40)  # This allows for outliers.
        widened_n = mean + spread * (difference_n - mean)
        low, high = stats.ttest_1samp(widened_n, 0).confidence_interval(1 - 0.05 / 6)
        # The correction for skewness widens only one side.
        assert row["difference_low"] <= low + 1e-9
        assert row["difference_high"] >= high - 1e-9
        assert min(low - row["difference_low"], row["difference_high"] - high) < 1e-9


def test_the_largest_wins_and_losses_follow_the_direction_of_each_curve(tmp_path):
    extremes = load_comparison(write_run(tmp_path).out, against="gradcam").extremes.to_pylist()
    ascending = [f"{number:03}" for number in (MINE_N - THEIRS_N).argsort()]
    for objective, kind, expected in [
        ("insertion", "win", ascending[::-1]),
        ("insertion", "loss", ascending),
        ("deletion", "win", ascending),
    ]:
        rows = [row for row in extremes if (row["objective"], row["kind"]) == (objective, kind)]
        assert [row["key"] for row in rows] == expected[:10]
        assert [row["value"] for row in rows] == [MINE_N[int(key)] for key in expected[:10]]


def test_a_pooled_ratio_is_formed_within_each_group(tmp_path):
    def count_pixels(method, number):
        return [number % 7 + 3 * (method == "mine"), 10 + number * (method == "mine")]

    for row in list_groups(write_run(tmp_path, counts=count_pixels), "label"):
        mine, theirs = (
            np.divide(*np.sum([count_pixels(x, i) for i in range(int(row["group"]), 120, 4)], 0))
            for x in ("mine", "gradcam")
        )
        assert row["difference"] == pytest.approx(mine - theirs)


def test_the_answer_fits_on_a_screen_and_the_report_has_it_too(tmp_path):
    study = summarize(write_run(tmp_path, n_classes=60), against="gradcam", by="class_name")
    lines = study.document.to_text().splitlines()
    assert len(lines) <= 40
    assert max(map(len, lines)) <= 100
    assert "49 more groups" in study.document.to_text()
    best = f"{(MINE_N - THEIRS_N).argmax():03} ({(MINE_N - THEIRS_N).max():+.3f})"
    assert best in " ".join(lines)
    assert best in study.build_section(0).html


@pytest.mark.parametrize(
    ("by", "message"),
    [("object_share", "It needs boxes"), ("size", "Use class_name, confidence, correct, object_")],
)
def test_a_missing_column_is_refused(tmp_path, by, message):
    with pytest.raises(UsageError, match=message):
        summarize(write_run(tmp_path), against="gradcam", by=by)


@pytest.mark.parametrize("kind", DIFFERENCES)
def test_equal_methods_seldom_show_a_significant_group(kind):
    rng = np.random.default_rng(1)
    assert sum(has_significant_group(DIFFERENCES[kind](rng, (10, 30))) for _ in range(500)) <= 30


def test_the_answer_for_two_models_numbers_their_tables(tmp_path):
    parts = [
        (
            [
                make_curve_row(str(i), method + model, method, len(method), model=model)
                for i in range(9)
            ],
            make_provenance(method + model, method),
        )
        for model in ("a_convolutional_network_with_a_long_name" * 2, "a_transformer")
        for method in ("mine", "gradcam")
    ]
    text = summarize(write_parts(tmp_path, *parts), against="gradcam").document.to_text()
    answer = text[text.index("Differences from") :]
    assert "mine [2], all images" in answer
    assert "[2] is model a_transformer." in answer
    assert max(map(len, answer.splitlines())) <= 100
