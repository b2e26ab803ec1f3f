"""Lists and downloads are read as they are published, and a column in doubt is asked for."""

import json
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from PIL import Image

from pixel_quorum.data.named_subjects import ask_for_subjects
from pixel_quorum.data.summary import summarize_dataset
from pixel_quorum.data.unpacked import Images
from pixel_quorum.errors import UsageError
from pixel_quorum.studies.base.work.missing_labels import check_samples_have_labels
from tests.support import layouts
from tests.support.files import encode

PICTURE = encode(Image.new("RGB", (64, 64)), "PNG")


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write(files: dict[str, str | bytes]) -> None:
    for name, content in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_bytes(content.encode() if isinstance(content, str) else content)


def open_list(*lines: str, **settings) -> Images:
    write({"a.png": PICTURE, "b.png": PICTURE, "c.png": PICTURE, "list.csv": "\n".join(lines)})
    return Images(name="x", path="list.csv", **settings)


def read_labels(data: Images) -> dict[str, list]:
    names, samples = data.names(), map(data.read, data.index())
    return {x.key: [names[n] if names else n for n in x.known_classes] for x in samples}


def read_record(data: Images) -> dict:
    return json.loads(data.read(next(data.index()), ["json"]).members["json"])


def test_the_findings_of_chest_x_rays_are_their_labels():
    header = (
        "Image Index,Finding Labels,OriginalImage[Width,Height],OriginalImagePixelSpacing[x,y],"
    )
    data = open_list(header, "a.png,Mass|Edema,2500,2048,0.168,0.168,", "b.png,Mass,9,9,1,1,")
    assert read_labels(data) == {"a": ["Mass", "Edema"], "b": ["Mass"]}


def test_a_summary_does_not_count_only_the_first_findings():
    write({"names.txt": "Edema\nHernia\nMass"})
    lines = ("Image Index,Finding Labels", "a.png,Mass|Edema", "b.png,Mass")
    summary = summarize_dataset(open_list(*lines, class_names="names.txt"))
    assert "classes: from the column Finding Labels, with the 3 names" in summary


def test_cub_has_its_splits_and_boxes_and_the_names_of_a_folder():
    root = str(layouts.write_cub(Path("CUB_200_2011")))
    as_folder = read_labels(Images(name="x", path=root, class_level=1))
    assert list(read_labels(Images(name="x", path=root)).items()) == list(as_folder.items())
    test_images = Images(name="x", path=root, split="test")
    assert list(read_labels(test_images)) == list(as_folder)[1::2]
    assert read_record(test_images)["boxes"] == [[2, 2, 22.5, 12]]


@pytest.mark.parametrize("comment", ["", "#Image CLASS-ID SPECIES BREED ID\n"])
def test_the_lines_of_oxford_pets_have_no_extensions(comment):
    write({"images/Bengal_3.jpg": PICTURE, "images/pug_1.jpg": PICTURE})
    write({"test.txt": f"{comment}Bengal_3 6 1 2\npug_1 30 2 18\n"})
    data = Images(name="x", path="test.txt", image_root="images", label="column_2")
    assert list(read_labels(data).values()) == [[6], [30]]


def test_a_list_of_ids_is_suggested_as_a_selection():
    write({"images/pie/1.jpg": PICTURE, "images/pie/2.jpg": PICTURE, "test.txt": "pie/2\n"})
    with pytest.raises(UsageError, match=r"dataset\.keys=\S*test\.txt"):
        read_labels(Images(name="x", path="test.txt"))
    assert [ref.key for ref in Images(name="x", path="images", keys="test.txt").index()] == [
        "pie/2"
    ]


def test_the_boxes_of_chest_x_rays_keep_their_classes():
    write({"images/a.png": PICTURE})
    write({"nih.csv": "Image Index,Finding Label,Bbox [x,y,w,h],,,\na.png,Infiltrate,20,30,8,4,,,"})
    record = read_record(Images(name="x", path="images", boxes="nih.csv"))
    assert (record["boxes"], record["box_classes"]) == ([[20, 30, 28, 34]], ["Infiltration"])


@pytest.mark.parametrize("column", ["label", "target", "y"])
def test_fractions_are_no_classes(column):
    lines = (f"path,{column}", "a.png,0.5", "b.png,2.5")
    assert read_labels(open_list(*lines)) == {"a": [], "b": []}
    with pytest.raises(UsageError, match="instead of a fraction"):
        open_list(*lines, label=column).names()


def test_two_columns_of_classes_are_a_question_unless_they_agree():
    lines = ("path,class,category", "a.png,0,cat", "b.png,1,dog")
    assert read_labels(open_list(*lines)) == {"a": [0], "b": [1]}
    with pytest.raises(UsageError, match=r'"dataset\.label=class" or "dataset\.label=category"'):
        open_list(*lines, "c.png,2,dog").names()
    assert open_list(*lines, "c.png,2,dog", label="category").names() == ["cat", "dog"]


