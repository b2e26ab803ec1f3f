"""A requirement is met only if it holds whatever the unjudged images would have shown."""

import io
import json
import tarfile
from collections import Counter
from dataclasses import replace
from pathlib import Path

import numpy as np
import pyarrow as pa
import pytest

from pixel_quorum.analysis.statistics.units import Units
from pixel_quorum.audits.verdict.audit_setup import AuditSetup
from pixel_quorum.audits.verdict.requested_images import IMAGE_SCHEMA
from pixel_quorum.core.storage import Storage
from pixel_quorum.data.shards import Shards
from pixel_quorum.errors import UsageError
from tests.audits.verdict.generated_rows import (
    describe_images,
    find_copies,
    judge_rows,
    list_attributes,
    predict,
)
from tests.support import pets
from tests.support.commands import run_job_inline

INDEX_N = np.arange(180)
LABEL_N, CAMERA_N = INDEX_N % 3, INDEX_N // 90


def judge(requirements, logits_nK, is_kept_n=INDEX_N >= 0, label_n=LABEL_N, truth_nK=None, **setup):
    """Return the results of the requirements, if only some images have a prediction."""
    key_n, attributes_n = INDEX_N.astype(str), np.array(list_attributes("camera", CAMERA_N))
    columns = describe_images(is_kept_n.sum(), attributes=attributes_n[is_kept_n])
    if truth_nK is not None:
        columns |= {
            "truth": list(truth_nK[is_kept_n]),
            "class_log_odds": list(logits_nK[is_kept_n]),
        }
    setup |= {"keys": key_n[is_kept_n].tolist(), "columns": columns, "requirements": requirements}
    verdict = judge_rows(label_n[is_kept_n], logits_nK[is_kept_n], **setup)
    requested = pa.table([["toy"] * len(key_n), key_n, label_n, attributes_n], schema=IMAGE_SCHEMA)
    return replace(verdict, unjudged=requested.filter(~is_kept_n)).assessment.requirements


@pytest.mark.parametrize(
    ("requirements", "is_missing_n", "status"),
    [
        ({"classes": {"recall": 0.7}}, LABEL_N == 2, "undecided"),
        ({"balanced_accuracy": 0.7}, LABEL_N == 2, "undecided"),
        ({"checks": ["classes"]}, LABEL_N == 2, "undecided"),
        ({"classes": {"c0": {"recall": 0.9}}}, LABEL_N == 2, "met"),
        ({"classes": {"c0": {"precision": 0.6}}}, LABEL_N == 2, "undecided"),
        ({"groups": {"camera": {"accuracy": 0.1}}}, CAMERA_N == 1, "undecided"),
        ({"groups": {"camera": {"accuracy": 0.9}}}, INDEX_N < 2, "met"),
        ({"groups": {"accuracy": 0.5}, "checks": ["failure_groups"]}, INDEX_N < 2, "undecided"),
        ({"accuracy": 0.9, "f1": 0.9, "auroc": 0.9, "checks": ["classes"]}, INDEX_N < 2, "met"),
        ({"accuracy": 0.9, "f1": 0.9, "auroc": 0.9}, INDEX_N < 18, "undecided"),
    ],
)
def test_missing_images_count_against_a_perfect_model(requirements, is_missing_n, status):
    assert {x.status for x in judge(requirements, predict(LABEL_N), ~is_missing_n)} == {status}


@pytest.mark.parametrize(
    ("n_unknown", "status"), [(0, "met"), (4, "met"), (100, "undecided"), (380, "undecided")]
)
def test_images_without_a_subject_do_not_count_as_independent(n_unknown, status):
    index_n = np.arange(400)
    label_n, subjects = index_n % 2, [None if x < n_unknown else x for x in range(400)]
    logits_nK = predict(label_n, index_n < 380)
    requirements = {"accuracy": 0.915}  # Wilson's interval of 380 in 400 begins at 92.4%.
    verdict = judge_rows(label_n, logits_nK, subjects=subjects, requirements=requirements)
    (result,) = verdict.assessment.requirements
    assert (result.status, verdict.assessment.exit_status) == (status, 4 * (status != "met"))
    assert (f"{n_unknown} images have no subject" in result.text) == (status != "met")
    assert (verdict.assessment.results["subjects"].status == "passed") == (n_unknown <= 100)


