"""The workers get exactly the inputs and labels of the caller's own loop."""

import io
import json

import numpy as np
import pytest
import torch
from PIL import Image, ImageOps
from torch.utils.data import (
    DataLoader,
    Subset,
    SubsetRandomSampler,
    TensorDataset,
    WeightedRandomSampler,
    default_collate,
)
from torchvision import transforms
from torchvision.datasets import ImageFolder

from pixel_quorum.api import audits, command_inputs
from pixel_quorum.api.dataset_objects import StoredDataset, store_dataset, store_training_set
from pixel_quorum.api.dataset_paths import prepare_paths
from pixel_quorum.data.decoding.images import read_sample_image
from pixel_quorum.data.unpacked import Images
from pixel_quorum.errors import UsageError
from pixel_quorum.models import ImagePreprocessor
from pixel_quorum.models.pickled_network import VERSION_SUFFIX, PickledNetwork
from tests.support import pets

RESIZE = transforms.Compose([transforms.Resize((8, 8)), transforms.ToTensor()])


@pytest.fixture
def folder(tmp_path):
    rng = np.random.default_rng(0)
    for number in range(80):
        file = tmp_path / "photos" / ("+ve", "-ve")[number % 2] / f"{number:02}.png"
        file.parent.mkdir(parents=True, exist_ok=True)
        Image.fromarray(rng.integers(1, 256, (12, 16, 3), np.uint8)).save(file)
    return tmp_path / "photos"


def read_samples(stored: StoredDataset) -> list:
    data = Images(path=stored.paths[0], name="images", image_root=stored.image_root)
    return [data.read(ref, ["json"]) for ref in data.index()]


def assert_same_examples(stored: StoredDataset, examples) -> None:
    preprocess = ImagePreprocessor(stored.data_config)
    for sample, (input_CHW, label) in zip(read_samples(stored), examples, strict=True):
        ours_CHW = preprocess(read_sample_image(sample, len(input_CHW)))
        torch.testing.assert_close(ours_CHW, input_CHW, atol=1e-4, rtol=0)
        assert sample.label == label


def test_a_sampler_selects_the_images_and_their_files_stay_in_place(folder, tmp_path):
    dataset = ImageFolder(folder, RESIZE)
    loader = DataLoader(dataset, 2, sampler=SubsetRandomSampler([70, 3, 41]))
    stored = store_dataset(loader, None, tmp_path)
    assert_same_examples(stored, [dataset[index] for index in (3, 41, 70)])
    assert not stored.is_transformed and stored.class_names == ["+ve", "-ve"]


@pytest.mark.parametrize(
    ("labels", "names"),
    [((1, 0), ["-ve", "+ve"]), ((4, 1), ["", "-ve", "", "", "+ve"]), ((3, 3), [])],
)
def test_class_to_idx_decides_which_name_a_label_has(labels, names, folder, tmp_path):
    class Numbered(ImageFolder):
        def find_classes(self, directory):
            return ["+ve", "-ve"], dict(zip(["+ve", "-ve"], labels, strict=True))

    dataset = Subset(Numbered(folder, RESIZE), [0, 1, 70])
    stored = store_dataset(dataset, None, tmp_path)
    assert_same_examples(stored, dataset)
    assert stored.class_names == names


def test_the_samples_overrule_a_class_to_idx_that_has_no_effect(folder, tmp_path):
    dataset = ImageFolder(folder, RESIZE)
    dataset.class_to_idx = {"+ve": 1, "-ve": 0}
    assert store_dataset(dataset, None, tmp_path).class_names == ["+ve", "-ve"]
    dataset = ImageFolder(folder, RESIZE)
    dataset.samples = [(path, 1 - label) for path, label in dataset.samples]
    assert store_dataset(dataset, None, tmp_path).class_names == ["-ve", "+ve"]


def test_a_sampler_that_draws_other_images_each_time_is_only_for_training(folder, tmp_path):
    dataset = ImageFolder(folder, transforms.RandomCrop(4))
    loader = DataLoader(dataset, sampler=WeightedRandomSampler([1] * 80, 9))
    with pytest.raises(UsageError, match="sampler"):
        store_dataset(loader, None, tmp_path)
    assert len(read_samples(StoredDataset([store_training_set(loader, tmp_path)]))) == 80


def test_a_collate_function_may_change_the_inputs_and_the_labels(folder, tmp_path):
    def collate(examples):
        images, labels = default_collate(examples)
        return {"pixel_values": 9 * images - 4, "labels": 1 - labels}

    dataset = ImageFolder(folder, RESIZE)
    stored = store_dataset(DataLoader(dataset, 7, shuffle=True, collate_fn=collate), None, tmp_path)
    assert_same_examples(stored, [(9 * image - 4, 1 - label) for image, label in dataset])
    assert not stored.class_names


@pytest.mark.parametrize("mode", ["RGBA", "I;16"])
def test_a_single_file_that_torchvision_reads_differently_is_noticed(
    mode, folder, tmp_path, monkeypatch
):
    monkeypatch.setattr("pixel_quorum.api.data_configs.N_COMPARED_IMAGES", 1)
    Image.new(mode, (9, 9), 200).save(folder / "+ve/odd.png")
    dataset = ImageFolder(folder, RESIZE)
    assert_same_examples(store_dataset(dataset, None, tmp_path), dataset)


