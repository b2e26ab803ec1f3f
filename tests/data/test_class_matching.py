"""Matching a dataset's labels to a model's classes, by class index and by name."""

import re
from dataclasses import replace
from types import SimpleNamespace
from typing import cast

import pytest
import timm
import torch
from PIL import Image
from timm.data import ImageNetInfo

from pipeline.data import Sample
from pipeline.data.class_matching import remap_sample_label
from pipeline.data.shards import Shards
from pipeline.errors import UsageError
from pipeline.masking.zero import Zero
from pipeline.models import Model
from pipeline.preflight import check_model_and_data
from pipeline.studies.work import build_provenance, match_classes, open_dataset_for_model
from pipeline.undesirable.work import MasksWork
from tests.support.files import encode, write_tar

INFO = ImageNetInfo()
WORDNET = [INFO.index_to_label_name(i) for i in range(1000)]
FIRST = [INFO.index_to_description(i).split(",")[0] for i in range(1000)]


@pytest.fixture
def named(tmp_path):
    """A data set whose classes have these names."""

    def made(names):
        (tmp_path / "names.txt").write_text("\n".join(names))
        image = encode(Image.new("RGB", (32, 32), "red"))
        shard = write_tar(tmp_path / "x.tar", {"a.jpg": image, "a.cls": b"0"})
        return Shards(name="x", shards=str(shard), class_names=str(tmp_path / "names.txt"))

    return made


@pytest.fixture
def seen_by(named):
    """What a data set's classes are to a model of so many, whose names may be known."""

    def made(names, count, known=()):
        model = SimpleNamespace(class_names=known, n_classes=count, output="softmax")
        model.has_imagenet_classes = count == 1000
        return match_classes(named(names), cast(Model, model))

    return made


@pytest.mark.parametrize(
    ("names", "count"),
    [
        (["cat", "dog"], 2),
        (FIRST, 1000),
        (WORDNET, 1000),
        ([f"thing {i}" for i in range(1000)], 1000),  # a model of its own
        (WORDNET[:10], 1000),
        ([f"{name}, so called" if i % 3 else name for i, name in enumerate(WORDNET)], 1000),
        (["" if i not in (282, 967) else name for i, name in enumerate(FIRST)][:968], 1000),
        (["", ""], 1000),
        (["1", "2", "3"], 3),
    ],
)
def test_classes_that_count_alike(names, count, seen_by):
    assert seen_by(names, count).model_indices is None and not seen_by(names, count).warning


@pytest.mark.parametrize(
    ("names", "places", "said"),
    [
        (["Egyptian_cat", "espresso", "n02123045"], [285, 967, 281], ""),
        (["coffee mug", "kuvasz", "my dog"], [504, 222, None], "2 of the dataset's 3 .* my dog"),
        (["cat", "spoon"], [None, None], "None of the dataset's 2 classes"),
        (["Cardigan", "cardigan", "crane bird"], [264, 474, 134], ""),
        (["7", "2019"], [7, None], "1 of the dataset's 2"),
        (["n02085620-Chihuahua", "207.golden-retriever", "St. Bernard"], [151, 207, 247], ""),
        (["jack_o_lantern", "tench, Tinca tinca", "GoldenRetriever"], [607, 0, 207], ""),
    ],
)
def test_names_say_which_of_imagenets_classes_is_meant(names, places, said, seen_by):
    found = seen_by(names, 1000)
    assert [(*found.model_indices[i], None)[0] for i in range(len(names))] == places
    assert re.search(said, found.warning) and bool(found.warning) == bool(said)


def test_names_say_which_of_a_models_own_classes_is_meant(seen_by):
    known = ["fox", "cat, house cat", "dog"]
    assert seen_by(["cat", "dog", "fox"], 3, known).model_indices == {0: (1,), 1: (2,), 2: (0,)}
    found = seen_by(["dog", "House Cat", "wolf"], 3, known)
    assert (
        found.model_indices == {0: (2,), 1: (1,), 2: ()}
        and "mages of wolf are treated as unlabelled" in found.warning
    )
    found = seen_by(["Kätzchen", "12", "3.5"], 3, ["1.2", "35", "katzchen"])
    assert found.model_indices == {0: (2,), 1: (), 2: ()}  # no point is lost between digits
    assert seen_by(["2", "3"], 3, ["1", "2", "3"]).model_indices == {0: (1,), 1: (2,)}
    assert seen_by(["cat", "dog"], 2, ["0", "1"]).model_indices is None  # which names nothing
    found = seen_by(["cat", "dog", "owl"], 5)
    assert (
        found.model_indices is None
        and "dataset.class_names=<file> to a file that lists" in found.warning
    )


