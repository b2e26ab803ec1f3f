"""What a directory is taken to be, and the summary that says so."""

import json
from pathlib import Path
from types import SimpleNamespace

import fsspec
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from PIL import Image

from pixel_quorum.core.storage.files import Storage
from pixel_quorum.data import build_dataset
from pixel_quorum.data.packers.image_folder import ImageFolder
from pixel_quorum.data.packing import pack_shards, plan_packing
from pixel_quorum.data.shards import Shards
from pixel_quorum.data.summary import summarize_dataset
from pixel_quorum.data.unpacked import Images
from pixel_quorum.errors import UsageError
from pixel_quorum.jobs.run import main as run_command
from pixel_quorum.studies.base.work.class_level import fit_class_level
from tests.support.files import encode, write_tar

PNG = encode(Image.new("RGB", (8, 8), "red"), "PNG")
PETS = ("cat/1.png", "cat/2.png", "dog/3.png")


def write_files(root: Path, *names: str) -> Path:
    """Write files whose content suits their names."""
    for name in names:
        path = root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        if path.name.startswith("._") or name.endswith(".pth.tar"):
            path.write_bytes(b"neither a tar nor a table")
        elif name.endswith(".tar"):
            write_tar(path, {f"tar{i}.png": PNG for i in range(5)})
        elif name.endswith(".parquet"):
            column = {"score": [0.5] * 5} if "score" in name else {"image": [PNG] * 5}
            pq.write_table(pa.table(column), path)
        else:
            path.write_bytes(PNG if name.endswith(".png") else b"a,b\n1,2\n")
    return root


def open_as_command(path: Path) -> Shards:
    return build_dataset(run_command.settings([f"dataset={path}"]))


def read_labels(data: Shards) -> dict:
    return {ref.key: data.read(ref).label for ref in data.index()}


@pytest.mark.parametrize(
    "stray",
    [
        "backup.tar",
        "backup-2024-01-05.tar",
        "model_best.pth.tar",
        "old.tar.gz",
        "scores.parquet",
        "examples.parquet",
        "metadata.csv",
        "dog/images.csv",
        "packed/pets-000000.tar",
    ],
)
def test_a_stray_file_is_reported_and_does_not_change_the_dataset(tmp_path, stray):
    data = open_as_command(write_files(tmp_path / "pets", *PETS, stray))
    assert read_labels(data) == {"cat/1": 0, "cat/2": 0, "dog/3": 1}
    assert f"left out: {stray}" in summarize_dataset(data)


@pytest.mark.parametrize(
    ("shard", "others"),
    [
        ("pets-000000.tar", ["a.png", "b.png", "scores.parquet", "best.pth.tar", "._x.tar"]),
        ("pets.tar", ["preview.png", "scores.parquet"]),
        ("train-00000-of-00001.parquet", ["a.png", "b.png", "scores.parquet", "._x.parquet"]),
        ("pets.parquet", ["backup.tar"]),
    ],
)
def test_shards_stay_the_data_beside_other_files(tmp_path, shard, others):
    data = open_as_command(write_files(tmp_path / "set", shard, *others))
    assert data.shard_names() == [shard] and len(read_labels(data)) == 5
    assert others[0] in summarize_dataset(data)


@pytest.mark.parametrize("pattern", ["", "/**/*.png"])
def test_files_of_an_earlier_run_are_left_out(tmp_path, pattern):
    run = [f"runs/a/{name}" for name in ("config.yaml", "command.txt", "shown/1.png", "0.parquet")]
    data = Images(name="x", path=f"{write_files(tmp_path, *PETS, *run)}{pattern}")
    assert data.names() == ["cat", "dog"] and len(read_labels(data)) == 3
    assert "runs/a/: the results of a run" in summarize_dataset(data)


def test_a_folder_summary_lists_classes_splits_and_skipped_files(tmp_path):
    names = [f"train/{name}" for name in PETS] + ["val/4.png", "train/dog/3_mask.png", "a\nb.txt"]
    write_files(tmp_path, *names)
    (tmp_path / "train/cat/5.png").touch()
    lines = summarize_dataset(Images(name="pets", path=str(tmp_path), split="train")).split("\n")
    assert lines[:5] == [
        "Dataset pets: 4 images in a folder",
        "  selected: 3 images (dataset.split=train)",
        "  classes: 2 from the folder names (cat, dog); 1 image without a label",
        "  splits: train (3), val (1)",
        "  boxes: none found",
    ]
    assert lines[5].startswith("  left out: train/cat/5.png: The file is empty")
    assert lines[6:8] == [
        "  left out: a\\nb.txt: not an image",
        "  left out: train/dog/3_mask.png: a mask or label map",
    ]


