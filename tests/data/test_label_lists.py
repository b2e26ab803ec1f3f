"""Lists are read as well-known datasets distribute them, with any number of labels per image."""

import errno
import io
import os
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from PIL import Image

from pixel_quorum.data.packers.csv_file import CsvFile
from pixel_quorum.data.packers.inspection import inspect_entries
from pixel_quorum.data.unpacked import Images
from pixel_quorum.errors import UsageError
from tests.support.annotation_files import write_text


def write_images(folder: Path, *paths: str) -> None:
    for path in paths:
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        Image.new("RGB", (8, 8)).save(folder / path)


def read_labels(path: Path, **settings) -> dict[str, list]:
    """The labels of each sample, as names if the dataset has names."""
    data = Images(name="x", path=str(path), **settings)
    names, labels_by_key = data.names(), {}
    for sample in map(data.read, data.index()):
        labels = [] if sample.label is None else [sample.label, *sample.other_labels]
        labels_by_key[sample.key] = [names[label] if names else label for label in labels]
    return labels_by_key


def test_waterbirds_metadata_gives_labels_and_splits(tmp_path):
    write_images(tmp_path, "001.Albatross/a.jpg", "002.Crow/b.jpg")
    write_text(
        tmp_path / "metadata.csv",
        "img_id,img_filename,y,split,place,place_filename\n"
        "1,001.Albatross/a.jpg,1,2,1,/o/ocean/1.jpg\n2,002.Crow/b.jpg,0,0,1,/l/lake/2.jpg\n",
    )
    assert read_labels(tmp_path, split="test") == {"001.Albatross/a": [1]}
    assert read_labels(tmp_path, split="train", label="place") == {"002.Crow/b": [1]}


def test_chexpert_findings_become_labels(tmp_path):
    root = tmp_path / "renamed"
    keys = [f"valid/patient{number}/study1/view1_frontal" for number in (1, 2)]
    write_images(root, *(f"{key}.jpg" for key in keys))
    file = write_text(
        root / "valid.csv",
        "Path,Sex,Age,Frontal/Lateral,AP/PA,No Finding,Edema,Pleural Effusion,Fracture\n"
        f"CheXpert-v1.0-small/{keys[0]}.jpg,Male,1,Frontal,AP,,1.0,-1.0,1.0\n"
        f"CheXpert-v1.0-small/{keys[1]}.jpg,Female,0,Frontal,PA,1.0,,0.0,0.0\n",
    )
    assert read_labels(file) == {keys[0]: ["Edema", "Fracture"], keys[1]: ["No Finding"]}
    assert read_labels(file, label="Pleural Effusion") == {keys[0]: [], keys[1]: [0]}
    assert read_labels(file, label=["fracture", "Edema"])[keys[0]] == ["Fracture", "Edema"]


def test_isic_one_hot_columns_become_labels(tmp_path):
    write_images(tmp_path / "Task3_Input", "ISIC_1.jpg", "ISIC_2.jpg")
    text = "image,MEL,NV,BCC\nISIC_1,0.0,1.0,0.0\nISIC_2,0.0,0.0,1.0\n"
    file = write_text(tmp_path / "Task3_GroundTruth/Task3_GroundTruth.csv", text)
    assert read_labels(file) == {"ISIC_1": ["NV"], "ISIC_2": ["BCC"]}
    assert Images(name="x", path=str(file)).names() == ["MEL", "NV", "BCC"]


