"""Follow the tutorial on the quickstart's example, from the shell and from Python."""

import json
import shutil
from pathlib import Path

import pytest

import pixel_quorum
from jobs.training.stamped_digits import build_example
from tests.docs.test_docs import DOCS, read_code_blocks, read_commands
from tests.support.inline_commands import use_inline_commands
from tests.support.inline_workers import run_job_inline

pytestmark = pytest.mark.thorough
TUTORIAL = DOCS / "tutorial.md"


@pytest.fixture(scope="module")
def trained_example(tmp_path_factory, resnet18):
    build_example(folder := tmp_path_factory.mktemp("example") / "digits")
    return folder


@pytest.fixture(autouse=True)
def enter_example(tmp_path, monkeypatch, trained_example):
    shutil.copytree(trained_example, tmp_path / "digits")
    monkeypatch.chdir(tmp_path)
    use_inline_commands(monkeypatch)


def read_json(path):
    return json.loads(Path(path).read_text())


def test_the_commands_find_the_stamp_repair_it_and_catch_its_return():
    _, audit, repair, check, later_check = read_commands(TUTORIAL)
    assert run_job_inline(*audit) == 0
    verdict = read_json("runs/v1/report/verdict.json")
    (finding,) = verdict["findings"]
    assert (finding["class"], finding["impact"]) == ("eight", "cause")
    assert [group["attribute"] for group in verdict["failure_groups"]] == ["scanner"] * 2

    assert run_job_inline(*(word.replace("pattern-0-xxxx", finding["id"]) for word in repair)) == 0
    assert pixel_quorum.load_repair("runs/v1").decision == "accepted"
    assert run_job_inline(*check) == 0
    assert read_json("runs/nightly/verdict.json")["verdict"] == "pass"
    assert run_job_inline(*later_check) == 3


def test_the_python_example_repairs_the_network_and_checks_the_new_weights():
    (code,) = read_code_blocks(TUTORIAL, "python")
    exec(code, variables := {})
    assert variables["report"].decision == "accepted"
    assert variables["check"]["verdict"] == "pass"
    (accuracy,) = (row for row in variables["check"]["quantities"] if row["kind"] == "accuracy")
    assert accuracy["before"] < 0.8 and accuracy["now"] > 0.9
