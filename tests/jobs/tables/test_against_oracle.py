"""Every output of the main job shows the means that an independent oracle computes.

`TABLES=100 pytest -m '' tests/jobs/tables` tries more of the seeded cases. The oracle reads only
the raw files of a case. It repeats the rules for random controls, for the offsets of estimates and
for the rounding of stored heatmaps, and takes nothing from the stored rows.
"""

import ast
import os
import shlex
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import pixel_quorum
from tests.jobs.tables import checks, outputs
from tests.jobs.tables.cases import Case, draw_case
from tests.jobs.tables.projects import write_project
from tests.support.commands import run_job_inline
from tests.support.oracle.results import compute_results
from tests.support.processes import ROOT

DEFAULT_SEEDS = (79, 185, 246, 251, 777, 1185, 1456)
"""Together, these cases have every feature that a case can have."""
OUT = Path("out")
CAPTIONED_OUTPUTS = (".md", ".tex", "report")


def run_commands(case: Case, capsys) -> str:
    """Return what the last command prints."""
    for job, *arguments in case.commands[:-1]:
        assert run_job_inline(job, *arguments, f"out={OUT}") == 0
    capsys.readouterr()
    tracking = ("tracking=offline", "tracking.private=false", "tracking.samples=0")
    assert run_job_inline(*case.commands[-1], f"out={OUT}", *tracking) == 0
    return capsys.readouterr().out


def find_problems(case: Case, terminal_text: str) -> Iterator[tuple[str, str]]:
    """Yield the name of an output with each of its problems."""
    results = compute_results(case.requests, case.subset)
    shown = outputs.read_files(OUT) | outputs.read_wandb(OUT)
    shown["terminal"] = outputs.read_terminal(terminal_text)
    winners = checks.read_winners(shown["tables/results.tex"], results)
    yield from (("tables/results.tex", problem) for problem in checks.check_winners(winners))

    comparison = pixel_quorum.load_comparison(OUT, rows=case.rows)
    python = {
        "Python's table": outputs.read_records(comparison.table.to_pylist()),
        "Python's aucs": outputs.read_summary(comparison.aucs.to_pylist()),
        "Python's text": outputs.read_terminal(repr(comparison)),
    }
    is_sweep = any("-m" in command for command in case.commands)
    for name, tables in (shown | python).items():
        expected, expected_winners = results, winners
        if name in python and case.subset != "all":  # `load_comparison` covers all images.
            expected = compute_results(case.requests)
            expected_winners = checks.read_winners(python["Python's table"], expected)
        # A sweep may print only an overview of its first metric.
        is_complete = not (is_sweep and name in ("terminal", "Python's text"))
        problems = [
            *checks.check_cells(tables, expected, is_complete=is_complete),
            *checks.check_columns(tables, expected),
            *checks.check_marks(tables, expected, expected_winners),
            *checks.check_notes(tables, expected),
        ]
        if name.endswith(CAPTIONED_OUTPUTS):
            captioned = [table for table in tables if table.is_main or name != "report"]
            problems += checks.check_captions(captioned, expected, case.subset)
        yield from ((name, problem) for problem in problems)


def format_problems(problems: Iterator[tuple[str, str]]) -> str:
    names_by_problem: dict[str, dict[str, None]] = {}
    for name, problem in problems:
        names_by_problem.setdefault(problem, {})[name] = None
    return "\n".join(f"{text} [{', '.join(names)}]" for text, names in names_by_problem.items())


@pytest.mark.sampled(every=4)
@pytest.mark.usefixtures("one_thread")
@pytest.mark.parametrize("seed", range(int(os.environ.get("TABLES", 0))) or DEFAULT_SEEDS)
def test_every_output_agrees_with_the_oracle(seed, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    case = draw_case(seed)
    write_project(case)
    Path("commands.txt").write_text("".join(f"{shlex.join(x)}\n" for x in case.commands))
    terminal_text = run_commands(case, capsys)
    print(Path("commands.txt").read_text(), terminal_text)
    if problems := format_problems(find_problems(case, terminal_text)):
        pytest.fail(problems, pytrace=False)


def test_the_default_seeds_cover_every_feature():
    def collect_features(seeds):
        return {feature for seed in seeds for feature in draw_case(seed).features}

    assert collect_features(DEFAULT_SEEDS) == collect_features(range(500))


def test_the_oracle_imports_nothing_of_the_library():
    packages = set()
    for path in (ROOT / "tests/support/oracle").glob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Import):
                packages |= {alias.name.partition(".")[0] for alias in node.names}
            elif isinstance(node, ast.ImportFrom) and node.level != 1:
                packages.add("." * node.level + (node.module or "").partition(".")[0])
    assert packages - sys.stdlib_module_names == {"PIL", "numpy", "torch"}
    assert "importlib" not in packages
