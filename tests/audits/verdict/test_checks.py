"""Each check blocks what is costly, notes what is harmless, and never passes without power."""

import json
from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pyarrow as pa
import pytest
from scipy.special import logit

from pixel_quorum.analysis.statistics.intervals import Interval
from pixel_quorum.audits.findings.effects.stress import Stress
from pixel_quorum.audits.verdict.audited_data import TRAINING_WARNING
from pixel_quorum.audits.verdict.checks.shortcuts import Marks
from pixel_quorum.audits.verdict.records import (
    JSON_PATH,
    build_json,
    build_tables,
    read_verdict_record,
)
from pixel_quorum.audits.verdict.sentences import list_advice, state_headline
from pixel_quorum.audits.verdict.terminal import format_screen
from pixel_quorum.core.storage import Storage
from tests.audits.verdict.generated_rows import (
    describe_images,
    find_copies,
    judge_rows,
    list_attributes,
    predict,
)

TWO_CLASSES = np.arange(200) % 2


def list_severities(verdict, check):
    return [problem.severity for problem in verdict.checks[check].problems]


def test_one_copy_is_a_note_that_leaves_a_good_model_clear():
    label_n = np.arange(140) % 4
    verdict = judge_rows(label_n, predict(label_n, np.arange(140) > 1), leaks=find_copies([7]))
    assert (verdict.decision, list_severities(verdict, "leaks")) == ("clear", ["note"])
    assert state_headline(verdict).endswith("of 140 images.")
    assert verdict.assessment.unfit_images == {("toy", "7")}


def test_a_leak_that_covers_a_rare_class_blocks():
    label_n = (np.arange(1000) < 18).astype(int)
    verdict = judge_rows(label_n, predict(label_n), leaks=find_copies(range(18)))
    first = verdict.problems[0]
    assert (verdict.decision, first.check, first.question) == ("blocked", "leaks", "validity")
    assert "18 of the 18 images of “c1”" in first.text


