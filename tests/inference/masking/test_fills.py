"""Test the maskings that fill hidden pixels from a corrupted or an adversarial image."""

import builtins

import numpy as np
import pytest
import torch

from pixel_quorum.data.decoding.images import decode_image
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.engine import Engine
from pixel_quorum.inference.game.session import ImageSession
from pixel_quorum.inference.masking.adversarial import Adversarial
from pixel_quorum.inference.masking.corruption import KINDS, Corruption
from pixel_quorum.inference.players import View
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.models.timm import TimmModel
from tests.support.games import compute_masked_logits, prepare_masking

PRESET_KINDS = ("gaussian_noise", "fog", "brightness", "motion_blur")
ATTACKS = (Adversarial(attack="fgsm"), Adversarial(attack="pgd"))
FILLS = (*(Corruption(kind=kind) for kind in PRESET_KINDS), *ATTACKS)


pytestmark = pytest.mark.usefixtures("one_thread")


@pytest.fixture(scope="module")
def images(tiny_model, photographs):
    return [
        tiny_model.transform(decode_image(encoded)) for encoded in list(photographs.values())[:4]
    ]


def denormalise(model, image_CHW):
    mean, std = (torch.tensor(model.preprocessing[k])[:, None, None] for k in ("mean", "std"))
    return image_CHW.float() * std + mean


def make_grey_image(model):
    return model.normalise(0.5).expand(3, 160, 160)


@pytest.mark.parametrize("masking", FILLS)
def test_fill_is_a_valid_deterministic_image_that_differs_from_input(masking, tiny_model, images):
    for image_CHW in images[:1]:
        fill_CHW = masking.fill(tiny_model, image_CHW)
        assert fill_CHW.shape == image_CHW.shape
        assert fill_CHW.dtype == torch.float32
        assert not fill_CHW.requires_grad
        assert (fill_CHW - image_CHW).abs().mean() > 0.01
        assert torch.equal(fill_CHW, masking.fill(tiny_model, image_CHW))
        raw_CHW = denormalise(tiny_model, fill_CHW)
        assert raw_CHW.min() > -1e-6
        assert raw_CHW.max() < 1 + 1e-6


@pytest.mark.thorough
@pytest.mark.parametrize("masking", FILLS)
def test_empty_coalition_shows_fill_and_full_coalition_shows_image(masking, tiny_model, images):
    with torch.no_grad():
        state = prepare_masking(tiny_model, masking, images[0], PatchGrid(grid=2).cut(160, 160))
        logits_BK = compute_masked_logits(
            tiny_model, masking, state, torch.tensor([[False] * 4, [True] * 4])
        )
        fill_CHW = masking.fill(tiny_model, images[0])
        for logits_K, input_CHW in zip(logits_BK, (fill_CHW, images[0]), strict=True):
            torch.testing.assert_close(logits_K, tiny_model.module(input_CHW[None])[0])


@pytest.mark.sampled(every=3)
@pytest.mark.thorough
@pytest.mark.parametrize("kind", KINDS)
def test_corruption_neither_uses_nor_changes_global_random_state(kind, tiny_model, images):
    masking = Corruption(kind=kind)
    np.random.seed(1)
    before = np.random.get_state()[1].copy()
    first_CHW = masking.fill(tiny_model, images[0])
    assert np.array_equal(before, np.random.get_state()[1])
    np.random.seed(2)
    assert torch.equal(first_CHW, masking.fill(tiny_model, images[0]))


@pytest.mark.parametrize("kind", ["gaussian_noise", "brightness", "contrast"])
def test_higher_severities_are_farther_from_the_image(kind, tiny_model, images):
    for image_CHW in images:
        distances = [
            (Corruption(kind=kind, severity=s).fill(tiny_model, image_CHW) - image_CHW).abs().mean()
            for s in range(1, 6)
        ]
        assert distances == sorted(distances)
        assert distances[0] < distances[-1]


def test_brightness_raises_mean_of_every_image(tiny_model, images):
    for image_CHW in images:
        fill_CHW = Corruption(kind="brightness").fill(tiny_model, image_CHW)
        assert (
            denormalise(tiny_model, fill_CHW).mean()
            > denormalise(tiny_model, image_CHW).mean() + 0.1
        )


def test_motion_blur_keeps_flat_image_and_smooths_natural_images(tiny_model, images):
    masking = Corruption(kind="motion_blur")
    flat_CHW = masking.fill(tiny_model, make_grey_image(tiny_model))
    # The tolerance allows for the conversions to and from 8 bits.
    torch.testing.assert_close(
        denormalise(tiny_model, flat_CHW), torch.full_like(flat_CHW, 0.5), atol=0.01, rtol=0
    )
    for image_CHW in images:
        assert (
            masking.fill(tiny_model, image_CHW).diff().abs().mean() < image_CHW.diff().abs().mean()
        )


