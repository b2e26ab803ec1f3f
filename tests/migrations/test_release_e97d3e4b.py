"""What the release e97d3e4b has stored opens whole, and is not computed again.

The archive holds images of `tests.support.pets`, their weights, and the results of `COMMANDS`.
`edited` has run before and after a change of the sign in `mine.py`, and is promoted as `main`.
`nights` has checked the same weights against it. The reports, locks and progress were left out.
"""

import json
from pathlib import Path

import pyarrow.parquet as pq
import pytest

import pixel_quorum
from pixel_quorum.curves.explainer import Explainer
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.releases import (
    assert_has_numbers,
    read_row_files,
    unpack_release_with_old_intervals,
)

SETUP = (
    "pets",
    "dataset.boxes=pets/boxes.csv",
    *pets.SETTINGS,
    "model.weights=pets.pth",
    "players.grid=4",
)
COMMANDS = {
    "metrics": (
        "methods=[moxi_fast,saliency]",
        "metrics=[regions,smdl_iclr,pointing,energy,average_drop]",
    ),
    "estimates": ("methods=[saliency,random_0]", "metrics=[regions,sparseness]", "curve_points=4"),
    "edited": ("methods=[mine.py:ours,saliency]",),
}


@pytest.fixture(autouse=True)
def stored_runs():
    with unpack_release_with_old_intervals("e97d3e4b"):
        yield


def read_values(out):
    """Return the values, except those of MoXI's heatmap, which now follows its gains."""
    return {
        (row["key"], row["fingerprint"], row["objective"]): row["value"]
        for row in pq.read_table(f"{out}/results").to_pylist()
        if row["method"] != "moxi_fast" or row["measure"] == "auc_probability"
    }


def test_the_same_command_scores_only_the_heatmap_of_the_search_again(monkeypatch, without_report):
    stored = pq.read_table("metrics/summary.parquet")
    assert run_job_inline("aggregate", "out=metrics", "plugins=[tests]", "gallery=0") == 0
    assert_has_numbers(pq.read_table("metrics/summary.parquet"), stored)
    values, n_rows = read_values("metrics"), len(pq.read_table("metrics/results"))
    monkeypatch.delattr(Explainer, "_run_method")
    assert run_job_inline("run", *SETUP, *COMMANDS["metrics"], "out=metrics") == 0
    assert read_values("metrics") == values and len(pq.read_table("metrics/results")) == n_rows


@pytest.mark.parametrize("out", ["estimates", "edited"])
def test_the_same_command_computes_nothing_and_gives_the_stored_numbers(out, without_report):
    files = read_row_files(out)
    assert run_job_inline("run", *SETUP, *COMMANDS[out], f"out={out}") == 0
    assert files and read_row_files(out) == files
    result = pixel_quorum.load_comparison(out)
    assert_has_numbers(result.aucs, pq.read_table(f"{out}/summary.parquet"))


def test_a_new_run_gives_the_stored_values(without_report):
    run_job_inline("run", *SETUP, *COMMANDS["metrics"], "out=new")
    assert read_values("new") == pytest.approx(read_values("metrics"), abs=1e-4)


def test_the_previous_version_of_a_function_keeps_its_rows(without_report, capsys):
    stored = pq.read_table("edited/edits.parquet")["difference"].to_pylist()
    Path("mine.py").write_text(Path("mine.py").read_text().replace("SIGN = 1", "SIGN = -1"))
    run_job_inline("run", *SETUP, *COMMANDS["edited"], "out=edited")
    assert "nothing to compute" in capsys.readouterr().out
    differences = pixel_quorum.load_comparison("edited").edits["difference"].to_pylist()
    assert any(stored) and differences == pytest.approx([-value for value in stored])


@pytest.mark.parametrize(("weights", "status"), [("pets.pth", 0), ("swapped.pth", 3)])
def test_the_promoted_baseline_judges_a_checkpoint(weights, status):
    files = read_row_files("nights")
    check_arguments = ("baseline=main", "out=nights", "plugins=[tests,torch]", "label_check=skip")
    check_arguments += (f"model.weights={weights}",)
    assert run_job_inline("reevaluate", *check_arguments) == status
    assert read_row_files("nights") == files  # They are all there, or the predictions suffice.
    assert run_job_inline("reevaluate", *check_arguments, "stop_early=false") == status
    assert json.loads(Path("nights/verdict.json").read_text())["images"] == 12
    assert (read_row_files("nights") == files) == (status == 0)
