"""Undesirable pixels: a mask whose blurred part raises the target's probability, by Adam.

F-TC and F-NTC (Kang et al., arXiv:1909.12446, eqs. 3 to 7). A mask M holds a value per cell, 1 =
keep, 0 = blurred; M' is M enlarged to the input, and Q = X M' + h(X) (1 - M') what the model sees.
With f the probabilities, dz the change of the logits against the plain image and k the target:

    base    -f_k(Q) + R(M)
    F-TC    -f_k(Q) + R(M) + gamma |mean of dz_i over i != k|
    F-NTC   1 - f_k(Q) + R(M) + gamma |dz_k|
    R(M)  = tv_weight mean over cells of (|dx|^beta + |dy|^beta)^(1/beta) + l1_weight mean(1 - M)

Losses of all rows are summed and Adam works element by element, so a batch equals its rows alone.
The objective has kinks wherever cells are equal or logits are where they were, and steps amplify
rounding a thousandfold: rows agree only where the model computes them bit for bit alike. Matrix
products do for batches of 4 rows or more on the CPUs measured, so smaller ones are filled up.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, fields, replace
from math import isfinite
from typing import Any, ClassVar, Literal, NamedTuple

import torch
from torch import Tensor
from torch.nn.functional import interpolate, pad
from torchvision.transforms.functional import gaussian_blur

from pipeline.components.limits import above, at_least, odd, setting
from pipeline.errors import UsageError
from pipeline.methods import HeatMap
from pipeline.models import Model

Anchor = Literal["none", "others", "target"]


FEWEST = 4
"""Rows that a batch is filled up to."""


@dataclass(frozen=True, kw_only=True)
class Undesirable(HeatMap):
    """One variant with its hyper-parameters; the defaults are the paper's, where it gives them.
    `seed` decides `start` and `noise`, with the sample's key and the trial; alone where the mask
    serves as a heat map."""

    component_id: ClassVar[str] = "pipeline.methods.undesirable.Undesirable"

    # which logits are held: none (base) | others (F-TC, their mean) | target (F-NTC)
    anchor: Anchor = "none"
    gamma: float = setting(0.3, at_least(0))
    tv_weight: float = setting(1.7, at_least(0))
    l1_weight: float = setting(3.0, at_least(0))
    beta: float = setting(2.0, at_least(1))
    cells: int = setting(28, at_least(1))
    steps: int = setting(200, at_least(1))
    rate: float = setting(0.1, above(0))
    # linear: to 0 over the steps, so that the last mask does not oscillate | none: constant, as
    # printed
    decay: Literal["linear", "none"] = "linear"
    # mean | sum: as printed, which cannot give the published masks
    reduction: Literal["mean", "sum"] = "mean"
    tv: Literal["root", "plain"] = "root"  # root | plain: without the root
    norm: Literal["mean", "rms"] = "mean"  # mean | rms: over classes
    score: Literal["probability", "log_probability"] = "probability"
    start: Literal["ones", "uniform"] = "ones"  # ones | uniform: in [0.9, 1)
    # standard deviation, on normalised pixels, at each step
    noise: float = setting(0.0, at_least(0))
    kernel: int = setting(11, odd())  # of the blur, reflected at the border, in pixels
    sigma: float = setting(5.0, above(0))
    align_corners: bool = True
    seed: int = 0

    def __post_init__(self):
        for field in fields(self):
            value = getattr(self, field.name)
            if field.type is int and not isinstance(value, int):
                raise UsageError(f"{field.name}={value}: give a whole number")
            if field.type is float and not isfinite(value):
                raise UsageError(f"{field.name}={value}: give a finite number")
        super().__post_init__()

    def most_forwards(self, n_players: int) -> int:
        """A forward a step, each with one backward; the plain image and the last mask besides."""
        return self.steps + 2

    @property
    def shared_settings(self) -> "Undesirable":
        """Variants with the same `batch` can share one: weights and anchor are each row's own."""
        return replace(self, anchor="none", gamma=0.0, tv_weight=0.0, l1_weight=0.0)

    def heatmaps(self, model: Model, images_BCHW: Tensor, targets: list[int]) -> Tensor:
        """M' (B, H, W): the most undesirable pixels are the least important."""
        seeds = [self.seed] * len(targets)
        found = optimise_masks(model, images_BCHW, targets, [self] * len(targets), seeds)
        return self.upsample_mask(found.mask_Bcc, model.input_hw)

    def blur(self, images_BCHW: Tensor) -> Tensor:
        """h(X), (B, C, H, W)."""
        return gaussian_blur(images_BCHW, [self.kernel, self.kernel], [self.sigma, self.sigma])

    def upsample_mask(self, mask_Bcc: Tensor, hw: tuple[int, int]) -> Tensor:
        """M' (B, H, W) of M (B, cells, cells), bilinear; exactly 1 where M is."""
        blurred_B1HW = interpolate(
            1 - mask_Bcc[:, None], hw, mode="bilinear", align_corners=self.align_corners
        )
        return 1 - blurred_B1HW[:, 0]

    def sum_per_cell(self, values_BHW: Tensor) -> Tensor:
        """(B, cells, cells): what a cell of M weighs in the sum of M' times the values."""
        ones_Bcc = torch.ones(len(values_BHW), self.cells, self.cells, device=values_BHW.device)
        with torch.enable_grad():
            ones_Bcc.requires_grad_(True)
            height, width = values_BHW.shape[1:]
            total = (self.upsample_mask(ones_Bcc, (height, width)) * values_BHW).sum()
            return torch.autograd.grad(total, ones_Bcc)[0]

    def perturb(self, images_BCHW: Tensor, blurred_BCHW: Tensor, mask_Bcc: Tensor) -> Tensor:
        """Q (B, C, H, W)."""
        mask_B1HW = self.upsample_mask(mask_Bcc, (images_BCHW.shape[2], images_BCHW.shape[3]))[
            :, None
        ]
        return torch.lerp(blurred_BCHW, images_BCHW, mask_B1HW)


