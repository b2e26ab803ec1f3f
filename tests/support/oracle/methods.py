"""Explain an image with a plain equivalent of a built-in method, or with a user's function."""

from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path

import numpy as np
import torch

from .images import Sample

CONTROLS = ("random_0", "narrow_center", "pixel_noise", "almost_flat", "sobel_edges")
SEARCH = "moxi_insertion"


@dataclass(frozen=True)
class Component:
    """A method or a metric under the user's `name`. `source` is a preset or `<file>:<function>`."""

    name: str
    source: str
    settings: tuple[tuple[str, object], ...] = ()

    @property
    def is_function(self) -> bool:
        return ":" in self.source

    def get(self, setting: str, default=None):
        return dict(self.settings).get(setting, default)

    def load_function(self):
        file, _, function = self.source.partition(":")
        arguments = {name: value for name, value in self.settings if name != "better"}
        return partial(run_source(Path(file).read_text())[function], **arguments)


@dataclass(frozen=True)
class Explanation:
    """The patches from the most important down, and the importance of each pixel.

    A random order has no `scores_N`. A search has the share of its gain that was still missing.
    """

    order: list[int]
    heatmap_HW: np.ndarray
    scores_N: np.ndarray | None = None
    is_searched: bool = False
    is_over_patches: bool = False

    @property
    def stored_heatmap_HW(self) -> np.ndarray:
        """The heatmap as a row stores it, which the built-in metrics read for a small image."""
        if self.is_over_patches:
            return self.heatmap_HW
        scaled_HW = torch.from_numpy(self.heatmap_HW / np.abs(self.heatmap_HW).max())
        return scaled_HW.half().double().numpy()


@cache
def run_source(source: str) -> dict:
    """Return the names that a user's file defines."""
    exec(source, names := {})
    return names


def explain(method: Component, sample: Sample) -> Explanation | None:
    """Return None if the method fails on this image."""
    n_patches = sample.setup.grid**2
    if method.source == "random_0":
        order = list(sample.create_rng().permutation(n_patches))
        heatmap_HW = (n_patches - np.argsort(order))[sample.patch_HW].astype(float)
        return Explanation(order, heatmap_HW, is_over_patches=True)
    if method.source == SEARCH:
        order = search(sample)
        visible = [np.isin(sample.patch_HW, order[:k]) for k in range(n_patches + 1)]
        curve = sample.read_outputs(visible, sample.setup.masking, "log_odds")
        scores_N = weigh_by_missing_gain(order, curve)
        heatmap_HW = scores_N[sample.patch_HW]
        return Explanation(order, heatmap_HW, scores_N, is_searched=True, is_over_patches=True)
    try:
        heatmap_HW = compute_heatmap(method, sample).astype(float)
    except ArithmeticError:
        return None
    if not np.isfinite(heatmap_HW).all():
        return None
    # The sum runs row by row, because only its rounding ranks the centre's symmetric patches.
    patches = [heatmap_HW[sample.patch_HW == patch] for patch in range(n_patches)]
    scores_N = np.array([pixels.cumsum()[-1] / len(pixels) for pixels in patches])
    return Explanation(list(np.argsort(-scores_N, kind="stable")), heatmap_HW, scores_N)


def weigh_by_missing_gain(order, curve, power=1) -> np.ndarray:
    """Give each patch the share of a rising curve that was missing before its step."""
    start, n_patches = curve[0], len(order)
    goal = curve[-1] if curve[-1] > start else max(curve)
    weights_N = np.zeros(n_patches)
    for step, patch in enumerate(order):
        if goal > start:
            missing = max(0, (goal - max(curve[: step + 1])) / (goal - start)) ** power
            weights_N[patch] = missing + 1e-9 * (n_patches - step)
        else:
            weights_N[patch] = 1 - step / n_patches
    return weights_N


def search(sample: Sample) -> list[int]:
    """Insert at each step the patch that gives the highest log-odds."""
    order, remaining = [], list(range(sample.setup.grid**2))
    while remaining:
        candidates = [np.isin(sample.patch_HW, [*order, patch]) for patch in remaining]
        values = sample.read_outputs(candidates, sample.setup.masking, "log_odds")
        order.append(remaining.pop(int(np.argmax(values))))
    return order


def compute_heatmap(method: Component, sample: Sample) -> np.ndarray:
    side, images = sample.setup.side, sample.image_CHW[None].clone()
    if method.is_function:
        heatmaps = method.load_function()(sample.network, images, torch.tensor([sample.target]))
        return heatmaps.detach()[0].numpy()
    if method.source == "pixel_noise":
        return sample.create_rng().random((side, side), np.float32)
    if method.source == "almost_flat":
        return np.arange(side**2).reshape(side, side) > 0
    if method.source == "sobel_edges":
        grey_HW = np.pad(sample.image_CHW.numpy().mean(0), 1, mode="edge")
        across, down = grey_HW[:, 2:] - grey_HW[:, :-2], grey_HW[2:] - grey_HW[:-2]
        across, down = (x[:-2] + 2 * x[1:-1] + x[2:] for x in (across, down.T))
        return np.hypot(across, down.T)
    if method.source == "narrow_center":
        distance_H = ((torch.arange(side).double() + 0.5) / side - 0.5) / 0.1
        profile_H = (-(distance_H**2) / 2).exp().numpy()
        return np.outer(profile_H, profile_H)
    sample.network(images.requires_grad_())[0, sample.target].backward()
    gradient_CHW = images.grad[0].numpy()
    if method.source == "saliency":
        return np.abs(gradient_CHW).max(0)
    assert method.source == "input_x_gradient"
    return (gradient_CHW * sample.image_CHW.numpy()).sum(0)
