"""The gate passes only what the intervals show, and a plugin's check reaches every output."""

import csv
import json
import re
import shutil
from pathlib import Path

import numpy as np
import pytest
import torch

from pixel_quorum.api.audits import load_audit_result
from pixel_quorum.audits.verdict.steps import check_gate_settings
from pixel_quorum.errors import UsageError
from pixel_quorum.jobs import audit as audit_job
from pixel_quorum.runtime.config.arguments import split_arguments
from pixel_quorum.runtime.config.sweeps import parse_sweep
from tests.audits.verdict.generated_rows import (
    describe_images,
    find_copies,
    judge_rows,
    list_attributes,
    predict,
)
from tests.support import pets
from tests.support.commands import WITHOUT_RAY, run_job_inline
from tests.support.wandb_files import read_wandb_run

ROOT = Path(__file__).parents[3]


def judge(requirements, **setup):
    """The model has 90% of 600: 80% of class 1, and 70% of the first of three cameras."""
    index_n = np.arange(600)
    label_n = index_n % 2
    columns = describe_images(600, attributes=list_attributes("Camera", index_n // 200))
    logits_nK = predict(label_n, (index_n >= 120) | (label_n == 0))
    return judge_rows(label_n, logits_nK, columns=columns, requirements=requirements, **setup)


@pytest.mark.parametrize(
    ("requirements", "status"),
    [
        ({}, None),
        ({"accuracy": 0.85, "auroc": 0.8}, "met"),
        ({"accuracy": 0.89}, "undecided"),
        ({"accuracy": 0.89, "f1": 0.95}, "failed"),
        ({"classes": {"recall": 0.7}}, "met"),
        ({"classes": {"accuracy": 0.9}}, "failed"),
        ({"classes": {"C0": {"recall": 0.9}, 1: {"precision": 0.9}}}, "met"),
        ({"classes": {"cat": {"recall": 0.1}}}, "undecided"),
        ({"groups": {"camera": {"accuracy": 0.6}}}, "met"),
        ({"groups": {"camera": {"accuracy": 0.85}}}, "failed"),
        ({"groups": {"site": {"accuracy": 0.1}}}, "undecided"),
        ({"groups": {"accuracy": 0.6}}, "failed"),
        ({"checks": ["classes", "chance"]}, "met"),
        ({"checks": ["failure_groups"]}, "failed"),
        ({"checks": ["leaks"]}, "undecided"),
    ],
)
def test_the_requirements_follow_the_intervals(requirements, status):
    assert judge(requirements).assessment.requirement_status == status


def test_a_blocked_model_fails_a_gate_but_not_a_report():
    report, gate = judge({}), judge({"accuracy": 0.85})
    assert (report.decision, report.assessment.exit_status) == ("blocked", 0)
    assert (gate.assessment.requirement_status, gate.assessment.exit_status) == ("met", 3)


def test_a_minimum_is_not_met_while_its_interval_may_be_too_high():
    index_n = np.arange(600)
    label_n, patient_n = index_n // 10 % 2, index_n // 10
    logits_nK = predict(label_n, patient_n >= 6)  # All mistakes are those of six patients.
    keys = [f"p{index // 10}_IMG{index % 10}" for index in index_n]
    doubt = "The column label is judged, but may hold true labels."
    verdicts = [
        judge_rows(label_n, logits_nK, keys=keys, requirements={"accuracy": 0.86}, **setup)
        for setup in ({}, {"has_no_subjects": True}, {"has_no_subjects": True, "warnings": [doubt]})
    ]
    assert [verdict.assessment.exit_status for verdict in verdicts] == [4, 0, 4]


def test_a_missed_requirement_blocks_and_an_open_one_leaves_the_decision_undecided():
    label_n = np.arange(100) % 2
    logits_nK = predict(label_n, np.arange(100) >= 10)
    verdicts = [
        judge_rows(label_n, logits_nK, requirements={"accuracy": minimum})
        for minimum in (0.8, 0.9, 0.97)
    ]
    outcomes = [(verdict.decision, verdict.assessment.exit_status) for verdict in verdicts]
    assert outcomes == [("clear", 0), ("undecided", 4), ("blocked", 3)]


def test_leaked_images_never_meet_a_requirement():
    verdict = judge({"accuracy": 0.5}, leaks=find_copies(range(300, 400)))
    assert (verdict.assessment.requirement_status, verdict.decision) == ("undecided", "blocked")


@pytest.mark.parametrize(
    ("require", "checks", "message"),
    [
        ({"acc": 0.9}, [], "require.acc: .* The metrics are accuracy"),
        ({"classes": {"cat": 0.9}}, [], "require.classes.cat: A requirement must end in a metric"),
        ({"accuracy": 90}, [], "such as 0.9 for 90%"),
        ({"checks": ["leak"]}, [], "no check leak. The checks are setup, leaks"),
        ({}, ["mypkg.unsure.Unsure"], "add the package to plugins"),
        ({}, ["pixel_quorum.audits.verdict.checks.chance.Chance"], "Another check has the name"),
    ],
)
def test_a_wrong_setting_is_refused(require, checks, message):
    with pytest.raises(UsageError, match=message):
        check_gate_settings({"require": require, "checks": checks, "plugins": []})


def test_a_check_whose_plugin_is_not_allowed_is_not_tested():
    verdict = judge({"checks": ["unsure"]}, checks=["mypkg.unsure.Unsure"])
    assert "plugins" in verdict.checks["plugins"].reason
    assert verdict.assessment.requirement_status == "undecided"


@pytest.mark.slow
def test_the_check_of_the_manual_reaches_every_output(tmp_path, monkeypatch, capsys):
    blocks = re.findall(r"```python\n(.*?)```", (ROOT / "docs/extending.md").read_text(), re.DOTALL)
    (tmp_path / "own_check.py").write_text(next(code for code in blocks if "(Check)" in code))
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    pets.save_pets(Path("root/val"), [{"name": "cat"}, {"name": "dog"}] * 20, with_boxes=False)
    pets.save_pets(Path("root/train"), [{"name": "cat"}, {"name": "dog"}], with_boxes=False, seed=1)
    shutil.copy(next(Path("root/val/cat").iterdir()), "root/train/cat/copy.png")
    for name, scale in (("a.pth", 0.01), ("b.pth", 0.02)):  # Small logits make a model unsure.
        *_, weight, bias = (state := pets.network().state_dict()).items()
        torch.save(state | {key: scale * value for key, value in (weight, bias)}, name)
    plugins = "plugins=[tests,own_check]"
    settings = ["root", *pets.SETTINGS, plugins, "checks=[own_check.Unsure]", "out=run"]
    settings += [
        "findings.concepts=0",
        "findings.groups=1",
        "label_check=skip",
        "evidence.enabled=false",
    ]
    settings += [
        "require.checks=[unsure]",
        "require.classes.cat.recall=0.5",
        "tracking=offline",
        "tracking.private=false",
    ]
    title = "it is often unsure"

    assert run_job_inline("audit", *settings, "model.weights=a.pth") == 3
    assert re.search("Failed: [^.]*unsure predictions", " ".join(capsys.readouterr().out.split()))
    record = json.loads(Path("run/report/verdict.json").read_text())
    assert record["checks"]["unsure"]["status"] == "failed" and title in record["headline"]
    assert [entry["status"] for entry in record["requirements"]] == ["met", "failed"]
    assert title in Path("run/report/index.html").read_text()
    assert load_audit_result("run").checks["unsure"].problems
    (folder,) = Path("run").glob("**/wandb/offline-run-*")
    tracked = read_wandb_run(folder)["state"]["summary"]
    assert (tracked["verdict/decision"], tracked["verdict/checks/unsure"]) == ("blocked", "failed")
    assert tracked["verdict/unsure_share"] == 1 and title in tracked["verdict/problems"]

    run_job_inline("reevaluate", "baseline=run", "out=night", "model.weights=b.pth", plugins)
    check_record = json.loads(Path("night/verdict.json").read_text())
    assert title in " ".join(check_record["notes"]) and check_record["metrics"]["now"][0]["n"] == 39

    _, sweep = split_arguments(
        ["-m", *settings, *WITHOUT_RAY, "model.weights=a.pth,b.pth"], "audit", "dataset"
    )
    assert audit_job.run_sweep(parse_sweep(sweep, audit_job.main.settings)) == 3
    with Path("run/checkpoints.csv").open() as file:
        rows = list(csv.DictReader(file))
    assert [("unsure" in x["failed_checks"], x["ship"]) for x in rows] == [(True, "false")] * 2
