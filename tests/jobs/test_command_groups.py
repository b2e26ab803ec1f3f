"""`pixel-quorum` lists its main commands, and runs every other job with or without its group."""

import re
import sys
from importlib import import_module

import pytest

from jobs.__main__ import main
from jobs._groups import GROUPS
from tests.support.processes import ROOT

MAIN_COMMANDS = "quickstart run show recommend audit repair reevaluate".split()
RELEASED_JOBS = """aggregate answers audit check compact compare decide demo evaluate evidential
export fig5 figures findings pack plan prototypes quickstart recommend reevaluate repair run select
setsum show submit sync undesirable verify""".split()
GROUPED_COMMANDS = [f"{group} {job}" for group, jobs in GROUPS.items() for job in jobs]


@pytest.fixture
def run_command(monkeypatch, capsys):
    """A function that runs `pixel-quorum` in this process and returns its output."""

    def run(arguments: str) -> str:
        monkeypatch.setattr(sys, "argv", ["pixel-quorum", *arguments.split()])
        main()
        return capsys.readouterr().out

    return run


def test_help_lists_the_main_commands_in_working_order_and_then_the_groups(run_command):
    listed = re.findall(r"^  (\w+)  ", run_command("--help"), re.MULTILINE)
    assert listed == [*MAIN_COMMANDS, "steps", "results", "data"]


def test_every_job_is_a_main_command_or_in_exactly_one_group():
    jobs = sorted(path.stem for path in (ROOT / "jobs").glob("[!_]*.py"))
    grouped = [job for group in GROUPS.values() for job in group]
    assert sorted([*MAIN_COMMANDS, *grouped]) == jobs
    assert GROUPS.keys().isdisjoint(jobs)


@pytest.mark.parametrize("command", RELEASED_JOBS + GROUPED_COMMANDS)
def test_old_and_grouped_spellings_start_the_same_job(run_command, monkeypatch, command):
    """The first argument is a folder that has the name of a group."""
    job = import_module(f"jobs.{command.split()[-1]}")
    monkeypatch.setattr(job, "main", lambda: print(*sys.argv))
    assert run_command(f"{command} data out=x") == "pixel-quorum data out=x\n"


@pytest.mark.parametrize("flag", ["", "--help", "-h", "--help-all"])
def test_group_without_a_job_describes_its_jobs(run_command, flag):
    listed = re.findall(r"^(\w+) +[A-Z]", run_command(f"data {flag}"), re.MULTILINE)
    assert listed == ["pack", "demo", "prototypes", "evidential"]


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("data pak", "'pak' is not a job of the group data. Use one of pack, demo,"),
        ("data verify", "'verify' is not a job of the group data. Run `pixel-quorum verify`."),
        ("result verify", "'result' is not a job. Use one of results."),
    ],
)
def test_wrong_group_or_job_is_a_usage_error(run_command, capsys, command, message):
    with pytest.raises(SystemExit, match="2"):
        run_command(command)
    assert message in capsys.readouterr().err


@pytest.mark.parametrize(
    ("typed", "offered", "not_offered"),
    [
        ("st", "steps", "out="),
        ("data ", "pack", "verify"),
        ("data pack", "pack", "verify"),
        ("steps evaluate dataset=demo masking=", "masking=blur", "plan"),
    ],
)
def test_tab_completion_follows_groups(run_command, monkeypatch, typed, offered, not_offered):
    monkeypatch.setenv("COMP_LINE", f"pixel-quorum {typed}")
    completions = run_command("-sc query=bash").split()
    assert offered in completions and not_offered not in completions
