"""Captum, plugins and `cam_layer` read the layers of the user's network, in their true layout."""

import copy
import inspect
from dataclasses import dataclass, replace
from functools import cache

import numpy as np
import pytest
import torch
from captum import attr
from timm.models import SwinTransformer, VisionTransformer
from torch import nn
from torch.nn.functional import interpolate

from pixel_quorum.attribution.methods import HeatMap
from pixel_quorum.attribution.methods.captum import Captum, _CaptumProgram, _CaptumRow
from pixel_quorum.attribution.methods.gradcam import GradCam
from pixel_quorum.attribution.methods.heatmaps import HeatmapProgram, HeatmapRow
from pixel_quorum.attribution.metrics.sanity import shuffle_model_weights
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.acceleration import pack_weights
from pixel_quorum.models.conv_fusion import merge_layers
from pixel_quorum.models.loading import prepare_model
from pixel_quorum.models.preprocessing import build_resize_config
from pixel_quorum.studies.base.registry import build_checks
from tests.support.one_image import build_curves_work

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")
SIDE = 16
IMAGE_1CHW = torch.randn(1, 3, SIDE, SIDE, generator=torch.Generator().manual_seed(1))
REGIONS_HW = torch.arange(4).view(2, 2).repeat_interleave(8, 0).repeat_interleave(8, 1)
CLASSES = {
    name: value
    for name, value in vars(attr).items()
    if isinstance(value, type) and issubclass(value, attr.Attribution)
}
LAYERS = {  # A convolution, a norm and a block.
    "cnn": ("blocks.1.0", "blocks.1.1", "blocks.0"),
    "vit": ("patch_embed.proj", "blocks.1.norm1", "blocks.0"),
    "swin": ("patch_embed.proj", "norm", "layers.0.blocks.0"),
}
FAILING_IN_CAPTUM = {("LayerLRP", "blocks.0"), ("LayerIntegratedGradients", "blocks.1.1")}
"""A block has no rule of LRP, and an in-place ReLU follows the norm."""


class Cnn(nn.Module):
    def __init__(self, norm=nn.BatchNorm2d, returns_dict=False):
        super().__init__()
        blocks = (
            nn.Sequential(nn.Conv2d(width, 6, 3, 2, 1), norm(6), nn.ReLU(inplace=True))
            for width in (3, 6)
        )
        self.blocks = nn.Sequential(*blocks)
        self.head = nn.Linear(96, 3)
        self.returns_dict = returns_dict

    def forward(self, x):
        logits = self.head(self.blocks(x).flatten(1))
        return {"logits": logits} if self.returns_dict else logits


class HookedCnn(Cnn):
    def __init__(self, norm):
        super().__init__(norm)
        self.blocks.register_forward_hook(lambda *call: setattr(self, "maps", call[2]))

    def forward(self, x):
        self.blocks(x)
        return self.head(self.maps.flatten(1))


BUILDERS = {
    "cnn": Cnn,
    "without_norms": lambda: Cnn(nn.Identity),
    "wrapped": lambda: Cnn(returns_dict=True),
    "vit": lambda: VisionTransformer(SIDE, 4, num_classes=3, embed_dim=6, depth=2, num_heads=1),
    "swin": lambda: SwinTransformer(
        SIDE, 4, num_classes=3, embed_dim=6, depths=(1,), num_heads=(1,), window_size=2
    ),
}


@cache
def load(kind, has_relus=False):
    """Return a network, and the model that a worker would make of a copy of it."""
    torch.manual_seed(0)
    network = BUILDERS[kind]().eval()
    for path, layer in list(network.named_modules()):
        if has_relus and path.endswith("mlp"):
            layer.act = nn.ReLU()
    for values in network.state_dict().values():
        if values.is_floating_point():
            values += 0.2 * torch.randn_like(values)
    options = {"name": kind, "weights_hash": "", "device": "cpu", "precision": "fp32"}
    preprocessing = build_resize_config((3, SIDE, SIDE), 0.5, 0.5)
    model = prepare_model(copy.deepcopy(network), preprocessing=preprocessing, **options)
    return network, pack_weights(model)


def compute_heatmap(method, model):
    if isinstance(method, Captum):
        row = _CaptumRow(IMAGE_1CHW[0], REGIONS_HW, target=1, seed=0)
        return _CaptumProgram(method).launch(model, [[row]], int)[0][0]
    return HeatmapProgram(method).launch(model, [[HeatmapRow(IMAGE_1CHW[0], 1)]], int)[0]


def arrange_on_grid(values):
    """Convert to (1, D, h, w). In all these networks, only the channel axis has the size 6."""
    if values.ndim == 3:
        values = values[:, 1:].unflatten(1, (4, 4))
    return values.movedim(3, 1) if values.shape[3] == 6 else values


