"""Unpacked directories, globs, lists and tables give the same samples as packed tars."""

import json
import shutil
from pathlib import Path

import fsspec
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from PIL import Image

from pixel_quorum.core.storage import RunDir
from pixel_quorum.core.storage.files import Storage
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.data.packers.image_folder import ImageFolder
from pixel_quorum.data.packing import pack_shards, plan_packing
from pixel_quorum.data.shards import Shards
from pixel_quorum.data.unpacked import Images
from pixel_quorum.errors import UsageError
from pixel_quorum.jobs.run import main as run_command
from tests.support.files import encode, write_tar
from tests.support.processes import run_job

FEATURES = {"image": {"_type": "Image"}, "label": {"_type": "ClassLabel", "names": ["cat", "dog"]}}


def make_png(i: int) -> bytes:
    pixels = np.random.default_rng(i).integers(0, 255, (24, 32, 3), dtype=np.uint8)
    return encode(Image.fromarray(pixels), "PNG")


@pytest.fixture
def folder(tmp_path) -> Path:
    """Write two class folders without splits, and two files that are not images."""
    root = tmp_path / "pets"
    for i in range(6):
        location = root / ("dog" if i % 2 else "cat") / f"{i}.png"
        location.parent.mkdir(parents=True, exist_ok=True)
        location.write_bytes(make_png(i))
    (root / ".DS_Store").write_bytes(b"x")
    (root / "cat" / "notes.txt").write_text("no image")
    return root


def read_samples(data: Shards) -> dict:
    """Return the label, the content hash and the bytes of each sample, by key."""
    samples = (data.read(ref) for ref in data.index())
    return {sample.key: (sample.label, sample.content, sample.encoded) for sample in samples}


def test_folder_and_its_packed_tars_give_the_same_samples(folder, tmp_path):
    tars = str(tmp_path / "tars")
    pack_shards(plan_packing(ImageFolder(root=str(folder)), name="pets"), Storage(tars), source={})
    packed = Shards(name="pets", shards=tars, class_names=f"{tars}/classnames.txt")
    unpacked = Images(name="pets", path=str(folder))
    assert read_samples(unpacked) == read_samples(packed) and len(read_samples(unpacked)) == 6
    assert unpacked.names() == packed.names() == ["cat", "dog"]
    selection = {"per_class": 2, "seed": 1}
    chosen = Images(name="pets", path=str(folder), **selection)
    assert set(read_samples(chosen)) == set(
        read_samples(Shards(name="pets", shards=tars, **selection))
    )


def test_globs_folder_lists_and_splits_give_the_same_samples(folder):
    expected = read_samples(Images(name="pets", path=str(folder)))
    indirect_glob = f"{folder}/cat/../*/*.png"
    for path in (indirect_glob, f"{folder}/**/*.png", [f"{folder}/cat", f"{folder}/dog"]):
        assert read_samples(Images(name="x", path=path)) == expected
    (folder / "train").mkdir()
    shutil.move(folder / "cat", folder / "train")
    shutil.move(folder / "dog", folder / "train")
    shutil.copytree(folder / "train", folder / "val")
    validation = Images(name="x", path=str(folder), split="val")
    assert {
        key.removeprefix("val/"): sample for key, sample in read_samples(validation).items()
    } == expected


def test_image_list_accepts_paths_outside_the_image_folder(folder, tmp_path):
    elsewhere = tmp_path / "far" / "away.png"
    elsewhere.parent.mkdir()
    elsewhere.write_bytes(make_png(9))
    rows = ["pets/cat/0.png;7;blue", f"{elsewhere};3;", "far/../pets/dog/1.png;;red", "lost.png;1;"]
    (tmp_path / "all.csv").write_text("File Name;label;colour\n" + "\n".join(rows) + "\n")
    data = Images(name="x", path=str(tmp_path / "all.csv"))
    refs = list(data.index())
    samples = [data.read(ref, ["json"]) for ref in refs[:3]]
    assert [sample.label for sample in samples] == [7, 3, None]
    assert [sample.encoded for sample in samples] == [make_png(0), make_png(9), make_png(1)]
    assert json.loads(samples[0].members["json"])["attributes"] == {"colour": "blue"}
    with pytest.raises(ValueError, match=r"lost\.png does not exist"):
        data.read(refs[3])


def build_hub_table(count: int = 6) -> pa.Table:
    images = [{"bytes": make_png(i), "path": f"{i}.png"} for i in range(count)]
    plain = pa.table({"image": images, "label": [i % 2 for i in range(count)], "age": range(count)})
    metadata = {"huggingface": json.dumps({"info": {"features": FEATURES}})}
    return plain.replace_schema_metadata(metadata)