def test_kaggle_ids_are_found_in_the_directory_of_their_split(tmp_path):
    write_images(tmp_path, "train_images/007.png", "test_images/007.png", "train_images/1.2.jpg")
    file = write_text(tmp_path / "train.csv", "id_code,diagnosis\n007,4\n1.2,0\n")
    for label in ("diagnosis", "json.diagnosis"):
        assert read_labels(file, label=label) == {"train_images/007": [4], "train_images/1_2": [0]}
    with pytest.raises(UsageError, match=r"dataset.label=grade: .* id_code, diagnosis"):
        read_labels(file, label="grade")

    file = write_text(tmp_path / "graded.csv", "Foto;target\n007;4\n")
    with pytest.raises(UsageError, match=r"dataset\.path_column"):
        read_labels(file)
    with pytest.raises(UsageError, match=r"fits several files .* dataset.image_root"):
        read_labels(file, path_column="Foto")
    root = str(tmp_path / "test_images")
    assert read_labels(file, path_column="Foto", image_root=root) == {"007": [4]}


def test_a_deleted_image_is_not_replaced_by_a_namesake(tmp_path):
    write_images(tmp_path, "a.jpg", "backup/b.jpg")
    data = Images(name="x", path=str(write_text(tmp_path / "list.csv", "path\na.jpg\nb.jpg")))
    assert [(ref.key, bool(ref.error)) for ref in data.index()] == [("a", False), ("b", True)]


@pytest.mark.parametrize(
    ("cells", "separator", "expected"),
    [
        (["[2]", "[1, 2]", "[]"], None, [[2], [1, 2], []]),
        (["2", "1 2", ""], None, [[2], [1, 2], []]),
        (["[0, 0, 1]", "[0. 1. 1.]", "[0, 0, 0]"], None, [[2], [1, 2], []]),
        (["['b']", "['a c', 'b']", "[]"], None, [["b"], ["a c", "b"], []]),
        (["b", "a c|b", ""], "|", [["b"], ["a c", "b"], []]),
        (["b", "a b", "a"], "space", [["b"], ["a", "b"], ["a"]]),
        (["dog", "hot dog", "sea lion"], None, [["dog"], ["hot dog"], ["sea lion"]]),
    ],
)
def test_a_cell_may_hold_several_labels(tmp_path, cells, separator, expected):
    write_images(tmp_path, "0.png", "1.png", "2.png")
    rows = "".join(f'{number}.png,"{cell}"\n' for number, cell in enumerate(cells))
    file = write_text(tmp_path / "list.csv", f"path,labels\n{rows}")
    assert list(read_labels(file, label_separator=separator).values()) == expected


def test_names_that_may_be_several_labels_require_a_setting(tmp_path):
    write_images(tmp_path, "0.png", "1.png", "2.png")
    file = write_text(tmp_path / "list.csv", "path,label\n0.png,rust\n1.png,scab\n2.png,scab rust")
    with pytest.raises(UsageError, match=r"csv:4: .*label_separator=space .*labels=names"):
        read_labels(file)
    assert read_labels(file, labels="names")["2"] == ["scab rust"]


def test_any_label_of_an_image_is_a_correct_prediction_after_renumbering(tmp_path):
    write_images(tmp_path, "0.png")
    file = write_text(tmp_path / "list.csv", "path,label\n0.png,ant\n0.png,cat\n0.png,dog\n")
    names = write_text(tmp_path / "names.txt", "dog\nox\ncat\n")
    data = Images(name="x", path=str(file), class_names=str(names))
    (sample,) = map(data.read, data.index())
    assert [sample.resolve_label(prediction) for prediction in range(3)] == [0, 2, 2]
    (planned,) = inspect_entries(CsvFile(root=str(tmp_path), file="list.csv"), [])
    assert planned.entry.members == {"other_labels.json": b"[1, 2]"}


def test_the_label_columns_of_an_image_table_can_be_chosen(tmp_path):
    buffer = io.BytesIO()
    Image.new("RGB", (8, 8)).save(buffer, "PNG")
    columns = {"labels": [[2, 0], []], "breed": ["pug", "lab"], "old": [1, 0], "wet": [1, 1]}
    file = tmp_path / "train.parquet"
    pq.write_table(pa.table({"image": [buffer.getvalue()] * 2, **columns}), file)
    assert list(read_labels(file).values()) == [[2, 0], []]
    assert list(read_labels(file, label="breed").values()) == [["pug"], ["lab"]]
    assert list(read_labels(file, label=["old", "wet"]).values()) == [["old", "wet"], ["wet"]]


