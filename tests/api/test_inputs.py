"""The API accepts images, targets, modules and heatmaps in many forms, and restores a module."""

import warnings

import numpy as np
import pytest
import timm
import torch
from captum.attr import LayerAttribution, LayerGradCam
from PIL import Image
from torch import nn
from torch.nn.functional import normalize
from torchvision import transforms
from torchvision.transforms import ToTensor

from pixel_quorum.api import evaluate_heatmaps, explain, value_function
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.players.slico import Slico
from pixel_quorum.inference.players.view import View
from pixel_quorum.models.timm import TimmModel

pytestmark = pytest.mark.usefixtures("one_thread")

PIXELS = np.random.default_rng(0).integers(0, 256, (32, 32, 3), dtype=np.uint8)
PIXELS[:16] //= 3
TRANSFORM = transforms.Compose([transforms.ToTensor(), transforms.Normalize([0.4] * 3, [0.2] * 3)])
X_CHW = TRANSFORM(Image.fromarray(PIXELS))


def build_network(classes: int = 5) -> nn.Sequential:
    torch.manual_seed(0)
    layers = (nn.Conv2d(3, 8, 3, 2, 1), nn.BatchNorm2d(8), nn.ReLU(), nn.AdaptiveAvgPool2d(1))
    return nn.Sequential(*layers, nn.Flatten(), nn.Linear(8, classes))


def explain_strictly(model, images, **arguments):
    """Call `explain` with a small grid, and treat warnings as errors."""
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        return explain(model, images, **({"grid": 2, "transform": TRANSFORM} | arguments))


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    folder = tmp_path_factory.mktemp("files")
    for name in ("a.png", "b.png"):
        Image.fromarray(PIXELS).save(folder / name)
    return folder


IMAGE_FORMS = {
    "uint8": lambda folder: PIXELS,
    "floats to 1": lambda folder: (PIXELS / 255).astype(np.float32),
    "floats to 255": lambda folder: PIXELS.astype(float),
    "whole numbers": lambda folder: PIXELS.astype(int),
    "channels first": lambda folder: PIXELS.transpose(2, 0, 1),
    "alpha": lambda folder: np.dstack([PIXELS, np.full((32, 32), 255, np.uint8)]),
    "several": lambda folder: np.stack([PIXELS, PIXELS]),
    "RGBA": lambda folder: Image.fromarray(PIXELS).convert("RGBA"),
    "str": lambda folder: str(folder / "a.png"),
    "Path": lambda folder: folder / "a.png",
    "glob": lambda folder: folder.glob("*.png"),
    "bytes": lambda folder: (folder / "a.png").read_bytes(),
    "names in an array": lambda folder: np.array([str(folder / "a.png")]),
    "a mixed list": lambda folder: [PIXELS, folder / "b.png", X_CHW, X_CHW[None]],
    "integer tensor": lambda folder: torch.from_numpy(PIXELS).permute(2, 0, 1),
    "double": lambda folder: X_CHW.double(),
    "with a gradient": lambda folder: X_CHW.clone().requires_grad_(),
}


@pytest.mark.parametrize("form", [pytest.param(f, id=k) for k, f in IMAGE_FORMS.items()])
def test_all_input_types_give_the_same_pixels_and_probability(form, files):
    result = explain_strictly(build_network(), form(files))
    expected = build_network().eval()(X_CHW[None]).softmax(1).amax().item()
    for pixels, curve in zip(result.pixels, result.curve, strict=True):
        assert np.array_equal(pixels, PIXELS)
        assert curve.probability[-1] == pytest.approx(expected, abs=1e-5)


