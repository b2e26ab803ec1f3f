"""The stability metrics agree with a method whose change is known, and with Captum."""

import numpy as np
import pytest
import torch
from captum.metrics import sensitivity_max

from pipeline.api import explain, judge
from pipeline.api.presets import build_preset
from pipeline.errors import UsageError
from pipeline.game import create_sample_rng
from pipeline.methods.input_x_gradient import InputXGradient
from pipeline.methods.saliency import Saliency
from pipeline.metrics.direction import get_direction_sign, get_measure_name
from pipeline.metrics.stability import Stability
from pipeline.models.loading import prepare_model
from tests.support.games import Linear

pytestmark = pytest.mark.usefixtures("one_thread")

STD = (0.5, 0.25, 0.2)
SEEN = {"input_size": (3, 12, 12), "mean": (0.4, 0.5, 0.6), "std": STD}


def linear(sharpness: float = 1.0):
    """Its gradient is the same for every image. What is drawn next is the same in all runs."""
    torch.manual_seed(1)
    module = Linear()
    with torch.no_grad():
        module.weight_KP *= sharpness
    said = {"weights_hash": "", "preprocessing": SEEN, "device": "cpu", "precision": "fp32"}
    return prepare_model(module, name="linear", **said)


def noises(samples: int, radius: float) -> list[torch.Tensor]:
    """Those of the first image, in shares of white."""
    rng = create_sample_rng(0, "0")
    drawn = [rng.uniform(-radius, radius, (3, 12, 12)) for _ in range(samples)]
    return [torch.from_numpy(one.astype(np.float32)) for one in drawn]


def test_sensitivity_is_captum_s_of_players():
    model, x_BCHW = linear(), torch.randn(1, 3, 12, 12)
    changed = iter(noises(5, 0.1))
    std_C11 = torch.tensor(STD)[:, None, None]

    def players(images: tuple[torch.Tensor] | torch.Tensor) -> tuple[torch.Tensor]:
        """Means of input x gradient over patches of 3 x 3."""
        images_BCHW = images[0] if isinstance(images, tuple) else images
        maps_BHW = InputXGradient().heatmaps(model, images_BCHW, [1] * len(images_BCHW))
        return (maps_BHW.unfold(1, 3, 3).unfold(2, 3, 3).mean((3, 4)).flatten(1),)

    def perturbed(images_BCHW: torch.Tensor, radius: float) -> torch.Tensor:
        return torch.stack([image_CHW + next(changed) / std_C11 for image_CHW in images_BCHW])

    expected = float(sensitivity_max(players, x_BCHW, perturbed, n_perturb_samples=5))
    by = Stability(samples=5, radius=0.1)
    found = explain(model, x_BCHW, 1, InputXGradient(), grid=4, by=by).curves[0]
    assert found["insertion"].value == pytest.approx(expected, rel=1e-5)
    assert found["insertion"].measure == "max_sensitivity"


def test_relative_stability_is_in_shares_of_the_image_s_change():
    model, x_BCHW = linear(), torch.randn(1, 3, 12, 12)
    std_C11, mean_C11 = (torch.tensor(SEEN[k])[:, None, None] for k in ("std", "mean"))
    target = int(model.module(x_BCHW).argmax())
    weight_CHW = model.module.weight_KP[target].view(3, 12, 12).detach()

    def players(image_CHW: torch.Tensor) -> torch.Tensor:
        return (image_CHW * weight_CHW).sum(0).unfold(0, 3, 3).unfold(1, 3, 3).mean((2, 3))

    ratios = []
    for noise_CHW in noises(8, 0.3):
        image_CHW = x_BCHW[0] + noise_CHW / std_C11
        if int(model.module(image_CHW[None]).argmax()) == target:
            before, after = players(x_BCHW[0]), players(image_CHW)
            whole = (x_BCHW[0] * std_C11 + mean_C11).norm()
            ratios.append(float((after - before).norm() / before.norm() * whole / noise_CHW.norm()))
    assert 0 < len(ratios) < 8  # some predictions turn, and do not count
    by = Stability(measure="relative_stability", samples=8, radius=0.3)
    found = explain(model, x_BCHW, None, InputXGradient(), grid=4, by=by).curves[0]
    assert found["deletion"].value == pytest.approx(max(ratios), rel=1e-4)


def test_what_does_not_look_at_the_image_is_stable_and_both_objectives_share_the_cost():
    x_BCHW = torch.randn(2, 3, 12, 12)
    by = Stability(samples=4)
    found = explain(linear(), x_BCHW, 1, Saliency(), grid=4, by=by)
    assert [curve.value for curve in found.curve] == pytest.approx([0, 0], abs=1e-6)
    # two ends and the method; of each changed image the same
    assert found.forwards == 2 * (3 + 4 * 3)
    for measure in ("max_sensitivity", "relative_stability"):
        assert get_direction_sign(get_measure_name(Stability(measure=measure)), "insertion") == -1


def test_dear_methods_are_refused_with_their_cost():
    by = Stability(samples=10, most=100)
    by.fits({"saliency": Saliency()}, 49)
    both = {"saliency": Saliency(), "lime": build_preset("methods", "lime")}
    with pytest.raises(UsageError, match=r"judge\.most=100: .* 10 more times.*\(lime 10,020\)"):
        by.fits(both, 49)


def test_given_heat_maps_cannot_be_explained_again(tiny_model):
    x_BCHW = torch.randn(1, 3, *tiny_model.input_hw)
    maps_BHW = torch.rand(1, *tiny_model.input_hw)
    for by in ("max_sensitivity", "sanity"):
        with pytest.raises(UsageError, match="needs the method"):
            judge(maps_BHW, tiny_model, x_BCHW, grid=4, by=by)
