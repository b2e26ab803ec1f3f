"""Checkpoints of common training frameworks load correctly, or fail with a one-line error."""

import argparse
import collections
import pathlib
import types

import numpy as np
import pytest
import timm
import torch
import torchvision
from torch import nn

from pixel_quorum.errors import UsageError
from pixel_quorum.models.dual_encoder import DualEncoder
from pixel_quorum.models.timm import TimmModel
from pixel_quorum.models.torchvision import TorchvisionModel
from pixel_quorum.models.weight_files.weights import load_weights

pytestmark = pytest.mark.usefixtures("one_thread")

CLASSES = {"num_classes": 5}


@pytest.fixture(scope="module")
def net() -> nn.Module:
    torch.manual_seed(0)
    return timm.create_model("test_resnet", **CLASSES).eval()


def prefix_state_dict(prefix: str, module: nn.Module) -> dict:
    return {f"{prefix}{name}": tensor for name, tensor in module.state_dict().items()}


class Settings(dict):
    """A mapping with attributes, like those that configuration packages pickle."""

    def __init__(self, **options):
        super().__init__(options)
        self.frozen = True


def build_training_state(net: nn.Module) -> dict:
    """Build the entries that trainers save beside the weights."""
    return {
        "args": argparse.Namespace(lr=0.1, data=pathlib.Path("/data")),
        "best": np.float64(0.9),
        "history": collections.defaultdict(list, {"loss": [1.0]}),
        "optimizer": torch.optim.SGD(net.parameters(), momentum=0.9).state_dict()
        | {"state": {0: {"momentum_buffer": torch.ones(3)}}},
        "step": torch.tensor(3),
    }


CHECKPOINT_BUILDERS = {
    "plain": lambda net: net.state_dict(),
    "DataParallel": lambda net: {"state_dict": prefix_state_dict("module.", net), "epoch": 3},
    "compiled": lambda net: {"model": prefix_state_dict("_orig_mod.", net)},
    "both": lambda net: {"model_state_dict": prefix_state_dict("module._orig_mod.", net)},
    "compiled DataParallel": lambda net: prefix_state_dict("_orig_mod.module.", net),
    "an attribute": lambda net: {"state_dict": prefix_state_dict("classifier.backbone.", net)},
    "a part compiled": lambda net: {
        name.replace("layer1.", "layer1._orig_mod."): t for name, t in net.state_dict().items()
    },
    "a loss beside it": lambda net: {
        "state_dict": prefix_state_dict("model.", net) | {"criterion.weight": torch.ones(5)},
        "hyper_parameters": Settings(lr=1e-3),
    },
    "what trainers keep": lambda net: {"net": net.state_dict()} | build_training_state(net),
    "a loss as a setting": lambda net: {
        "state_dict": prefix_state_dict("net.", net),
        "hyper_parameters": {"criterion": nn.CrossEntropyLoss(weight=torch.ones(5))},
    },
    "moving average": lambda net: {"epoch": 1, "state_dict_ema": net.state_dict()},
    "averaged": lambda net: {"n_averaged": torch.tensor(2)} | prefix_state_dict("module.", net),
    "double precision": lambda net: {n: t.double() for n, t in net.state_dict().items()},
}


@pytest.mark.sampled(every=4)
@pytest.mark.thorough
@pytest.mark.parametrize(
    "build_content", [pytest.param(f, id=k) for k, f in CHECKPOINT_BUILDERS.items()]
)
@pytest.mark.parametrize("is_zip", [True, False], ids=["zip", "before 1.6"])
def test_weights_load_from_common_checkpoint_layouts(build_content, is_zip, net, tmp_path):
    if build_content is CHECKPOINT_BUILDERS["a loss as a setting"] and not is_zip:
        pytest.skip("the old format kept the source of modules with them, which is refused")
    file = tmp_path / "epoch=9-step=100.ckpt"
    torch.save(build_content(net), file, _use_new_zipfile_serialization=is_zip)
    model = TimmModel(name="test_resnet", weights=str(file), kwargs=CLASSES).load()
    x_BCHW = torch.randn(2, 3, 160, 160)
    with torch.inference_mode():
        torch.testing.assert_close(model.logits(x_BCHW), net(x_BCHW), rtol=1e-4, atol=1e-4)


