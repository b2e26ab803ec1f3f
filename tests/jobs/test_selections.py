"""A table says which images it has, and renaming a method changes none of its numbers."""

import csv
import re
from pathlib import Path

import pytest
import torch

from pixel_quorum.api import load_comparison
from pixel_quorum.core.storage import RunDir
from pixel_quorum.core.storage.selections import Selection
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.data.selection_checks import check_selection
from pixel_quorum.data.shards import Shards
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.report_choice import open_reported_rows
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.files import write_tar

RUN = (*pets.SETTINGS, "model.weights=pets.pth", "methods=[saliency]", "out=out")
QUICK = ("out=out", "gallery=0")


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    torch.save(pets.network().state_dict(), "pets.pth")
    animals = [{"name": name, "side": side} for side in range(4, 10) for name in ("cat", "dog")]
    pets.save_pets(Path("pets"), animals, with_boxes=False)
    for seed, split in enumerate(("train", "val")):
        pets.save_pets(Path("parted", split), animals[:4], with_boxes=False, seed=seed)


def evaluate(data: str, *words: str) -> None:
    run_job_inline("run", "report=false", "dataset=images", f"dataset.path={data}", *RUN, *words)


def read_numbers() -> list[list[str]]:
    with open("out/tables/results.csv", encoding="utf-8-sig") as file:
        return [row[1:-1] for row in csv.reader(file)]  # The outer columns name the method.


def read_caption() -> str:
    return " ".join(Path("out/tables/results.tex").read_text().split()).replace("\\_", "_")


@pytest.mark.slow
def test_renaming_keeps_the_table_and_pooling_is_said(capsys):
    evaluate("pets", "dataset.limit=3", "dataset.seed=null", "methods=[saliency,random_0]")
    run_job_inline("run", "pets", *RUN, "dataset.limit=4", "dataset.seed=1")
    numbers = read_numbers()
    assert "on 4 images of pets." in read_caption()

    run_job_inline("aggregate", *QUICK, "display_names.saliency=Ours")
    assert read_numbers() == numbers and "Ours" in read_caption()
    assert "pooled" not in capsys.readouterr().out
    assert open_reported_rows("out", CURVES).count_rows() == 4 * 2  # `figures` draws these.

    run_job_inline("aggregate", *QUICK, "display_names.saliency=Ours", "rows=current")
    pooling = "2 selections: a random sample (seed 1) of 4 images; the first 3 images"
    assert f"{pooling}; rows=last" in capsys.readouterr().out and f"{pooling})" in read_caption()
    with pytest.warns(UserWarning, match=re.escape(pooling)):
        load_comparison("out")
    run_job_inline("reevaluate", "promote=true", "baseline=main", "out=out", "plugins=[tests]")
    assert "with 4 images." in capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.parametrize("size", ["dataset.limit=4", "dataset.per_class=2"])
def test_a_limit_draws_a_random_sample_that_is_the_same_every_time(size):
    def select(out, *words):
        evaluate("pets", size, f"out={out}", *words)
        return sorted(set(RunDir(out, CURVES).read(["key"])["key"].to_pylist()))

    sample = select("first")
    assert len(sample) == 4 and {key.partition("/")[0] for key in sample} == {"cat", "dog"}
    assert sample == select("second") == select("seeded", "dataset.seed=0")
    assert select("reseeded", "dataset.seed=1") != select("ordered", "dataset.seed=null")


@pytest.mark.parametrize("command", ["run", "check", "plan", "recommend", "undesirable"])
def test_a_data_set_with_several_splits_needs_a_choice(command):
    words = [x for x in RUN if x.startswith("model")] + ["dataset=images", "dataset.path=parted"]
    with pytest.raises(UsageError, match=r"dataset.split=val, or pool them .*split=train\+val"):
        run_job_inline(command, *words, "dataset.limit=2", "plugins=[tests]")


def test_splits_are_pooled_on_request():
    run_job_inline("run", "parted", *RUN, "dataset.split=train+val")
    assert "on 8 images of parted." in read_caption()


@pytest.mark.slow
def test_the_splits_of_separate_commands_are_not_pooled_unasked(capsys):
    evaluate("parted", "dataset.split=train", "dataset.limit=3")
    evaluate("parted", "dataset.split=val")
    for summarize in (
        lambda: run_job_inline("aggregate", *QUICK, "against=saliency"),
        lambda: run_job_inline("compare", "out=out", "against=out"),
        lambda: load_comparison("out"),
    ):
        with pytest.raises(UsageError, match=r"splits train and val.*rows=last.*rows=all"):
            summarize()
    for rows, n_images in (("last", 4), ("all", 7)):
        run_job_inline("aggregate", *QUICK, f"rows={rows}")
        assert f"on {n_images} images of parted" in read_caption()
    capsys.readouterr()
    run_job_inline("reevaluate", "promote=true", "baseline=main", "out=out", "plugins=[tests]")
    assert "with 4 images." in capsys.readouterr().out