def test_parquet_and_arrow_tables_give_the_samples_of_the_folder(folder, tmp_path):
    expected = sorted(
        sample[1:] for sample in read_samples(Images(name="x", path=str(folder))).values()
    )
    location = tmp_path / "hub" / "data"
    location.mkdir(parents=True)
    pq.write_table(build_hub_table(), location / "train-00000-of-00001.parquet", row_group_size=4)
    with pa.ipc.new_stream(str(tmp_path / "saved.arrow"), build_hub_table().schema) as file:
        file.write_table(build_hub_table(), max_chunksize=4)
    for path in (location.parent, location / "*.parquet", tmp_path / "saved.arrow"):
        data = Images(name="x", path=str(path))
        assert sorted(sample[1:] for sample in read_samples(data).values()) == expected
        assert data.names() == ["cat", "dog"] and list(read_samples(data)) == [
            str(i) for i in range(6)
        ]
    ages = Images(name="x", path=str(location), label="json.age")
    assert [sample[0] for sample in read_samples(ages).values()] == list(range(6))


def test_remote_tables_support_named_labels_and_a_chosen_image_column():
    fs = fsspec.filesystem("memory")
    plain = build_hub_table().drop_columns(["image", "label"]).replace_schema_metadata()
    pixels = pa.array([make_png(i) for i in range(6)])
    plain = plain.append_column("mask", pixels).append_column("photo", pixels)
    plain = plain.append_column("label", pa.array(["dog", "cat", None] * 2).dictionary_encode())
    with fs.open("/set/a.parquet", "wb") as file:
        pq.write_table(plain, file)
    data = Images(name="x", path="memory://set")
    assert [sample[0] for sample in read_samples(data).values()] == [
        1,
        0,
        None,
    ] * 2 and data.names() == [
        "cat",
        "dog",
    ]
    assert [sample[2] for sample in read_samples(data).values()] == [make_png(i) for i in range(6)]
    assert next(iter(data.index())).members["jpg"].columns == ("photo",)
    other = Images(name="x", path="memory://set", image="mask")
    assert next(iter(other.index())).members["jpg"].columns == ("mask",)


@pytest.mark.parametrize(
    ("path", "message"),
    [
        ("nowhere", "nowhere does not exist"),
        ("*.gif", "No image file matches"),
        ("tars", "holds tars. Read them with dataset=webdataset dataset.shards="),
        ("texts", "holds no image file"),
        ("plain.parquet", "no column with images"),
        ("empty.csv", "path"),
    ],
)
def test_a_path_without_images_is_refused(tmp_path, path, message):
    (tmp_path / "tars").mkdir()
    (tmp_path / "tars" / "a.tar").write_bytes(b"")
    (tmp_path / "texts").mkdir()
    (tmp_path / "texts" / "a.txt").write_bytes(b"")
    pq.write_table(pa.table({"a": [1]}), tmp_path / "plain.parquet")
    (tmp_path / "empty.csv").write_text("name,label\nx,1\n")
    with pytest.raises(UsageError, match=message):
        list(Images(name="x", path=str(tmp_path / path)).index())


def test_a_data_set_is_named_after_its_path():
    for path, name in {
        "/data/pets/": "pets",
        "'/data/my pets/*/*.jpg'": "my-pets",
        "lists/all.csv": "all",
        "hf://datasets/a/b": "b",
        "[/x/one,/x/two]": "one",
    }.items():
        settings = run_command.settings(["dataset=images", f"dataset.path={path}"])
        assert (settings["dataset"]["name"], settings["out"]) == (name, f"runs/{name}")


@pytest.mark.slow
def test_a_run_resumes_after_images_are_added_or_changed(folder, tmp_path, shared_ray):
    arguments = ["dataset=images", f"dataset.path={folder}", "methods=[random_0]", "players=patch2"]
    arguments += ["tracking=disabled", "cluster.actors=1", f"out={tmp_path}/run", shared_ray]
    arguments += ["model.name=test_resnet", "model.weights=random"]
    run_job("run", "report=false", *arguments)
    (folder / "cat" / "new.png").write_bytes(make_png(7))
    (folder / "dog" / "1.png").write_bytes(make_png(8))
    result = run_job("run", "report=false", *arguments)
    rows = RunDir(f"{tmp_path}/run", CURVES).read()
    assert sorted(set(rows["key"].to_pylist())) == ["cat/0", "cat/2", "cat/4", "cat/new"] + [
        f"dog/{i}" for i in (1, 3, 5)
    ]
    assert "1 of its 7 samples have different bytes" in result.stderr + result.stdout