@pytest.mark.thorough
def test_key_selects_one_of_several_networks(net, tmp_path, caplog):
    other = timm.create_model("test_resnet", **CLASSES).state_dict()
    torch.save({"model": net.state_dict(), "model_ema": other}, tmp_path / "run.pt")
    torch.save({"a": net.state_dict(), "b": other}, tmp_path / "pair.pt")
    both = prefix_state_dict("student.", net) | {f"teacher.{name}": t for name, t in other.items()}
    torch.save(both, tmp_path / "distilled.pt")

    def load_bias(file):
        spec = TimmModel(name="test_resnet", weights=f"{tmp_path}/{file}", kwargs=CLASSES)
        return spec.load().module.state_dict()["fc.bias"]

    own, averaged = net.state_dict()["fc.bias"], other["fc.bias"]
    assert torch.equal(load_bias("run.pt"), own) and "run.pt:model_ema" in caplog.text
    for file in ("run.pt:model_ema", "pair.pt:b", "distilled.pt:teacher"):
        assert torch.equal(load_bias(file), averaged)
    for file, message in (
        ("pair.pt", r"several state dicts: a, b\. Choose one, as in .*pair.pt:a"),
        ("distilled.pt", r"2 networks that fit .* Choose one, as in .*distilled.pt:student"),
        ("pair.pt:c", r"has no entry 'c'\. Use one of a, b"),
    ):
        with pytest.raises(UsageError, match=message):
            load_bias(file)


def test_mismatch_error_names_tensors_or_setting(net, tmp_path):
    file, vit = str(tmp_path / "w.pth"), {"depth": 1, "num_classes": 5}
    torch.save(torchvision.models.resnet18(num_classes=2).state_dict(), file)
    with pytest.raises(UsageError, match=r"2 classes, but the model has 5\. .*change it to 2"):
        TorchvisionModel(name="resnet18", weights=file, kwargs=CLASSES).load()
    wide = timm.create_model("vit_tiny_patch16_224", img_size=96, in_chans=1, **vit)
    torch.save(wide.state_dict(), file)
    with pytest.raises(UsageError, match=r"96 pixels wide.*img_size=96.*1 channels.*in_chans=1"):
        TimmModel(name="vit_tiny_patch16_224", weights=file, kwargs=vit).load()
    partial_state = net.state_dict() | {"extra.weight": torch.ones(3)}
    del partial_state["conv1.0.weight"], partial_state["fc.bias"]
    torch.save(partial_state, file)
    with pytest.raises(
        UsageError, match=r"missing conv1.0.weight, fc.bias\. .*unknown tensors extra.weight"
    ):
        TimmModel(name="test_resnet", weights=file, kwargs=CLASSES).load()


@pytest.mark.thorough
def test_pickled_module_is_refused_with_working_conversion_code(net, tmp_path):
    file, saved = str(tmp_path / "whole.pth"), tmp_path / "weights.pth"
    spec = {"name": "test_resnet", "kwargs": CLASSES}
    for content in (net, {"model": net, "epoch": 3}):
        torch.save(content, file)
        with pytest.raises(UsageError, match="a pickled module, which runs code") as caught:
            TimmModel(weights=file, **spec).load()
        lines = str(caught.value).split("`")[1]
        exec(lines.replace("'weights.pth'", repr(str(saved))), {"torch": torch})
        assert TimmModel(weights=str(saved), **spec).load()


def test_dual_encoder_loads_nested_checkpoint(net, tmp_path):
    torch.save({"p": torch.randn(3, 5)}, tmp_path / "p.pt")
    torch.save({"state_dict": prefix_state_dict("module.", net)}, tmp_path / "w.pth")
    options = {"prototypes": f"{tmp_path}/p.pt", "weights": f"{tmp_path}/w.pth"}
    model = DualEncoder(name="test_resnet", kwargs=CLASSES, **options).load()
    x_BCHW = torch.randn(1, 3, 160, 160)
    with torch.inference_mode():
        embedding_BD = (
            DualEncoder(name="test_resnet", kwargs=CLASSES, **options).embedder().logits(x_BCHW)
        )
        torch.testing.assert_close(embedding_BD, net(x_BCHW), rtol=1e-4, atol=1e-4)
        assert model.logits(x_BCHW).shape == (1, 3)


def test_checkpoint_loads_without_importing_its_classes(tmp_path, monkeypatch):
    package = types.ModuleType("made_up_package")
    package.Thing = type("Thing", (), {"__module__": "made_up_package"})
    monkeypatch.setitem(__import__("sys").modules, "made_up_package", package)
    net = timm.create_model("test_resnet", **CLASSES)
    torch.save({"state_dict": net.state_dict(), "thing": package.Thing()}, tmp_path / "w.pth")
    monkeypatch.delitem(__import__("sys").modules, "made_up_package")
    assert TimmModel(name="test_resnet", weights=f"{tmp_path}/w.pth", kwargs=CLASSES).load()