def choose_arguments(name):
    arguments = {"n_steps": 2, "n_samples": 6, "perturbations_per_eval": 128, "strides": 8}
    arguments["sliding_window_shapes"] = (3, 8, 8)
    arguments["neuron_selector"] = lambda values: values.flatten(1)[:, 7::5].sum(1)
    parameters = inspect.signature(CLASSES[name].attribute).parameters
    return {key: value for key, value in arguments.items() if key in parameters}


def run_plain_captum(name, network, path, arguments):
    network = copy.deepcopy(network)
    layer = [network.get_submodule(path)] if path else []
    x = IMAGE_1CHW.clone().requires_grad_()
    if name.endswith("GradCam") and not isinstance(network, Cnn):
        # Captum's own class needs the channels first, so Grad-CAM is put together from its parts.
        activations = attr.LayerActivation(network, *layer).attribute(x, **arguments)
        gradient = attr.LayerGradientXActivation(network, *layer, multiply_by_inputs=False)
        weights = arrange_on_grid(gradient.attribute(x, 1, **arguments)).mean((2, 3), keepdim=True)
        values = (weights * arrange_on_grid(activations)).sum(1, keepdim=True)
        if name == "GuidedGradCam":
            values = attr.GuidedBackprop(network).attribute(x, 1) * interpolate(values.relu(), SIDE)
    else:
        inner = attr.Saliency(network) if name == "NoiseTunnel" else network
        explainer = CLASSES[name](inner, *layer)
        if name == "NoiseTunnel" or "target" in inspect.signature(explainer.attribute).parameters:
            arguments = {**arguments, "target": 1}
        if name.endswith(("GradientShap", "LiftShap")):
            arguments = {**arguments, "baselines": torch.zeros(2, 3, SIDE, SIDE)}
        if "feature_mask" in inspect.signature(explainer.attribute).parameters:
            arguments = {**arguments, "feature_mask": REGIONS_HW[None, None]}
        np.random.seed(0)
        torch.manual_seed(0)
        values = arrange_on_grid(explainer.attribute(x, **arguments))
    return interpolate(values.detach().float().sum(1, keepdim=True), SIDE, mode="bilinear")[0, 0]


def assert_same_map(actual_HW, expected_HW):
    assert expected_HW.any()
    tolerance = 1e-3 * float(expected_HW.abs().max())
    torch.testing.assert_close(actual_HW, expected_HW, rtol=0, atol=tolerance)


@pytest.mark.sampled(every=2)
@pytest.mark.thorough
@pytest.mark.parametrize("kind", LAYERS)
@pytest.mark.parametrize("name", CLASSES)
def test_every_class_equals_plain_captum_or_is_refused_with_its_cause(name, kind):
    network, model = load(kind)

    def check_refusal(method, cause):
        with pytest.raises(UsageError) as refusal:
            build_checks(build_curves_work(model, methods={"mine": method})).check_settings()
        assert " ".join(cause.split()) in str(refusal.value)

    if name.endswith(("Attribution", "Base", "Permutation")):
        check_refusal(Captum(name=name), "a single image" if "Perm" in name else "a base class")
        return
    if kind != "cnn" and any(part in name for part in ("Guided", "Deconvolution", "DeepLift")):
        method = Captum(name=name, arguments=choose_arguments(name))
        check_refusal(method, "no rule for attention" if "DeepLift" in name else "has none")
        if "DeepLift" in name:
            return
        network, model = load(kind, has_relus=True)
    arguments = choose_arguments(name)
    for path in LAYERS[kind] if "layer" in inspect.signature(CLASSES[name]).parameters else [None]:
        method = Captum(name=name, layer=path, arguments=arguments)
        if (name.endswith("LRP") and kind != "cnn") or (name, path) in FAILING_IN_CAPTUM:
            with pytest.raises((TypeError, AttributeError, RuntimeError)) as error:
                run_plain_captum(name, network, path, arguments)
            check_refusal(method, str(error.value))
        else:
            expected_HW = run_plain_captum(name, network, path, arguments)
            assert_same_map(compute_heatmap(method, model), expected_HW)


@pytest.mark.parametrize("name", ["LayerGradCam", "LayerActivation"])
@pytest.mark.parametrize(
    ("kind", "path"), [("cnn", "blocks.1.1"), ("vit", "blocks.1"), ("swin", "head")]
)
def test_captum_reads_the_input_of_a_layer_in_its_own_layout(name, kind, path):
    network, model = load(kind)
    arguments = {"attribute_to_layer_input": True}
    heat_HW = compute_heatmap(Captum(name=name, layer=path, arguments=arguments), model)
    assert_same_map(heat_HW, run_plain_captum(name, network, path, arguments))