def build_table(images, rows):
    image_cells = [{"bytes": images[name], "path": name} for name, *_ in rows]
    labels = [label for _, label, _ in rows]
    return pa.table({"image": image_cells, "label": labels, "split": [split for *_, split in rows]})


def test_every_dataset_form_gives_the_same_classes_and_splits(tmp_path):
    """The forms are a folder, lists, Parquet and Arrow tables, and packed tars."""
    rows = [
        (f"{i}.png", ("cat", "dog", "owl")[i % 3], "test" if i % 4 == 3 else "train")
        for i in range(12)
    ]
    images = {name: make_png(i) for i, (name, *_) in enumerate(rows)}
    folder, hub, saved = (tmp_path / name for name in ("folder", "hub", "saved"))
    for name, label, split in rows:
        location = folder / split / label / name
        location.parent.mkdir(parents=True, exist_ok=True)
        location.write_bytes(images[name])
    records = [
        {"file_name": f"folder/{split}/{label}/{name}", "label": label, "split": split}
        for name, label, split in rows
    ]
    lines = [",".join(record.values()) for record in records]
    (tmp_path / "a.csv").write_text("\n".join(["file_name,label,split", *lines]))
    (tmp_path / "a.txt").write_text("\n".join(f"{r['file_name']} {r['label']}" for r in records))
    (tmp_path / "a.json").write_text(json.dumps(records))
    (tmp_path / "a.jsonl").write_text("\n".join(map(json.dumps, records)))
    pq.write_table(pa.Table.from_pylist(records), tmp_path / "a.parquet")
    pq.write_table(build_table(images, rows), tmp_path / "b.parquet")
    for split in ("train", "test"):
        split_table = build_table(images, [row for row in rows if row[2] == split]).drop_columns(
            "split"
        )
        for location in (hub, saved / split):
            location.mkdir(parents=True, exist_ok=True)
        pq.write_table(split_table, hub / f"{split}-00000-of-00001.parquet")
        with pa.ipc.new_stream(
            str(saved / split / "data-00000-of-00001.arrow"), split_table.schema
        ) as writer:
            writer.write_table(split_table)
    reader = ImageFolder(root=str(folder), splits=["train", "test"])
    pack_shards(plan_packing(reader, name="pets"), Storage(str(tmp_path / "tars")), source={})

    def read_classes(split: str | None, **settings) -> dict[bytes, str]:
        settings = {"name": "x", "split": split} | settings
        data = Shards(**settings) if "shards" in settings else Images(**settings)
        names = data.names()
        return {sample.encoded: names[sample.label] for sample in map(data.read, data.index())}

    for split in (None, "train", "test"):
        expected = {
            images[name]: label for name, label, row_split in rows if split in (None, row_split)
        }
        for path in ("folder", "a.csv", "a.txt", "a.json", "a.jsonl", "a.parquet", "b.parquet"):
            assert read_classes(split, path=str(tmp_path / path)) == expected, path
        assert (
            read_classes(split, path=str(hub)) == read_classes(split, path=str(saved)) == expected
        )
        assert read_classes(split, shards=str(tmp_path / "tars")) == expected


def test_numeric_labels_give_the_same_classes_in_every_format(tmp_path):
    for values, classes in {
        ("0", "2", "10"): [0, 2, 10],
        (0.0, 3.0, None): [0, 3, None],
        (True, False, True): [1, 0, 1],
    }.items():
        tmp_path = tmp_path / "x"
        tmp_path.mkdir()
        names = [f"{i}.png" for i in range(3)]
        rows = [(name, value, "x") for name, value in zip(names, values, strict=True)]
        images = {name: make_png(i) for i, name in enumerate(names)}
        for name, image in images.items():
            (tmp_path / name).write_bytes(image)
        pq.write_table(build_table(images, rows), tmp_path / "x.parquet")
        records = [{"path": name, "label": value} for name, value, _ in rows]
        (tmp_path / "x.jsonl").write_text("\n".join(map(json.dumps, records)))
        cells = ["" if value is None else value for value in values]
        lines = [f"{name},{value}" for name, value in zip(names, cells, strict=True)]
        (tmp_path / "x.csv").write_text("\n".join(["path,label", *lines]))
        members = images | {f"{r['path'][0]}.json": json.dumps(r).encode() for r in records}
        write_tar(tmp_path / "tar.tar", dict(sorted(members.items())))
        tar = Shards(name="x", shards=str(tmp_path / "tar.tar"), label="json.label")
        lists = [
            Images(name="x", path=str(tmp_path / f"x.{k}")) for k in ("parquet", "jsonl", "csv")
        ]
        for data in (*lists, tar):
            assert [data.read(ref).label for ref in data.index()] == classes


