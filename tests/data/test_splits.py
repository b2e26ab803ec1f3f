"""Training images are told from held-out images, whatever their folders or columns are called."""

from dataclasses import replace

import pytest
from PIL import Image

from pipeline.data.splits import find_splits, has_labels
from pipeline.data.unpacked import Images


def save_folders(root, *folders):
    for folder in folders:
        (root / folder).mkdir(parents=True)
        Image.new("L", (4, 4)).save(root / folder / "1.png")
    return Images(name="a", path=str(root))


def list_keys(data, split):
    return [ref.key for ref in replace(data, split=split).index()]


def write_list(root, values):
    rows = [f"{number}.png,{number % 2},{value}" for number, value in enumerate(values)]
    for number in range(len(values)):
        Image.new("L", (4, 4)).save(root / f"{number}.png")
    (root / "labels.csv").write_text("\n".join(["image,label,part", *rows]))
    return Images(name="a", path=str(root / "labels.csv"))


@pytest.mark.parametrize(
    "values",
    [("train", "val", "test"), ("Training", "public_test", "holdout"), ("trainval", "", "test")],
)
def test_a_column_of_any_name_gives_the_splits_by_its_values(tmp_path, values):
    data = write_list(tmp_path, values)
    splits = find_splits(data)
    assert splits.training == values[0] and set(splits.held_out) == set(filter(None, values[1:]))
    assert list_keys(data, values[2]) == ["2"]


@pytest.mark.parametrize("values", [("train", "bus", "test"), ("train", "train"), ("0", "1")])
def test_other_values_are_no_splits(tmp_path, values):
    assert find_splits(write_list(tmp_path, values)) == (None, [])


@pytest.mark.parametrize("training", ["trainval", "train_val", "Train+Valid", "trainval2014"])
def test_training_and_validation_together_are_training_images(tmp_path, training):
    folders = (f"{split}/{name}" for split in (training, "test") for name in ("ant", "bee"))
    data = save_folders(tmp_path, *folders)
    assert find_splits(data) == (training, ["test"])
    assert list_keys(data, training) == [f"{training}/ant/1", f"{training}/bee/1"]


def test_an_exact_name_wins_over_a_similar_one(tmp_path):
    splits = ("TRAIN", "TEST", "TEST_SIMPLE", "val2014", "val2017")
    data = save_folders(tmp_path, *(f"{split}/ant" for split in splits))
    assert list_keys(data, "test") == ["TEST/ant/1"]
    assert list_keys(data, "val2017") == ["val2017/ant/1"]
    assert list_keys(data, "val") == ["val2014/ant/1", "val2017/ant/1"]


def test_the_only_folder_of_a_split_is_a_class_if_the_training_has_it(tmp_path):
    data = save_folders(tmp_path, "train/ant", "train/wasp", "val/wasp", "test/unknown")
    assert data.names() == ["ant", "wasp"]
    assert has_labels(data, "val") and not has_labels(data, "test")
