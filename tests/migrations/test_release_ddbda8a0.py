"""What the release ddbda8a0 has stored opens whole, and is not computed again.

The archive holds images of `tests.support.pets` with boxes and masks, their weights, and the
results of `COMMANDS`. `edited` has run before and after a change of the sign in `mine.py`.
The baseline `main` has `mine.py:ours` and `random_0` under `regions` and `energy`. Its run was
deleted, so only the promoted copy is left. `nights` has checked the same weights against it. The
reports, the mean curves, the comparisons, the locks and the progress were left out.
"""

import json
import math
import re
import shutil
from pathlib import Path

import pyarrow.parquet as pq
import pytest

import pixel_quorum
from pixel_quorum.curves.explainer import Explainer
from pixel_quorum.errors import UsageError
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.releases import (
    assert_has_numbers,
    is_scored_in_another_box,
    read_row_files,
    unpack_release_with_old_intervals,
)

pytestmark = pytest.mark.usefixtures("one_thread")
DATA = ("pets", "dataset.boxes=pets/boxes.csv", "label_check=skip")
OWN_NETWORK = (*DATA, *pets.SETTINGS, "model.weights=pets.pth", "players.grid=4")
TIMM_NETWORK = (
    *(*DATA, "model=vit_tiny_patch16_224", "model.weights=vit.pth", "players.grid=4"),
    "model.kwargs={img_size:32,patch_size:8,embed_dim:12,depth:1,num_heads:2,num_classes:2}",
    "model.preprocessing={input_size:[3,32,32],crop_pct:1.0}",
)
"""A run with a model from timm leaves a `finished.json`, unless it reads a folder of masks."""
CONTROLS = "random_0,narrow_center,pixel_noise,almost_flat"
"""The preset `controls` of the release."""
COMMANDS = {
    "table": (
        *(*TIMM_NETWORK, f"methods=[moxi_fast,saliency,{CONTROLS}]", "curve_maskings=[blur]"),
        *("metrics=[regions,pointing,strict=pointing,mask_energy]", "metrics.strict.tolerance=0"),
        "masks.folder=masks",
    ),
    "default": (*TIMM_NETWORK, "methods=[saliency,random_0]", "curve_maskings=[black]"),
    "listed": (*TIMM_NETWORK, "methods=[saliency,random_0]", "metrics=[regions,sparseness]"),
    "sweep": (*TIMM_NETWORK, "methods=[saliency]", "-m", "masking=zero,blur", "curve_points=4"),
    "edited": (*OWN_NETWORK, "methods=[mine.py:ours,saliency]"),
}
ORDERS = ("moxi_fast", "random_0")
RELEASED_TOLERANCES = ("tolerance.auc=0.02", "tolerance.orders=0.2", "tolerance.moved=0.05")
REEVALUATE = ("reevaluate", "baseline=main", "plugins=[tests,torch]", "label_check=skip")


@pytest.fixture(autouse=True)
def stored_runs(without_report):
    with unpack_release_with_old_intervals("ddbda8a0"):
        yield


def is_rescored(method, metric):
    """Since the release, searches have gain maps, and orders point at the middle of a patch."""
    is_pointing = "pointing" in str(metric)
    return (method == "moxi_fast" and "energy" in str(metric)) or (is_pointing and method in ORDERS)


def read_values(out):
    return {
        (row["key"], row["fingerprint"], row["order_fingerprint"], row["objective"]): row["value"]
        for row in pq.read_table(f"{out}/results").to_pylist()
        if not is_rescored(row["method"], row["measure"]) and not is_scored_in_another_box(row)
    }


def read_quantities(out):
    """Return the quantities by their title, without the control that the release has tested."""
    quantities = json.loads(Path(out, "verdict.json").read_text())["quantities"]
    return {(x["kind"], x["subject"]): x for x in quantities if "random" not in x["subject"]}


@pytest.mark.parametrize("out", [out for out in COMMANDS if out != "table"])
def test_the_same_command_computes_nothing_and_gives_the_stored_numbers(out):
    files, stored = read_row_files(out), pq.read_table(f"{out}/summary.parquet")
    assert files
    assert Path(out, "finished.json").exists() == (out != "edited")
    for _ in range(2):  # The second command can use what the first has added to finished.json.
        assert run_job_inline("run", *COMMANDS[out], f"out={out}") == 0
        assert read_row_files(out) == files
    assert_has_numbers(pixel_quorum.load_comparison(out, rows="last").aucs, stored)


def test_only_the_maps_of_orders_are_scored_again_and_no_method_runs(monkeypatch, capsys):
    def read_rows():
        rows = pq.read_table("table/results").to_pylist()
        return {row["fingerprint"] for row in rows}, sorted(row["seconds"] for row in rows)

    values, (fingerprints, seconds) = read_values("table"), read_rows()
    shutil.copytree("table", "released")
    monkeypatch.delattr(Explainer, "_run_method")
    assert run_job_inline("run", *COMMANDS["table"], "out=table") == 0
    assert read_values("table") == values
    unscored = list(filter(is_scored_in_another_box, pq.read_table("table/results").to_pylist()))
    assert unscored and all(math.isnan(row["value"]) for row in unscored)
    new_fingerprints, new_seconds = read_rows()
    assert len(new_fingerprints - fingerprints) == 5 and new_seconds == seconds
    capsys.readouterr()
    assert run_job_inline("compare", "out=table", "against=released", "gallery=0") == 0
    printed = capsys.readouterr().out
    assert "rows of moxi_fast and random_0 measure different things" in printed
    assert "the set of heatmap rules is the current one in " in printed
    assert "but that of version 0.3 in " in printed