@pytest.mark.parametrize("kind", ["vit", "swin"])
def test_captums_default_layer_is_converted_too(kind):
    network, model = load(kind)
    expected_HW = run_plain_captum("LayerGradCam", network, LAYERS[kind][1], {})
    assert_same_map(compute_heatmap(Captum(name="LayerGradCam"), model), expected_HW)


def test_a_wrapped_network_keeps_its_layer_names():
    expected_HW = run_plain_captum("LayerGradCam", load("cnn")[0], "blocks.1.0", {})
    for path in ("blocks.1.0", "network.blocks.1.0"):
        method = Captum(name="LayerGradCam", layer=path)
        assert_same_map(compute_heatmap(method, load("wrapped")[1]), expected_HW)


@pytest.mark.parametrize(("kind", "path"), [("cnn", "head"), ("swin", "layers.0.blocks.0.attn")])
def test_a_layer_without_a_map_is_refused(kind, path):
    with pytest.raises(UsageError, match=f"^layer='{path}'.* not a spatial map"):
        compute_heatmap(Captum(name="LayerActivation", layer=path), load(kind)[1])


@dataclass(frozen=True)
class Activation(HeatMap):
    def heatmaps(self, model, images_BCHW, targets):
        maps = []
        layer = model.module.get_submodule(model.find_layer_path("blocks.1.0"))
        with layer.register_forward_hook(lambda *call: maps.append(call[2].sum(1, keepdim=True))):
            torch.no_grad()(model.logits)(images_BCHW)
        return interpolate(maps[-1], SIDE, mode="bilinear")[:, 0]


@pytest.mark.parametrize("kind", ["cnn", "without_norms"])
def test_a_plugin_and_a_cam_layer_read_the_original_layers(kind):
    network, model = load(kind)
    expected_HW = run_plain_captum("LayerActivation", network, "blocks.1.0", {})
    assert_same_map(compute_heatmap(Activation(), model), expected_HW)
    for path in LAYERS["cnn"]:
        expected_HW = run_plain_captum("LayerGradCam", network, path, {"relu_attributions": True})
        heat_HW = compute_heatmap(GradCam(), replace(model, cam_layer=path))
        assert np.corrcoef(heat_HW.flatten(), expected_HW.flatten())[0, 1] > 0.99999


@pytest.mark.parametrize("norm", [nn.BatchNorm2d, nn.Identity])
def test_a_network_whose_hooks_do_not_survive_a_copy_keeps_its_layers(norm):
    network = HookedCnn(norm).eval().requires_grad_(False)
    merged = merge_layers(network, IMAGE_1CHW, network(IMAGE_1CHW), fuses_activations=True)
    torch.testing.assert_close(merged(-IMAGE_1CHW), network(-IMAGE_1CHW))


def test_shuffled_weights_reach_the_original_layers():
    network, model = load("cnn")
    shuffled = shuffle_model_weights(model, 0)
    assert isinstance(shuffled.unmerged.module.blocks[0][1], nn.BatchNorm2d)
    torch.testing.assert_close(shuffled.unmerged.module(IMAGE_1CHW), shuffled.module(IMAGE_1CHW))
    torch.testing.assert_close(model.unmerged.module(IMAGE_1CHW), network(IMAGE_1CHW))


@pytest.mark.parametrize(
    ("kind", "method", "cam_layer", "is_new"),
    [
        ("cnn", Captum(name="LayerGradCam", layer="blocks.1.0"), None, True),
        ("cnn", Captum(name="LayerGradCam"), "blocks.1.1", True),
        ("cnn", Captum(name="LayerGradCam", layer="blocks.1"), None, False),
        ("cnn", Captum(name="LayerGradCam"), None, False),
        ("cnn", Captum(name="DeepLift"), "blocks.1.0", False),
        ("swin", Captum(name="GuidedGradCam"), None, True),
        ("swin", Captum(name="LayerActivation", layer="norm"), None, True),
        ("swin", Captum(name="LayerActivation"), None, False),
        ("cnn", GradCam(), "blocks.1.0", True),
        ("cnn", GradCam(), "blocks.0", False),
        ("cnn", Activation(), None, True),
        ("vit", Activation(), None, False),
    ],
)
def test_only_rows_of_misread_layers_get_a_new_fingerprint(kind, method, cam_layer, is_new):
    model = replace(load(kind)[1], cam_layer=cam_layer)
    # Which layers are merged depends on the device, on which no fingerprint may depend.
    assert method.of_model(model) == method.of_model(model.unmerged)
    assert ("layers" in method.of_model(model)) == is_new