@pytest.mark.parametrize(
    ("n_audited", "n_training", "status"), [(1, 2, "met"), (4, 0, "undecided"), (0, 4, "undecided")]
)
def test_the_check_for_leaks_passes_only_if_the_uncompared_images_cannot_fail_it(
    n_audited, n_training, status
):
    label_n, subjects = np.arange(400) % 2, [None if x < n_audited else x for x in range(400)]
    setup = {"leaks": find_copies([], shared_subjects=[], n_uncompared=n_training)}
    setup["requirements"] = {"checks": ["leaks"]}
    verdict = judge_rows(label_n, predict(label_n), subjects=subjects, **setup)
    assert verdict.assessment.requirement_status == status


@pytest.mark.parametrize(("n_leaked", "status"), [(0, "met"), (4, "undecided")])
def test_a_minimum_is_judged_on_the_searched_sample_if_that_has_leaks(n_leaked, status):
    index_n = np.arange(2000)
    leaks = find_copies(range(1, 1 + n_leaked), sample=[("toy", str(x)) for x in range(100)])
    logits_nK = predict(index_n % 2, index_n % 10 > 0)
    verdict = judge_rows(index_n % 2, logits_nK, leaks=leaks, requirements={"accuracy": 0.88})
    assert verdict.assessment.is_valid and verdict.assessment.requirement_status == status


def test_a_class_of_the_model_without_any_image_is_undecided():
    (result,) = judge({"classes": {"recall": 0.5}}, predict(LABEL_N), n_required_classes=4)
    assert result.status == "undecided" and "c3" in result.text


@pytest.mark.parametrize(
    ("n_right", "minimum", "status", "words"),
    [
        (6, 0.9, "failed", "all images is 60"),
        (6, 0.4, "undecided", "too few to exclude an error slice"),
        (9, 0.4, "met", "all images is 90"),
    ],
)
def test_all_images_are_a_group_too(n_right, minimum, status, words):
    (result,) = judge({"groups": {"accuracy": minimum}}, predict(LABEL_N, n_right > INDEX_N % 10))
    assert result.status == status and words in result.text


@pytest.mark.parametrize(("minimum", "status"), [(0.85, "undecided"), (0.7, "met")])
def test_the_mean_of_two_classes_does_not_stand_in_for_the_sensitivity(minimum, status):
    requirements = {"recall": minimum, "balanced_accuracy": minimum}
    recall, mean = judge(requirements, predict(CAMERA_N, INDEX_N >= 14), label_n=CAMERA_N)
    assert (recall.status, mean.status) == (status, "met")
    assert ("require.classes.<class>.recall" in recall.text) == (status == "undecided")


@pytest.mark.slow
@pytest.mark.parametrize(("n_classes", "is_multi_label"), [(2, False), (4, False), (3, True)])
def test_removing_rows_never_turns_a_failed_gate_into_a_passed_one(n_classes, is_multi_label):
    rng, changes = np.random.default_rng(n_classes), Counter()
    metrics = (
        "accuracy",
        "balanced_accuracy",
        "precision",
        "recall",
        "f1",
        "auroc",
        "average_precision",
    )
    label_n = rng.integers(n_classes, size=len(INDEX_N))
    truth_nK = np.eye(n_classes, dtype=int)[label_n]
    truth_nK |= is_multi_label & (rng.random(truth_nK.shape) < 0.3)
    is_wrong_n = rng.random(len(label_n)) < 0.1 + 0.7 * CAMERA_N * (label_n == 0)
    logits_nK = 8 * (truth_nK ^ is_wrong_n[:, None]) + rng.normal(-4, 1, truth_nK.shape)
    minima = {metric: rng.uniform(0.5, 0.95) for metric in metrics}
    requirements = minima | {"classes": minima, "groups": minima | {"camera": minima}}
    requirements["checks"] = ["classes", "failure_groups"]
    truth = {"label_n": label_n, "truth_nK": truth_nK if is_multi_label else None}
    whole = judge(requirements, logits_nK, **truth)
    for is_removed_n in (is_wrong_n, label_n == 0, CAMERA_N == 1, rng.random(180) < 0.05):
        part = judge(requirements, logits_nK, ~is_removed_n, **truth)
        changes.update((x.status, y.status) for x, y in zip(whole, part, strict=True))
    assert not changes["failed", "met"]
    assert changes["failed", "undecided"] and changes["met", "met"]