@pytest.mark.parametrize(("severity", "sigma"), [(1, 0.08), (2, 0.12), (3, 0.18)])
def test_noise_has_the_stated_deviation(severity, sigma, tiny_model):
    # At mid grey, hardly any noise is clipped.
    fill_CHW = Corruption(kind="gaussian_noise", severity=severity).fill(
        tiny_model, make_grey_image(tiny_model)
    )
    noise_CHW = denormalise(tiny_model, fill_CHW) - 0.5
    assert noise_CHW.std() == pytest.approx(sigma, rel=0.02)
    assert abs(noise_CHW.mean()) < 0.005


def test_noise_differs_between_images_and_seeds(tiny_model):
    grey_CHW = make_grey_image(tiny_model)
    changed_CHW = grey_CHW.clone()
    changed_CHW[:, 0, 0] = 0
    noises = [
        Corruption(kind="gaussian_noise", severity=1, seed=seed).fill(tiny_model, image_CHW)
        for image_CHW, seed in ((grey_CHW, 0), (changed_CHW, 0), (grey_CHW, 1))
    ]
    noises_FP = torch.stack([(n - grey_CHW)[:, 1:].flatten() for n in noises])
    assert (torch.corrcoef(noises_FP) - torch.eye(3)).abs().max() < 0.03


def test_unknown_settings_and_a_missing_package_name_the_fix(tiny_model, images, monkeypatch):
    with pytest.raises(UsageError, match=r"masking.kind='rain'.*gaussian_noise"):
        Corruption(kind="rain")
    with pytest.raises(UsageError, match=r"masking\.severity=6"):
        Corruption(kind="fog", severity=6)
    with pytest.raises(
        UsageError, match=r"masking\.attack='cw': The value must be one of pgd, fgsm"
    ):
        Adversarial(attack="cw")
    with pytest.raises(UsageError, match=r"masking\.steps=0: The value must be at least 1"):
        Adversarial(steps=0)
    original_import = builtins.__import__

    def import_without_corruptions(name, *args, **kwargs):
        if name == "imagecorruptions":
            raise ModuleNotFoundError(f"No module named {name!r}")
        return original_import(name, *args, **kwargs)

    monkeypatch.setattr(builtins, "__import__", import_without_corruptions)
    with pytest.raises(UsageError, match=r"pip install 'pixel-quorum\[corruptions\]'"):
        Corruption(kind="fog").fill(tiny_model, images[0])


def compute_probability(model, image_CHW, target):
    return model.module(image_CHW[None].to(model.dtype)).float().softmax(1)[0, target]


@pytest.mark.thorough
@pytest.mark.parametrize("precision", ["fp32", "bf16"])
def test_attacks_lower_predicted_probability_within_epsilon(precision, images):
    model = TimmModel(name="test_efficientnet", weights="random", kwargs={"num_classes": 10}).load(
        precision=precision
    )
    probabilities: dict[str, list[float]] = {"fgsm": [], "pgd": []}
    with torch.no_grad():
        for image_CHW in images if precision == "fp32" else images[:1]:
            clean_CHW = image_CHW.to(model.dtype)
            target = int(model.module(clean_CHW[None]).argmax())
            before = compute_probability(model, clean_CHW, target)
            for masking in ATTACKS:
                fill_CHW = masking.fill(model, clean_CHW)
                change_CHW = (denormalise(model, fill_CHW) - denormalise(model, clean_CHW)).abs()
                if precision == "fp32":  # A bf16 image may be rounded to just outside 0..1.
                    assert change_CHW.max() < masking.epsilon + 1e-6
                assert change_CHW.max() < masking.epsilon + 0.01
                assert change_CHW.mean() > masking.epsilon / 4
                after = compute_probability(model, fill_CHW, target)
                assert after < before
                probabilities[masking.attack].append(float(after))
    assert np.mean(probabilities["pgd"]) <= np.mean(probabilities["fgsm"])


def test_pgd_of_one_full_step_is_fgsm_and_weights_stay_frozen(tiny_model, images):
    fgsm, _ = ATTACKS
    pgd = Adversarial(attack="pgd", steps=1, step_size=fgsm.epsilon)
    assert torch.equal(fgsm.fill(tiny_model, images[0]), pgd.fill(tiny_model, images[0]))
    assert all(p.grad is None and not p.requires_grad for p in tiny_model.module.parameters())


@pytest.mark.thorough
@pytest.mark.parametrize("masking", ATTACKS)
def test_batched_attack_matches_single_attacks_and_counts_forwards(masking, tiny_model, images):
    regions_HW = PatchGrid(grid=2).cut(160, 160)

    def compute_fill(image_CHW):
        session = ImageSession(
            tiny_model, View(image_CHW, tiny_model.preprocessing), regions_HW, ""
        )
        yield from session.prepare(masking)
        return session._prepared[masking].fill_CHW

    engine = Engine(tiny_model, tokens_per_batch=10_000)
    together = list(engine.run([compute_fill(x) for x in images], in_flight=4))
    assert engine.counters.batches == 1
    assert engine.counters.forwards == 4 * (1 + masking.gradient_steps)
    for batched_CHW, image_CHW in zip(together, images, strict=True):
        alone_CHW = masking.fill(tiny_model, image_CHW)
        # A few pixels may differ, because rounding can flip the sign of a gradient near zero.
        assert ((batched_CHW - alone_CHW).abs() > 1e-4).float().mean() < 0.01