class OptimisedMasks(NamedTuple):
    """What optimisation found for B rows, on the model's device.

    `mask_Bcc` after the last step; `best_Bcc` the iterate of the least loss, `best_B` its loss,
    `step_B` the steps that led to it; `loss_BT` the loss before each step, `final_B` after the last
    one, `ones_B` at M = 1; `plain_BK` and `logits_BK` the logits of the images and of the last
    masks; all but `loss_BT` without noise.
    """

    mask_Bcc: Tensor
    best_mask_Bcc: Tensor
    best_loss_B: Tensor
    best_step_B: Tensor
    loss_BT: Tensor
    final_loss_B: Tensor
    unmasked_loss_B: Tensor
    original_logits_BK: Tensor
    logits_BK: Tensor


def optimise_masks(
    model: Model,
    images_BCHW: Tensor,
    targets: Sequence[int],
    variants: Sequence[Undesirable],
    seeds: Sequence[int],
    spent: Callable[[int], None] = lambda forwards: None,
) -> OptimisedMasks:
    """Masks of B rows together; `variants` share their `batch`, `seeds` drive start and noise.

    `spent` is told of every batch of forwards. The model must compute in fp32.
    """
    how, rows = variants[0].shared_settings, len(images_BCHW)
    if any(variant.shared_settings != how for variant in variants):
        raise ValueError("variants of one batch may differ in anchor and weights only")
    if model.dtype != torch.float32:
        raise ValueError("masks are optimised in fp32; use engine.precision=fp32")
    filled = max(rows, FEWEST) if model.device.type == "cpu" else rows
    every = [i % rows for i in range(filled)]  # the first ones again
    filled_BCHW = images_BCHW if filled == rows else images_BCHW[every]  # a GPU waits for an index
    found = _descended(
        model,
        filled_BCHW.to(model.device),
        [targets[i] for i in every],
        [variants[i] for i in every],
        [seeds[i] for i in every],
        lambda: spent(rows),
    )
    return OptimisedMasks(*(tensor[:rows] for tensor in found))


