"""Files of Ultralytics, fastai and Keras load, or are named together with the next steps."""

import ast
import json
import zipfile
from types import SimpleNamespace

import cv2
import numpy as np
import onnx
import pytest
import torch
import torchvision
from PIL import Image
from torchvision import transforms

from pixel_quorum.api.presets import build_model_component
from pixel_quorum.errors import UsageError
from pixel_quorum.models import ImagePreprocessor
from pixel_quorum.models.own_network import OwnNetwork
from pixel_quorum.models.own_preprocessing import DEFAULT_PREPROCESSING
from pixel_quorum.models.preprocessing import NO_ANTIALIAS, build_resize_config
from pixel_quorum.models.recorded_options import RecordedOptions
from pixel_quorum.models.torchvision import TorchvisionModel
from pixel_quorum.models.weight_files.weights import read_checkpoint
from tests.models.test_onnx_file import write_linear_model
from tests.support import pets

PIXELS_HWC = np.random.default_rng(0).integers(0, 256, (50, 70, 3), np.uint8)
METADATA = {"author": "Ultralytics", "imgsz": [12, 12], "names": dict(enumerate("edcba"))}


def export_onnx(folder, metadata) -> str:
    path = write_linear_model(folder / "best.onnx", ("batch", 3, "height", "width"))
    model = onnx.load(path)
    onnx.helper.set_model_props(model, {key: str(value) for key, value in metadata.items()})
    onnx.save(model, path)
    return path


def export_program(folder, metadata) -> str:
    network = torch.nn.Sequential(torch.nn.Flatten(), torch.nn.Linear(3 * 12 * 12, 5))
    path = str(folder / "best.pt2")
    program = torch.export.export(network, (torch.zeros(2, 3, 12, 12),))
    torch.export.save(program, path, extra_files={"config.txt": json.dumps(metadata)})
    return path


@pytest.mark.parametrize("export", [export_onnx, export_program])
def test_an_export_of_ultralytics_gives_its_classes_and_preprocessing(export, tmp_path):
    model = build_model_component(export(tmp_path, METADATA)).load(plugins=["torch"])
    steps = [transforms.Resize(12), transforms.CenterCrop(12), transforms.ToTensor()]
    image = Image.fromarray(PIXELS_HWC)
    assert torch.equal(model.transform(image), transforms.Compose(steps)(image))
    assert list(model.class_names) == list("edcba")
    detector = build_model_component(export(tmp_path, METADATA | {"task": "detect"}))
    with pytest.raises(UsageError, match="task detect"):
        detector.load(plugins=["torch"])


def test_weights_load_beside_an_object_with_an_attribute_called_items(tmp_path):
    state, file = pets.network(grass=3).state_dict(), tmp_path / "stage.pth"
    torch.save({"model": state, "opt": {"hypers": SimpleNamespace(items=[{"lr": 1}])}}, file)
    loaded = OwnNetwork(name="tests.support.pets.network", weights=str(file)).load_network(
        ["tests"]
    )
    torch.testing.assert_close(loaded.state_dict(), state)


@pytest.mark.parametrize(
    ("name", "trainer"),
    [
        ("best.pt", "Ultralytics"),
        ("export.pkl", "fastai"),
        ("a.h5", "Keras"),
        ("it's.keras", "Keras"),
    ],
)
def test_a_file_of_another_trainer_gets_valid_lines_to_run(name, trainer, tmp_path):
    members = {
        "best.pt": ("best/data.pkl", "cultralytics.nn.tasks\nClassificationModel\n."),
        "export.pkl": ("export/data.pkl", "cfastai.learner\nLearner\n."),
        "it's.keras": ("model.weights.h5", ""),
    }
    (tmp_path / "a.h5").write_bytes(b"\x89HDF\r\n\x1a\n")
    for file, member in members.items():
        with zipfile.ZipFile(tmp_path / file, "w") as archive:
            archive.writestr(*member)
    for read in (build_model_component, read_checkpoint):
        with pytest.raises(UsageError, match=f"of {trainer}") as refusal:
            read(str(tmp_path / name))
        lines = [line[4:] for line in str(refusal.value).splitlines() if line.startswith("    ")]
        code = "\n".join(line for line in lines if not line.startswith("pixel-quorum"))
        assert name in ast.dump(ast.parse(code))


def test_resizing_without_antialiasing_equals_that_of_opencv():
    preprocess = ImagePreprocessor(build_resize_config((3, 12, 16), interpolation=NO_ANTIALIAS))
    expected_HWC = cv2.resize(PIXELS_HWC.astype(np.float32), (16, 12))
    for image in (Image.fromarray(PIXELS_HWC), PIXELS_HWC / 255):
        assert np.allclose(255 * preprocess(image).permute(1, 2, 0), expected_HWC, atol=0.51)


@pytest.mark.parametrize(
    ("crop_mode", "input_hw", "columns"),
    [
        ("center", (10, 10), slice(2, 12)),
        ("center", (10, 12), slice(1, 13)),
        ("border", (14, 14), slice(0, 14)),
    ],
)
def test_resizing_without_antialiasing_works_with_every_crop(crop_mode, input_hw, columns):
    """The check against the labels tries the other crops with the configured interpolation."""
    config = build_resize_config((3, *input_hw), interpolation=NO_ANTIALIAS)
    input_CHW = ImagePreprocessor(config | {"crop_mode": crop_mode})(Image.fromarray(PIXELS_HWC))
    expected_HWC = cv2.resize(PIXELS_HWC.astype(np.float32), (14, 10))[:, columns]
    padding = (input_hw[0] - len(expected_HWC)) // 2
    expected_HWC = np.pad(expected_HWC, [(padding, padding), (0, 0), (0, 0)])
    np.testing.assert_allclose(255 * input_CHW.permute(1, 2, 0), expected_HWC, atol=1.01)


def test_a_grey_checkpoint_is_refused_for_its_channel_alone(tmp_path):
    network = torchvision.models.shufflenet_v2_x0_5(num_classes=2)
    network.conv1[0] = torch.nn.Conv2d(1, 24, 3, bias=False)
    torch.save(network.state_dict(), file := tmp_path / "grey.pth")
    with pytest.raises(UsageError, match=r"1 channels.*model=module") as refusal:
        TorchvisionModel(name="shufflenet_v2_x0_5", weights=str(file)).load()
    assert "num_classes" not in str(refusal.value)


def test_a_flag_for_the_normalisation_and_a_size_beside_a_crop_are_applied():
    options = {"imagenet_default_mean_and_std": False, "image_size": 256, "crop_size": 192}
    config = RecordedOptions([options]).update_preprocessing(DEFAULT_PREPROCESSING)
    assert config["mean"] == config["std"] == (0.5,) * 3
    assert (config["input_size"], config["crop_pct"]) == ((3, 192, 192), 0.75)
