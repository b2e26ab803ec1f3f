"""Test the outputs that a function gets from a single logit, and the sides of its result."""

import pytest
import timm
import torch
from pytorch_grad_cam import HiResCAM
from pytorch_grad_cam.utils.model_targets import (
    BinaryClassifierOutputTarget,
    ClassifierOutputTarget,
)
from torch import Tensor, nn

from pixel_quorum.api import explain
from pixel_quorum.errors import UsageError

pytestmark = pytest.mark.usefixtures("one_thread")

IMAGES = torch.randn(2, 3, 32, 32, generator=torch.Generator().manual_seed(0))


def build_cnn(n_outputs: int, stride: int | tuple[int, int] = 8) -> nn.Module:
    torch.manual_seed(0)
    layers = nn.Conv2d(3, 6, stride, stride), nn.Tanh(), nn.AdaptiveAvgPool2d(1), nn.Flatten()
    nn.init.zeros_(layers[0].bias)
    return nn.Sequential(*layers, nn.Linear(6, n_outputs)).eval()


def differentiate(select):
    def method(model, images, targets):
        value = select(model(images.requires_grad_()), targets).sum()
        return torch.autograd.grad(value, images)[0] * images

    return method


def call_library(build_target):
    def method(model, images, targets):
        with HiResCAM(model, [model[1]]) as explainer:
            return explainer(images, build_target and [build_target(int(targets))])

    return method


SELECTIONS = {
    "index": lambda y, t: y.gather(1, t[:, None]),
    "slice": lambda y, t: y[:, int(t) : int(t) + 1],
    "mask": lambda y, t: y * (torch.arange(y.shape[1]) == t),
    "softmax": lambda y, t: y.softmax(1)[0, t],
    "signed sum": lambda y, t: y * (2 * t - 1),
    "signed first": lambda y, t: y[:, 0] * (2 * t - 1),
    "no target": lambda y, t: y,
    "largest": lambda y, t: y.amax(1),
}


@pytest.mark.parametrize("target", [0, 1])
@pytest.mark.parametrize("select", SELECTIONS.values(), ids=SELECTIONS)
def test_function_explains_the_target_of_a_single_logit(select, target):
    network, x_BCHW = build_cnn(1), IMAGES.clone().requires_grad_()
    (gradient_BCHW,) = torch.autograd.grad(network(x_BCHW).sum() * (2 * target - 1), x_BCHW)
    scores_BN = (gradient_BCHW * IMAGES).sum(1).view(2, 4, 8, 4, 8).mean((2, 4)).flatten(1)
    result = explain(
        network, IMAGES, target, method=differentiate(select), grid=4, output="sigmoid"
    )
    assert [list(x) for x in result.order] == scores_BN.argsort(descending=True).tolist()


@pytest.mark.parametrize("target", [0, 1])
@pytest.mark.parametrize("build", [ClassifierOutputTarget, BinaryClassifierOutputTarget, None])
def test_library_that_swallows_the_index_error_explains_the_target(build, target):
    network = build_cnn(1)
    maps_Bhw = torch.einsum("d,bdhw->bhw", network[4].weight[0], network[:2](IMAGES))
    result = explain(network, IMAGES, target, method=call_library(build), grid=4, output="sigmoid")
    assert [x[0] for x in result.order] == (maps_Bhw * (2 * target - 1)).flatten(1).argmax(
        1
    ).tolist()


def test_function_that_cannot_reach_class_1_is_refused_for_class_0_too():
    def parts(model, images, targets):
        return images * model[4](model[:4](images))[0, targets]

    with pytest.raises(UsageError, match="IndexError"):
        explain(build_cnn(1), IMAGES, 0, method=parts, grid=4, output="sigmoid")


def explain_shape(network: nn.Module, shape: tuple[int, ...], images: Tensor = IMAGES) -> None:
    explain(network, images, 0, method=lambda model, images, targets: torch.randn(shape), grid=2)


