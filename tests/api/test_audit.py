"""`pixel_quorum.audit` gives the command's verdict for modules and data set objects."""

import json
from pathlib import Path
from types import SimpleNamespace

import pytest
import torch
from PIL import Image
from torch.utils.data import Subset, TensorDataset
from torchvision import transforms
from torchvision.datasets import ImageFolder

import pixel_quorum
from pixel_quorum.api.data_configs import infer_data_config
from pixel_quorum.api.dataset_objects import store_dataset
from pixel_quorum.audits.evidence.rows import AUDIT
from pixel_quorum.core.storage import RunDir
from pixel_quorum.data.decoding.images import read_sample_image
from pixel_quorum.data.unpacked import Images
from pixel_quorum.errors import UsageError
from pixel_quorum.models import ImagePreprocessor
from pixel_quorum.models.pickled_network import PickledNetwork, copy_module, save_module
from tests.support import pets
from tests.support.processes import run_job

NORMALISE = [transforms.ToTensor(), transforms.Normalize([0.5] * 3, [0.5] * 3)]
TRANSFORM = transforms.Compose([transforms.Resize((32, 32)), *NORMALISE])
PADDING = transforms.Compose([transforms.Resize((24, 24)), transforms.Pad(4), *NORMALISE])


@pytest.fixture(scope="module")
def folder(tmp_path_factory) -> Path:
    """Return a folder of 12 cats on grass, and 16 dogs of which 4 are on grass."""
    folder = tmp_path_factory.mktemp("api") / "pets"
    dogs = [{"name": "dog", "grass": number < 4} for number in range(16)]
    pets.save_pets(folder, [{"name": "cat", "grass": True}] * 12 + dogs)
    return folder


@pytest.mark.parametrize(
    "steps",
    [
        [transforms.Resize(256), transforms.CenterCrop(224)],
        [transforms.Resize((40, 40), transforms.InterpolationMode.BICUBIC)],
        [transforms.Resize(37), transforms.CenterCrop(32)],
    ],
)
def test_a_usual_transform_becomes_a_config_that_gives_the_same_tensor(steps, folder):
    transform = transforms.Compose([*steps, *NORMALISE])
    image = Image.open(folder / "cat/000.png").resize((333, 251))
    assert torch.allclose(ImagePreprocessor(infer_data_config(transform))(image), transform(image))


def test_an_unusual_transform_gets_no_config():
    assert infer_data_config(PADDING) is None


class Rows(list):
    """Dictionaries with the `features` of a Hugging Face data set."""

    features = {"label": SimpleNamespace(names=["cat", "dog"])}


DATASETS = {
    "image folder": lambda folder: (ImageFolder(folder, TRANSFORM), None),
    "unusual transform": lambda folder: (ImageFolder(folder, PADDING), None),
    "subset": lambda folder: (Subset(ImageFolder(folder, TRANSFORM), range(8, 20)), None),
    "float tensors": lambda _: (TensorDataset(torch.rand(5, 3, 8, 8), torch.arange(5) % 2), None),
    "dictionaries": lambda folder: (
        Rows({"image": image, "label": label} for image, label in ImageFolder(folder)),
        PADDING,
    ),
}


@pytest.mark.parametrize("kind", DATASETS)
def test_a_stored_data_set_gives_the_inputs_and_labels_of_the_object(kind, folder, tmp_path):
    dataset, transform = DATASETS[kind](folder)
    stored = store_dataset(dataset, transform, tmp_path)
    root = folder if stored.image_root else tmp_path
    data = Images(path=stored.paths[0], name="images", image_root=str(root))
    samples = [data.read(ref) for ref in data.index()]
    for sample, item in zip(samples, dataset, strict=True):
        image, label = item.values() if isinstance(item, dict) else item
        read = ImagePreprocessor(stored.data_config)(read_sample_image(sample, 3))
        assert torch.allclose(read, transform(image) if transform else image, atol=1e-5)
        assert sample.label == label
    assert stored.class_names == ([] if kind == "float tensors" else ["cat", "dog"])


def test_further_values_of_an_item_become_columns(folder, tmp_path):
    rows = [{"image": image, "label": label, "site": "a"} for image, label in ImageFolder(folder)]
    data = Images(path=store_dataset(rows, None, tmp_path).paths[0], name="images")
    record = json.loads(data.read(next(data.index()), ["json"]).members["json"])
    assert record["attributes"] == {"site": "a"}


def test_a_data_set_for_training_is_refused(folder, tmp_path):
    augmenting = transforms.Compose([transforms.RandomCrop(24), *NORMALISE])
    for dataset in (
        ImageFolder(folder, augmenting),
        Subset(ImageFolder(folder, augmenting), [0, 1]),
    ):
        with pytest.raises(UsageError, match="deterministic"):
            store_dataset(dataset, None, tmp_path)


def test_a_module_without_a_transform_is_refused(folder, tmp_path):
    with pytest.raises(UsageError, match="transform="):
        pixel_quorum.audit(pets.network(), folder, out=tmp_path)


def test_a_saved_module_opens_only_with_permission(tmp_path):
    file = save_module(copy_module(pets.network()), tmp_path, ["cat", "dog"], "", "code")
    loader = PickledNetwork(name=str(file), preprocessing={"input_size": (3, 32, 32)})
    with pytest.raises(UsageError, match=r"plugins=\[torch\]"):
        loader.load()
    assert loader.load(plugins=["torch"]).class_names == ["cat", "dog"]


def test_copying_a_module_leaves_the_methods_of_its_class_alone():
    class Local(torch.nn.Module):
        def forward(self, x):
            return x

    forward = Local.forward
    assert type(copy_module(Local())) is Local and Local.forward is forward


@pytest.mark.slow
@pytest.mark.usefixtures("forked_processes")
def test_a_local_module_gets_the_rows_of_the_command_and_resumes(folder, tmp_path, capsys):
    class Wrapper(torch.nn.Module):
        def __init__(self):
            super().__init__()
            self.layers = pets.network(grass=20)

        def forward(self, x):
            return self.layers(x)

    module = Wrapper().train()
    settings = ["players.grid=2", "findings.concepts=0", "findings.groups=1", "cluster.actors=1"]
    arguments = {"out": tmp_path / "python", "transform": TRANSFORM, "settings": settings}
    result = pixel_quorum.audit(module, folder, **arguments)
    assert result.accuracy == 24 / 28 and "context-0" in [entry.id for entry in result.findings]
    assert result.failure_groups == [] and str(result).startswith("Verdict on Wrapper@")
    assert "<img" in result._repr_html_() and Path(result.report).is_file()
    assert module.training and all(weight.requires_grad for weight in module.parameters())

    out = tmp_path / "command"
    run_job("audit", str(folder), *pets.SETTINGS, "model.kwargs.grass=20", *settings, f"out={out}")
    columns = ["key", "label", "prediction", "outcome", "evidence", "removal"]
    python_rows, command_rows = (
        RunDir(str(path), AUDIT).read(columns).select(columns).sort_by("key")
        for path in (tmp_path / "python", out)
    )
    assert python_rows.equals(command_rows)

    capsys.readouterr()
    assert str(pixel_quorum.audit(module, folder, **arguments)) == str(result)
    assert "; computing" not in capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.usefixtures("forked_processes")
def test_a_mistake_in_the_settings_is_raised_with_the_message_of_the_command(folder, tmp_path):
    with pytest.raises(UsageError, match=r"^evidence\.shore"):
        pixel_quorum.audit("resnet18", folder, out=tmp_path, settings=["evidence.shore=1"])