@pytest.mark.parametrize(
    ("images", "message"),
    [
        ([], "There are no images"),
        (PIXELS.astype(np.uint16) * 16, r"uint16 values from 0 to 4\d+, .*Divide by"),
        (X_CHW.permute(1, 2, 0).numpy(), "already normalised, pass it as a float tensor"),
        (np.full((8, 8, 3), np.nan), "NaN"),
        (torch.from_numpy(PIXELS).permute(2, 0, 1).float(), r"values up to 2\d\d is not normal"),
        ("nowhere.png", "nowhere.png.*No such file"),
        ((X_CHW, 3), r"images\[1\]: .*type int is not an image"),
        ({"photo": X_CHW}, "type dict is not an image"),
        ([X_CHW, X_CHW[:, :16]], r"\(3, 16, 32\).*resize the image"),
    ],
)
def test_invalid_image_raises_a_one_line_error(images, message):
    with pytest.raises(UsageError, match=message) as caught:
        explain_strictly(build_network(), images)
    assert "\n" not in str(caught.value)


def test_tensor_with_unknown_normalisation_warns():
    with pytest.warns(UserWarning, match="normalisation of these tensors is unknown") as caught:
        explain(build_network(), X_CHW, grid=2)
    assert caught[0].filename == __file__


def test_superpixels_of_a_tensor_with_unknown_normalisation_are_those_of_its_pixels():
    pixels_CHW = (X_CHW - X_CHW.min()) / (X_CHW.max() - X_CHW.min())
    identity = {"mean": [0.0] * 3, "std": [1.0] * 3}
    expected = Slico(region_size=8)(View(pixels_CHW, identity))
    with pytest.warns(UserWarning, match="normalisation of these tensors is unknown"):
        result = explain(build_network(), X_CHW, method="random_0", players=Slico(region_size=8))
    assert np.array_equal(result.regions[0], expected)


def test_tensor_that_lacks_the_normalisation_of_the_model_is_refused():
    module, x_CHW = timm.create_model("test_resnet", num_classes=5), torch.rand(3, 160, 160)
    with pytest.raises(UsageError, match=r"before Normalize.*mean \[0.5, 0.5, 0.5\]"):
        explain(module, x_CHW, grid=2, method="random_0")
    explain(module, x_CHW, grid=2, method="random_0", transform=ToTensor())


@pytest.mark.parametrize(
    "target",
    [torch.tensor(3), torch.tensor([3]), np.int64(3), np.array([[3]]), 3.0, [torch.tensor(3)]],
    ids=repr,
)
def test_target_accepts_a_whole_number_of_any_type(target):
    assert explain_strictly(build_network(), X_CHW, target=target).target == [3]
    assert (
        value_function(build_network(), X_CHW, target=target, grid=2, transform=TRANSFORM).target
        == 3
    )


@pytest.mark.parametrize("target", [-1, 2.5, "cat", torch.eye(5)[:1]], ids=repr)
def test_invalid_target_is_refused(target):
    with pytest.raises(UsageError, match=r"is not a class|does not identify a class"):
        explain_strictly(build_network(), X_CHW, target=target)


class CustomOutputNetwork(nn.Module):
    """A network that returns `form(logits, features)`."""

    def __init__(self, form, classes: int = 5):
        super().__init__()
        self.net, self.form = build_network(classes), form

    def forward(self, x):
        features = self.net[:-1](x)
        return self.form(self.net[-1](features), features)


OUTPUTS = {
    "object": lambda z, f: type("Output", (), {"logits": z})(),
    "dict": lambda z, f: {"loss": None, "logits": z},
    "tuple": lambda z, f: (z,),
    "features, then logits": lambda z, f: (f, z),
    "logits and features": lambda z, f: [z, f],
    "probabilities": lambda z, f: z.softmax(1),
    "their logarithms": lambda z, f: z.log_softmax(1),
    "squeezed": lambda z, f: z.squeeze(),
    "a pixel wide": lambda z, f: z[..., None, None],
}


@pytest.mark.parametrize("form", [pytest.param(f, id=k) for k, f in OUTPUTS.items()])
def test_logits_are_extracted_from_every_output_form(form):
    expected = explain_strictly(build_network(), X_CHW, target=2).curve[0].probability
    actual = (
        explain_strictly(CustomOutputNetwork(form), [X_CHW, X_CHW], target=2).curve[0].probability
    )
    assert actual == pytest.approx(expected, abs=1e-5)