def _descended(
    model: Model,
    images_BCHW: Tensor,
    targets: Sequence[int],
    variants: Sequence[Undesirable],
    seeds: Sequence[int],
    passed: Callable[[], None],
) -> OptimisedMasks:
    """All steps of Adam; `passed` is told of every forward of the batch."""
    how = variants[0].shared_settings
    blurred_BCHW = how.blur(images_BCHW)
    randoms = [torch.Generator(model.device).manual_seed(seed) for seed in seeds]
    mask_Bcc = _start(how, randoms)
    with torch.no_grad():
        plain_BK = model.module(images_BCHW)
    passed()
    loss_of = MaskLoss(variants, targets, plain_BK)
    ones_B = loss_of(torch.ones_like(mask_Bcc), plain_BK)
    best, losses = _Best(mask_Bcc), []
    mask_Bcc.requires_grad_(True)
    adam = torch.optim.Adam([mask_Bcc], lr=how.rate)
    for step in range(how.steps):
        with torch.enable_grad():
            seen_BCHW = how.perturb(images_BCHW, blurred_BCHW, mask_Bcc)
            loss_B = loss_of(mask_Bcc, model.module(_noisy(how, seen_BCHW, randoms)))
            mask_Bcc.grad = None
            loss_B.sum().backward()
        best.offer(step, mask_Bcc.detach(), loss_B.detach())
        losses.append(loss_B.detach())
        if how.decay == "linear":
            adam.param_groups[0]["lr"] = how.rate * (1 - step / how.steps)
        adam.step()
        with torch.no_grad():
            mask_Bcc.clamp_(0, 1)
        passed()
    mask_Bcc = mask_Bcc.detach()
    with torch.no_grad():
        logits_BK = model.module(how.perturb(images_BCHW, blurred_BCHW, mask_Bcc))
        final_B = loss_of(mask_Bcc, logits_BK)
        if how.noise:  # the least noisy loss may owe it to its noise
            seen_BCHW = how.perturb(images_BCHW, blurred_BCHW, best.mask_Bcc)
            best.loss_B = loss_of(best.mask_Bcc, model.module(seen_BCHW))
    passed()
    best.offer(how.steps, mask_Bcc, final_B)
    loss_BT = torch.stack(losses, 1)
    found = (best.mask_Bcc, best.loss_B, best.step_B, loss_BT, final_B, ones_B, plain_BK, logits_BK)
    return OptimisedMasks(mask_Bcc, *found)


def _start(how: Undesirable, randoms: list[torch.Generator]) -> Tensor:
    shape, device = (how.cells, how.cells), randoms[0].device
    if how.start == "ones":
        return torch.ones(len(randoms), *shape, device=device)
    drawn = [torch.rand(shape, generator=random, device=device) for random in randoms]
    return 0.9 + 0.1 * torch.stack(drawn)


def _noisy(how: Undesirable, seen_BCHW: Tensor, randoms: list[torch.Generator]) -> Tensor:
    if not how.noise:
        return seen_BCHW
    shape, device = seen_BCHW.shape[1:], seen_BCHW.device
    noise = [torch.randn(shape, generator=random, device=device) for random in randoms]
    return seen_BCHW + how.noise * torch.stack(noise)


