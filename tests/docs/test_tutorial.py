"""Follow the tutorial, from the shell and from Python."""

import json
from pathlib import Path

import pytest

import pixel_quorum
from pixel_quorum.core.system.csv_text import parse_csv
from tests.docs.test_docs import DOCS, read_code_blocks, read_commands
from tests.support.commands import run_job_inline

pytestmark = pytest.mark.slow
TUTORIAL = DOCS / "tutorial.md"


@pytest.fixture(scope="module")
def digits(tmp_path_factory, resnet18):
    """Enter a new directory, and run the tutorial's first command there."""
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(tmp_path_factory.mktemp("tutorial"))
        assert run_job_inline(*read_commands(TUTORIAL)[0]) == 0
        yield


def read_json(path):
    return json.loads(Path(path).read_text())


@pytest.mark.usefixtures("digits")
def test_the_commands_find_the_stamp_repair_it_and_catch_its_return():
    _, audit, repair, check, later_check = read_commands(TUTORIAL)
    assert run_job_inline(*audit, "cluster.actors=0") == 0
    verdict = read_json("runs/v1/report/verdict.json")
    (finding,) = verdict["findings"]
    assert (finding["class"], finding["impact"]) == ("eight", "cause")
    assert "upper left" in finding["what"]
    assert [group["attribute"] for group in verdict["failure_groups"]] == ["scanner"] * 2

    assert run_job_inline(*(word.replace("pattern-0-xxxx", finding["id"]) for word in repair)) == 0
    assert pixel_quorum.load_repair("runs/v1").decision == "accepted"
    assert run_job_inline(*check) == 0
    assert read_json("runs/nightly/verdict.json")["verdict"] == "pass"
    assert run_job_inline(*later_check) == 3


@pytest.mark.usefixtures("digits")
def test_the_evidence_for_an_eight_is_the_stamp():
    _, audit, *_ = read_commands(TUTORIAL)
    kept = [word for word in audit if not word.startswith(("evidence.", "out="))]
    settings = ["players.grid=4", "evidence.controls=0.25", "engine.ranking=fp32"]
    assert run_job_inline(*kept, *settings, "cluster.actors=0", "out=runs/evidence") == 0
    maps = parse_csv(Path("runs/evidence/tables/evidence_maps.csv").read_text())
    (eight,) = (row for row in maps if row["class"] == "0")
    assert eight["peak"] == "0"  # The stamp fills most of the upper left patch.


@pytest.mark.usefixtures("digits", "forked_processes")
def test_the_python_example_repairs_the_network_and_checks_the_new_weights():
    (code,) = read_code_blocks(TUTORIAL, "python")
    exec(code, variables := {})
    assert variables["report"].decision == "accepted"
    assert variables["check"]["verdict"] == "pass"
    (accuracy,) = (row for row in variables["check"]["quantities"] if row["kind"] == "accuracy")
    assert accuracy["before"] < 0.8 and accuracy["now"] > 0.9
