"""A checkpoint's head decides the number of classes, and never their names."""

import json
import re
from typing import Any

import pytest
import timm
import torch
import torchvision
from PIL import Image
from safetensors.torch import save_file
from torch import nn

from pixel_quorum.api import explain
from pixel_quorum.data.unpacked import Images
from pixel_quorum.errors import UsageError
from pixel_quorum.models.own_network import OwnNetwork
from pixel_quorum.models.timm import TimmModel
from pixel_quorum.models.torchvision import TorchvisionModel
from pixel_quorum.models.transformers import TransformersModel
from pixel_quorum.runtime.config.shorthands import resolve_shorthand
from pixel_quorum.studies.base.work import match_classes
from tests.support import small_transformers

pytestmark = pytest.mark.usefixtures("one_thread")

TRANSFORM = timm.data.create_transform(160)
QUICK = {"method": "random_0", "grid": 2}
IMAGE = Image.effect_noise((40, 40), 30).convert("RGB")


def build_small_network(num_classes=10) -> Any:
    return timm.create_model("test_resnet", num_classes=num_classes).eval()


def assert_same_logits(model, network, side=64):
    x_BCHW = torch.randn(2, 3, side, side)
    with torch.inference_mode():
        output = network.eval()(x_BCHW)
        expected_BK = getattr(output, "logits", output)
        torch.testing.assert_close(model.module(x_BCHW), expected_BK, rtol=1e-4, atol=1e-4)


@pytest.fixture
def save(tmp_path):
    """Save a network as Lightning does after torch.compile, and return the path."""

    def save_network(network, name="last.ckpt", **entries):
        state = {f"model._orig_mod.{key}": value for key, value in network.state_dict().items()}
        torch.save(entries | {"state_dict": state}, tmp_path / name)
        return str(tmp_path / name)

    return save_network


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("name", "kwargs", "side"),
    [
        ("test_resnet", {}, 64),
        ("deit_tiny_distilled_patch16_224", {"depth": 1, "img_size": 32}, 32),
        ("vit_small_patch14_dinov2", {"depth": 1, "img_size": 28}, 28),
    ],
    ids=["one head", "two heads", "no head by default"],
)
def test_timm_takes_the_number_of_classes_from_the_head(name, kwargs, side, save):
    network = timm.create_model(name, num_classes=3, **kwargs)
    assert_same_logits(
        TimmModel(name=name, weights=save(network), kwargs=kwargs).load(), network, side
    )


@pytest.mark.thorough
def test_the_other_loaders_take_the_number_of_classes_from_the_head(save, tmp_path):
    network = torchvision.models.squeezenet1_1(num_classes=3)
    assert_same_logits(
        TorchvisionModel(name="squeezenet1_1", weights=save(network)).load(), network
    )

    network = build_small_network(3)
    own = OwnNetwork(name=f"{__name__}.build_small_network", weights=save(network))
    assert_same_logits(own.load(plugins=["tests"]), network)

    network = small_transformers.build_classifier("ViT")
    network.config.id2label = {i: f"old {i}" for i in range(network.config.num_labels)}
    network.config.save_pretrained(tmp_path)
    network.classifier = nn.Linear(32, 11)
    normalisation = {"mean": [0.5] * 3, "std": [0.5] * 3}
    component = TransformersModel(
        name=str(tmp_path), weights=save(network), preprocessing=normalisation
    )
    model = component.load()
    assert_same_logits(model, network)
    assert not model.class_names


def test_a_number_of_classes_that_the_user_set_is_not_overridden(save):
    component = TimmModel(
        name="test_resnet", weights=save(build_small_network(3)), kwargs={"num_classes": 4}
    )
    with pytest.raises(UsageError, match=r"has 3 classes, but the model has 4\. .*change it to 3"):
        component.load()


@pytest.mark.thorough
def test_the_advice_for_a_single_logit_works_from_python(save):
    network = build_small_network(1)
    path = save(network, "test_resnet_v2.pth")
    with pytest.raises(UsageError, match=r"^model: .*one output.*model\.output=sigmoid"):
        explain(path, IMAGE, **QUICK)
    x_CHW = torch.randn(3, 160, 160)
    result = explain(path, x_CHW, target=1, output="sigmoid", **QUICK)
    assert result.curve.probability[-1] == pytest.approx(
        network(x_CHW[None]).sigmoid().item(), 1e-4
    )


