"""Run the notebooks in a Jupyter kernel."""

import base64
import json
import re
import shlex
import sys
from pathlib import Path

import nbformat
import pytest
import torch

import pixel_quorum
from docs.notebooks import execute_notebook
from tests.docs.test_docs import DOCS
from tests.support.commands import run_job_inline


@pytest.fixture
def execute(tmp_path, monkeypatch, forked_processes):
    """A function that runs a notebook in an empty folder, and returns outputs."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("MPLBACKEND", raising=False)

    def collect_outputs(name: str) -> list:
        notebook = nbformat.read(DOCS / name, as_version=4)
        execute_notebook(notebook, tmp_path)
        return [output for cell in notebook.cells for output in cell.get("outputs", ())]

    return collect_outputs


def list_shell_commands(name: str) -> list[list[str]]:
    """Return the words of the commands that a notebook tells its reader to type."""
    cells = nbformat.read(DOCS / name, as_version=4).cells
    text = "\n".join(cell.source for cell in cells).replace("\\\n", " ")
    return [shlex.split(line) for line in re.findall(r"^pixel-quorum (.*)", text, re.MULTILINE)]


def join_text(outputs: list) -> str:
    return "".join(output.get("text", "") for output in outputs)


def count_figures(outputs: list) -> int:
    images = [output.get("data", {}).get("image/png", "") for output in outputs]
    return sum(base64.b64decode(image).startswith(b"\x89PNG") for image in images)


@pytest.mark.slow
@pytest.mark.usefixtures("resnet18")
def test_the_search_beats_a_random_heatmap_and_each_figure_is_shown_once(execute):
    outputs = execute("explain.ipynb")
    text = join_text(outputs)
    assert count_figures(outputs) == 2
    assert re.search(r"^bow tie: \d of 49 patches", text, re.MULTILINE)
    search, gradcam, noise = map(float, re.findall(r"insertion AUC (\S+)", text))
    assert search > gradcam > noise


@pytest.mark.slow
@pytest.mark.usefixtures("one_thread")
def test_a_planted_mark_is_found_repaired_and_noticed_when_it_returns(execute, monkeypatch, capsys):
    outputs = execute("audit-and-repair.ipynb")
    assert count_figures(outputs) == 1

    repair = pixel_quorum.load_repair("runs/marked")
    (finding_id,) = repair.findings
    assert finding_id.startswith("mark-3-") and finding_id in join_text(outputs)
    assert repair.numbers[f"{finding_id}/added/before"] > 0.9
    assert repair.numbers[f"{finding_id}/added/after"] < 0.05
    assert repair.numbers[f"{finding_id}/added/accuracy/after"] > 0.8

    assert Path(repair.weights).samefile("runs/marked/repairs/1/weights.pth")
    before, after = torch.load("marked.pth"), torch.load(repair.weights)
    # Loading resets the step counters of batch norms, which no forward pass reads.
    weights = [name for name in before if not name.endswith("num_batches_tracked")]
    changed = [name for name in weights if not torch.equal(before[name], after[name])]
    assert changed == ["11.weight", "11.bias"]
    assert f"original: {[3] * 10}" in join_text(outputs)

    # The notebook ends with two regression checks.
    monkeypatch.syspath_prepend(Path.cwd())
    monkeypatch.delitem(sys.modules, "marked_digits", raising=False)
    check, later_check = list_shell_commands("audit-and-repair.ipynb")
    verdict = Path("runs/nightly/verdict.json")
    assert run_job_inline(*check) == 0 and json.loads(verdict.read_text())["verdict"] == "pass"
    assert run_job_inline(*later_check) == 3
    assert re.search(
        r"rose from \S+ to \S+ \(regression", " ".join(capsys.readouterr().out.split())
    )
    assert "the shortcut has returned" in verdict.read_text()
