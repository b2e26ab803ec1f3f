"""Run the quickstart, and follow the tutorial in its directory, from the shell and from Python."""

import json
from pathlib import Path

import pytest

import pixel_quorum
from pixel_quorum.core.storage import RunDir
from pixel_quorum.core.system.csv_text import parse_csv
from pixel_quorum.curves.rows import CURVES
from tests.docs.test_docs import DOCS, read_code_blocks, read_commands
from tests.support.commands import run_job_inline
from tests.support.processes import run_job

pytestmark = pytest.mark.slow
TUTORIAL = DOCS / "tutorial.md"


@pytest.fixture(scope="module")
def quickstart(tmp_path_factory, resnet18, forked_worker_env):
    """Run the quickstart, and yield its directory and output."""
    out = tmp_path_factory.mktemp("quickstart")
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(out)
        yield out, run_job("quickstart", f"out={out}", cwd=out, env=forked_worker_env).stdout


def read_json(path):
    return json.loads(Path(path).read_text())


def test_the_model_names_the_subject_of_each_photograph(quickstart):
    out, _ = quickstart
    rows = RunDir(f"{out}/curves", CURVES).read().to_pylist()
    assert {row["key"]: row["prediction"] for row in rows} == {
        "cat": 285,  # Egyptian cat
        "espresso": 967,
        "tripod": 872,
        "motorcycle": 665,  # moped
        "shuttle": 812,  # space shuttle
        "suit": 834,
    }


def test_the_quickstart_prints_its_answers_and_logs_the_details(quickstart):
    out, output = quickstart
    assert "AUC, imputed" in output and "\nMoXI (fast)" in output
    assert "insertion AUC, imputed patches: " in (out / "curves.log").read_text()
    assert "pixel-quorum repair" in (out / "audit.log").read_text()


def test_the_quickstart_ends_with_its_stamp_as_the_cause_of_mistakes(quickstart):
    out, output = quickstart
    verdict = read_json(out / "report/verdict.json")
    finding = verdict["findings"][0]
    assert (finding["class"], finding["impact"]) == ("eight", "cause")
    assert "upper left" in finding["what"]
    assert output.count("Verdict on") == output.count("The model is right on") == 1
    assert finding["id"] in output[output.rindex("Verdict on") :]
    assert "scanner" in [group["attribute"] for group in verdict["failure_groups"]]
    maps = parse_csv((out / "tables/evidence_maps.csv").read_text())
    (eight,) = (row for row in maps if row["class"] == "0")
    assert eight["peak"] == "0"  # The stamp fills most of the upper left patch.


@pytest.mark.usefixtures("quickstart")
def test_the_commands_find_the_stamp_repair_it_and_catch_its_return():
    _, audit, repair, check, later_check = read_commands(TUTORIAL)
    assert run_job_inline(*audit, "cluster.actors=0") == 0
    verdict = read_json("runs/v1/report/verdict.json")
    (finding,) = verdict["findings"]
    assert (finding["class"], finding["impact"]) == ("eight", "cause")
    assert [group["attribute"] for group in verdict["failure_groups"]] == ["scanner"] * 2

    assert run_job_inline(*(word.replace("pattern-0-xxxx", finding["id"]) for word in repair)) == 0
    assert pixel_quorum.load_repair("runs/v1").decision == "accepted"
    assert run_job_inline(*check) == 0
    assert read_json("runs/nightly/verdict.json")["verdict"] == "pass"
    assert run_job_inline(*later_check) == 3


@pytest.mark.usefixtures("quickstart", "forked_processes")
def test_the_python_example_repairs_the_network_and_checks_the_new_weights():
    (code,) = read_code_blocks(TUTORIAL, "python")
    exec(code, variables := {})
    assert variables["report"].decision == "accepted"
    assert variables["check"]["verdict"] == "pass"
    (accuracy,) = (row for row in variables["check"]["quantities"] if row["kind"] == "accuracy")
    assert accuracy["before"] < 0.8 and accuracy["now"] > 0.9
