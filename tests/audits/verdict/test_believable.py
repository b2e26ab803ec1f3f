"""Splits, leaks, subjects, thresholds and several labels, through `pixel-quorum audit`."""

import csv
import json
import shlex
import shutil
from pathlib import Path

import pytest
import torch
from PIL import Image, ImageOps

import pixel_quorum
from pixel_quorum.api.dataset_items import iterate_items
from pixel_quorum.errors import UsageError
from tests.support import pets
from tests.support.commands import STATEMENTS, run_job_inline

pytestmark = pytest.mark.slow

QUICK = ("findings.concepts=0", "findings.groups=1", "evidence.enabled=false")
CAT, DOG, DOG_ON_GRASS = {"name": "cat"}, {"name": "dog"}, {"name": "dog", "grass": True}
FOLLOWS_GRASS = "model.kwargs.grass=20"


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def audit(dataset, *settings, out="run"):
    assert (
        run_job_inline(
            "audit", dataset, *pets.SETTINGS, *STATEMENTS, *QUICK, f"out={out}", *settings
        )
        == 0
    )
    return json.loads(Path(out, "report/verdict.json").read_text())


def save(folder, animals, seed=0):
    pets.save_pets(Path(folder), animals, with_boxes=False, seed=seed)
    return sorted(Path(folder).rglob("*.png"), key=lambda path: path.name)


def write_list(name, header, rows):
    with Path(name).open("w", newline="") as file:
        csv.writer(file).writerows([header.split(), *rows])


def find_printed_settings(verdict, start):
    lines = (line.strip() for line in verdict["text"].splitlines())
    return shlex.split(next(line for line in lines if line.lstrip("'").startswith(start)))


def test_a_root_is_judged_by_its_held_out_images_without_their_leaks():
    save("root/train", [CAT, DOG] * 10, seed=1)
    held_out = save("root/val", [CAT] * 10 + [DOG] * 5 + [DOG_ON_GRASS] * 5)
    shutil.copy(held_out[0], "root/train/cat/same.png")
    ImageOps.mirror(Image.open(held_out[1])).save("root/train/cat/mirrored.png")
    Image.open(held_out[2]).rotate(90).resize((64, 64)).save("root/train/cat/turned.png")
    shutil.copy(held_out[3], "root/train/dog/<b>mislabelled.png")

    verdict = audit("root", FOLLOWS_GRASS)
    assert (verdict["split"], verdict["accuracy"], verdict["images"]) == ("val", 0.75, 20)
    assert "the training data leaks" in verdict["headline"] and verdict["decision"] == "blocked"
    leaks = verdict["leaks"]
    assert (leaks["images"], leaks["label_conflicts"], leaks["accuracy_without"]) == (4, 1, 11 / 16)
    assert {entry["class"]: entry["accuracy_without_n"] for entry in leaks["classes"]} == {
        "cat": 6,
        "dog": 10,
    }
    page = Path("run/report/index.html").read_text()
    assert "4 of 20 images are copies of training" in page and "<b>mislabelled" not in page
    with Path("run/split_by_unit.csv").open() as file:
        splits = {
            Path(row["path"]).name: row["split"]
            for row in csv.DictReader(file)
            if "/train/" in row["path"]
        }
    assert len(splits) == 24 and {splits[name] for name in splits if name[0].isdigit()} == {"train"}
    resplit = audit("run/split_by_unit.csv", out="resplit")
    assert (resplit["split"], resplit["leaks"]["images"]) == ("test", 0)
    assert resplit["images"] + resplit["leaks"]["training_images"] == 44

    rows = sorted(Path("run/similarity_rows").iterdir())
    assert audit("root")["leaks"]["accuracy_without"] == 1  # Another model reuses the search.
    assert sorted(Path("run/similarity_rows").iterdir()) == rows
    clean = audit(
        "root", FOLLOWS_GRASS, *find_printed_settings(verdict, "dataset.keys"), out="clean"
    )
    assert (clean["accuracy"], clean["leaks"]["images"]) == (11 / 16, 0)
    Path("root/train/cat/same.png").unlink()
    assert audit("root")["leaks"]["images"] == 3
    unchecked = audit("root", "train=none")
    assert unchecked["leaks"]["images"] is None and "Leaks were not checked" in unchecked["text"]


