"""What the release d8debf47 has stored opens whole, gives the same tables and is not recomputed.

The archive holds images of `tests.support.pets` with boxes, their weights, and the results of the
commands in `write_runs`, without the files that `tests.support.pin_release` leaves out.
"""

import csv
import json
import shutil
import uuid
from pathlib import Path

import duckdb
import pyarrow.parquet as pq
import pytest

import pixel_quorum
from pixel_quorum.curves.explainer import Explainer
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.releases import (
    approximate_stored,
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
WHOLE_JOIN = (*TIMM_NETWORK, "methods=[saliency,random_0]", "metrics=[regions,sparseness]")
CONTROLS = "random_0,narrow_center,pixel_noise,almost_flat"
"""The preset `controls` of the release."""
COMMANDS = {
    "table": (
        *(*OWN_NETWORK, f"methods=[moxi_fast,mine.py:ours,{CONTROLS}]", "curve_maskings=[blur]"),
        "metrics=[regions,pointing,energy]",
    ),
    "estimates": (*TIMM_NETWORK, "methods=[moxi_fast,saliency,random_0]", "curve_points=4"),
    "first": (*WHOLE_JOIN, "dataset.slice=0/2"),
    "joined": WHOLE_JOIN,
}
N_ROWS = {"table": 576, "estimates": 72, "joined": 72}
REEVALUATE = ("reevaluate", "baseline=main", "plugins=[tests,torch]", "label_check=skip")


def write_runs():
    """Make the archive's directories. Of the baseline's run, only the promoted copy is left."""
    baseline = ("methods=[moxi_fast,mine.py:ours,random_0]", "metrics=[regions,energy]")
    for command in (
        *(("run", *COMMANDS[out], f"out={out}") for out in COMMANDS if out != "joined"),
        ("run", *WHOLE_JOIN, "dataset.slice=1/2", "out=second"),
        ("aggregate", "out=joined", "join=[first,second]"),
        ("run", *OWN_NETWORK, *baseline, "out=promoted"),
        ("reevaluate", "promote=true", "baseline=main", "out=promoted"),
        (*REEVALUATE, "out=nights", "model.weights=pets.pth"),
    ):
        assert run_job_inline(*command) == 0
    shutil.rmtree("promoted")


@pytest.fixture(autouse=True)
def stored_runs(without_report):
    with unpack_release_with_old_intervals("d8debf47"):
        yield


def read_table(out):
    """Return the numbers and the marks of the main table, by method and position of the column."""
    with Path(out, "tables", "results.csv").open() as file:
        rows = list(csv.DictReader(file))
    titles = [name.removesuffix("/low") for name in rows[0] if name.endswith("/low")]
    cells = [(row, position, title) for row in rows for position, title in enumerate(titles)]
    numbers = {
        (row["method"], position, suffix): float(row[title + suffix] or "nan")
        for row, position, title in cells
        for suffix in ("", "/low", "/high", "/n")
    }
    marks = {
        (row["method"], position, suffix): row.get(title + suffix)
        for row, position, title in cells
        for suffix in ("/mark", "/optimised", "/more_is_better", "/beats_controls", "/best_control")
    }
    return numbers, marks | {row["method"]: row.get("is_control") for row in rows}


def read_summary(out):
    """Return every number of the summary by its fingerprint, objective and column."""
    return {
        (row["fingerprint"], row["objective"], column): value
        for row in pq.read_table(f"{out}/summary.parquet").to_pylist()
        for column, value in row.items()
        if isinstance(value, int | float)
    }


def read_values(out):
    return {
        (row["key"], row["fingerprint"], row["order_fingerprint"], row["objective"]): row["value"]
        for row in pq.read_table(f"{out}/results").to_pylist()
    }


def read_quantities(out):
    quantities = json.loads(Path(out, "verdict.json").read_text())["quantities"]
    return {(quantity["kind"], quantity["subject"]): quantity for quantity in quantities}


def assert_same_results(out, table, summary):
    numbers, marks = read_table(out)
    assert numbers == approximate_stored(table[0])
    # The release also marked an optimised column, and no method in parentheses.
    stored, cells = table[1], [key[:2] for key in marks if key[-1] == "/mark"]
    optimised = {cell[1] for cell in cells if marks[*cell, "/optimised"] == "True"}
    for cell in cells:
        if cell[1] in optimised:
            stored = stored | {(*cell, "/mark"): ""}
        elif marks[cell[0]] is not None and marks[*cell, "/beats_controls"] != "True":
            stored = stored | {(*cell, "/mark"): marks[*cell, "/mark"]}
    assert marks == stored
    repeated = read_summary(out)
    assert {key: repeated[key] for key in summary} == approximate_stored(summary)


@pytest.mark.parametrize("out", N_ROWS)
def test_the_stored_rows_open_whole_and_give_the_stored_table(out):
    files, table, summary = read_row_files(out), read_table(out), read_summary(out)
    assert pixel_quorum.load_comparison(out).rows.num_rows == N_ROWS[out]
    shutil.rmtree(f"{out}/tables")
    Path(out, "summary.parquet").unlink()
    assert run_job_inline("aggregate", f"out={out}") == 0
    assert_same_results(out, table, summary)
    assert read_row_files(out) == files


@pytest.mark.parametrize("out", COMMANDS)
def test_the_same_command_computes_nothing(out):
    files = read_row_files(out)
    assert files
    for _ in range(2):  # The second command can use what the first has added to finished.json.
        assert run_job_inline("run", *COMMANDS[out], f"out={out}") == 0
        assert read_row_files(out) == files


@pytest.mark.parametrize("out", ["table", "estimates", "first"])
def test_a_new_run_gives_the_stored_fingerprints_and_values(out):
    assert run_job_inline("run", *COMMANDS[out], "out=new") == 0
    assert read_values("new") == pytest.approx(read_values(out), abs=1e-4)


def test_whole_curves_replace_the_estimates_and_no_method_runs(monkeypatch):
    monkeypatch.delattr(Explainer, "_run_method")
    assert run_job_inline("run", *COMMANDS["estimates"][:-1], "out=estimates") == 0
    rows = pixel_quorum.load_comparison("estimates").rows
    assert rows["status"].to_pylist() == ["ok"] * N_ROWS["estimates"]
    assert rows["stride"].null_count == rows.num_rows


def test_duckdb_reads_stored_rows_and_new_rows_with_more_columns_as_one_table(monkeypatch):
    draw = uuid.uuid4  # The random part of a new file's name begins with 0000, to sort first.
    monkeypatch.setattr(uuid, "uuid4", lambda: uuid.UUID(int=draw().int >> 16))
    assert run_job_inline("run", *TIMM_NETWORK, "methods=[narrow_center]", "out=estimates") == 0
    files = list(Path("estimates/results").glob("*.parquet"))
    assert len({len(pq.read_schema(file)) for file in files}) == 2
    rows = duckdb.read_parquet("estimates/results/**/*.parquet").fetchall()
    assert len(rows) == sum(pq.read_metadata(file).num_rows for file in files) > N_ROWS["estimates"]


def test_a_stored_part_and_a_new_part_join_to_the_stored_table():
    assert run_job_inline("run", *WHOLE_JOIN, "dataset.slice=1/2", "out=new") == 0
    assert run_job_inline("aggregate", "out=both", "join=[first,new]") == 0
    assert read_values("both") == pytest.approx(read_values("joined"), abs=1e-4)
    numbers, marks = read_table("both")
    stored_numbers, stored_marks = read_table("joined")
    assert numbers == pytest.approx(stored_numbers, abs=1e-4, nan_ok=True)
    assert marks == stored_marks


def test_the_same_join_copies_nothing():
    files, table, summary = read_row_files("joined"), read_table("joined"), read_summary("joined")
    shutil.rmtree("joined/tables")
    assert run_job_inline("aggregate", "out=joined", "join=[first,second]") == 0
    assert read_row_files("joined") == files
    assert_same_results("joined", table, summary)


def test_the_stored_regression_check_is_not_computed_again():
    files, stored = read_row_files("nights"), read_quantities("nights")
    assert files
    Path("nights/verdict.json").unlink()
    assert run_job_inline(*REEVALUATE, "out=nights", "model.weights=pets.pth") == 0
    assert read_row_files("nights") == files
    repeated = read_quantities("nights")
    assert repeated.keys() == stored.keys()
    for title, quantity in stored.items():
        assert {name: repeated[title][name] for name in quantity} == pytest.approx(quantity)


@pytest.mark.parametrize(("weights", "status"), [("pets.pth", 0), ("swapped.pth", 3)])
def test_a_new_regression_check_uses_the_copied_baseline_as_it_is(weights, status):
    def read_baseline():
        return {path: path.read_bytes() for path in Path("baselines").rglob("*.parquet")}

    files = read_baseline()
    assert files
    check = (*REEVALUATE, "out=new", f"model.weights={weights}")
    assert run_job_inline(*check, "stop_early=false") == status
    assert json.loads(Path("new/verdict.json").read_text())["images"] == 12
    assert read_quantities("new").keys() >= read_quantities("nights").keys()
    assert read_baseline() == files
    if status == 0:
        assert read_values("new") == pytest.approx(read_values("nights"), abs=1e-4)