class _Best:
    """Each row's iterate of the least loss."""

    def __init__(self, mask_Bcc: Tensor):
        self.mask_Bcc = mask_Bcc.clone()
        self.loss_B = torch.full((len(mask_Bcc),), torch.inf, device=mask_Bcc.device)
        self.step_B = torch.zeros_like(self.loss_B, dtype=torch.long)

    def offer(self, step: int, mask_Bcc: Tensor, loss_B: Tensor) -> None:
        better_B = loss_B < self.loss_B
        self.mask_Bcc = torch.where(better_B[:, None, None], mask_Bcc, self.mask_Bcc)
        self.loss_B = torch.where(better_B, loss_B, self.loss_B)
        self.step_B = self.step_B.masked_fill(better_B, step)


ROOM = {"tv": 1e-8, "norm": 1e-12}
"""Added under roots for their gradients, which at 0 are infinite; values go without it."""


class MaskLoss:
    """Each row's loss, (B,), for masks and the logits that they lead to: eqs. 3 to 7 as printed,
    with gradients that are finite.

    `variants`: an `Undesirable` a row; what a batch shares is read of the first.
    """

    def __init__(self, variants: Sequence[Any], targets: Sequence[int], plain_BK: Tensor):
        device, self.how = plain_BK.device, variants[0]
        self.target_B1 = torch.tensor(targets, device=device)[:, None]
        self.plain_BK = plain_BK

        def each(value: Callable[[Any], float]) -> Tensor:
            return torch.tensor([float(value(v)) for v in variants], device=device)

        self.tv_B = each(lambda v: v.tv_weight)
        self.l1_B = each(lambda v: v.l1_weight)
        self.others_B = each(lambda v: v.gamma * (v.anchor == "others"))
        self.own_B = each(lambda v: v.gamma * (v.anchor == "target"))
        self.constant_B = each(lambda v: v.anchor == "target" and v.score == "probability")

    def __call__(self, mask_Bcc: Tensor, logits_BK: Tensor) -> Tensor:
        score_B = logits_BK.log_softmax(1).gather(1, self.target_B1)[:, 0]
        if self.how.score == "probability":
            score_B = score_B.exp()
        total_B = self.constant_B - score_B + self._regulariser(mask_Bcc)
        change_BK = logits_BK - self.plain_BK
        own_B = change_BK.gather(1, self.target_B1)[:, 0]
        total_B = total_B + self.own_B * take_smooth_root(own_B**2, 2.0, ROOM["norm"])
        return total_B + self.others_B * self._others(change_BK, own_B)

    def _regulariser(self, mask_Bcc: Tensor) -> Tensor:
        beta = self.how.beta
        # forward differences, 0 beyond the last row and column
        dx_Bcc = pad(mask_Bcc.diff(dim=2), (0, 1)).abs() ** beta
        dy_Bcc = pad(mask_Bcc.diff(dim=1), (0, 0, 0, 1)).abs() ** beta
        tv_Bcc = dx_Bcc + dy_Bcc
        tv_Bcc = take_smooth_root(tv_Bcc, beta, ROOM["tv"]) if self.how.tv == "root" else tv_Bcc
        blurred_Bcc = (1 - mask_Bcc).abs()
        terms_Bcc = self.tv_B[:, None, None] * tv_Bcc + self.l1_B[:, None, None] * blurred_Bcc
        return terms_Bcc.mean((1, 2)) if self.how.reduction == "mean" else terms_Bcc.sum((1, 2))

    def _others(self, change_BK: Tensor, own_B: Tensor) -> Tensor:
        others = change_BK.shape[1] - 1
        if self.how.norm == "mean":
            mean_B = (change_BK.sum(1) - own_B) / others
            return take_smooth_root(mean_B**2, 2.0, ROOM["norm"])
        zeroed_BK = change_BK.scatter(1, self.target_B1, 0.0)
        return take_smooth_root((zeroed_BK**2).sum(1) / others, 2.0, ROOM["norm"])


def take_smooth_root(x: Tensor, degree: float, room: float) -> Tensor:
    """x ** (1 / degree), with the gradient of (x + room) ** (1 / degree): finite at 0."""
    smooth = (x + room) ** (1 / degree)
    return smooth + (x ** (1 / degree) - smooth).detach()
