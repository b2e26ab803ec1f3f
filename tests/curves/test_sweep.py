"""`run -m` computes all cells, and ends with one report."""

from pathlib import Path

import pytest
import torch

from jobs import run
from pipeline.api import load_comparison
from pipeline.core.system.csv_text import parse_csv
from pipeline.runtime import tracking
from pipeline.runtime.config.sweeps import parse_sweep
from tests.support import pets

pytestmark = pytest.mark.thorough


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    pets.save_pets(Path("pets"), [{"name": "cat"}, {"name": "dog"}], with_boxes=False)
    torch.save(pets.network().state_dict(), "a.pth")
    torch.save(pets.network(stamp=1).state_dict(), "b.pth")


def run_sweep(*overrides: str) -> int:
    fixed = ["dataset=pets", *pets.SETTINGS, "cluster.actors=0", "tracking=disabled", "out=out"]
    return run.run_sweep(parse_sweep([*fixed, *overrides], run.main._compose_settings))


def test_one_report_has_all_checkpoints_and_names_the_failed_cell(capsys, monkeypatch):
    logged = []
    monkeypatch.setattr(tracking, "log_aggregation", lambda _, summaries: logged.extend(summaries))
    Path("cut.pth").write_bytes(Path("a.pth").read_bytes()[:300])
    settings = (
        "methods=[moxi_fast,random_0]",
        "curve_maskings=[blur]",
        "display_names.moxi_fast=Ours",
    )
    assert run_sweep("model.weights=a.pth,cut.pth,b.pth", *settings) == 1
    output, errors = capsys.readouterr()
    failure = "The cell model.weights=cut.pth has failed."
    assert failure in errors and output.count("report: ") == 1 and "\nOurs  " in output

    rows = parse_csv(Path("out/summary.csv").read_text())
    assert len({(row["model"], row["curve_masking"]) for row in rows}) == 4
    assert "method & curve & a.pth & b.pth" in Path("out/tables/cells.tex").read_text()
    page = Path("out/report/index.html").read_text()
    headings = [failure, ">Methods by cells<", ">Differences from a.pth<", ">Methods by masking<"]
    assert sorted(headings, key=page.index) == headings
    (summary,) = logged
    assert list(summary.build_panels(0))[:2] == ["cells/methods", "models/methods"]
    assert "holds in all cells" in summary.texts["cells/verdict"]
    assert repr(load_comparison("out")) in output


def test_a_resumed_search_reports_its_earlier_trials_too():
    settings = ("model.weights=a.pth", "methods=[random_0]", "masking=blur", "sweep=optuna")
    for n_trials in (1, 2):
        assert run_sweep(*settings, "masking.sigma=interval(1,3)", f"sweep.trials={n_trials}") == 0
    assert Path("out/tables/cells.txt").read_text().count("sigma=") == 2
