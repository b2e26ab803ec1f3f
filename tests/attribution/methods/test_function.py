"""A function is a method."""

import random
from functools import partial

import numpy as np
import pytest
import torch
from torch import nn

from pixel_quorum import UsageError, explain

pytestmark = [pytest.mark.usefixtures("one_thread"), pytest.mark.filterwarnings("ignore:.*tensors")]
IMAGES = torch.randn(3, 3, 16, 16, generator=torch.Generator().manual_seed(0))


def build_network():
    torch.manual_seed(0)
    layers = [nn.Conv2d(3, 4, 3), nn.BatchNorm2d(4), nn.ReLU(), nn.Flatten(), nn.Linear(784, 3)]
    return nn.Sequential(*layers).eval()


def compute_gradient(model, images, targets):
    model(images.requires_grad_()).gather(1, targets[:, None]).sum().backward()
    return images.grad


def pool(heat_BCHW):
    return nn.functional.adaptive_avg_pool2d(heat_BCHW.detach().sum(1), 2).flatten(1)


def run(function):
    return explain(build_network(), IMAGES.clone(), method=function, grid=2, target=1)


def get_scores(result):
    return torch.stack([found["insertion"].scores_N.float() for found in result.attributions])


def run_plainly(function):
    maps = [function(build_network(), image[None].clone(), torch.tensor([1])) for image in IMAGES]
    return pool(torch.cat(maps))


@pytest.mark.parametrize(
    "reshape",
    [
        lambda x: x,
        lambda x: x.sum(1, keepdim=True).requires_grad_(),
        lambda x: x.permute(0, 2, 3, 1).double().numpy(),
        lambda x: list(x.sum(1).numpy()),
        lambda x: x.sum(1).flatten(1),
        lambda x: nn.functional.interpolate(x, scale_factor=2),
    ],
)
def test_every_shape_of_heatmaps_gives_the_same_scores(reshape):
    result = run(lambda *inputs: reshape(compute_gradient(*inputs)))
    torch.testing.assert_close(get_scores(result), run_plainly(compute_gradient))
    assert result.attributions[0]["insertion"].evaluations == 1


def test_passes_that_bypass_the_call_of_the_network_are_counted():
    def call_forward(model, images, targets):
        return images * model.forward(images.repeat(3, 1, 1, 1)).sum()

    assert run(call_forward).attributions[0]["insertion"].evaluations == 3


def double(_, inputs, output):
    return 2 * output


@pytest.mark.parametrize(
    "damage",
    [
        lambda model, _: model[0].register_forward_hook(double),
        lambda model, _: nn.modules.module.register_module_forward_hook(double),
        lambda model, _: model[0].weight.data.zero_(),
        lambda model, _: model.__setitem__(2, nn.Tanh()),
        lambda model, _: model.train(),
        lambda model, _: model.double(),
        lambda _, images: images.data.zero_(),
        lambda *_: torch.set_grad_enabled(False),
    ],
)
def test_what_a_function_leaves_behind_reaches_neither_curves_nor_later_images(damage):
    def careless(model, images, targets):
        heatmaps = compute_gradient(model, images, targets)
        damage(model, images)
        return heatmaps

    expected, result = run(compute_gradient), run(careless)
    assert torch.equal(get_scores(result), get_scores(expected))
    np.testing.assert_equal(result.auc, expected.auc)


def test_a_hook_that_is_registered_once_serves_all_images():
    class Activations:
        hook = None

        def __call__(self, model, images, targets):
            self.hook = self.hook or model[0].register_forward_hook(
                lambda _, inputs, output: setattr(self, "maps", output)
            )
            model(images)
            return self.maps.sum(1)

    maps_BCHW = nn.functional.interpolate(
        build_network()[0](IMAGES), IMAGES.shape[2:], mode="bilinear"
    )
    torch.testing.assert_close(get_scores(run(Activations())), pool(maps_BCHW))


@pytest.mark.parametrize("draw", [partial(torch.rand, ()), np.random.rand, random.random])
def test_random_numbers_repeat_for_an_image_and_differ_between_images(draw):
    first, second = (get_scores(run(lambda *_: torch.eye(2) * draw())) for _ in range(2))
    assert torch.equal(first, second) and len(first[:, 0].unique()) == 3


def test_an_exception_names_the_line_of_the_user():
    def broken(model, images, targets):
        return model(images[:, :2])

    line = broken.__code__.co_firstlineno + 1
    with pytest.raises(UsageError, match=f"broken raised RuntimeError in {__file__}, line {line}:"):
        run(broken)


@pytest.mark.parametrize(
    ("function", "message"),
    [
        (lambda *_: None, "returned NoneType"),
        (lambda *_: torch.ones(1, 17), "leave out a class token"),
        (lambda model, images: images, "takes 2 positional arguments but 3"),
    ],
)
def test_an_unusable_function_is_explained(function, message):
    with pytest.raises(UsageError, match=message):
        run(function)


@pytest.mark.parametrize("scale", [lambda x: (x - 0.5) / 0.5, lambda x: 255 * x])
def test_a_function_that_normalises_the_images_again_is_refused(scale):
    def explain_scaled(model, images, targets):
        return compute_gradient(model, scale(images), targets)

    with pytest.raises(UsageError, match="already normalised"):
        run(explain_scaled)


@pytest.mark.parametrize("edit", [lambda x: 0.3 * x - 1, lambda x: x + 2 * x.flip(-1)])
def test_a_function_may_fade_its_images_or_add_noise(edit):
    def explain_edited(model, images, targets):
        return compute_gradient(model, edit(images), targets)

    torch.testing.assert_close(get_scores(run(explain_edited)), run_plainly(explain_edited))
