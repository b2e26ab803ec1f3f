"""Data sets in places of the same name keep their own rows, and a moved one keeps its rows."""

import shutil
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import torch

from pixel_quorum.core.storage import open_rows
from pixel_quorum.curves.rows import CURVES
from tests.support import pets
from tests.support.commands import STATEMENTS, run_job_inline
from tests.support.files import encode, write_tar

pytestmark = pytest.mark.thorough
FORMS = ("val", "val.tar", "val.csv", "val.parquet")


@pytest.fixture(autouse=True)
def save_corruptions(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    torch.save(pets.network().state_dict(), "pets.pth")
    rng = np.random.default_rng(0)
    for folder, animal in (("fog", "cat"), ("snow", "dog")):
        images = {f"{n}.png": encode(pets.draw_pet(animal, rng)[0], "PNG") for n in range(2)}
        Path(folder, "val").mkdir(parents=True)
        for name, content in images.items():
            Path(folder, "val", name).write_bytes(content)
        write_tar(Path(folder, "val.tar"), images)
        Path(folder, "val.csv").write_text("path\nval/0.png\nval/1.png\n")
        cells = [{"bytes": content, "path": name} for name, content in images.items()]
        pq.write_table(pa.table({"image": cells}), f"{folder}/val.parquet")


def start(*arguments, job="run", out=("out=runs/val",)):
    """Run a command, and return the predictions of each data set's current rows."""
    settings = ("model.weights=pets.pth", "methods=[random_0]", *out)
    assert run_job_inline(job, *arguments, *pets.SETTINGS, *STATEMENTS, *settings) == 0
    predictions = {}
    for row in open_rows("runs/val", CURVES, "current").read(objective="insertion").to_pylist():
        predictions.setdefault(row["dataset"], []).append(row["prediction"])
    return predictions


def list_row_files():
    return set(Path("runs/val/results").rglob("*.parquet"))


@pytest.mark.sampled(every=4)
@pytest.mark.parametrize("form", FORMS)
def test_successive_commands_keep_both_data_sets_even_after_a_move(form):
    start(f"fog/{form}")
    assert start(f"snow/{form}") == {"val": [0, 0], "snow-val": [1, 1]}
    files = list_row_files()
    start("-m", f"dataset=snow/{form},fog/{form}")
    shutil.move("snow", "moved")
    assert start(f"moved/{form}") == {"val": [0, 0], "snow-val": [1, 1]}
    assert list_row_files() == files


def test_a_sweep_reports_each_folder_in_its_own_cell():
    predictions = start("-m", "dataset=fog/val,snow/val", job="run", out=())
    assert predictions == {"fog-val": [0, 0], "snow-val": [1, 1]}
    assert pq.read_table("runs/val/summary.parquet")["n"].to_pylist() == [2] * 4
    assert start("fog/val") == predictions


def test_a_sweep_separates_tars_with_a_given_name():
    predictions = start("-m", "dataset.name=x", "dataset.shards=fog/val.tar,snow/val.tar")
    assert predictions == {"fog-val-x": [0, 0], "snow-val-x": [1, 1]}


def test_a_copy_shares_rows_only_while_it_is_equal_or_has_the_given_name():
    start("fog/val")
    shutil.copytree("fog", "copy")
    assert start("copy/val") == {"val": [0, 0]}
    shutil.copy("snow/val/1.png", "copy/val")
    assert start("copy/val") == {"val": [0, 0], "copy-val": [0, 1]}
    assert start("snow/val", "dataset.name=val")["val"] == [1, 1]