def test_a_table_says_which_values_still_follow_the_released_maps(capsys):
    def print_table(*command):
        assert run_job_inline(*command) == 0
        return " ".join(capsys.readouterr().out.split())

    note = re.compile(r"For ([^.]*), some values follow the heatmap rules of version 0\.3")
    (names,) = note.findall(print_table("aggregate", "out=table"))
    assert "MoXI" in names and "saliency" not in names.lower()
    mixed = "A column that mixes earlier and present rules has no best method."
    assert mixed in print_table("aggregate", "out=table")
    assert not note.search(print_table("aggregate", "out=listed"))
    assert not note.search(print_table("run", *COMMANDS["table"], "out=table"))


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize("moved", ["pets", "vit.pth"])
def test_the_table_has_the_new_maps_after_an_input_has_moved(moved):
    Path("elsewhere").mkdir()
    shutil.move(moved, "elsewhere")
    arguments = [re.sub(f"(^|=){moved}", rf"\1elsewhere/{moved}", x) for x in COMMANDS["table"]]
    n_rows = len(pq.read_table("table/results"))
    tables = []
    for out in ("table", "new"):
        assert run_job_inline("run", *arguments, f"out={out}") == 0
        table = pixel_quorum.load_comparison(out).table.to_pylist()
        tables.append({row["method"]: row["mask_energy"] for row in table})
    assert tables[0] == pytest.approx(tables[1], abs=1e-4)
    assert len(pq.read_table("table/results")) == n_rows


def test_a_regression_check_refuses_the_earlier_heatmap_rules_until_the_baseline_is_repeated():
    baseline = ("baseline=table", "+where.curve_masking=zero", "label_check=skip")
    check_arguments = ("reevaluate", *baseline, "out=new", "model.weights=vit.pth")
    with pytest.raises(UsageError, match=r"moxi_fast and random_0 by other rules.*promote=true"):
        run_job_inline(*check_arguments)
    assert not read_row_files("new")
    assert run_job_inline("run", *COMMANDS["table"], "out=table") == 0
    assert run_job_inline(*check_arguments) == 0


@pytest.mark.parametrize(
    ("out", "arguments"),
    [
        ("default", (*COMMANDS["default"], "metrics=[regions]")),
        ("listed", (*TIMM_NETWORK, "methods=[saliency,random_0]")),
        ("listed", (*TIMM_NETWORK, "methods=[saliency]", "metrics=[sparseness]")),
    ],
)
def test_the_rows_serve_another_spelling_of_their_metric(out, arguments):
    files = read_row_files(out)
    assert run_job_inline("run", *arguments, f"out={out}") == 0
    assert read_row_files(out) == files
    assert pixel_quorum.load_comparison(out, rows="last").rows.num_rows


@pytest.mark.parametrize("out", COMMANDS)
def test_a_new_run_gives_the_stored_fingerprints_and_values(out):
    assert run_job_inline("run", *COMMANDS[out], "out=new") == 0
    assert read_values("new") == pytest.approx(read_values(out), abs=1e-4)


def test_undoing_an_edit_restores_the_shelved_rows():
    (shelf,) = Path("edited/code/rows").iterdir()
    shelved_rows = pq.read_table(shelf / "results").to_pylist()
    stored = pq.read_table("edited/edits.parquet")["difference"].to_pylist()
    Path("mine.py").write_text(Path("mine.py").read_text().replace("SIGN = 1", "SIGN = -1"))
    assert run_job_inline("run", *COMMANDS["edited"], "out=edited") == 0
    result = pixel_quorum.load_comparison("edited")
    restored_rows = [row for row in result.rows.to_pylist() if row["method"] == "ours"]
    # A row that was computed again would have taken another time.
    assert sorted(row["seconds"] for row in restored_rows) == sorted(
        row["seconds"] for row in shelved_rows
    )
    assert any(stored)
    assert result.edits["difference"].to_pylist() == pytest.approx([-value for value in stored])


def test_the_stored_regression_check_is_not_computed_again():
    files, stored = read_row_files("nights"), read_quantities("nights")
    assert files
    assert (
        run_job_inline(*REEVALUATE, *RELEASED_TOLERANCES, "out=nights", "model.weights=pets.pth")
        == 0
    )
    assert read_row_files("nights") == files
    repeated = read_quantities("nights")
    assert repeated.keys() == stored.keys()
    for title, quantity in stored.items():
        assert repeated[title].keys() >= quantity.keys()
        known = {name: value for name, value in quantity.items() if value is not None}
        assert {name: repeated[title][name] for name in known} == pytest.approx(known)


@pytest.mark.parametrize(("weights", "status"), [("pets.pth", 0), ("swapped.pth", 3)])
def test_a_new_regression_check_uses_the_copied_baseline_as_it_is(weights, status):
    def read_baseline():
        return {path: path.read_bytes() for path in Path("baselines").rglob("*.parquet")}

    files = read_baseline()
    assert files
    check = (*REEVALUATE, "out=new", f"model.weights={weights}")
    assert run_job_inline(*check, "stop_early=false") == status
    assert json.loads(Path("new/verdict.json").read_text())["images"] == 12
    assert {x for x, _ in read_quantities("new")} >= {x for x, _ in read_quantities("nights")}
    assert read_baseline() == files
