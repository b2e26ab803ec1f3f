"""Test that each library loads repaired weights in its usual way, and the fit on a known answer."""

from pathlib import Path

import pytest
import timm
import torch
import torchvision
import transformers

from pipeline.models import Model
from pipeline.models.timm import TimmModel
from pipeline.models.torchvision import TorchvisionModel
from pipeline.models.transformers import TransformersModel
from pipeline.repair.features import PairFeatures, RoleFeatures
from pipeline.repair.fit import Layer, LayerFit
from pipeline.repair.options import RepairTolerance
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


@pytest.mark.parametrize("has_bias", [True, False])
def test_a_cue_in_its_own_direction_is_removed_for_all_classes_at_no_cost(has_bias):
    def draw(n: int) -> RoleFeatures:
        views_NVD = torch.randn(n, 4, 8).double() * torch.tensor([1.0] * 7 + [0.0])
        clean_ND = views_NVD[:, 0]
        return RoleFeatures(
            views_NVD=views_NVD,
            class_N=original.compute_logits(clean_ND).argmax(1),
            has_label_N=torch.ones(n, dtype=torch.bool),
            has_cue_N=torch.zeros(n, dtype=torch.bool),
            is_sampled_N=torch.ones(n, dtype=torch.bool),
            pairs={("mark", "cue"): PairFeatures(clean_ND + cue_D, clean_ND, torch.arange(n))},
        )

    cue_D = 3 * torch.eye(8)[7].double()
    weight_KD = torch.randn(5, 8).double()
    weight_KD[:, 7] = torch.tensor([4, 2, -2, 1, 0])
    original = Layer(weight_KD, torch.randn(5).double() if has_bias else None)
    fit = LayerFit(Model(module=torch.nn.Identity(), preprocessing={}), original, {"mark": 0})
    layer, _ = fit.fit_and_choose(draw(100), draw(50), RepairTolerance())
    unseen_ND = draw(200).views_NVD[:, 0]
    expected_NK = original.compute_logits(unseen_ND).softmax(1)
    for features_ND in (unseen_ND, unseen_ND + cue_D):
        assert (layer.compute_logits(features_ND).softmax(1) - expected_NK).abs().max() < 0.02