@pytest.mark.slow
def test_each_cell_of_a_sweep_over_splits_has_the_mean_of_its_own_images():
    run_job_inline("run", "parted", *RUN, "-m", "dataset.split=train,val")
    rows = RunDir("out", CURVES).read(["key", "value"], objective="insertion").to_pylist()
    with open("out/tables/sweep.csv", encoding="utf-8-sig") as file:
        cells = {cell["dataset.split"]: cell for cell in csv.DictReader(file)}
    assert list(cells) == ["train", "val"]
    for split, cell in cells.items():
        values = [row["value"] for row in rows if row["key"].startswith(split)]
        title = next(name for name in cell if "insertion" in name)
        assert float(cell[title]) == pytest.approx(sum(values) / 4) and cell["images"] == "4"


def test_a_listed_image_that_is_missing_stops_the_run():
    Path("chosen.txt").write_text("My images\nfile\nval/cat/000.png\ntrain/dog/001.png\n")
    evaluate("parted", "dataset.keys=chosen.txt", "dataset.split=val")
    assert set(RunDir("out", CURVES).read(["key"])["key"].to_pylist()) == {"val/cat/000"}
    Path("chosen.txt").write_text("val/cat/000.png\nval/cat/099.png\n")
    with pytest.raises(UsageError, match="no image for 1 line of this list, such as: val/cat/099"):
        evaluate("parted", "dataset.keys=chosen.txt")


@pytest.mark.slow
def test_renaming_keeps_the_statistics_until_another_command_computes():
    evaluate("pets", "dataset.per_class=2")
    run_job_inline("aggregate", *QUICK, "subset=label:1", "confidence=0.8")
    numbers = read_numbers()
    run_job_inline("aggregate", *QUICK, "display_names.saliency=Ours")
    assert read_numbers() == numbers and "on 2 images" in read_caption()

    evaluate("pets")
    run_job_inline("aggregate", *QUICK, "display_names.saliency=Mine")
    assert "on 12 images of pets." in read_caption()  # The second selection includes the first.


@pytest.mark.thorough
def test_a_sample_that_has_changed_with_its_folder_is_said_to_be_pooled():
    evaluate("pets", "dataset.per_class=1", "dataset.seed=null")
    Path("pets/cat/0.png").write_bytes(Path("parted/val/cat/002.png").read_bytes())
    evaluate("pets", "dataset.per_class=1", "dataset.seed=null")
    run_job_inline("aggregate", *QUICK)
    assert "3 images of pets (pooled with those that an earlier command" in read_caption()


@pytest.mark.slow
def test_a_join_pools_two_splits_only_on_request():
    for name, choice in {"a": "split=train", "b": "split=val"}.items():
        evaluate("parted", f"dataset.{choice}", f"out=split-{name}")
    with pytest.raises(UsageError, match="Join each split into an out= of its own"):
        run_job_inline("aggregate", *QUICK, "join=[split-*]")
    run_job_inline("aggregate", *QUICK, "join=[split-*]", "rows=all")
    assert "all images of the split train; all images of the split val" in read_caption()

    for part in range(2):
        evaluate("pets", f"dataset.slice={part}/2", f"out=slice-{part}")
    run_job_inline("aggregate", "out=whole", "gallery=0", "join=[slice-*]")
    assert "pooled" not in Path("whole/tables/results.tex").read_text()


def test_the_classes_that_the_first_images_miss_are_said_at_the_start_and_in_the_caption(capsys):
    evaluate("pets", "dataset.limit=4", "dataset.seed=null")
    caveat = "covering only 1 of 2 classes"
    assert caveat in capsys.readouterr().out
    run_job_inline("aggregate", *QUICK)
    assert caveat in capsys.readouterr().out and caveat in read_caption()


@pytest.mark.parametrize(
    "words",
    [
        ["dataset.split=val"],
        ["dataset.keys=chosen.txt"],
        ["dataset.split=val", "dataset.per_class=1"],
        ["dataset.split=val", "dataset.limit=2"],
    ],
)
def test_chosen_images_are_not_marked_as_an_assumption(words, capsys):
    Path("chosen.txt").write_text("val/cat/000.png\nval/dog/001.png\n")
    evaluate("parted", *words)
    assert "ASSUMED" not in capsys.readouterr().out.partition("\nModel ")[0]


@pytest.mark.parametrize(
    ("larger", "smaller", "is_included"),
    [
        ({}, {"split": "val", "limit": 5, "seed": 0}, True),
        ({"split": "val"}, {"split": "val", "per_class": 2}, True),
        ({"split": "train+val"}, {"split": "val"}, True),
        ({"limit": 9}, {"limit": 5}, True),
        ({"limit": 5}, {"limit": 9}, False),
        ({"limit": 9, "seed": 0}, {"limit": 5, "seed": 0}, False),
        ({"limit": 9}, {"limit": 5, "split": "val"}, False),
        ({"split": "val"}, {"limit": 5}, False),
        ({"only_with_boxes": True}, {}, False),
    ],
)
def test_a_selection_includes_another_only_if_that_is_certain(larger, smaller, is_included):
    assert Selection(**larger).includes(Selection(**smaller)) == is_included


def test_the_splits_of_tars_are_known_from_their_names():
    for split in ("train", "val"):
        image = Path("pets/cat/000.png").read_bytes()
        members = {"a.png": image, "a.cls": b"0", "b.png": image, "b.cls": b"1"}
        write_tar(Path(f"{split}-000.tar"), members)
    with pytest.raises(UsageError, match="has the splits train and validation"):
        check_selection(Shards(name="pets", shards="*-000.tar", limit=2))
    check_selection(Shards(name="pets", shards="val-*.tar"))