def test_a_usual_column_gives_the_units_and_the_subjects_shared_with_the_training():
    held_out = save("val", [CAT] * 40 + [DOG] * 30 + [DOG_ON_GRASS] * 10)
    training = save("train", [CAT, DOG] * 2, seed=1)
    for name, paths, size in (("val.csv", held_out, 5), ("train.csv", training, 2)):
        rows = [(path, path.parent.name, f"p{i // size}") for i, path in enumerate(paths)]
        write_list(name, "path label PatientID", rows)
    verdict = audit("val.csv", "train=train.csv", FOLLOWS_GRASS)
    assert (verdict["units"], verdict["accuracy"]) == (16, 14 / 16)
    assert verdict["accuracy_low"] == pytest.approx(0.64, abs=0.005)  # Wilson's for 14 of 16.
    assert "2 of 16 subjects are shared with the training" in " ".join(verdict["text"].split())
    assert verdict["leaks"]["images"] == 10 and "the column PatientID" in verdict["text"]


def test_training_images_without_a_subject_leave_a_required_check_for_leaks_undecided():
    for name, subjects in (("val", "aabbccdd"), ("train", ["e", "f", "", ""])):
        paths = save(name, [CAT, DOG] * (len(subjects) // 2), seed=len(name))
        rows = [(path, path.parent.name, x) for path, x in zip(paths, subjects, strict=True)]
        write_list(f"{name}.csv", "path label patient_id", rows)
    settings = [
        "train=train.csv",
        "require.checks=[leaks]",
        "out=run",
        *pets.SETTINGS,
        *STATEMENTS,
        *QUICK,
    ]
    assert run_job_inline("audit", "val.csv", *settings) == 4
    (result,) = json.loads(Path("run/report/verdict.json").read_text())["requirements"]
    assert "Leaks may hide in 2 " in result["text"]


def test_the_printed_setting_for_subjects_in_file_names_gives_the_printed_interval():
    for i, path in enumerate(save("val", [CAT] * 40 + [DOG] * 30 + [DOG_ON_GRASS] * 10)):
        path.rename(path.with_name(f"slide{i // 5}.IMG_{i}.png"))
    verdict = audit("val", FOLLOWS_GRASS)
    again = audit("val", FOLLOWS_GRASS, *find_printed_settings(verdict, "dataset.identity"))
    assert again["units"] == 16 and again["accuracy_low"] < verdict["accuracy_low"]
    assert again["accuracy_low"] == verdict["suspected_subjects"]["accuracy"][1]


def test_a_class_that_is_never_found_is_in_the_headline_and_the_threshold_mends_it():
    save("val", [CAT] * 60 + [DOG_ON_GRASS] * 12)
    verdict = audit("val", "model.kwargs.grass=14")
    assert "it mostly misses “dog”" in verdict["headline"]
    assert (verdict["balanced_accuracy"], verdict["auroc"]) == (0.5, 1)
    assert "Why?\n  - The decision threshold" in verdict["text"]
    setting = find_printed_settings(verdict, "threshold=")
    moved = audit("val", "model.kwargs.grass=14", *setting)
    assert moved["accuracy"] == 1 and "than chance" not in moved["text"]

    torch.save(pets.network(grass=40).state_dict(), "worse.pth")
    check_arguments = ("baseline=run", "out=night", "plugins=[tests]", "model.weights=worse.pth")
    assert run_job_inline("reevaluate", *check_arguments) == 3
    metrics = json.loads(Path("night/verdict.json").read_text())["metrics"]
    assert [metrics[side][0]["balanced_accuracy"] for side in ("baseline", "now")] == [1, 0.5]


def test_a_repair_is_judged_without_the_threshold_that_its_biases_replace():
    save("val", [CAT] * 40 + [DOG_ON_GRASS] * 40)
    verdict = audit("val", "model.kwargs.grass=14", "threshold=0.4", "label_check=skip")
    assert verdict["accuracy"] == 0.5
    assert run_job_inline("repair", "out=run", "dataset.identity=none", "plugins=[tests]") == 0
    repair = pixel_quorum.load_repair("run")
    assert any("reevaluate" in line and "threshold=0.5" in line for line in repair.summary)
    check_arguments = (
        "baseline=run",
        "out=night",
        "plugins=[tests]",
        f"model.weights={repair.weights}",
    )
    check_arguments += ("label_check=skip",)
    for settings, threshold, accuracy in (((), 0.5, 1), (("threshold=1e-12",), 1e-12, 0.5)):
        run_job_inline("reevaluate", *check_arguments, *settings)
        record = json.loads(Path("night/verdict.json").read_text())
        assert record["metrics"]["now"][0]["accuracy"] == accuracy
        assert f"threshold of 0.4, and the checkpoint at {threshold}." in " ".join(record["notes"])


def test_each_label_of_a_multi_label_model_is_judged():
    """The network's second output is always above 0, and its first only for cats."""
    paths = save("val", [CAT] * 12 + [DOG] * 8)
    cells = [(1, 0)] * 6 + [(1, 1)] * 4 + [(1, -1)] * 2 + [(0, 1)] * 5 + [(0, 0)] * 3
    write_list(
        "val.csv", "path red other", [(path, *row) for path, row in zip(paths, cells, strict=True)]
    )
    verdict = audit("val.csv", "dataset.label=[red,other]", "model.output=sigmoid")
    assert (verdict["accuracy_count"], verdict["accuracy_n"]) == (11, 20)
    _, red, other, *_ = verdict["metrics"]
    assert (red["f1"], other["recall"], other["precision"]) == (1, 1, 0.5)

    torch.save(
        {"state_dict": pets.network().state_dict(), "class_names": ["red", "other"]}, "m.pth"
    )
    one = audit(
        "val.csv", "dataset.label=red", "model.output=sigmoid", "model.weights=m.pth", out="one"
    )
    assert (one["accuracy"], one["accuracy_n"]) == (1, 20)


def test_a_promoted_checkpoint_keeps_the_scores_of_all_its_labels():
    rows = [(path, int(path.parent.name == "cat"), 1) for path in save("val", [CAT, DOG] * 10)]
    write_list("val.csv", "path red other", rows)
    audit("val.csv", "dataset.label=[red,other]", "model.output=sigmoid")
    torch.save(pets.network(grass=0.01).state_dict(), "next.pth")
    common = ("plugins=[tests]", "tolerance.flips=null")
    check_arguments = ("model.weights=next.pth", *common)
    assert run_job_inline("reevaluate", "baseline=run", "out=first", *check_arguments) == 0
    assert run_job_inline("reevaluate", "promote=true", "baseline=main", "out=first", *common) == 0
    assert run_job_inline("reevaluate", "baseline=main", "out=second", *check_arguments) == 0
    first, second = (json.loads(Path(x, "verdict.json").read_text()) for x in ("first", "second"))
    assert second["metrics"]["baseline"] == first["metrics"]["now"]


def test_a_regression_check_does_not_pass_on_images_that_have_all_leaked():
    save("val", [CAT, DOG] * 5)
    shutil.copytree("val", "seen")
    assert audit("val", "train=seen")["leaks"]["images"] == 10
    torch.save(pets.network(grass=0.01).state_dict(), "next.pth")
    check_arguments = ("baseline=run", "out=night", "model.weights=next.pth", "plugins=[tests]")
    assert run_job_inline("reevaluate", *check_arguments, "tolerance.flips=null") == 4
    verdict = json.loads(Path("night/verdict.json").read_text())
    assert [x["kind"] for x in verdict["quantities"] if x["word"] != "pass"] == ["untested"]


def test_doubts_about_the_setup_and_failed_images_stand_below_the_headline():
    save("val", [CAT, DOG] * 20)[0].write_bytes(b"damaged")
    verdict = audit("val", "dataset.class_outputs=[1,0]", "label_check=warn")
    below = verdict["text"].splitlines()[1]
    assert below == " ".join(verdict["warnings"])
    assert "leave out 1 image that failed" in below and "class_outputs" in below
    with pytest.raises(UsageError, match="label_check=warn"):  # Stored rows are no consent.
        audit("val", "dataset.class_outputs=[1,0]")


def test_missing_training_images_are_refused_before_any_work():
    save("val", [CAT, DOG])
    with pytest.raises(UsageError, match="train=absent"):
        audit("val", "train=absent")
    assert not Path("run").exists()


def test_a_faultless_model_gets_no_clean_headline_if_the_image_size_tells_the_label():
    for path in save("val", [CAT, DOG] * 30):
        if path.parent.name == "dog":
            with Image.open(path) as image:
                ImageOps.scale(image, 2, Image.Resampling.NEAREST).save(path)
    verdict = audit("val")
    assert verdict["accuracy"] == 1
    assert "of 60 images, but the data gives the label away" in verdict["headline"]


def test_folders_beyond_the_outputs_of_the_model_are_refused():
    for day in range(4):
        save(f"days/2024-05-0{day}", [CAT] * 2, seed=day)
    Path("classes.txt").write_text("good\nscratched\n")
    settings = (
        "days",
        *pets.SETTINGS,
        *STATEMENTS,
        *QUICK,
        "dataset.class_names=classes.txt",
        "out=run",
    )
    for path in Path("days").glob("*/cat/*.png"):
        path.rename(path.parent.parent / path.name)
    with pytest.raises(UsageError, match=r"4 classes \(2024-05-00.*dataset.class_level=0"):
        run_job_inline("audit", *settings)
    assert (
        audit("days", "dataset.class_names=classes.txt", "dataset.class_level=0")["accuracy"]
        is None
    )


@pytest.mark.slow
def test_folders_with_none_of_the_listed_names_are_classes_only_on_request():
    save("site", [CAT, DOG] * 3)
    Path("classes.txt").write_text("animal\nempty\n")
    with pytest.raises(UsageError, match=r"cat as animal.*class_level=0.*class_level=1"):
        audit("site", "dataset.class_names=classes.txt")
    verdict = audit("site", "dataset.class_names=classes.txt", "dataset.class_level=1")
    assert verdict["accuracy"] == 1 and "cat as animal, dog as empty" in verdict["text"]
    with pytest.raises(UsageError, match="No folder has a name"):  # Stored rows are no consent.
        audit("site", "dataset.class_names=classes.txt")


def test_grades_are_not_taken_for_the_classes_of_a_model_with_fewer_outputs():
    paths = save("val", [CAT, DOG] * 5)
    write_list("grades.csv", "path label", [(path, i % 5) for i, path in enumerate(paths)])
    with pytest.raises(UsageError, match=r"5 classes \(0, 1, 2, ...\), but the model has 2"):
        audit("grades.csv")


def test_field_images_with_swapped_labels_stop_a_repair():
    save("val", [CAT, DOG] * 20)
    audit("val")
    paths = save("field", [CAT, DOG] * 10, seed=1)
    swapped = [(path, "dog" if path.parent.name == "cat" else "cat") for path in paths]
    write_list("field.csv", "path label", swapped)
    with pytest.raises(UsageError, match=r"is 0%, but would be 100%.*label_check=warn"):
        run_job_inline("repair", "out=run", "field=field.csv", "plugins=[tests]")


def test_a_vector_before_a_class_index_is_not_taken_for_the_label():
    images, label_N = torch.rand(8, 3, 32, 32), torch.arange(8) % 2
    data = torch.utils.data.TensorDataset(images, torch.eye(2)[1 - label_N], label_N)
    with pytest.raises(UsageError, match="field 2 looks like a class index"):
        list(iterate_items(data))
    numbered = torch.utils.data.TensorDataset(images, torch.eye(2)[label_N], torch.arange(8))
    assert [item.label for item in iterate_items(numbered)] == ["[1, 0]", "[0, 1]"] * 4