@pytest.mark.slow
@pytest.mark.parametrize("cause", ["missing rows", "damaged files", "another name"])
def test_an_audit_does_not_pass_a_class_that_it_could_not_judge(cause, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    pets.save_pets(Path("val"), [{"name": "cat"}, {"name": "dog"}] * 10, with_boxes=False)
    cats, dogs = (sorted(Path("val", name).iterdir()) for name in ("cat", "dog"))
    rows = [f"path,p_cat,p_{'hound' if cause == 'another name' else 'dog'}"]
    rows += [f"{path},0.9,0.1" for path in cats]
    rows += [f"{path},0.1,0.9" for path in dogs if cause != "missing rows"]
    Path("table.csv").write_text("\n".join(rows))
    Path("names.txt").write_text("dog\ncat")
    for path in dogs if cause == "damaged files" else ():
        path.write_bytes(path.read_bytes()[:60])
    settings = ["val", "model=table.csv", "dataset.class_names=names.txt", "max_failed=1"]
    settings += ["require.accuracy=0.6", "require.classes.cat.recall=0.6", "out=run"]
    assert run_job_inline("audit", *settings) == 4
    record = json.loads(Path("run/report/verdict.json").read_text())
    overall, of_cats = record["requirements"]
    assert (overall["status"], of_cats["status"]) == ("undecided", "met")
    assert "10 images could not be judged" in overall["text"]
    assert "The table is read with p_cat" in record["text"]


@pytest.mark.parametrize(
    ("names", "labels"), [("cat\ndog", ["dog", "cat", "?"]), ("1,cat\n2,dog", ["2", "1", "-1"])]
)
def test_the_labels_of_a_tar_are_known_without_its_images(names, labels, tmp_path):
    with tarfile.open(tmp_path / "val.tar", "w") as tar:
        for number, label in enumerate(labels):
            for extension in ("jpg", "cls"):
                member = tarfile.TarInfo(f"{number}.{extension}")
                member.size = len(label)
                tar.addfile(member, io.BytesIO(label.encode()))
    (tmp_path / "names.txt").write_text(names)
    data = Shards(name="val", shards=f"{tmp_path}/val.tar", class_names=f"{tmp_path}/names.txt")
    assert data.read_listed_labels().tolist() == [1, 0, -1]


def test_a_threshold_that_was_not_applied_leaves_the_requirements_on_decisions_open():
    requirements = {"accuracy": 0.9, "auroc": 0.9, "checks": ["classes"]}

    def list_statuses(**setup):
        results = judge(
            requirements, predict(LABEL_N), truth_nK=np.eye(3, dtype=int)[LABEL_N], **setup
        )
        return [result.status for result in results]

    assert list_statuses() == ["met"] * 3
    assert list_statuses(threshold=0.999) == ["undecided", "met", "undecided"]


@pytest.mark.parametrize("content", ['{"groups": [[', "[]"])
@pytest.mark.parametrize("name", ["subjects", "duplicates", "siblings", "setup"])
def test_a_damaged_record_of_clusters_or_requirements_is_not_taken_for_none(
    tmp_path, name, content
):
    (tmp_path / "findings").mkdir()
    (tmp_path / f"findings/{name}.json").write_text(content)
    run, rows = Storage(str(tmp_path)), pa.table({"dataset": ["toy"], "weights": ["toy"]})
    with pytest.raises(UsageError, match=f"{name}.json is damaged.*repeat the audit"):
        AuditSetup.load(run, rows) if name == "setup" else Units.load(run)