def test_unreadable_table_metadata_is_reported_once(tmp_path, caplog):
    caplog.set_level("INFO", "pixel_quorum")
    table = pa.table({"image": [b"image"], "label": [1]})
    file = tmp_path / "train.parquet"
    pq.write_table(table.replace_schema_metadata({"huggingface": '{"info": {"feat'}), file)
    assert list(read_labels(file).values()) == [[1]]
    assert caplog.text.count("metadata of a table is unreadable") == 1


def test_a_failed_search_for_listed_images_names_its_cause_once(tmp_path, monkeypatch, caplog):
    write_images(tmp_path, "locked/a.png", "locked/b.png")
    file = write_text(tmp_path / "list.csv", "path,label\na,0\nb,1\n")
    scandir = os.scandir

    def scan_unless_locked(path):
        if str(path).endswith("locked"):
            raise PermissionError(errno.EACCES, "Permission denied", path)
        return scandir(path)

    monkeypatch.setattr(os, "scandir", scan_unless_locked)
    with pytest.raises(UsageError, match="does not exist"):
        read_labels(file)
    assert caplog.text.count("locked cannot be read: Permission denied") == 1


@pytest.mark.parametrize(
    ("fields", "settings", "expected"),
    [
        ((" 3 0.75", " 1 1"), {}, ([3], [1])),
        (("\tcat\t0.75", "\tsnowy owl\t1e-05"), {}, (["cat"], ["snowy owl"])),
        ((" 3 2", " 1 0"), {}, ([], [])),
        ((",0,1", ",1,0"), {}, ([], [])),
        ((" 3 2", " 1 0"), {"label": "column_2"}, ([3], [1])),
        ((" 3 2", " 1 0"), {"label_separator": "space"}, ([3, 2], [1, 0])),
        ((" 3 2", " 1"), {}, ([3, 2], [1])),
        (("\t3 2", "\t1 0"), {}, ([3, 2], [1, 0])),
        ((" 0 1 1", " 1 0 0"), {}, ([1, 2], [0])),
        ((" Boeing 707", " Fokker 100"), {}, (["Boeing 707"], ["Fokker 100"])),
    ],
)
def test_a_further_column_of_a_text_list_is_no_label(tmp_path, fields, settings, expected):
    write_images(tmp_path, "a.jpg", "b.jpg")
    write_text(tmp_path / "list.txt", f"a.jpg{fields[0]}\nb.jpg{fields[1]}\n")
    assert read_labels(tmp_path / "list.txt", **settings) == dict(zip("ab", expected, strict=True))


@pytest.mark.parametrize("line", ["b.jpg 0 0.7512", "b.jpg,cat,dog", "b 1 0.5", "x/b.jpg\tcat"])
def test_a_list_of_keys_may_have_any_further_columns(tmp_path, line):
    write_images(tmp_path / "x", "a.jpg", "b.jpg")
    write_text(tmp_path / "keys.txt", f"{line}\n")
    assert list(read_labels(tmp_path / "x", keys=str(tmp_path / "keys.txt"))) == ["b"]


def test_na_is_a_missing_label_unless_the_classes_are_codes(tmp_path, caplog):
    write_images(tmp_path, "a.jpg", "b.jpg")
    write_text(path := tmp_path / "list.csv", "path,label\na.jpg,cat\nb.jpg,NA\n")
    assert read_labels(path) == {"a": ["cat"], "b": []} and not caplog.records
    write_text(path, "path,label\na.jpg,EU\nb.jpg,NA\n")
    with pytest.raises(UsageError, match="labels=names"):
        read_labels(path)
    assert read_labels(path, labels="names") == {"a": ["EU"], "b": ["NA"]}
