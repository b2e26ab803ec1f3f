"""Run the tutorial of docs/repair.md."""

import json
import runpy
import sys
from pathlib import Path

import pytest
import torch

import pixel_quorum
from tests.docs.test_docs import DOCS, blocks, commands
from tests.repair.support import run_job
from tests.support.inline_workers import use_inline_workers

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("one_thread")]
PAGE = DOCS / "repair.md"


def test_a_planted_mark_is_found_repaired_and_noticed_when_it_returns(
    tmp_path, monkeypatch, capsys
):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.delitem(sys.modules, "marked_digits", raising=False)
    use_inline_workers(monkeypatch)
    script, reading = blocks(PAGE, "python")
    Path("marked_digits.py").write_text(script)
    runpy.run_path("marked_digits.py", run_name="__main__")
    original = Path("marked.pth").read_bytes()
    _, audit, repair, check, later_check = commands(PAGE)

    assert run_job(*audit, "players.grid=2", "evidence.heatmap=false") == 0  # For speed.
    finding = pixel_quorum.load_findings("runs/marked", plugins=["marked_digits"]).findings[0]
    assert (finding.kind, finding.target) == ("mark", 3) and finding.id in capsys.readouterr().out
    assert run_job(*(word.replace("mark-3-xxxx", finding.id) for word in repair)) == 0
    names: dict = {}
    exec(reading, names)
    numbers = names["repair"].numbers
    assert (
        numbers[f"{finding.id}/added/before"] > 0.9 and numbers[f"{finding.id}/added/after"] < 0.05
    )
    assert numbers[f"{finding.id}/added/accuracy/after"] > 0.8
    assert Path("marked.pth").read_bytes() == original
    before, after = torch.load("marked.pth"), torch.load(names["repair"].weights)
    # Loading resets the step counters of batch norms, which no forward pass reads.
    weights = [name for name in before if not name.endswith("num_batches_tracked")]
    changed = [name for name in weights if not torch.equal(before[name], after[name])]
    assert changed == ["11.weight", "11.bias"]

    verdict = Path("runs/nightly/verdict.json")
    assert run_job(*check) == 0 and json.loads(verdict.read_text())["verdict"] == "pass"
    assert run_job(*later_check) == 3
    assert "the shortcut has returned" in capsys.readouterr().out