def test_two_columns_of_classes_in_a_table_are_a_question():
    columns = {"image": [PICTURE] * 3, "class": [0, 1, 2], "target": [0, 1, 1]}
    pq.write_table(pa.table(columns), "train.parquet")
    with pytest.raises(UsageError, match="unclear which column"):
        Images(name="x", path="train.parquet").names()


@pytest.mark.parametrize(("choice", "box_class"), [("species", "cat"), ("none", None)])
def test_a_column_of_words_beside_boxes_is_a_question(choice, box_class):
    lines = ("path,species,xmin,ymin,xmax,ymax", "a.png,cat,2,2,9,9")
    assert "dataset.box_class=species" in read_record(open_list(*lines))["box_error"]
    assert read_record(open_list(*lines, box_class=choice))["box_classes"] == [box_class]
    with pytest.raises(UsageError, match="box_class=species"):
        read_record(Images(name="x", path="*.png", boxes="list.csv"))
    data = Images(name="x", path="*.png", boxes="list.csv", box_class=choice)
    assert read_record(data)["box_classes"] == [box_class]


@pytest.mark.parametrize("line", ["val_0.png\tn01443537\t", "n01443537_0.png\t"])
def test_the_boxes_of_tiny_imagenet_include_their_last_pixels(line):
    write({f"images/{line.split()[0]}": PICTURE, "boxes.txt": f"{line}5\t0\t5\t63\n"})
    record = read_record(Images(name="x", path="boxes.txt"))
    assert (record["boxes"], record["class_name"]) == ([[5, 0, 6, 64]], "n01443537")


def test_missing_labels_name_the_list_beside_the_images():
    write({f"tiny/train/n0{n}/images/0.png": PICTURE for n in (1443537, 1629819)})
    write({"tiny/val/images/val_0.png": PICTURE, "tiny/val/val_annotations.txt": ""})
    data = Images(name="x", path="tiny", split="val")
    with pytest.raises(UsageError, match=r"val/val_annotations\.txt"):
        check_samples_have_labels(data, data.index())


@pytest.mark.parametrize(("field", "labels"), [("label", [2, 0]), ("kind", ["dog", "cat"])])
def test_labels_are_read_from_json_files_beside_the_images(field, labels):
    for shard, label in enumerate(labels):
        stem = f"download/{shard:05}/{shard:05}0000"
        write({f"{stem}.png": PICTURE, f"{stem}.json": json.dumps({field: label})})
    data = Images(name="x", path="download", label=f"json.{field}")
    assert list(read_labels(data).values()) == [[label] for label in labels]


def test_a_downloaded_table_keeps_its_keys_and_loses_its_failed_rows():
    columns = {"key": ["007", "003", "005"], "label": [2, 1, 0], "png": [PICTURE, None, PICTURE]}
    columns |= {"status": ["success", "failed_to_download", "success"], "error_message": [""] * 3}
    pq.write_table(pa.table(columns), "00000.parquet")
    assert read_labels(Images(name="x", path="00000.parquet")) == {"007": [2], "005": [0]}


@pytest.mark.parametrize(
    "content",
    [
        {"1": "dog", "0": "cat"},
        {"dog": 1, "cat": 0},
        {"id2label": {"0": "cat", "1": "dog"}},
        {"0": ["n02123045", "cat"], "1": ["n02085620", "dog"]},
    ],
)
def test_class_names_may_be_a_json_object(content):
    write({"names.json": json.dumps(content)})
    data = open_list("path,label", "a.png,1", "b.png,0", class_names="names.json")
    assert read_labels(data) == {"a": ["dog"], "b": ["cat"]}


def test_a_json_object_names_each_folder():
    names = {"1": "aster", "2": "broom", "10": "jasmine"}
    write({f"flowers/{n}/a.png": PICTURE for n in names} | {"names.json": json.dumps(names)})
    data = Images(name="x", path="flowers", class_names="names.json")
    assert read_labels(data) == {f"{folder}/a": [name] for folder, name in names.items()}


@pytest.mark.parametrize(
    ("pattern", "has_subjects"),
    [
        ("patient{0}_{1:02}.png", True),
        ("sick/Case-{0}/{1}.png", True),
        ("{0:08}_{1:03}.png", True),
        ("patient{0}{1}.png", False),
        ("IMG_{0}{1}.png", False),
        ("n0144076{0}_{1}.png", False),
        ("200{0}_00003{1}.png", False),
        ("{0}/{0}_{1}.png", False),
        ("class{1}/{0}.png", False),
    ],
)
def test_subjects_in_paths_are_a_question(pattern, has_subjects):
    write({f"photos/{pattern.format(n, k)}": PICTURE for n in range(8) for k in range(3)})
    question = ask_for_subjects(Images(name="x", path="photos"), n_classes=2)
    assert ("3 images share" in question) == bool(question) == has_subjects
    assert not ask_for_subjects(Images(name="x", path="photos", identity="none"), n_classes=2)
