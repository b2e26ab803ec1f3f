"""Test that each library loads repaired weights in its usual way."""

from pathlib import Path

import pytest
import timm
import torch
import torchvision
import transformers

from pipeline.models.timm import TimmModel
from pipeline.models.torchvision import TorchvisionModel
from pipeline.models.transformers import TransformersModel
from pipeline.repair.layer import Layer
from pipeline.repair.weights import RefittableNetwork
from pipeline.storage import Storage

pytestmark = pytest.mark.usefixtures("one_thread")
SMALL = {"input_size": (3, 32, 32)}


def save_changed(loader, directory: Path) -> tuple[str, torch.Tensor, torch.Tensor]:
    """Save a random last layer. Return the file, some images and the logits that they must get."""
    model = loader.load()
    network = RefittableNetwork.load(loader, model, ())
    layer = Layer(
        *(torch.randn_like(tensor) for tensor in network.read_layer() if tensor is not None)
    )
    x_BCHW = torch.randn(2, 3, 32, 32)
    with torch.no_grad():
        expected_BK = layer.compute_logits(model.encode(x_BCHW).double()).float()
    setting, file = network.save(layer, Storage(str(directory)), ())
    assert setting == "weights"
    return file, x_BCHW, expected_BK


@pytest.mark.thorough
def test_timm_loads_the_weights_and_they_keep_their_classes(tmp_path):
    loader = TimmModel(name="test_resnet", weights="random", preprocessing=SMALL)
    file, x_BCHW, expected_BK = save_changed(loader, tmp_path)
    network = timm.create_model("test_resnet", checkpoint_path=file).eval()
    torch.testing.assert_close(network(x_BCHW), expected_BK, atol=1e-3, rtol=1e-3)
    assert TimmModel(name="test_resnet", weights=file).load().has_imagenet_classes


@pytest.mark.thorough
def test_torchvision_loads_the_weights(tmp_path):
    name = "shufflenet_v2_x0_5"
    loader = TorchvisionModel(
        name=name, weights="random", preprocessing=SMALL, kwargs={"num_classes": 3}
    )
    file, x_BCHW, expected_BK = save_changed(loader, tmp_path)
    network = torchvision.models.get_model(name, num_classes=3).eval()
    network.load_state_dict(torch.load(file))
    torch.testing.assert_close(network(x_BCHW), expected_BK, atol=1e-3, rtol=1e-3)


@pytest.mark.thorough
def test_transformers_loads_the_directory(tmp_path):
    sizes = {"hidden_size": 16, "num_hidden_layers": 1, "num_attention_heads": 2, "patch_size": 8}
    config = transformers.ViTConfig(**sizes, intermediate_size=16, image_size=32)
    config.id2label = {0: "cat", 1: "dog"}
    transformers.ViTForImageClassification(config).save_pretrained(tmp_path / "original")
    transformers.ViTImageProcessor(size={"height": 32, "width": 32}).save_pretrained(
        tmp_path / "original"
    )
    loader = TransformersModel(name=str(tmp_path / "original"))
    _, x_BCHW, expected_BK = save_changed(loader, tmp_path / "new")
    network = transformers.AutoModelForImageClassification.from_pretrained(tmp_path / "new")
    torch.testing.assert_close(network(x_BCHW).logits, expected_BK, atol=1e-3, rtol=1e-3)
    assert network.config.id2label[1] == "dog"
    assert transformers.AutoImageProcessor.from_pretrained(tmp_path / "new").size["height"] == 32