def test_images_that_a_folders_list_omits_are_named(tmp_path):
    write_files(tmp_path, *PETS)
    (tmp_path / "metadata.csv").write_text("file_name,label\ncat/1.png,a\ndog/3.png,b\n")
    summary = summarize_dataset(Images(name="x", path=str(tmp_path)))
    assert "2 images in the list metadata.csv" in summary
    assert "cat/2.png: not in the list" in summary


@pytest.mark.slow
def test_a_thousand_remote_shards_are_estimated_from_two(tmp_path):
    content = write_files(tmp_path, "a.tar").joinpath("a.tar").read_bytes()
    for number in range(2):  # The others do not exist, so opening one would fail.
        fsspec.filesystem("memory").pipe(f"/summary/{number:04}.tar", content)
    data = Shards(name="x", shards="memory://summary/{0000..0999}.tar")
    assert "about 5,000 images (estimated from 2 shards) in 1,000 tars" in summarize_dataset(data)


def test_a_manifest_gives_the_exact_counts(tmp_path):
    root = write_files(
        tmp_path / "in", *(f"{split}/{name}" for split in ("train", "val") for name in PETS)
    )
    plan = plan_packing(ImageFolder(root=str(root)), name="pets", samples_per_shard=1)
    pack_shards(plan, Storage("memory://summary-packed"), source={})
    summary = summarize_dataset(Shards(name="pets", shards="memory://summary-packed"))
    assert "6 images in 6 tars" in summary and "splits: train (3), val (3)" in summary


def test_packing_reads_classes_below_images_and_omits_masks(tmp_path):
    write_files(
        tmp_path, *(f"{top}/{name}" for top in ("images", "segmentations") for name in PETS)
    )
    reader = ImageFolder(root=str(tmp_path))
    labels = {entry.key: entry.label for entry in reader.entries()}
    assert labels == {"images/cat/1": 0, "images/cat/2": 0, "images/dog/3": 1}
    assert reader.class_names() == ["cat", "dog"]


def test_the_models_names_choose_the_level(tmp_path):
    write_files(tmp_path, *(f"{site}/{name}" for site in ("north", "south") for name in PETS))
    model = SimpleNamespace(class_names=["dog", "cat"], n_classes=2, output="softmax")
    data = fit_class_level(Images(name="x", path=str(tmp_path)), model)  # type: ignore[arg-type]
    assert data.class_level == 2 and data.names() == ["cat", "dog"]


@pytest.mark.parametrize(
    ("labels", "first_number", "indices"),
    [((1, 3), 1, [0, 2]), ((0, 2), 1, [0, 2]), ((1, 2), 0, [1, 2]), (("dog", "fox"), 1, [1, 2])],
)
def test_labels_count_from_one_if_their_names_do(tmp_path, labels, first_number, indices):
    write_files(tmp_path, "0.png", "1.png")
    names = tmp_path / "names.txt"
    names.write_text(
        "".join(f"{i},{x}\n" for i, x in enumerate(["cat", "dog", "fox"], first_number))
    )
    (tmp_path / "a.csv").write_text(f"path,label\n0.png,{labels[0]}\n1.png,{labels[1]}\n")
    members = {"0.png": PNG, "0.cls": f"{labels[0]}".encode(), "1.png": PNG}
    tar = write_tar(tmp_path / "a.tar", members | {"1.cls": f"{labels[1]}".encode()})
    for data in (
        Images(name="x", path=str(tmp_path / "a.csv"), class_names=str(names)),
        Shards(name="x", shards=str(tar), class_names=str(names)),
    ):
        assert list(read_labels(data).values()) == indices
        assert ("numbered from 1" in summarize_dataset(data)) == (labels == (1, 3))


def test_errors_name_the_setting_that_was_given(tmp_path):
    write_files(tmp_path, "a.parquet")
    with pytest.raises(UsageError, match=r"^dataset.labels=name: Use names"):
        Images(name="x", path=str(tmp_path), labels="name")
    table = str(tmp_path / "a.parquet")
    for path in (f"{tmp_path}/nowhere/a.csv", [table, table]):
        with pytest.raises(UsageError, match=r"^dataset.path: "):
            read_labels(Images(name="x", path=path))


@pytest.mark.parametrize(("name", "is_found"), [("test_labels", True), ("test_night", False)])
def test_the_annotations_of_another_dataset_beside_the_images_are_ignored(tmp_path, name, is_found):
    write_files(tmp_path / "test_day", *PETS)
    coco = {"images": [{"id": 1, "file_name": PETS[0]}], "categories": [{"id": 1, "name": "cat"}]}
    coco["annotations"] = [{"id": 1, "image_id": 1, "category_id": 1, "bbox": [0, 0, 2, 2]}]
    (tmp_path / name).mkdir()
    (tmp_path / name / "export.json").write_text(json.dumps(coco))
    summary = summarize_dataset(Images(name="pets", path=str(tmp_path / "test_day")))
    assert ("from the COCO file export.json" in summary) == is_found
