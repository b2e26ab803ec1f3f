"""Each documented benchmark runs to its end on a tiny input."""

import os
import re
import sys
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from pkgutil import resolve_name
from types import ModuleType
from unittest.mock import MagicMock, patch

import pytest

from tests.benchmarks.programs.cases import FAST_CASES, SLOW_CASES, Case
from tests.benchmarks.programs.stand_ins import Changed
from tests.support.forks import ForkedProcess
from tests.support.processes import RAY_ENVIRONMENT, ROOT

NUMBER = r"[-+]?\d[\d,.]*(e[-+]\d+)?"


def import_program(command: str) -> ModuleType:
    """Import what `python -m benchmarks.<command>` runs, under the name that imports use."""
    path = Path(find_spec(f"benchmarks.{command.split()[0]}").origin).relative_to(ROOT)
    return import_module(".".join(path.with_suffix("").parts).replace("__init__", "__main__"))


def apply_patches(case: Case, monkeypatch) -> None:
    """Import everything first, so that no module copies a patched value and keeps it."""
    program = import_program(case.command)
    for command in case.after:
        import_program(command)
    names = (dotted_name.rpartition(".") for dotted_name in case.patches)
    targets = [(resolve_name(owner) if owner else program, name) for owner, _, name in names]
    for (owner, name), value in zip(targets, case.patches.values(), strict=True):
        is_computed = isinstance(value, Changed)
        monkeypatch.setattr(
            owner, name, value.change(getattr(owner, name)) if is_computed else value
        )


def run_program(command: str, request) -> None:
    words = [
        re.sub(r"\$(\w+)", lambda name: str(request.getfixturevalue(name[1])), word)
        for word in command.split()
    ]
    with patch.object(sys, "argv", words), patch.dict(os.environ):
        try:
            import_program(command).main()
        except SystemExit as end:
            if end.code:
                raise


@pytest.mark.sampled(every=4)
@pytest.mark.filterwarnings("ignore:__array_wrap__")  # The imputer of pytorch-grad-cam causes it.
@pytest.mark.usefixtures("resnet18")  # It skips the test if released weights are out of reach.
@pytest.mark.parametrize(
    "case", [*FAST_CASES, *(pytest.param(x, marks=pytest.mark.slow) for x in SLOW_CASES)], ids=str
)
def test_a_benchmark_prints_its_result(case, request, tmp_path, monkeypatch, capfd):
    for name in case.mocked:
        monkeypatch.setitem(sys.modules, name, MagicMock())
    commands = [*case.after, case.command]
    for name in [*case.fixtures, *re.findall(r"\$(\w+)", " ".join(commands))]:
        request.getfixturevalue(name)  # Shared inputs must be built without the patches.
    monkeypatch.chdir(tmp_path)
    apply_patches(case, monkeypatch)
    for command in commands:
        capfd.readouterr()
        run_program(command, request)
    output = re.sub(" +", " ", capfd.readouterr().out).replace("\\", "")  # Markdown has escapes.
    pattern = re.escape(case.prints).replace(r"\#", NUMBER).replace(r"\*", ".*")
    assert re.search(pattern, output), output


@pytest.mark.slow
def test_the_benchmark_of_leases_hands_out_every_image(forked_worker_env):
    env = os.environ | RAY_ENVIRONMENT | forked_worker_env
    process = ForkedProcess("benchmarks.leases", "--images=100", "--actors=1", cwd=ROOT, env=env)
    output = process.wait()
    assert process.returncode == 0 and re.search(r"100 images in \d+ leases", output), output


def test_every_documented_program_has_a_case():
    pages = [*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"), ROOT / "Makefile"]
    text = "\n".join(page.read_text() for page in pages)
    documented = set(re.findall(r"(?:-m\s+|`)benchmarks\.(\w+(?:\.\w+)*)", text))
    assert "whole_job.estimates" in documented
    assert not documented - {case.program for case in (*FAST_CASES, *SLOW_CASES)}
