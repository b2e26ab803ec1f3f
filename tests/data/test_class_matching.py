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

from pixel_quorum.data import Sample
from pixel_quorum.data.classes.class_matching import remap_sample_label
from pixel_quorum.data.shards import Shards
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.models import Model
from pixel_quorum.preflight.checks import check_model_and_data
from pixel_quorum.studies.base.registry import build_checks
from pixel_quorum.studies.base.work import build_provenance, match_classes, open_dataset_for_model
from pixel_quorum.studies.undesirable.work import MasksWork
from tests.support.files import encode, write_tar

INFO = ImageNetInfo()
WORDNET = [INFO.index_to_label_name(i) for i in range(1000)]
FIRST_SYNONYMS = [INFO.index_to_description(i).split(",")[0] for i in range(1000)]


@pytest.fixture
def build_named_dataset(tmp_path):
    """Return a function that builds a dataset with the given class names."""

    def build(names):
        (tmp_path / "names.txt").write_text("\n".join(names))
        image = encode(Image.new("RGB", (32, 32), "red"))
        shard = write_tar(tmp_path / "x.tar", {"a.jpg": image, "a.cls": b"0"})
        return Shards(name="x", shards=str(shard), class_names=str(tmp_path / "names.txt"))

    return build


@pytest.fixture
def match_names(build_named_dataset):
    """Return a function that matches class names with the classes of a stand-in model."""

    def build(names, n_classes, known=()):
        model = SimpleNamespace(class_names=known, n_classes=n_classes, output="softmax")
        model.has_imagenet_classes = n_classes == 1000
        return match_classes(build_named_dataset(names), cast(Model, model))

    return build


@pytest.mark.parametrize(
    ("names", "n_classes"),
    [
        (["cat", "dog"], 2),
        (FIRST_SYNONYMS, 1000),
        (WORDNET, 1000),
        ([f"thing {i}" for i in range(1000)], 1000),  # These are not ImageNet's classes.
        (WORDNET[:10], 1000),
        ([f"{name}, so called" if i % 3 else name for i, name in enumerate(WORDNET)], 1000),
        (
            ["" if i not in (282, 967) else name for i, name in enumerate(FIRST_SYNONYMS)][:968],
            1000,
        ),
        (["tench", *[""] * 216, "my dog"], 1000),
        (["my fish", *[""] * 216, "my dog"], 1000),
        (["", ""], 1000),
        (["1", "2", "3"], 3),
    ],
)
def test_classes_with_the_models_numbering_are_not_remapped(names, n_classes, match_names):
    assert (
        match_names(names, n_classes).model_indices is None
        and not match_names(names, n_classes).warning
    )