@pytest.mark.parametrize(
    ("form", "message"),
    [
        (lambda z, f: z.sigmoid(), "output='sigmoid'"),
        (lambda z, f: (normalize(f), z), r"\(1, 8\).*Wrap it"),
        (lambda z, f: z.argmax(1), "one output"),
        (lambda z, f: z.softmax(1).topk(3), "sorts its outputs by probability"),
        (lambda z, f: z[..., None].expand(-1, -1, 4), r"\(1, 5, 4\) for one image"),
    ],
)
def test_ambiguous_output_is_refused(form, message):
    with pytest.raises(UsageError, match=message):
        explain_strictly(CustomOutputNetwork(form), X_CHW)


def test_multilabel_binary_and_scalar_curves_end_at_the_module_output():
    logits_K = build_network().eval()(X_CHW[None])[0].detach()
    for form in (lambda z, f: z, lambda z, f: z.sigmoid()):
        result = explain_strictly(
            CustomOutputNetwork(form), X_CHW, target=1, output="sigmoid"
        ).curve[0]
        assert result.probability[-1] == pytest.approx(float(logits_K[1].sigmoid()), abs=1e-5)
    z = build_network(1).eval()(X_CHW[None]).item()
    for target, sign in ((1, 1), (0, -1)):
        result = explain_strictly(
            build_network(1), X_CHW, target=target, output="sigmoid", method="gradcam"
        )
        assert result.curve[0].log_odds[-1] == pytest.approx(sign * z, abs=1e-4)
        assert result.prediction == [int(z > 0)]
    result = explain_strictly(build_network(1), X_CHW, output="scalar")
    assert result.curve[0].output[-1] == pytest.approx(z, abs=1e-5)
    assert result.auc[0] == result.curve[0].value and result.maps("assigned").shape == (1, 32, 32)
    assert result.figure().axes[2].get_title() == "output"


@pytest.mark.parametrize("masking", ["zero", "blur"])
def test_the_default_search_explains_a_scalar_output_with_many_patches(masking):
    result = explain_strictly(build_network(1), X_CHW, output="scalar", grid=8, masking=masking)
    for attribution in result.attributions[0].values():
        assert sorted(attribution.order) == list(range(64))
    best_patches = np.argsort(-result.maps("gain")[0, ::4, ::4].ravel())
    assert best_patches.tolist() == result.order[0]


def snapshot_module(module: nn.Module) -> list:
    """Return all state of a module that a call could change."""
    parts = [
        (m.training, len(m._forward_hooks), len(m._forward_pre_hooks)) for m in module.modules()
    ]
    weights = [(p.requires_grad, p.grad, p.dtype, p.device) for p in module.parameters()]
    return [parts, weights, [tensor.sum().item() for tensor in module.state_dict().values()]]


@pytest.mark.parametrize(
    "arguments", [{}, {"target": 9}, {"metric": "regions", "method": "saliency"}]
)
def test_module_state_is_restored_after_a_call(arguments):
    module = build_network().train()
    module[1].eval()  # The batch norm is frozen.
    module[0].weight.requires_grad_(False)
    before = snapshot_module(module)
    with torch.no_grad():
        try:
            explain_strictly(module, X_CHW, **arguments)
        except UsageError:
            assert arguments == {"target": 9}
    assert snapshot_module(module) == before and module.training
    value = value_function(module, X_CHW, grid=2, transform=TRANSFORM)
    first = value(np.ones((1, 4)))
    assert snapshot_module(module) == before
    assert value(np.ones((1, 4))) == first


def test_wrapped_module_gives_the_same_auc():
    expected = explain_strictly(build_network(), X_CHW, method="gradcam").auc
    compiled = build_network()
    compiled.compile(backend="eager")
    for module in (
        torch.compile(build_network(), backend="eager"),
        nn.DataParallel(build_network()),
        torch.optim.swa_utils.AveragedModel(build_network()),
        compiled,
    ):
        assert explain_strictly(module, X_CHW, method="gradcam").auc == pytest.approx(expected)
    assert compiled._compiled_call_impl is not None


