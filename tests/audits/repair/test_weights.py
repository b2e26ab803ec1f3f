"""Test that each library loads repaired weights in its usual way."""

from pathlib import Path

import pytest
import timm
import torch
import torchvision
import transformers
from timm.models._hub import save_for_hf

from pixel_quorum.audits.repair.layer import Layer
from pixel_quorum.audits.repair.weights import RefittableNetwork, SavedWeights
from pixel_quorum.core.storage import Storage
from pixel_quorum.models.timm import TimmModel
from pixel_quorum.models.torchvision import TorchvisionModel
from pixel_quorum.models.transformers import TransformersModel

pytestmark = pytest.mark.usefixtures("one_thread")
SMALL = {"input_size": (3, 32, 32)}


def run_loading_code(saved: SavedWeights) -> torch.nn.Module:
    exec(saved.loading_code, variables := {})
    return variables["network"]


def save_random_layer(loader, directory: Path) -> tuple[SavedWeights, torch.Tensor, torch.Tensor]:
    """Save a random last layer. Return it, some images and the logits that they must get."""
    model = loader.load(plugins=["tests"])
    network = RefittableNetwork.load(loader, model, ["tests"])
    layer = Layer(
        *(torch.randn_like(tensor) for tensor in network.read_layer() if tensor is not None)
    )
    x_BCHW = torch.randn(2, 3, 32, 32)
    with torch.no_grad():
        expected_BK = layer.compute_logits(model.encode(x_BCHW).double()).float()
    return network.save(layer, Storage(str(directory)), ["tests"]), x_BCHW, expected_BK


def save_changed(
    loader, directory: Path, tolerance: float = 1e-3
) -> tuple[str, torch.Tensor, torch.Tensor]:
    """Check the loading line of `save_random_layer`, and return the file, images and logits."""
    saved, x_BCHW, expected_BK = save_random_layer(loader, directory)
    assert saved.setting == "weights"
    output = run_loading_code(saved).float()(x_BCHW)
    logits_BK = getattr(output, "logits", output)
    torch.testing.assert_close(logits_BK, expected_BK, atol=tolerance, rtol=1e-3)
    return saved.weights, x_BCHW, expected_BK


@pytest.mark.slow
def test_timm_loads_the_weights_and_they_keep_their_classes(tmp_path):
    loader = TimmModel(name="test_resnet", weights="random", preprocessing=SMALL)
    file, x_BCHW, expected_BK = save_changed(loader, tmp_path)
    network = timm.create_model("test_resnet", checkpoint_path=file).eval()
    torch.testing.assert_close(network(x_BCHW), expected_BK, atol=1e-3, rtol=1e-3)
    assert TimmModel(name="test_resnet", weights=file).load().has_imagenet_classes


@pytest.mark.slow
def test_torchvision_loads_the_weights(tmp_path):
    name = "shufflenet_v2_x0_5"
    loader = TorchvisionModel(
        name=name, weights="random", preprocessing=SMALL, kwargs={"num_classes": 3}
    )
    file, x_BCHW, expected_BK = save_changed(loader, tmp_path)
    network = torchvision.models.get_model(name, num_classes=3).eval()
    network.load_state_dict(torch.load(file))
    torch.testing.assert_close(network(x_BCHW), expected_BK, atol=1e-3, rtol=1e-3)


@pytest.mark.slow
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


@pytest.mark.slow
@pytest.mark.parametrize("form", ["shards", "pickled", "checkpoint"])
def test_the_files_of_a_transformers_model_keep_their_form(form, tmp_path):
    sizes = {"hidden_size": 16, "num_hidden_layers": 1, "num_attention_heads": 2, "patch_size": 8}
    config = transformers.ViTConfig(**sizes, intermediate_size=16, image_size=32)
    network, folder = transformers.ViTForImageClassification(config).half(), tmp_path / "original"
    if form == "shards":
        network.save_pretrained(folder, max_shard_size="5KB")
    else:
        config.save_pretrained(folder)
        torch.save(network.state_dict(), folder / "pytorch_model.bin")
    weights = {"shards": "hub", "pickled": "pickled"}.get(form, f"{folder}/pytorch_model.bin")
    normalisation = {"mean": [0.5] * 3, "std": [0.5] * 3}
    loader = TransformersModel(name=str(folder), weights=weights, preprocessing=normalisation)
    save_changed(loader, tmp_path / "new", tolerance=0.02)
    old_sizes, new_sizes = (
        {
            file.name: file.stat().st_size
            for file in path.glob("[!.]*")
            if file.name != "config.json"
        }
        for path in (folder, tmp_path / "new")
    )
    assert new_sizes == old_sizes


@pytest.mark.slow
def test_a_saved_folder_of_timm_stays_a_folder(tmp_path):
    kwargs = {"img_size": 32, "depth": 1}
    network = timm.create_model("test_vit", num_classes=3, **kwargs)
    save_for_hf(network, tmp_path / "original", model_args=kwargs, safe_serialization=True)
    loader = TimmModel(name=f"local-dir:{tmp_path}/original")
    _, x_BCHW, expected_BK = save_changed(loader, tmp_path / "new")
    network = timm.create_model(f"local-dir:{tmp_path}/new", pretrained=True).eval()
    torch.testing.assert_close(network(x_BCHW), expected_BK, atol=1e-3, rtol=1e-3)


@pytest.mark.slow
def test_a_fine_tuned_file_keeps_the_release_that_its_name_gives(tmp_path):
    original = tmp_path / "my-test_resnet.r160_in1k.pth"
    torch.save(timm.create_model("test_resnet", num_classes=3).state_dict(), original)
    loader = TimmModel(name="test_resnet", weights=str(original), preprocessing=SMALL)
    assert save_changed(loader, tmp_path / "new")[0].endswith("weights-test_resnet.r160_in1k.pth")
