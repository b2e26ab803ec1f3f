"""Test the verdicts on the accuracy with made-up predictions."""

from dataclasses import replace

import numpy as np
import pyarrow as pa
import pytest
from scipy.stats import multinomial, norm

from pixel_quorum.analysis.statistics.paired_proportions import (
    compute_score,
    compute_score_interval,
)
from pixel_quorum.reevaluation.accuracy import PredictionTests
from pixel_quorum.reevaluation.baselines import Baseline
from pixel_quorum.reevaluation.image_groups import ImageGroups
from pixel_quorum.reevaluation.predictions import pair_predictions
from pixel_quorum.reevaluation.report import plot_trend
from pixel_quorum.reevaluation.result import RegressionCheckResult
from pixel_quorum.reevaluation.verdicts import DecisionRule, decide_quantities

RULE = DecisionRule(confidence=0.95, power=0.8)
TOLERANCE = {"flips": 0.05, "accuracy": 0.02, "group_accuracy": 0.1}
LABELS = np.arange(1000) // 500


def name_images(indices):
    return [("s", f"{index:04}") for index in indices]


def build_rows(labels, predictions):
    n = len(predictions)
    label_n = pa.array(labels[:n], pa.int32())
    columns = {"shard": ["s"] * n, "key": [key for _, key in name_images(range(n))]}
    return pa.table(columns | {"content": ["x"] * n, "label": label_n, "prediction": predictions})


def misclassify(indices, labels=LABELS):
    return labels ^ np.isin(np.arange(len(labels)), indices)


def judge(before, now, labels=LABELS, **options):
    return judge_rows(build_rows(labels, before), build_rows(labels, now), **options)


def judge_rows(
    before, now, tolerance=TOLERANCE, counts_labelled_flips=False, excuses_flips=False, **groups
):
    tests = PredictionTests(
        groups=ImageGroups(**groups),
        format_class=str,
        tolerance=tolerance,
        counts_labelled_flips=counts_labelled_flips,
        excuses_flips=excuses_flips,
    )
    check = tests.check(pair_predictions(before, now))
    side = Baseline(name="main", run="", fingerprints={}, model="m", weights="w", images=len(now))
    return RegressionCheckResult(
        baseline=side,
        checkpoint=replace(side, weights="new"),
        verdicts=decide_quantities(check.quantities, RULE),
        images=len(now),
        strict=False,
        notes=check.notes,
        details=check.details,
        changes=check.changes,
    )


def list_objections(result):
    return {verdict.title: verdict.word for verdict in result.verdicts if verdict.word != "pass"}


def test_the_score_is_mcnemars_and_the_interval_has_its_closed_forms():
    assert compute_score(np.repeat([1, -1, 0], [12, 4, 30]), 0) == pytest.approx(8 / 16**0.5)
    share = norm.ppf(0.975) ** 2 / (50 + norm.ppf(0.975) ** 2)
    assert compute_score_interval(np.zeros(50), 0.95) == pytest.approx((-share, share))
    assert compute_score_interval(np.ones(50), 0.95) == pytest.approx((1 - 2 * share, 1))


@pytest.mark.parametrize("n", [4, 10, 60])
@pytest.mark.parametrize("tolerance", [0.02, 0.1])
def test_a_loss_on_the_tolerance_raises_few_alarms_even_at_corrected_levels(n, tolerance):
    counts = [(lost, won, n - lost - won) for lost in range(n + 1) for won in range(n + 1 - lost)]
    scores = np.array([compute_score(np.repeat([1, -1, 0], count), tolerance) for count in counts])
    for gain in (0, 0.01, 0.1, 0.4):
        probabilities = multinomial.pmf(
            counts, n, [gain + tolerance, gain, 1 - 2 * gain - tolerance]
        )
        for alpha in (0.05, 0.005, 0.00005):
            assert probabilities[scores > norm.isf(alpha / 2)].sum() <= alpha


def test_a_repair_that_trades_a_point_for_its_worst_group_passes_and_says_so():
    group = {"group-1": ("Images on water", name_images(range(40)))}
    repaired = misclassify([*range(8), *range(500, 526)])
    result = judge(misclassify(range(24)), repaired, failure_groups=group)
    assert result.verdict == "pass"
    overall, worst, _, trade = result.changes
    assert "fell from 97.6% to 96.6%" in overall and "16 mistakes corrected and 26 intro" in overall
    assert worst.startswith("Images on water (group-1): The accuracy rose from 40.0% to 80.0%")
    assert "gained 40.0 points, while the overall accuracy lost 1.0" in trade

    undone = judge(repaired, misclassify(range(24)), failure_groups=group)
    assert list_objections(undone) == {"group_accuracy: group-1": "regression"}