@pytest.mark.thorough
def test_the_advice_for_a_sequential_head_works(save):
    network = build_small_network()
    network.fc = nn.Sequential(nn.Dropout(), nn.Linear(network.num_features, 2))
    with pytest.raises(UsageError, match=r"model\.match=order"):
        TimmModel(name="test_resnet", weights=save(network)).load()
    assert_same_logits(
        TimmModel(name="test_resnet", weights=save(network), match="order").load(), network
    )

    network.fc = nn.Sequential(nn.Linear(network.num_features, 8), nn.ReLU(), nn.Linear(8, 2))
    for match in ("name", "order"):
        with pytest.raises(UsageError, match="model=module") as caught:
            TimmModel(name="test_resnet", weights=save(network), match=match).load()
        assert "match=order" not in str(caught.value)


@pytest.mark.thorough
def test_a_checkpoint_of_torchvision_is_pointed_to_torchvision(save):
    path = save(torchvision.models.efficientnet_b0(num_classes=2))
    with pytest.raises(UsageError, match=r"model=torchvision model\.name=efficientnet_b0"):
        TimmModel(name="efficientnet_b0", weights=path).load()


@pytest.mark.parametrize("is_zip", [True, False])
def test_a_checkpoint_that_records_its_architecture_needs_no_name(is_zip, tmp_path):
    path = str(tmp_path / "model_best.pth.tar")
    for entries, library in (({}, "timm"), ({"best_acc1": 0.7}, "torchvision")):
        content = {"epoch": 3, "arch": "resnet18", "state_dict": {"w": torch.ones(2)}} | entries
        torch.save(content, path, _use_new_zipfile_serialization=is_zip)
        assert resolve_shorthand("model", path) == (library, {"name": "resnet18", "weights": path})
    torch.save({"w": torch.ones(2)}, path)
    with pytest.raises(UsageError, match=re.escape(f"model=resnet50 model.weights={path}")):
        resolve_shorthand("model", path)


def test_data_parallel_around_a_part_of_the_network_is_removed(save):
    network = build_small_network(3)
    network.layer1 = nn.DataParallel(network.layer1)
    path = save(network)
    network.layer1 = network.layer1.module
    assert_same_logits(TimmModel(name="test_resnet", weights=path).load(), network)


@pytest.mark.thorough
@pytest.mark.parametrize("names", [["fox", "cat", "dog"], {"2": "dog", "1": "cat", "0": "fox"}])
def test_label_names_of_timm_name_the_classes(names, tmp_path):
    network = build_small_network(3)
    save_file(network.state_dict(), tmp_path / "model.safetensors")
    config = {"architecture": "test_resnet", "num_classes": 3, "label_names": names}
    (tmp_path / "config.json").write_text(json.dumps(config | {"pretrained_cfg": {}}))
    module: Any = timm.create_model(f"local-dir:{tmp_path}", pretrained=True)
    for model, transform in ((tmp_path, None), (module, TRANSFORM)):
        result = explain(model, IMAGE, target="cat", transform=transform, **QUICK)
        assert result.target == [1] and list(result.class_names) == ["fox", "cat", "dog"]
    module.fc = nn.Linear(module.num_features, 2)
    assert not explain(module, IMAGE, transform=TRANSFORM, **QUICK).class_names


@pytest.mark.thorough
def test_a_thousand_outputs_do_not_make_a_checkpoint_an_imagenet_classifier(save, tmp_path):
    network = build_small_network(1000)
    for name in ("ant", "bee"):
        (tmp_path / "photos" / name).mkdir(parents=True)
        IMAGE.save(tmp_path / "photos" / name / "a.png")
    data = Images(name="photos", path=str(tmp_path / "photos"))
    tuned = TimmModel(name="test_resnet", weights=save(network, "test_resnet.r160_in1k-tuned.pth"))
    assert match_classes(data, tuned.load()).model_indices is None
    for model in (tuned, network):
        assert not explain(model, IMAGE, transform=TRANSFORM, **QUICK).class_names

    release = TimmModel(name="test_resnet", weights=save(network, "test_resnet.r160_in1k.pth"))
    assert match_classes(data, release.load()).model_indices == {0: (310,), 1: (309,)}


@pytest.mark.slow
@pytest.mark.usefixtures("resnet18")
def test_a_module_has_imagenet_names_as_long_as_it_has_the_released_head():
    module: Any = timm.create_model("resnet18", pretrained=True)
    assert explain(module, IMAGE, target="tiger cat", **QUICK).target == [282]
    module.fc.weight.data[0] += 0.01
    assert not explain(module, IMAGE, transform=TRANSFORM, **QUICK).class_names