def test_inference_mode_does_not_change_the_saliency_order():
    with torch.inference_mode():
        module, image = build_network(), TRANSFORM(Image.fromarray(PIXELS))
        result = explain_strictly(module, image, method="saliency")
    assert result.order == explain_strictly(build_network(), X_CHW, method="saliency").order


def test_normalisation_is_measured_from_the_transform():
    """The black masking must give a black image with any kind of transform."""
    for transform in (
        TRANSFORM,
        lambda image: TRANSFORM(image).numpy(),
        lambda image: {"pixel_values": [TRANSFORM(image)]},
    ):
        result = explain_strictly(
            build_network(), Image.fromarray(PIXELS), transform=transform, masking="black"
        )
        assert np.array_equal(result.pixels[0], PIXELS)
        black_CHW = TRANSFORM(Image.new("RGB", (32, 32)))
        p = build_network().eval()(black_CHW[None]).softmax(1)[0, result.target[0]].item()
        assert result.curve[0].probability[0] == pytest.approx(p, abs=1e-5)


def test_a_transform_for_training_and_a_function_of_tensors_are_refused():
    image = Image.fromarray(PIXELS)
    random_transform = transforms.Compose([transforms.RandomHorizontalFlip(), TRANSFORM])
    with pytest.raises(UsageError, match=r"each time, like a transform for training.*evaluation"):
        explain_strictly(build_network(), image, transform=random_transform)
    with pytest.raises(
        UsageError, match=r"take a PIL image and return a number\. To explain a net"
    ):
        explain_strictly(build_network().forward, image, transform=None)


def test_preprocessing_follows_the_size_and_channels_of_a_timm_network():
    image = Image.fromarray(PIXELS.repeat(4, 0).repeat(4, 1))
    small_kwargs = {"num_classes": 5, "img_size": 32, "depth": 1}
    spec = TimmModel(name="vit_tiny_patch16_224", weights="random", kwargs=small_kwargs)
    assert explain(spec, image, method="random_0", grid=2).pixels[0].shape == (32, 32, 3)
    grey_kwargs = {"num_classes": 5, "in_chans": 1}
    model = TimmModel(name="test_resnet", weights="random", kwargs=grey_kwargs).load()
    assert np.ptp(explain(model, image, method="random_0", grid=2).pixels[0], axis=2).max() == 0
    assert model.preprocessing["mean"] == (0.5,) and model.transform(image).shape == (1, 160, 160)
    four_channel_model = TimmModel(
        name="test_resnet", weights="random", kwargs=grey_kwargs | {"in_chans": 4}
    ).load()
    with pytest.raises(UsageError, match="has 3 channels, but the model reads 4"):
        four_channel_model.transform(image)


def test_judge_accepts_captum_heatmaps_without_conversion():
    module, x_BCHW = build_network().eval(), torch.stack([X_CHW, X_CHW.flip(-1)])
    layer_B1hw = LayerGradCam(module, module[0]).attribute(x_BCHW, target=1)
    maps_B1HW = LayerAttribution.interpolate(layer_B1hw, (32, 32))
    assert maps_B1HW.requires_grad
    arguments = {"target": 1, "grid": 2, "transform": TRANSFORM}
    expected = evaluate_heatmaps(maps_B1HW[:, 0], module, x_BCHW, **arguments)
    for form in (maps_B1HW, list(maps_B1HW[:, 0]), maps_B1HW[:, 0].detach().numpy()):
        assert evaluate_heatmaps(form, module, x_BCHW, **arguments).order == expected.order


def test_repr_of_a_result_is_one_short_line():
    result = explain_strictly(build_network(), [X_CHW] * 9, target=1)
    texts = [
        repr(result),
        repr(result.curve[0]),
        repr(value_function(build_network(), PIXELS, grid=2, transform=TRANSFORM)),
    ]
    assert all(len(text) < 200 and "\n" not in text for text in texts)
    assert "9 images" in texts[0] and "class 1: no patches were found" in texts[0]
