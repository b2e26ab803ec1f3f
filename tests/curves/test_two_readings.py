"""A run asks where an annotation has two readings, and `check` foresees a run without any row."""

import json
import math
from pathlib import Path

import numpy as np
import pytest
import torch
from PIL import Image

import pixel_quorum
from pixel_quorum.attribution.metrics.boxes import Boxes
from pixel_quorum.errors import UsageError
from tests.support import pets
from tests.support.commands import STATEMENTS, run_job_inline

SETTINGS = (*pets.SETTINGS, *STATEMENTS, "model.weights=pets.pth", "methods=[gradcam]", "out=run")
BOX_HEADER = "path,label,left,top,right,bottom"
PLACES = {"cat": (4, 4, 12, 12), "dog": (20, 20, 28, 28)}


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    """Every image shows a cat and a dog."""
    monkeypatch.chdir(tmp_path)
    torch.save(pets.network().state_dict(), "pets.pth")
    Path("names.txt").write_text("cat\ndog")
    Path("photos").mkdir()
    image = Image.new("RGB", (32, 32), (120, 120, 120))
    for name, box in PLACES.items():
        image.paste(pets.COLOURS[name], box)
    for number in range(4):
        image.save(f"photos/{number}.png")


def write_boxes(*classes: str) -> tuple[str, ...]:
    rows = ((f"{n}.png", x, *PLACES.get(x, PLACES["cat"])) for n, x in enumerate(classes))
    lines = (",".join(map(str, row)) for row in rows)
    Path("list.csv").write_text("\n".join([BOX_HEADER, *lines]))
    return "dataset.boxes=list.csv", "dataset.class_names=names.txt", "metrics=[energy]"


def test_a_heatmap_is_not_scored_in_the_box_of_another_class(capsys):
    boxes = write_boxes("cat", "dog", "cat", "dog")
    run_job_inline("run", "photos", *SETTINGS, *boxes, "target=0", "label_check=skip")
    assert "without a box of the explained class get no value" in capsys.readouterr().out
    comparison = pixel_quorum.load_comparison("run")
    values = {row["key"]: row["value"] for row in comparison.rows.to_pylist()}
    assert [key for key in sorted(values) if math.isnan(values[key])] == ["1", "3"]
    assert comparison.table["energy"].to_pylist() == [pytest.approx(values["0"])]
    check = ("baseline=run", "out=night", "model.weights=pets.pth", "plugins=[tests]", "gallery=0")
    run_job_inline("reevaluate", *check, "label_check=skip")
    quantities = json.loads(Path("night/verdict.json").read_text())["quantities"]
    assert {(x["n"], x["mean"]) for x in quantities if x["kind"] == "energy"} == {(2, 0)}


def test_only_the_rows_that_have_scored_another_box_are_replaced(monkeypatch, capsys):
    command = ("run", "photos", *SETTINGS, *write_boxes("dog", "dog", "cat", "dog"), "report=false")
    command += ("label_check=skip",)
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(Boxes, "may_lack_value", lambda *_: False)
        earlier_release.setattr("pixel_quorum.curves.identity.BOX_READER_VERSION", 2)
        run_job_inline(*command)
    run_job_inline(*command, "max_failed=0")
    assert "computing 2 rows of 1 image" in capsys.readouterr().out


def test_boxes_of_unknown_classes_are_a_question():
    boxes = write_boxes(*["head"] * 4)
    with pytest.raises(UsageError, match=r"\(head\) are no classes of the model.*classes=all"):
        run_job_inline("run", "photos", *SETTINGS, *boxes)


@pytest.mark.parametrize("side", [2, 32])
def test_a_stored_heatmap_needs_its_coverage_only_if_the_model_crops(side):
    np.savez("maps.npz", **{str(number): np.eye(side) for number in range(4)})
    command = ("run", "photos", *SETTINGS, "methods=[heatmaps.ours]", "methods.ours.path=maps.npz")
    command += ("report=false",)
    crop = "model.preprocessing={crop_pct:0.5,interpolation:bilinear}"
    with pytest.raises(UsageError, match=r"methods\.ours\.covers"):
        run_job_inline(*command, crop)
    assert run_job_inline(*command, crop, "methods.ours.covers=image") == 0
    assert run_job_inline(*command) == 0


@pytest.mark.parametrize(
    ("settings", "cause"), [(["metrics=[energy]"], "holds no box"), (["target=5"], "5")]
)
def test_check_fails_if_every_row_would_fail(settings, cause):
    with pytest.raises(UsageError, match=cause):
        run_job_inline("check", "photos", *SETTINGS, *settings)


def test_patients_in_file_names_are_asked_for():
    for number, file in enumerate(sorted(Path("photos").iterdir())):
        file.rename(f"photos/patient{number // 2}_{number}.png")
    with pytest.raises(UsageError, match=r'"dataset\.identity=patient'):
        run_job_inline("run", "photos", *SETTINGS)


def test_the_names_of_folders_also_name_the_outputs_that_record_these_folders():
    for folder, name in (("10", "dog"), ("2", "cat")):
        Path("pets", folder).mkdir(parents=True)
        pets.draw_pet(name, np.random.default_rng(0))[0].save(f"pets/{folder}/0.png")
    torch.save({"state_dict": pets.network().state_dict(), "classes": ["2", "10"]}, "pets.pth")
    Path("names.json").write_text(json.dumps({"2": "cat", "10": "dog"}))
    run_job_inline("run", "pets", *SETTINGS, "dataset.class_names=names.json", "target=dog")
    rows = pixel_quorum.load_comparison("run").rows.to_pylist()
    assert {(row["key"], row["label"], row["target"]) for row in rows} == {
        ("10/0", 1, 1),
        ("2/0", 0, 1),
    }