def test_new_mistakes_are_flips_only_on_request_and_unless_the_accuracy_has_clearly_risen():
    now = misclassify(range(1, 1000, 10))
    assert judge(misclassify(range(0, 1000, 4)), now, counts_labelled_flips=True).verdict == "pass"
    barely_worse = misclassify([*range(0, 1000, 10), 2, 3])
    result = judge(barely_worse, now, counts_labelled_flips=True)
    assert list_objections(result) == {"flips": "regression"}
    assert judge(barely_worse, now).verdict == "pass"
    assert list_objections(judge(barely_worse, now, [None] * 1000)) == {"flips": "regression"}


@pytest.mark.parametrize(
    ("n_lost", "word"), [(14, "regression"), (13, "inconclusive"), (9, "pass")]
)
def test_a_loss_beyond_the_tolerance_fails_when_mcnemars_test_does(n_lost, word):
    labels = np.arange(200) % 10
    result = judge(misclassify(range(100, 105), labels), misclassify(range(n_lost), labels), labels)
    assert result.verdict == word
    assert ("could have missed a loss of accuracy of up to" in result.to_text()) == (n_lost < 14)
    assert result.to_dict()["possible_loss"] > (n_lost - 5) / 200


def build_scored_rows(log_odds_nK, label_n, truth_nK=None):
    rows = build_rows(label_n, log_odds_nK.argmax(1))
    rows = rows.append_column("class_log_odds", [log_odds_nK.tolist()])
    return rows if truth_nK is None else rows.append_column("truth", [truth_nK.tolist()])


def test_a_worse_ranking_or_calibration_fails_although_no_prediction_changes():
    rng = np.random.default_rng(0)
    score_n = 2 * rng.normal(2 * LABELS - 1)
    shuffled_n = np.sign(score_n) * rng.permutation(abs(score_n))
    before, reranked, timid = (
        build_scored_rows(np.column_stack([-x_n, x_n]), LABELS)
        for x_n in (score_n, shuffled_n, score_n / 10)
    )
    assert list_objections(judge_rows(before, reranked))["metric: AUROC"] == "regression"
    assert list_objections(judge_rows(before, timid)) == {"metric: calibration error": "regression"}


def test_a_label_that_is_never_the_top_label_is_tested():
    truth_nK = np.column_stack([np.ones(300, int), np.arange(300) < 20, np.arange(300) % 2])
    log_odds_nK = (2.0 * truth_nK - 1) * [9, 2, 2]
    before, missed, added = (
        build_scored_rows(log_odds_nK + shift_K, np.zeros(300, int), truth_nK)
        for shift_K in ([0, 0, 0], [0, -3, 0], [0, 0, 3])
    )
    assert judge_rows(before, before).verdict == "pass"
    assert list_objections(judge_rows(before, missed))["class_accuracy: 1"] == "regression"
    assert list_objections(judge_rows(before, added))["class_accuracy: without 2"] == "regression"


def test_a_checkpoint_does_not_pass_on_its_top_labels_alone():
    truth_nK = np.column_stack([np.ones(300, int), np.arange(300) % 2])
    scored = build_scored_rows((2.0 * truth_nK - 1) * [9, 2], np.zeros(300, int), truth_nK)
    top_labels = build_rows(np.zeros(300, int), np.zeros(300, int))
    for result in (judge_rows(scored, top_labels), judge_rows(top_labels, scored)):
        assert list_objections(result) == {"untested: accuracy of each label": "inconclusive"}
        assert replace(result, strict=True).exit_status == 4
        assert "audit the baseline again" in result.to_text()
        assert "More images" not in result.to_text()


def test_corrected_mistakes_are_flips_only_if_the_accuracy_is_not_tested():
    before = misclassify(range(200))
    assert judge(before, LABELS).verdict == "pass"
    result = judge(before, LABELS, tolerance=TOLERANCE | {"accuracy": None})
    assert list_objections(result) == {"flips": "regression"}


@pytest.mark.parametrize(
    ("size", "expected"), [(20, "regression"), (5, "regression"), (4, "inconclusive")]
)
def test_a_lost_class_among_many_does_not_pass(size, expected):
    labels = np.arange(60 * size) // size
    result = judge(labels, misclassify(range(size), labels), labels)
    objections = {name: word for name, word in list_objections(result).items() if "accu" in name}
    assert objections == {"class_accuracy: 0": expected}
    assert expected == "regression" or result.images_needed > len(labels)
    listed = [title for title, *_ in result.build_table().rows if title.startswith("class_")]
    assert "The 10 worst of 60" in result.to_markdown() and len(listed) == 10