@pytest.mark.parametrize(
    ("names", "model_indices", "message"),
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
def test_class_names_map_to_imagenet_indices(names, model_indices, message, match_names):
    matching = match_names(names, 1000)
    assert [(*matching.model_indices[i], None)[0] for i in range(len(names))] == model_indices
    assert re.search(message, matching.warning) and bool(matching.warning) == bool(message)


def test_class_names_map_to_the_models_own_indices(match_names):
    model_names = ["fox", "cat, house cat", "dog"]
    assert match_names(["cat", "dog", "fox"], 3, model_names).model_indices == {
        0: (1,),
        1: (2,),
        2: (0,),
    }
    matching = match_names(["dog", "House Cat", "wolf"], 3, model_names)
    assert (
        matching.model_indices == {0: (2,), 1: (1,), 2: ()}
        and "mages of wolf are treated as unlabelled" in matching.warning
    )
    matching = match_names(["Kätzchen", "12", "3.5"], 3, ["1.2", "35", "katzchen"])
    # A point between digits is significant.
    assert matching.model_indices == {0: (2,), 1: (), 2: ()}
    assert match_names(["2", "3"], 3, ["1", "2", "3"]).model_indices == {0: (1,), 1: (2,)}
    # Indices are not names.
    assert match_names(["cat", "dog"], 2, ["0", "1"]).model_indices is None
    assert match_names(["cat", "dog", "owl"], 5).model_indices is None


def test_either_class_of_a_shared_name_counts_as_correct(match_names):
    model_indices = match_names(["crane", "kite"], 1000).model_indices
    sample = remap_sample_label(
        Sample(shard="x", key="a", encoded=b"", label=0, content="1"), model_indices
    )
    assert [sample.resolve_label(i) for i in (134, 517, 3)] == [134, 517, 134]
    assert sample.content != "1"


@pytest.fixture(scope="module")
def model() -> Model:
    torch.manual_seed(0)
    module = timm.create_model("test_resnet").eval().requires_grad_(False)
    known = {"input_size": (3, 32, 32), "mean": (0.5,) * 3, "std": (0.5,) * 3}
    resizing = {"interpolation": "bilinear", "crop_pct": 1.0, "crop_mode": "center"}
    return Model(module=module, preprocessing=known | resizing, has_imagenet_classes=True)


@pytest.mark.parametrize(
    ("name", "expected"), [("resnet18.a1_in1k", "imagenet"), ("mine@1a", None)]
)
def test_provenance_records_imagenet_names_only_for_published_weights(
    build_named_dataset, model, name, expected
):
    data, model = replace(build_named_dataset([]), class_names=None), replace(model, name=name)
    parts = {"variants": {}, "greedy_grid": 4, "fingerprints": {"mine": "f"}}
    work = MasksWork(data=data, model=model, classes=match_classes(data, model), **parts)
    assert build_provenance({}, work)["class_names"] == expected


def test_unmatched_classes_matter_only_if_the_labels_are_needed(build_named_dataset, model, caplog):
    data = build_named_dataset(["cat", "spoon"])
    parts = {"variants": {}, "greedy_grid": 4, "fingerprints": {"mine": "f"}}
    work = MasksWork(data=data, model=model, classes=match_classes(data, model), **parts)
    refs = list(data.index())
    build_checks(work).check_labels(refs)
    assert not caplog.text
    assert work.read_sample(refs[0]).label is None
    with pytest.raises(UsageError, match=r"^target=label: None of the dataset's 2 classes"):
        build_checks(replace(work, target="label")).check_labels(refs)
    data = build_named_dataset(["kuvasz", "spoon"])
    work = replace(work, target="label", data=data, classes=match_classes(data, model))
    build_checks(work).check_labels(refs)
    assert work.read_sample(refs[0]).label == 222


def test_target_name_resolves_to_model_class_index(build_named_dataset, model):
    data = build_named_dataset(["cat", "kuvasz"])
    node = {"_target_": "pixel_quorum.data.shards.Shards", "name": "x", "shards": data.shards}
    settings = {
        "methods": {"x": {}},
        "dataset": node | {"class_names": data.class_names},
        "model": {"_target_": "x"},
        "engine": {"precision": "fp32"},
    }
    assert open_dataset_for_model(settings | {"target": "Kuvasz"}, model)[2]["target"] == 222
    for name, message in {
        "spoon": "Similar names: wooden spoon",
        "crane": "classes 134 and 517",
    }.items():
        with pytest.raises(UsageError, match=message):
            open_dataset_for_model(settings | {"target": name}, model)


def test_preflight_warns_about_unmatched_classes_and_uses_predictions(build_named_dataset, model):
    data = build_named_dataset(["cat", "spoon"])
    report = check_model_and_data(model, data, data.index(), maskings=[Zero()], images=1)
    assert any("None of the dataset's 2 classes" in message for message in report.warnings)
    assert "probability of prediction" in report.tables[-1]


def test_labels_may_be_names_that_only_the_model_knows(tmp_path, model):
    image = encode(Image.new("RGB", (32, 32)))
    shard = write_tar(tmp_path / "x.tar", {"a.jpg": image, "a.json": b'{"is": "Dog"}'})
    node = {"_target_": "pixel_quorum.data.shards.Shards", "name": "x", "shards": str(shard)}
    settings = {
        "methods": {"x": {}},
        "dataset": node | {"label": "json.is"},
        "model": {"_target_": "x"},
        "engine": {"precision": "fp32"},
        "target": "label",
    }
    data, *_ = open_dataset_for_model(settings, replace(model, class_names=["cat", "dog"]))
    assert [data.read(ref).label for ref in data.index()] == [1]