@pytest.mark.parametrize(
    ("paths", "names", "labels"),
    [
        (["train/n1/images/0", "train/n2/images/0", "val/images/0"], ["n1", "n2"], [0, 1, None]),
        (["bus/0", "train/0"], ["bus", "train"], [0, 1]),
        (["seg_train/sea/0", "seg_test/sky/0", "seg_pred/0"], ["sea", "sky"], [None, 1, 0]),
        (["x/train2017/a/0", "x/val2017/b/0"], ["a", "b"], [0, 1]),
        (["label=cat/0", "label=dog/0"], ["cat", "dog"], [0, 1]),
        (["split=train/label=3/0", "split=test/label=7/0"], None, [7, 3]),
        (["train/cat/0", "test/cat/0"], ["cat"], [0, 0]),
        (["PetImages/Cat/0", "PetImages/Dog/0"], ["Cat", "Dog"], [0, 1]),
        (["cat/0", "cat/@eaDir/0.png/S", "dog/0", "#recycle/0", "dog/._0"], ["cat", "dog"], [0, 1]),
        (["cat/0", "dog/0", "0"], None, [None, None, None]),
        (["0/0", "1/0"], None, [0, 1]),
        (["seg_train/seg_train/a/0", "seg_test/seg_test/b/0"], ["a", "b"], [1, 0]),
        (["x/test/a/0", "x/train/b/0", "test/a/0", "train/b/0"], ["a", "b"], [0, 1, 0, 1]),
        (["Test Set/a/0", "Training Set/b/0"], ["a", "b"], [0, 1]),
        (["a/0", "b/0", "x/a/0", "x/b/0"], ["a", "b"], [0, 1, 0, 1]),
    ],
)
def test_folders_are_classes_unless_they_are_splits(tmp_path, paths, names, labels):
    for path in paths:
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / f"{path}.png").write_bytes(make_png(0))
    has_nested_copy = any(f"x/{path}" in paths for path in paths)
    data = Images(name="x", path=str(tmp_path), all_images=has_nested_copy)
    assert data.names() == names and [data.read(ref).label for ref in data.index()] == labels


@pytest.mark.parametrize(
    ("split", "paths", "expected_keys"),
    [
        ("test", ["cat/test/0", "cat/train/0", "dog/test/0"], ["cat/test/0", "dog/test/0"]),
        ("test", ["a/seg_test/seg_test/x/0", "a/seg_train/x/0"], ["a/seg_test/seg_test/x/0"]),
        ("val", ["val_256/0"], ["val_256/0"]),
        ("val", ["cat/0", "dog/0", "val/cat/0", "val/dog/0"], ["val/cat/0", "val/dog/0"]),
    ],
)
def test_split_folders_are_found_at_any_depth(tmp_path, split, paths, expected_keys):
    for path in paths:
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / f"{path}.png").write_bytes(make_png(0))
    data = Images(name="x", path=str(tmp_path), split=split)
    assert [ref.key for ref in data.index()] == expected_keys


@pytest.mark.parametrize("name", ["photos [old]", "a{1,2}", "what?", "50% off, #1", "x.parquet"])
def test_an_existing_path_is_not_expanded_as_a_pattern(tmp_path, name):
    """This holds for folders of images, tables and tars, and for patterns below them."""
    location = tmp_path / name
    for part in ("images/cat", "images/dog", "tables", "tars"):
        (location / part).mkdir(parents=True)
    for label in ("cat", "dog"):
        (location / "images" / label / "1.png").write_bytes(make_png(0))
    pq.write_table(build_hub_table(2), location / "tables" / "t.parquet")
    write_tar(location / "tars" / "t.tar", {"1.png": make_png(0)})
    for path in ("images", "images/*/*.png"):
        data = Images(name="x", path=f"{location}/{path}")
        assert data.names() == ["cat", "dog"]
        assert [ref.key for ref in data.index()] == ["cat/1", "dog/1"]
    for path in ("tables", "tables/t.parquet", "tables/*.parquet"):
        assert len(list(Images(name="x", path=f"{location}/{path}").index())) == 2
    for path in ("tars", "tars/t.tar", "tars/*.tar"):
        assert len(list(Shards(name="x", shards=f"{location}/{path}").index())) == 1


