"""`pixel-quorum` lists its jobs, and starts the job that its first argument names."""

import re
import sys
from importlib import import_module

import pytest

from pixel_quorum.jobs.__main__ import main
from tests.support.processes import ROOT

MAIN_COMMANDS = "quickstart run show recommend undesirable audit repair reevaluate".split()
JOBS = sorted(path.stem for path in (ROOT / "jobs").glob("[!_]*.py"))


@pytest.fixture
def run_command(monkeypatch, capsys):
    """A function that runs `pixel-quorum` in this process and returns its output."""

    def run(arguments: str) -> str:
        monkeypatch.setattr(sys, "argv", ["pixel-quorum", *arguments.split()])
        main()
        return capsys.readouterr().out

    return run


def test_help_lists_the_main_commands_in_working_order_and_then_further_jobs(run_command):
    text = run_command("--help")
    assert re.findall(r"^  (\w+)  ", text, re.MULTILINE) == MAIN_COMMANDS
    further = ", ".join(re.findall(r"^  \w+: +(.+)", text, re.MULTILINE)).split(", ")
    assert {"check", "export", "pack"} <= set(further) <= set(JOBS)


@pytest.mark.parametrize("name", JOBS)
def test_the_first_argument_starts_its_job(run_command, monkeypatch, name):
    job = import_module(f"pixel_quorum.jobs.{name}")
    monkeypatch.setattr(job, "main", lambda: print(*sys.argv))
    assert run_command(f"{name} data out=x") == "pixel-quorum data out=x\n"


def test_an_unknown_job_is_a_usage_error(run_command, capsys):
    with pytest.raises(SystemExit, match="2"):
        run_command("verfy")
    assert "'verfy' is not a job. Did you mean verify" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("typed", "offered", "not_offered"),
    [("pa", "pack", "out="), ("run dataset=demo masking=", "masking=blur", "plan")],
)
def test_tab_completion_offers_jobs_and_settings(
    run_command, monkeypatch, typed, offered, not_offered
):
    monkeypatch.setenv("COMP_LINE", f"pixel-quorum {typed}")
    completions = run_command("-sc query=bash").split()
    assert offered in completions
    assert not_offered not in completions