def test_the_image_loader_of_a_folder_is_used(folder, tmp_path):
    dataset = ImageFolder(folder, RESIZE, loader=lambda path: ImageOps.invert(Image.open(path)))
    assert_same_examples(store_dataset(dataset, None, tmp_path), dataset)


TRANSFORMS = {
    "usual": RESIZE,
    "grey": transforms.Compose([transforms.Grayscale(), RESIZE]),
    "grey as RGB": transforms.Compose([transforms.Grayscale(3), RESIZE]),
    "trimmed": lambda image: RESIZE(image.crop(image.getbbox())),
    "only for small images": lambda image: RESIZE(image.rotate(180 * (image.width < 99))),
    "standardised": lambda image: 3 * ((x := RESIZE(image)) - x.mean()) / x.std(),
}


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize("name", TRANSFORMS)
@pytest.mark.thorough
def test_any_deterministic_transform_works_with_folders_paths_and_streams(name, folder, tmp_path):
    ImageOps.expand(Image.open(folder / "+ve/00.png"), 9).save(folder / "+ve/99.png")
    transform = TRANSFORMS[name]
    dataset = ImageFolder(folder, transform)
    for stored in (
        store_dataset(dataset, None, tmp_path / "folder"),
        prepare_paths([str(folder)], transform, [], lambda: tmp_path / "path"),
        store_dataset(iter(ImageFolder(folder)), transform, tmp_path / "stream"),
    ):
        assert_same_examples(stored, dataset)
        assert stored.is_transformed == (name not in ("usual", "grey"))


def test_settings_that_select_images_are_applied_once(folder, tmp_path):
    settings = ["dataset.slice=0/4", "dataset.identity=1", "players.grid=2"]
    stored = prepare_paths([str(folder)], TRANSFORMS["trimmed"], settings, lambda: tmp_path)
    assert len(read_samples(stored)) == 20 and stored.applied_settings == settings[:1]


def test_vectors_and_label_columns_keep_their_present_and_unknown_labels(folder, tmp_path):
    labels_NK = torch.tensor([[0.0, 1, 1], [1, -1, 0], [0, 0, 0]])
    batches = iter(DataLoader(TensorDataset(torch.rand(3, 3, 8, 8), labels_NK), 2))
    (file := folder / "_classes.csv").write_text("id,a,b,c\n00,0,1,1\n01,1,-1,0\n02,0,0,0\n")
    for stored in (
        store_dataset(batches, None, tmp_path / "vectors"),
        prepare_paths([str(file)], TRANSFORMS["trimmed"], [], lambda: tmp_path / "columns"),
    ):
        samples = read_samples(stored)
        assert [(item.label, *item.other_labels) for item in samples] == [(1, 2), (0,), (None,)]
        assert json.loads(samples[1].members["json"])["unknown_labels"] == [1]


def test_a_saved_module_is_known_by_its_outputs_and_its_python_version(tmp_path, monkeypatch):
    class Reordered(torch.nn.Sequential):
        def forward(self, x):
            return super().forward(x)[:, self.order]

    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / "cache"))
    module = Reordered(pets.network())
    for module.order in ([0, 1], [1, 0], [0] * 9 + [1], [0] * 8 + [1, 0]):
        command_inputs.build_command(module, [torch.ones(3, 32, 32)], tmp_path, None, None, [])
    file, *others = tmp_path.glob("cache/code-*/*.pickle")
    assert len(others) == 3 and len(list(file.parent.glob(f"*{VERSION_SUFFIX}"))) == 4
    assert not list(tmp_path.glob("inputs/*.pickle"))
    file.with_name(file.name + VERSION_SUFFIX).write_text("3.9")
    with pytest.raises(UsageError, match=r"saved by Python 3\.9"):
        PickledNetwork(name=str(file)).load(plugins=["torch"])


@pytest.mark.slow
@pytest.mark.usefixtures("forked_processes")
def test_a_training_loader_is_searched_for_copies(tmp_path, photographs):
    for number, content in enumerate(list(photographs.values())[:4]):
        (directory := tmp_path / "photos" / ("cat", "dog")[number % 2]).mkdir(
            parents=True, exist_ok=True
        )
        Image.open(io.BytesIO(content)).resize((160, 160)).save(directory / f"{number}.png")
    dataset = ImageFolder(tmp_path / "photos", RESIZE)
    train = DataLoader(Subset(dataset, [2, 3]), shuffle=True)
    settings = ["players.grid=2", "evidence.enabled=false", "findings.concepts=0"]
    settings += ["findings.image_text_model=null", "cluster.actors=1", "tracking=disabled"]
    out = tmp_path / "run"
    audits.audit(
        pets.network(), Subset(dataset, [0, 1, 2]), train=train, out=out, settings=settings
    )
    assert json.loads((out / "report/verdict.json").read_text())["leaks"]["images"] == 1