def test_a_single_mistake_in_a_small_class_passes():
    labels = np.arange(200) // 5
    assert judge(labels, misclassify([0], labels), labels).verdict == "pass"


def test_copies_count_in_the_rate_but_are_one_piece_of_evidence():
    now = misclassify(range(35))
    assert list_objections(judge(LABELS, now))["accuracy"] == "regression"
    result = judge(LABELS, now, duplicates=[name_images(range(35))])
    assert result.verdict == "inconclusive" and "to 96.5% on 1000 images" in result.changes[0]


def test_the_same_predictions_pass_although_some_images_are_copies():
    labels = np.arange(80) // 40
    result = judge(labels, labels, labels, duplicates=[name_images(range(8))])
    assert result.verdict == "pass" and result.possible_loss > 0.07


def test_a_class_that_could_not_be_compared_does_not_pass():
    labels = np.repeat([0, 1], [990, 10])
    result = judge(labels, labels[:990], labels)
    assert list_objections(result) == {"class_accuracy: 1": "inconclusive"}
    assert "10 images could not be compared" in result.to_text()


def test_a_label_that_could_not_be_compared_does_not_pass():
    truth_nK = np.column_stack([np.ones(1000, int), np.arange(1000) % 2, np.arange(1000) >= 990])
    before = build_scored_rows((2.0 * truth_nK - 1) * [9, 2, 2], np.zeros(1000, int), truth_nK)
    assert list_objections(judge_rows(before, before[:990]))["class_accuracy: 2"] == "inconclusive"


def test_removing_the_false_positives_of_a_rare_class_does_not_pass():
    labels = np.repeat([1, 0], [20, 980])
    now = misclassify(range(985, 1000), labels)
    assert list_objections(judge(labels, now, labels))["metric: precision"] == "regression"
    assert list_objections(judge(labels, now[:985], labels))["metric: precision"] == "inconclusive"
    assert judge(labels, labels[:999], labels).verdict == "pass"


def test_any_label_of_an_image_is_correct():
    pairs = pair_predictions(build_rows([1, 1], [1, 1]), build_rows([0, 0], [0, 2]))
    assert pairs.is_right_n.tolist() == [True, False] and pairs.label_n[1] == 0


@pytest.mark.parametrize("labels", [LABELS, [None] * len(LABELS)])
def test_a_checkpoint_that_predicts_one_class_is_broken_with_or_without_labels(labels):
    tests = PredictionTests(groups=ImageGroups(), format_class=str, tolerance=TOLERANCE)
    for now, is_healthy in ((misclassify(range(20)), True), (0 * LABELS, False)):
        pairs = pair_predictions(build_rows(labels, LABELS), build_rows(labels, now))
        assert tests.is_healthy(pairs, 0, RULE) == is_healthy


def test_trend_is_plotted_for_records_without_an_interval():
    quantity = {
        "kind": "auc",
        "subject": "",
        "tolerance": 0.1,
        "mean": 1,
        "low": None,
        "high": None,
    }
    assert plot_trend([{"first": f"2026-11-0{day}", "quantities": [quantity]} for day in (1, 2)])


def test_a_lost_class_does_not_pass_because_it_has_one_subject():
    labels = np.repeat([1, 0], [10, 990])
    result = judge(labels, 0 * labels, labels, subjects=[name_images(range(10))])
    assert list_objections(result)["class_accuracy: 1"] == "inconclusive"


@pytest.mark.parametrize(
    ("change", "word"),
    [
        (lambda index, old: old, "pass"),
        (lambda index, old: (old + (index < 60)) % 10, "inconclusive"),
        (lambda index, old: (old + (index < 120)) % 10, "regression"),
        (lambda index, old: old or 1, "regression"),
    ],
)
def test_unlabelled_flips_of_a_run_are_a_regression_only_after_a_breakdown(change, word):
    before = list(range(10)) * 20
    now = [change(index, old) for index, old in enumerate(before)]
    assert judge(before, now, [None] * 200, excuses_flips=True).verdict == word


def test_flips_do_not_hold_back_a_small_labelled_run():
    labels = [0, 1] * 10
    assert judge(labels, labels, labels, excuses_flips=True).verdict == "pass"


def test_the_table_says_why_changed_predictions_are_no_flips():
    labels = [0, 1] * 10
    result = judge(labels, labels[::-1], labels, excuses_flips=True)
    assert {x.kind: x.word for x in result.verdicts}["flips"] == "pass"
    assert "only unlabelled images count as flips" in " ".join(result.format_notes())