@pytest.mark.sampled(every=2)
@pytest.mark.thorough
@pytest.mark.parametrize("name", ["googlenet", "inception_v3"])
def test_inception_checkpoints_need_their_input_transform(name, tmp_path):
    """torchvision renormalises the input only if it builds the network with a release's weights."""
    network = torchvision.models.get_model(name, init_weights=False, aux_logits=False).eval()
    state, x_BCHW = network.state_dict(), torch.randn(1, 3, 96, 96)
    published = torchvision.models.get_model_weights(name).DEFAULT.url.rpartition("/")[2]
    torch.save(state, tmp_path / "w.pth")
    (tmp_path / published).symlink_to("w.pth")
    torch.save({"state_dict": state, "args": {"transform_input": False}}, tmp_path / "args.pth")
    with pytest.raises(UsageError, match=r"transform_input=true.*transform_input=false"):
        TorchvisionModel(name=name, weights=f"{tmp_path}/w.pth").load()
    cases = [
        ("w.pth", {"transform_input": True}, True),
        (published, {}, True),
        ("args.pth", {}, False),
    ]
    if name == "inception_v3":
        (tmp_path / "inception_v3.tf_in1k.pth").symlink_to("w.pth")
        cases.append(("inception_v3.tf_in1k.pth", {}, False))
    for file, kwargs, transforms_input in cases:
        network.transform_input = transforms_input
        loader = TorchvisionModel(name=name, weights=f"{tmp_path}/{file}", kwargs=kwargs)
        loaded = loader.load_network().eval()
        assert loaded.transform_input == transforms_input
        with torch.inference_mode():
            assert torch.equal(loaded(x_BCHW), network(x_BCHW))


def test_an_auxiliary_classifier_may_keep_the_classes_of_the_release(tmp_path):
    network = torchvision.models.googlenet(init_weights=False).eval()
    network.fc = torch.nn.Linear(network.fc.in_features, 5)
    torch.save(network.state_dict(), tmp_path / "tuned.pth")
    kwargs = {"transform_input": False}
    loader = TorchvisionModel(name="googlenet", weights=f"{tmp_path}/tuned.pth", kwargs=kwargs)
    x_1CHW = torch.randn(1, 3, 64, 64)
    assert torch.equal(loader.load_network().eval()(x_1CHW), network(x_1CHW))


@pytest.mark.slow
def test_a_downloaded_release_keeps_its_preprocessing(tmp_path):
    module = timm.create_model("tf_efficientnet_b0", **CLASSES)
    means = {}
    for file in ("tf_efficientnet_b0.ap_in1k.pth", "tf_efficientnet_b0_ns-c0e6a31c.pth", "w.pth"):
        torch.save(module.state_dict(), tmp_path / file)
        spec = {"weights": f"{tmp_path}/{file}", "kwargs": CLASSES}
        means[file] = TimmModel(name="tf_efficientnet_b0", **spec).load().preprocessing["mean"][0]
    assert list(means.values()) == [0.5, 0.485, 0.485]


def test_a_layer_after_the_network_is_not_dropped_unless_the_user_says_so(net, tmp_path):
    file = tmp_path / "w.pth"
    torch.save(
        prefix_state_dict("backbone.", net) | prefix_state_dict("head.", nn.Linear(5, 2)), file
    )
    with pytest.raises(UsageError, match=r"layer that the model lacks: head\.weight.*model=module"):
        TimmModel(name="test_resnet", weights=str(file)).load_network()
    assert TimmModel(name="test_resnet", weights=f"{file}:backbone").load_network().num_classes == 5


def test_a_moving_average_or_a_loss_is_not_taken_for_a_further_layer(tmp_path):
    network, file = nn.Sequential(nn.Linear(4, 4), nn.Linear(4, 4)), tmp_path / "w.pth"
    torch.save(
        prefix_state_dict("model.", network)
        | prefix_state_dict("ema.", network)
        | prefix_state_dict("loss.", network[0]),
        file,
    )
    load_weights(network, str(file))


@pytest.mark.parametrize(
    ("extra", "problem"),
    [
        ({"temperature": torch.tensor([1.7])}, "scale the model's logits"),
        ({"to_rgb.weight": torch.ones(3, 1, 1, 1)}, "change the model's input"),
        ({"temperature": torch.ones(1)}, None),
        ({"loss.temperature": torch.tensor(4.0)}, None),
        ({"reconstruct.weight": torch.ones(3, 64, 3, 3)}, None),
    ],
)
def test_a_wrapper_that_changes_the_input_or_the_logits_is_not_dropped(tmp_path, extra, problem):
    saved, network = (torch.nn.Conv2d(3, 5, 2) for _ in range(2))
    path = str(tmp_path / "wrapped.pt")
    torch.save(saved.state_dict(prefix="model.") | extra, path)
    if problem:
        with pytest.raises(UsageError, match=problem):
            load_weights(network, path)
    load_weights(network, f"{path}:model" if problem else path)
    assert torch.equal(network.weight, saved.weight)


def test_two_versions_of_a_network_below_one_usual_key_need_a_choice(tmp_path):
    first, second, network = (torch.nn.Linear(2, 2) for _ in range(3))
    path = str(tmp_path / "pair.pt")
    torch.save({"model": {"student": first.state_dict(), "teacher": second.state_dict()}}, path)
    with pytest.raises(UsageError, match="several state dicts"):
        load_weights(network, path)
    torch.save({"model_ema": first.state_dict(), "model": second.state_dict()}, path)
    load_weights(network, path)
    assert torch.equal(network.weight, second.weight)