@pytest.mark.parametrize(
    ("shape", "cause"),
    [
        ((1, 3, 32), "axis of channels"),
        ((1, 32, 3), "axis of channels"),
        ((1, 6, 4), "axis of channels"),
        ((1, 17, 192), "aspect ratio"),
        ((1, 17), "class token"),
        ((3, 1, 32, 32), "several images"),
    ],
)
def test_result_with_a_wrong_axis_is_refused(shape, cause):
    with pytest.raises(UsageError, match=cause):
        explain_shape(build_cnn(3), shape)


@pytest.mark.parametrize("shape", [(1, 32, 32, 3), (1, 3, 3), (1, 64, 64), (1, 8, 16), (1, 16)])
def test_any_plausible_grid_is_accepted(shape):
    explain_shape(build_cnn(3), shape)


def test_sides_are_judged_by_the_input_and_the_layers():
    explain_shape(build_cnn(3, stride=(16, 2)), (1, 2, 16))
    explain_shape(build_cnn(3), (1, 3, 4), IMAGES[:, :, :24])
    with pytest.raises(UsageError, match="exchanged"):
        explain_shape(build_cnn(3), (1, 32, 24), IMAGES[:, :, :24])
    vit = timm.create_model("test_vit", img_size=32, patch_size=8, depth=1, num_classes=3)
    with pytest.raises(UsageError, match="each token"):
        explain_shape(vit, (1, 17, 17))


def rank_gradient(network: nn.Module, select) -> list[list[int]]:
    x_BCHW = IMAGES.clone().requires_grad_()
    (gradient_BCHW,) = torch.autograd.grad(select(network(x_BCHW)).sum(), x_BCHW)
    scores_BN = (gradient_BCHW * IMAGES).sum(1).view(2, 4, 8, 4, 8).mean((2, 4)).flatten(1)
    return scores_BN.argsort(descending=True).tolist()


def list_orders(network: nn.Module, target: int, method) -> list[list[int]]:
    result = explain(network, IMAGES, target, method=method, grid=4, output="softmax")
    return [list(x) for x in result.order]


def explain_top_of_parts(model, images, targets):
    logits = model[4](model[:4](images.requires_grad_()))
    return torch.autograd.grad(logits.max(), images)[0] * images


@pytest.mark.parametrize("target", range(3))
@pytest.mark.parametrize(
    ("method", "has_bias"),
    [(differentiate(SELECTIONS["largest"]), False), (explain_top_of_parts, True)],
)
def test_function_that_explains_the_prediction_is_made_to_explain_the_target(
    method, has_bias, target
):
    network = build_cnn(3)
    if not has_bias:
        network[4].bias = None
    assert list_orders(network, target, method) == rank_gradient(network, lambda y: y[:, target])


@pytest.mark.parametrize("target", range(3))
def test_library_without_targets_explains_the_target(target):
    network = build_cnn(3)
    maps_Bhw = torch.einsum("d,bdhw->bhw", network[4].weight[target], network[:2](IMAGES))
    orders = list_orders(network, target, call_library(None))
    assert [x[0] for x in orders] == maps_Bhw.flatten(1).argmax(1).tolist()


@pytest.mark.parametrize(
    "select", [lambda y: y, lambda y: y.square(), lambda y: y.softmax(1) * y.log_softmax(1)]
)
@pytest.mark.parametrize("target", range(3))
def test_class_agnostic_function_gets_the_unchanged_network(select, target):
    network, method = build_cnn(3), differentiate(lambda y, _: select(y))
    assert list_orders(network, target, method) == rank_gradient(network, select)


@pytest.mark.parametrize("n_classes", [2, 3])
@pytest.mark.parametrize(
    ("select", "cause"),
    [(lambda y: y.softmax(1).amax(1), "the prediction"), (lambda y: y[:, 1], "a fixed class")],
)
def test_function_that_cannot_be_steered_is_refused_only_for_another_class(
    select, cause, n_classes
):
    network, method = build_cnn(n_classes), differentiate(lambda y, _: select(y))
    network[4].bias.data[1] += 2
    assert list_orders(network, 1, method) == rank_gradient(network, select)
    with pytest.raises(UsageError, match=cause):
        list_orders(network, 0, method)