def test_of_two_classes_of_one_name_the_predicted_one_is_right(seen_by):
    places = seen_by(["crane", "kite"], 1000).model_indices
    sample = remap_sample_label(
        Sample(shard="x", key="a", encoded=b"", label=0, content="1"), places
    )
    assert [sample.resolve_label(i) for i in (134, 517, 3)] == [134, 517, 134]
    assert sample.content != "1"


@pytest.fixture(scope="module")
def model() -> Model:
    torch.manual_seed(0)
    module = timm.create_model("test_resnet").eval().requires_grad_(False)
    known = {"input_size": (3, 32, 32), "mean": (0.5,) * 3, "std": (0.5,) * 3}
    more = {"interpolation": "bilinear", "crop_pct": 1.0, "crop_mode": "center"}
    return Model(module=module, preprocessing=known | more, has_imagenet_classes=True)


@pytest.mark.parametrize(("name", "noted"), [("resnet18.a1_in1k", "imagenet"), ("mine@1a", None)])
def test_imagenet_s_names_are_noted_where_only_the_release_says_so(named, model, name, noted):
    data, model = replace(named([]), class_names=None), replace(model, name=name)
    parts = {"variants": {}, "greedy_grid": 4, "fingerprints": {}}
    work = MasksWork(data=data, model=model, classes=match_classes(data, model), **parts)
    assert build_provenance({}, work)["class_names"] == noted


def test_a_run_says_so_before_its_first_image(named, model, caplog):
    data = named(["cat", "spoon"])
    parts = {"variants": {}, "greedy_grid": 4, "fingerprints": {}}
    work = MasksWork(data=data, model=model, classes=match_classes(data, model), **parts)
    refs = list(data.index())
    work.check_labels(refs)
    assert (
        "labels: None of the dataset's 2 classes can be found among the model's 1,000"
        in caplog.text
    )
    assert work.read_sample(refs[0]).label is None
    with pytest.raises(UsageError, match=r"^target=label: None of the dataset's 2 classes"):
        replace(work, target="label").check_labels(refs)
    data = named(["kuvasz", "spoon"])
    work = replace(work, target="label", data=data, classes=match_classes(data, model))
    work.check_labels(refs)
    assert work.read_sample(refs[0]).label == 222


def test_a_class_to_explain_is_the_models(named, model):
    data = named(["cat", "kuvasz"])
    node = {"_target_": "pipeline.data.shards.Shards", "name": "x", "shards": data.shards}
    settings = {
        "methods": {"x": {}},
        "dataset": node | {"class_names": data.class_names},
        "model": {"_target_": "x"},
        "engine": {"precision": "fp32"},
    }
    assert open_dataset_for_model(settings | {"target": "Kuvasz"}, model)[2]["target"] == 222
    for name, said in {
        "spoon": "Similar names: wooden spoon",
        "crane": "classes 134 and 517",
    }.items():
        with pytest.raises(UsageError, match=said):
            open_dataset_for_model(settings | {"target": name}, model)


def test_the_check_warns_and_takes_no_channels_for_it(named, model):
    data = named(["cat", "spoon"])
    found = check_model_and_data(model, data, data.index(), maskings=[Zero()], images=1)
    assert any("None of the dataset's 2 classes" in said for said in found.warnings)
    assert "probability of prediction" in found.tables[-1]


def test_labels_may_be_names_that_only_the_model_knows(tmp_path, model):
    image = encode(Image.new("RGB", (32, 32)))
    shard = write_tar(tmp_path / "x.tar", {"a.jpg": image, "a.json": b'{"is": "Dog"}'})
    node = {"_target_": "pipeline.data.shards.Shards", "name": "x", "shards": str(shard)}
    settings = {
        "methods": {"x": {}},
        "dataset": node | {"label": "json.is"},
        "model": {"_target_": "x"},
        "engine": {"precision": "fp32"},
        "target": "label",
    }
    data, *_ = open_dataset_for_model(settings, replace(model, class_names=["cat", "dog"]))
    assert [data.read(ref).label for ref in data.index()] == [1]