def test_images_that_differ_only_in_extension_are_all_read(tmp_path):
    for i, name in enumerate(("1.jpg", "1.png", "2.png")):
        (tmp_path / name).write_bytes(make_png(i))
    data = Images(name="x", path=str(tmp_path))
    assert {ref.key: data.read(ref).encoded for ref in data.index()} == {
        "1": make_png(0),
        "1_png": make_png(1),
        "2": make_png(2),
    }
    (tmp_path / "a.csv").write_text("path,label\n1.png,cat\n1.png,cat\n")
    with pytest.raises(
        UsageError, match=r"a.csv:3: .*1.png is also listed at .*a.csv:2. Remove one"
    ):
        list(Images(name="x", path=str(tmp_path / "a.csv")).index())


@pytest.mark.parametrize(
    ("columns", "names", "labels"),
    [
        ({"Class": ["cat", "dog"]}, ["cat", "dog"], [0, 1]),
        ({"class_id": [2, 0], "class_name": ["cat", "dog"]}, ["dog", "1", "cat"], [2, 0]),
        ({"label": [1, 0], "label_name": ["cat", "dog"]}, ["dog", "cat"], [1, 0]),
        ({"x": [3, 4], "y": [1, 0]}, None, [None, None]),
    ],
)
def test_a_column_of_classes_has_the_same_names_in_lists_and_tables(
    tmp_path, columns, names, labels
):
    files = ["0.png", "1.png"]
    for i, name in enumerate(files):
        (tmp_path / name).write_bytes(make_png(i))
    rows = [",".join(map(str, row)) for row in zip(files, *columns.values(), strict=True)]
    (tmp_path / "a.csv").write_text("\n".join([",".join(["path", *columns]), *rows]))
    image_cells = [{"bytes": make_png(i), "path": name} for i, name in enumerate(files)]
    pq.write_table(pa.table({"image": image_cells, **columns}), tmp_path / "b.parquet")
    for file in ("a.csv", "b.parquet"):
        data = Images(name="x", path=str(tmp_path / file))
        assert (data.names(), [data.read(ref).label for ref in data.index()]) == (names, labels)


def test_tables_with_different_class_orders_are_matched_by_name(tmp_path):
    """`datasets` notes the names of classes in each file."""
    files = {"a": ["cat", "dog"], "b": ["dog", "cat"], "c": ["owl", "cat"]}
    for number, (name, class_names) in enumerate(files.items()):
        image_cells = [
            {"bytes": make_png(2 * number + i), "path": f"{name}{i}.png"} for i in range(2)
        ]
        features = {"label": {"names": class_names, "_type": "ClassLabel"}}
        metadata = {"huggingface": json.dumps({"info": {"features": features}})}
        table = pa.table({"image": image_cells, "label": [0, 1]}).replace_schema_metadata(metadata)
        pq.write_table(table, tmp_path / f"{name}.parquet")
    data = Images(name="x", path=f"{tmp_path}/[ab].parquet")
    assert {ref.key: data.read(ref).label for ref in data.index()} == {
        **{"a0": 0, "a1": 1},
        **{"b0": 1, "b1": 0},
    }
    with pytest.raises(
        UsageError, match=r"Expected a class that .*a.parquet has in .*c.parquet, but found 'owl'"
    ):
        list(Images(name="x", path=str(tmp_path)).index())


def test_numeric_folders_are_names_unless_a_setting_makes_them_indices(tmp_path):
    for name in ("2", "10"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "0.png").write_bytes(make_png(0))
    for labels, classes in {"numbers": [10, 2], "names": [0, 1], None: [0, 1]}.items():
        data = Images(name="x", path=str(tmp_path), labels=labels)
        assert [data.read(ref).label for ref in data.index()] == classes


@pytest.mark.parametrize(
    ("split", "names", "expected_keys"),
    [
        ("val", ["a-val-0", "a-trainval-0"], ["a-val-0"]),
        ("validation", ["val2017-0", "train2017-0"], ["val2017-0"]),
        ("test", ["latest-test-0", "latest-train-0"], ["latest-test-0"]),
        ("dev", ["valid/0", "train/0"], ["valid/0"]),
        ("fold1", ["fold1", "fold2"], ["fold1"]),
        ("test", ["a", "b"], None),
    ],
)
def test_a_split_must_match_a_whole_word_of_the_path(tmp_path, split, names, expected_keys):
    for name in names:
        write_tar(tmp_path / "set" / f"{name}.tar", {f"{name}.png": make_png(0)})
    data = Shards(name="x", shards=str(tmp_path / "set"), split=split)
    if expected_keys is None:
        with pytest.raises(UsageError, match=r"dataset.split=test: .*split=null to use all"):
            list(data.index())
    else:
        assert [ref.key for ref in data.index()] == expected_keys