def test_known_subjects_that_the_training_lacks_leave_the_leaks_untested():
    subjects, leaks = (np.arange(200) // 4).tolist(), find_copies([])
    verdict = judge_rows(TWO_CLASSES, predict(TWO_CLASSES), subjects=subjects, leaks=leaks)
    assert verdict.checks["leaks"].status == "not_tested"


def test_training_images_block_and_other_doubts_are_risks():
    decisions = [
        judge_rows(TWO_CLASSES, predict(TWO_CLASSES), warnings=warnings).decision
        for warnings in ([TRAINING_WARNING], ["The class order is in doubt."], [])
    ]
    assert decisions == ["blocked", "risks", "clear"]


@pytest.mark.parametrize(("n_images", "n_right", "n_patients"), [(30, 0, 1), (90, 30, 3)])
def test_a_low_recall_of_few_patients_is_neither_passed_nor_clear(n_images, n_right, n_patients):
    index_n = np.arange(n_images + 100)
    label_n = (index_n < n_images).astype(int)
    subjects = np.where(label_n, index_n // 30, index_n)
    logits_nK = predict(label_n, index_n >= n_images - n_right)
    verdict = judge_rows(label_n, logits_nK, subjects=subjects.tolist())
    assert verdict.checks["classes"].status == "not_tested" and verdict.decision != "clear"
    assert f"With {n_patients} independent unit" in verdict.checks["classes"].problems[0].text


def test_the_class_with_most_misses_leads_and_bad_luck_among_many_classes_does_not_block():
    label_n = np.repeat([0, 1, 2], [300, 66, 8])
    verdict = judge_rows(label_n, predict(label_n, np.arange(374) < 329))
    assert verdict.problems[0].title == "it mostly misses “c1” and 1 other class"

    label_n, rng = np.arange(1000) % 100, np.random.default_rng(0)
    verdicts = [judge_rows(label_n, predict(label_n, rng.random(1000) < 0.8)) for _ in range(6)]
    assert any(list_severities(verdict, "classes") for verdict in verdicts)
    assert all(verdict.decision != "blocked" for verdict in verdicts)


def test_guessing_blocks_and_a_few_images_or_one_class_are_undecided():
    guessing = judge_rows(TWO_CLASSES, predict(TWO_CLASSES, np.arange(200) % 4 < 2))
    assert guessing.checks["chance"].status == "failed"
    for label_n in (np.array([0, 1]), np.zeros(50, int)):
        assert judge_rows(label_n, predict(label_n, n_classes=2)).decision == "undecided"


def test_a_lower_threshold_for_a_rare_class_is_a_trade_off_in_both_directions():
    rng = np.random.default_rng(0)
    label_n = (rng.random(4000) < 0.05).astype(int)
    log_odds_n = 3 * (rng.normal(size=4000) + 3 * label_n - 1.5) + logit(0.05)  # Calibrated.
    logits_nK = np.column_stack([np.zeros(4000), log_odds_n])
    verdict = judge_rows(label_n, logits_nK)
    (gain,) = verdict.thresholds
    assert gain.accuracy[1] < gain.accuracy[0] and list_severities(verdict, "threshold") == ["note"]
    assert verdict.bias_forecast[:2] == gain.balanced_accuracy
    old_n, new_n, is_rare_n = log_odds_n > 0, log_odds_n > logit(gain.threshold), label_n == 1
    (problem,) = verdict.checks["threshold"].problems
    assert problem.text.endswith(
        f"It would miss {sum(is_rare_n & ~new_n)} images of “c1” instead of "
        f"{sum(is_rare_n & ~old_n)}, and wrongly predict “c1” for {sum(~is_rare_n & new_n)} "
        f"instead of {sum(~is_rare_n & old_n)}."
    )
    moved = judge_rows(label_n, logits_nK, threshold=gain.threshold)
    assert moved.accuracy < 0.96 and verdict.decision == moved.decision == "clear"


@pytest.mark.parametrize(("n_wrong", "decision"), [(300, "blocked"), (90, "risks"), (0, "clear")])
@pytest.mark.slow
def test_a_scanner_that_mostly_fails_blocks(n_wrong, decision):
    index_n = np.arange(3000)
    columns = describe_images(3000, attributes=list_attributes("scanner", index_n // 300))
    verdict = judge_rows(index_n % 3, predict(index_n % 3, index_n >= n_wrong), columns=columns)
    assert verdict.decision == decision
    assert [problem.check for problem in verdict.problems] == ["failure_groups"] * bool(n_wrong)


def judge_sizes(label_n, is_large_n):
    headers = [json.dumps({"width": 512 if x else 64, "height": 64}) for x in is_large_n]
    return judge_rows(
        label_n, predict(label_n), columns=describe_images(len(label_n), header=headers)
    )


@pytest.mark.parametrize(
    ("values", "sought_by"), [(["val"] * 200, "brightness"), (list("AABB") * 50, "your 1 column")]
)
def test_only_a_column_that_varies_counts_as_searched_for_groups(values, sought_by):
    columns = describe_images(200, attributes=list_attributes("batch", values))
    verdict = judge_rows(TWO_CLASSES, predict(TWO_CLASSES, np.arange(200) >= 4), columns=columns)
    (statement,) = verdict.checks["failure_groups"].details
    assert f"Groups were sought by {sought_by}," in statement.text


def test_a_confounder_blocks_only_if_it_can_explain_the_accuracy():
    assert judge_sizes(TWO_CLASSES, TWO_CLASSES).decision == "blocked"
    weak = judge_sizes(TWO_CLASSES, TWO_CLASSES ^ (np.arange(200) < 44))
    assert (weak.decision, list_severities(weak, "giveaways")) == ("clear", ["note"])
    assert "confounders (with a note)" in " ".join(format_screen(weak).split())


@pytest.mark.parametrize("cue", ["size", "light"])
def test_a_confounder_that_may_explain_the_accuracy_is_a_risk_and_leads_the_advice(cue):
    has_cue_n = TWO_CLASSES ^ (np.arange(200) < 24)
    pixels = np.random.default_rng(0).integers(0, 100, (200, 16, 16, 3), dtype=np.uint8)
    pixels[has_cue_n == 1] += 120
    verdict = judge_sizes(TWO_CLASSES, has_cue_n) if cue == "size" else judge_thumbnails(pixels)
    screen = " ".join(format_screen(verdict).split())
    assert (verdict.decision, list_severities(verdict, "giveaways")) == ("risks", ["risk"])
    assert screen.count("88%, where guessing gives 50%. That may be enough to explain") == 1
    assert verdict.checks["giveaways"].status == "failed"
    assert list_advice(verdict)[0].text.startswith("Audit images from another source")


def test_another_source_comes_before_retraining_if_only_the_data_was_tested():
    step = list_advice(judge_sizes(TWO_CLASSES, TWO_CLASSES))[0].text
    assert step.index("another source") < step.index("retrain")


def test_two_confounders_give_the_advice_on_another_source_once():
    pixels = np.random.default_rng(0).integers(0, 100, (200, 16, 16, 3), dtype=np.uint8)
    pixels[TWO_CLASSES ^ (np.arange(200) < 24) == 1] += 120
    columns = describe_images(
        200,
        header=[json.dumps({"width": 512 if x else 64, "height": 64}) for x in TWO_CLASSES],
        thumbnail=[image.tobytes() for image in pixels],
    )
    verdict = judge_rows(TWO_CLASSES, predict(TWO_CLASSES), columns=columns)
    assert list_severities(verdict, "giveaways") == ["blocker", "risk"]
    (step,) = [step.text for step in list_advice(verdict) if "another source" in step.text]
    assert "image size" in step and "retrain" in step


def test_a_warning_about_the_setup_is_a_risk():
    warnings = ["The class order is in doubt."]
    verdict = judge_rows(TWO_CLASSES, predict(TWO_CLASSES), warnings=warnings)
    assert (verdict.decision, verdict.checks["setup"].status) == ("risks", "failed")


def test_a_class_too_small_for_the_search_for_confounders_is_not_passed():
    label_n = np.repeat([0, 1, 2], [50, 50, 9])
    assert judge_sizes(label_n, label_n == 2).checks["giveaways"].status == "not_tested"


def judge_thumbnails(pixels, is_right_n=True):
    columns = describe_images(200, thumbnail=[image.tobytes() for image in pixels])
    return judge_rows(TWO_CLASSES, predict(TWO_CLASSES, is_right_n), columns=columns)


@pytest.mark.parametrize(
    ("fills_image", "kinds", "status"), [(True, [], "not_tested"), (False, ["corners"], "failed")]
)
def test_corners_that_show_the_same_as_the_centre_are_only_a_doubt(fills_image, kinds, status):
    pixels = np.random.default_rng(0).integers(0, 100, (200, 16, 16, 3), dtype=np.uint8)
    cells = slice(None, None, 1 if fills_image else 15)
    pixels[TWO_CLASSES == 1, cells, cells] += 120
    verdict = judge_thumbnails(pixels)
    assert [giveaway.kind for giveaway in verdict.giveaways] == kinds
    assert (verdict.decision, verdict.checks["giveaways"].status) == ("risks", status)


@pytest.mark.parametrize(("tint", "decision"), [(25, "blocked"), (0, "clear")])
def test_a_plain_backdrop_blocks_even_if_the_camera_tints_the_object_too(tint, decision):
    pixels = np.random.default_rng(0).integers(120, 135, (200, 16, 16, 3), dtype=np.uint8)
    pixels[:, 3:-3, 3:-3, 1] += 80
    pixels[TWO_CLASSES == 1, ..., 0] += tint
    verdict = judge_thumbnails(pixels)
    assert verdict.decision == decision
    assert [problem.check for problem in verdict.problems] == ["giveaways"] * bool(tint)


def test_a_backdrop_with_many_exceptions_is_only_a_risk():
    pixels, is_usual_n = np.full((200, 16, 16, 3), 120, np.uint8), np.arange(200) >= 50
    pixels[:, 3:-3, 3:-3] = np.random.default_rng(0).integers(0, 90, (200, 10, 10, 3))
    pixels[is_usual_n == TWO_CLASSES, ..., 0] += 25
    assert list_severities(judge_thumbnails(pixels, is_usual_n), "giveaways") == ["risk"]


def test_a_confounder_whose_interval_reaches_the_model_is_not_passed():
    check = judge_sizes(TWO_CLASSES, TWO_CLASSES ^ (np.arange(200) < 24)).checks["giveaways"]
    assert (check.status, check.could_miss) == ("failed", "") and "88%" in check.problems[0].text


@pytest.mark.parametrize(("n_images", "status"), [(44, "not_tested"), (400, "passed")])
def test_the_same_accuracy_passes_only_with_enough_images(n_images, status):
    index_n = np.arange(n_images)
    logits_nK = predict(index_n % 2, index_n % 11 > 0)
    logits_nK *= np.random.default_rng(0).random((n_images, 1))
    checks = judge_rows(index_n % 2, logits_nK, columns=describe_images(n_images)).checks
    assert checks["failure_groups"].status == status
    assert bool(checks["failure_groups"].could_miss) == (status == "passed")


def test_twelve_right_images_exclude_neither_wrong_labels_nor_a_wrong_threshold():
    checks = judge_rows(TWO_CLASSES[:12], predict(TWO_CLASSES[:12])).checks
    assert checks["labels"].status == checks["threshold"].status == "not_tested"


def test_the_recalls_do_not_pass_without_a_class_or_with_failed_images():
    verdict = judge_rows(TWO_CLASSES, predict(TWO_CLASSES))
    assert verdict.checks["classes"].could_miss == "a true recall as low as 96%"
    assert "a true recall as low as 96%" in build_json(verdict)["text"]
    for incomplete in (
        replace(verdict, n_failed=40),
        replace(verdict, unjudged=pa.table({"shard": ["toy"], "key": ["x"], "label": [2]})),
        judge_rows(TWO_CLASSES, predict(TWO_CLASSES, n_classes=3), n_required_classes=3),
    ):
        assert incomplete.checks["classes"].status == "not_tested"


def test_a_skipped_check_against_the_labels_does_not_pass_the_set_up():
    verdict = judge_rows(TWO_CLASSES, predict(TWO_CLASSES), skips_label_check=True)
    assert verdict.checks["setup"].status == "not_tested"


def build_mark(target, loss, n_caused, may_be_object=False):
    stress = Stress("added", 48, *(Interval(x, x - 0.1, x + 0.1) for x in (0.9 - loss, 0.9, loss)))
    wording = SimpleNamespace(subject="a stamp", caption="", advice="Remove the stamp.")
    return SimpleNamespace(
        **{"id": f"mark-{target}", "target": target, "stress": [stress], "cost": (loss, n_caused)},
        **{"wording": wording, "stress_example": (), "pictures": [], "impact": None},
        may_be_object=may_be_object,
        state=str,
        describe_cost=str,
    )


@pytest.mark.parametrize(("loss", "is_stated"), [(0.06, False), (0.5, True)])
def test_a_stress_test_within_the_noise_is_not_given_as_the_evidence(loss, is_stated):
    marks = [build_mark(0, loss, 0)]
    stored = {"findings": marks, "cues": marks, "manifest": {"evidence": "fingerprint"}}
    (problem,) = Marks().run(judge_rows(TWO_CLASSES, predict(TWO_CLASSES), stored=stored)).problems
    assert ("against 90% after a similar edit" in problem.text) == is_stated


@pytest.mark.parametrize(
    ("costs", "severity", "target"),
    [
        ([(0.5, 0)], "risk", 0),
        ([(0.8, 0)], "blocker", 0),
        ([(0.8, 0, True)], "risk", 0),
        ([(0.09, 0), (0.08, 40)], "blocker", 1),
    ],
)
def test_a_shortcut_is_weighed_by_the_most_costly_of_its_classes(costs, severity, target):
    marks = [build_mark(target, *cost) for target, cost in enumerate(costs)]
    stored = {"findings": marks, "cues": marks, "manifest": {"evidence": "fingerprint"}}
    (problem,) = Marks().run(judge_rows(TWO_CLASSES, predict(TWO_CLASSES), stored=stored)).problems
    assert problem.severity == severity and f"“c{target}”" in problem.title


def test_real_mistakes_weigh_more_than_edited_ones_and_both_add_up():
    marks = [build_mark(0, 0.4, 0)]
    stored = {"findings": marks, "cues": marks, "manifest": {"evidence": "fingerprint"}}
    verdict = judge_rows(TWO_CLASSES, predict(TWO_CLASSES), stored=stored)
    rates = [verdict.labelled.estimate_rate(np.arange(200) < n_wrong) for n_wrong in (80, 0)]
    group = SimpleNamespace(attribute="mark-0", error_rate=rates[0], rest_error_rate=rates[1])
    (edited,) = Marks().run(verdict).problems
    (both,) = Marks().run(replace(verdict, failure_groups=[group])).problems
    assert (edited.severity, both.severity) == ("risk", "blocker")
    assert edited.cost < both.cost - edited.cost == pytest.approx(0.4)


def test_flipped_labels_are_listed_but_a_cluster_that_the_model_misreads_is_not():
    rng, index_n = np.random.default_rng(0), np.arange(330)
    cluster_n = np.where(index_n < 300, index_n % 3, 3)
    seen_n = cluster_n % 3  # The model takes the fourth cluster, which is of class 1, for class 0.
    label_n = np.where(cluster_n == 3, 1, cluster_n)
    label_n[:9] = (label_n[:9] + 1) % 3
    embedding_nD = 5 * np.eye(8)[cluster_n] + rng.normal(size=(330, 8))
    columns = describe_images(330, embedding=list(embedding_nD.astype(np.float32)))
    columns["thumbnail"][100] = columns["thumbnail"][101]
    verdict = judge_rows(label_n, 6 * np.eye(3)[seen_n], columns=columns)
    copy, *ranked = build_tables(verdict)["label_errors"].records
    assert copy["evidence"] == "copy" and copy["key"] in ("100", "101")
    assert sorted(int(record["key"]) for record in ranked) == list(range(9))
    assert all(x["suggested_label"] == f"c{int(x['key']) % 3}" for x in ranked)
    assert list_severities(verdict, "labels") == ["risk"]


def test_programs_get_the_decision_the_problems_and_the_checks():
    verdict = judge_rows(TWO_CLASSES, predict(TWO_CLASSES), leaks=find_copies(range(50)))
    record = json.loads(json.dumps(build_json(verdict)))
    assert record["decision"] == "blocked" and len(record["unfit_images"]) == 50
    assert [(x["check"], x["severity"], x["cost"]) for x in record["problems"]] == [
        ("leaks", "blocker", 0.25)
    ]
    assert all(x["reason"] for x in record["checks"].values() if x["status"] == "not_tested")
    assert record["checks"]["classes"]["status"] == "passed"


@pytest.mark.parametrize(
    ("changes", "is_kept"), [({}, True), ({"weights": None}, True), ({"model": "other"}, False)]
)
def test_a_check_gets_the_stored_groups_of_this_model_from_any_release(tmp_path, changes, is_kept):
    verdict, run = judge_rows(TWO_CLASSES, predict(TWO_CLASSES)), Storage(str(tmp_path))
    group = {"description": "Dark images", "statement": "Dark images: 5 of 9 are wrong, 56%."}
    record = build_json(verdict) | {"failure_groups": [group]} | changes
    stored = {key: value for key, value in record.items() if value is not None}
    run.write(run.path(JSON_PATH), json.dumps(stored).encode())
    assert read_verdict_record(run, verdict)["failure_groups"] == [group] * is_kept
