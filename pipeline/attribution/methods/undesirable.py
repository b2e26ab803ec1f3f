"""Find undesirable pixels: the pixels whose blurring raises the target's probability.

The methods F-TC and F-NTC (Kang et al., arXiv:1909.12446, eqs. 3 to 7) optimise a mask M with Adam.
M has one value per cell, where 1 keeps the cell and 0 blurs it. M' is M upsampled to the input's
size, and the model receives Q = X M' + h(X) (1 - M'), where h(X) is the blurred image.
`undesirable_loss` defines the losses. In tensor names, `cc` stands for the cells of a mask.

The losses of all rows are summed, and Adam updates each element separately, so a batch gives the
same masks as its rows alone. However, the loss has kinks wherever neighbouring cells are equal or
logits are unchanged, and the steps amplify rounding errors a thousandfold. Results therefore agree
only if the model computes a row bit for bit the same in every batch. On the CPUs that were
measured, matrix products do so for batches of at least 4 rows, so smaller batches are padded.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, fields, replace
from math import isfinite
from typing import ClassVar, Literal, NamedTuple

import torch
from torch import Tensor
from torch.nn.functional import interpolate
from torchvision.transforms.functional import gaussian_blur

from ...core.components.limits import above, at_least, odd, setting
from ...errors import UsageError
from ...inference.masking import Masking
from ...inference.masking.blur import Blur
from ...models import Model
from .heatmaps import HeatMap
from .undesirable_loss import MaskLoss

Anchor = Literal["none", "others", "target"]
"""The logits that the loss keeps close to their values on the original image."""

MIN_CPU_BATCH_SIZE = 4
"""On a CPU, smaller batches are padded to this size so that their results are reproducible."""


@dataclass(frozen=True, kw_only=True)
class Undesirable(HeatMap):
    """Optimises a blur mask that raises the target's probability (Kang et al., arXiv:1909.12446).

    An instance is one variant of the method. The defaults are the paper's values wherever the paper
    states them.

    The anchor `none` is the base loss (eq. 3), `others` is F-TC (eqs. 4 and 5), and `target` is
    F-NTC (eqs. 6 and 7). `score` chooses whether the loss maximises the target's probability or its
    logarithm. A study combines `seed` with the sample key and the trial, whereas `heatmaps` uses
    the seed alone.
    """

    component_id: ClassVar[str] = "pipeline.methods.undesirable.Undesirable"

    # The logits to keep unchanged: none (base) | others (F-TC, their mean) | target (F-NTC)
    anchor: Anchor = "none"
    gamma: float = setting(0.3, at_least(0))  # The weight of changes of the anchored logits.
    tv_weight: float = setting(1.7, at_least(0))  # The weight of the mask's total variation.
    l1_weight: float = setting(3.0, at_least(0))  # The weight of the blurred area.
    beta: float = setting(2.0, at_least(1))  # The exponent of the total variation.
    cells: int = setting(28, at_least(1))  # The number of cells along each side of the mask.
    steps: int = setting(200, at_least(1))  # The number of Adam steps.
    rate: float = setting(0.1, above(0))  # The initial learning rate.
    # linear (the learning rate falls to 0, so that the last mask does not oscillate) | none (the
    # rate is constant, as in the paper)
    decay: Literal["linear", "none"] = "linear"
    # The regulariser over the cells: mean | sum (as the paper prints it, although a sum cannot give
    # the published masks)
    reduction: Literal["mean", "sum"] = "mean"
    tv: Literal["root", "plain"] = "root"  # The total variation: root | plain (without the root)
    norm: Literal["mean", "rms"] = "mean"  # The change of the other logits in F-TC: mean | rms
    score: Literal["probability", "log_probability"] = "probability"
    start: Literal["ones", "uniform"] = "ones"  # The initial mask: ones | uniform (in [0.9, 1))
    # The standard deviation of the noise that is added to the normalised pixels at each step.
    noise: float = setting(0.0, at_least(0))
    # The side of the blur kernel, in pixels. The image is reflected at the border.
    kernel: int = setting(11, odd())
    sigma: float = setting(5.0, above(0))  # The standard deviation of the blur, in pixels.
    align_corners: bool = True  # The option of the mask's bilinear upsampling.
    seed: int = 0  # The seed of the initial mask and of the noise.

    def __post_init__(self):
        """Raise UsageError for a non-integer count or a non-finite number, then check limits."""
        for field in fields(self):
            value = getattr(self, field.name)
            if field.type is int and not isinstance(value, int):
                raise UsageError(f"{field.name}={value}: The value must be a whole number.")
            if field.type is float and not isfinite(value):
                raise UsageError(f"{field.name}={value}: The value must be a finite number.")
        super().__post_init__()

    @property
    def explains(self) -> str:
        """The output that the mask raises."""
        return self.score

    @property
    def reads_logits(self) -> bool:
        """Whether the loss keeps some logits near their original values."""
        return self.anchor != "none"

    @property
    def other_maskings(self) -> tuple[Masking, ...]:
        """The blur of the mask."""
        return (Blur(sigma=self.sigma, kernel=self.kernel),)

    def most_forwards(self, n_players: int) -> int:
        """Return the number of forward passes: one per step, the original and the final image."""
        return self.steps + 2

    @property
    def shared_settings(self) -> Undesirable:
        """A copy without the anchor and weights. Variants with equal copies can share a batch."""
        return replace(self, anchor="none", gamma=0.0, tv_weight=0.0, l1_weight=0.0)

    def heatmaps(self, model: Model, images_BCHW: Tensor, targets: list[int]) -> Tensor:
        """Return the optimised masks (B, H, W), where 1 keeps a pixel and 0 blurs it.

        The most undesirable pixels are therefore the least important.
        """
        seeds = [self.seed] * len(targets)
        result = optimise_masks(model, images_BCHW, targets, [self] * len(targets), seeds)
        return self.upsample_mask(result.mask_Bcc, model.input_hw)

    def blur(self, images_BCHW: Tensor) -> Tensor:
        """Return h(X), the images after the variant's Gaussian blur."""
        return gaussian_blur(images_BCHW, [self.kernel, self.kernel], [self.sigma, self.sigma])

    def upsample_mask(self, mask_Bcc: Tensor, hw: tuple[int, int]) -> Tensor:
        """Upsample the masks M bilinearly to M' (B, H, W). Regions of ones stay exactly 1."""
        blurred_B1HW = interpolate(
            1 - mask_Bcc[:, None], hw, mode="bilinear", align_corners=self.align_corners
        )
        return 1 - blurred_B1HW[:, 0]

    def sum_per_cell(self, values_BHW: Tensor) -> Tensor:
        """Sum pixel values into the cells of the mask, with the weights of the upsampling.

        The result (B, cells, cells) is the derivative of sum(M' * values) with respect to M.
        """
        ones_Bcc = torch.ones(len(values_BHW), self.cells, self.cells, device=values_BHW.device)
        with torch.enable_grad():
            ones_Bcc.requires_grad_(True)
            height, width = values_BHW.shape[1:]
            total = (self.upsample_mask(ones_Bcc, (height, width)) * values_BHW).sum()
            return torch.autograd.grad(total, ones_Bcc)[0]

    def perturb(self, images_BCHW: Tensor, blurred_BCHW: Tensor, mask_Bcc: Tensor) -> Tensor:
        """Return Q, each image blended with its blurred copy. A mask value of 1 keeps a cell."""
        height, width = images_BCHW.shape[2:]
        mask_B1HW = self.upsample_mask(mask_Bcc, (height, width))[:, None]
        return torch.lerp(blurred_BCHW, images_BCHW, mask_B1HW)


class OptimisedMasks(NamedTuple):
    """The result of optimising the masks of B rows. The tensors are on the model's device.

    Only `loss_BT` is evaluated with the noise of the `noise` setting.

    Attributes:
        mask_Bcc: The masks after the last step.
        best_mask_Bcc: The masks with the lowest loss of all steps.
        best_loss_B: The loss of the best masks.
        best_step_B: The number of steps that led to the best masks.
        loss_BT: The loss before each of the T steps.
        final_loss_B: The loss after the last step.
        unmasked_loss_B: The loss at M = 1, where nothing is blurred.
        logits_BK: The logits under the masks after the last step.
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
    count_forwards: Callable[[int], None] = lambda forwards: None,
) -> OptimisedMasks:
    """Optimise one mask for each row of a batch.

    Each row has its own target, variant and seed. All variants must have the same
    `shared_settings`, and the model must compute in fp32. `count_forwards` receives the number of
    rows after each forward pass of the batch.
    """
    shared = variants[0].shared_settings
    if any(variant.shared_settings != shared for variant in variants):
        raise ValueError(
            "The variants of one batch may differ in anchor and weights only. Group the variants "
            "by their shared_settings."
        )
    if model.dtype != torch.float32:
        raise ValueError("Masks can be optimised only in fp32. Set engine.precision=fp32.")
    n_rows = len(images_BCHW)
    batch_size = max(n_rows, MIN_CPU_BATCH_SIZE) if model.device.type == "cpu" else n_rows
    padded_rows = [index % n_rows for index in range(batch_size)]
    # Indexing with a list makes the host wait for the GPU, so it is done only to add padding.
    padded_BCHW = images_BCHW if batch_size == n_rows else images_BCHW[padded_rows]
    result = _run_adam(
        model,
        padded_BCHW.to(model.device),
        [targets[row] for row in padded_rows],
        [variants[row] for row in padded_rows],
        [seeds[row] for row in padded_rows],
        on_forward=lambda: count_forwards(n_rows),
    )
    return OptimisedMasks(*(tensor[:n_rows] for tensor in result))


def _run_adam(
    model: Model,
    images_BCHW: Tensor,
    targets: Sequence[int],
    variants: Sequence[Undesirable],
    seeds: Sequence[int],
    on_forward: Callable[[], None],
) -> OptimisedMasks:
    """Run all optimisation steps on a padded batch, and call `on_forward` after each pass."""
    shared = variants[0].shared_settings
    blurred_BCHW = shared.blur(images_BCHW)
    generators = [torch.Generator(model.device).manual_seed(seed) for seed in seeds]
    mask_Bcc = _initialise_masks(shared, generators)
    with torch.no_grad():
        original_logits_BK = model.module(images_BCHW)
    on_forward()
    compute_loss = MaskLoss(variants, targets, original_logits_BK)
    unmasked_loss_B = compute_loss(torch.ones_like(mask_Bcc), original_logits_BK)
    best = _BestMasks(mask_Bcc)
    losses = []

    mask_Bcc.requires_grad_(True)
    adam = torch.optim.Adam([mask_Bcc], lr=shared.rate)
    for step in range(shared.steps):
        with torch.enable_grad():
            perturbed_BCHW = shared.perturb(images_BCHW, blurred_BCHW, mask_Bcc)
            noisy_BCHW = _add_noise(perturbed_BCHW, shared.noise, generators)
            loss_B = compute_loss(mask_Bcc, model.module(noisy_BCHW))
            mask_Bcc.grad = None
            loss_B.sum().backward()
        best.update(step, mask_Bcc.detach(), loss_B.detach())
        losses.append(loss_B.detach())
        if shared.decay == "linear":
            adam.param_groups[0]["lr"] = shared.rate * (1 - step / shared.steps)
        adam.step()
        with torch.no_grad():
            mask_Bcc.clamp_(0, 1)
        on_forward()

    mask_Bcc = mask_Bcc.detach()
    with torch.no_grad():
        logits_BK = model.module(shared.perturb(images_BCHW, blurred_BCHW, mask_Bcc))
        final_loss_B = compute_loss(mask_Bcc, logits_BK)
        if shared.noise:
            # The lowest loss may be due to lucky noise, so it is computed again without noise.
            perturbed_BCHW = shared.perturb(images_BCHW, blurred_BCHW, best.mask_Bcc)
            best.loss_B = compute_loss(best.mask_Bcc, model.module(perturbed_BCHW))
    on_forward()
    best.update(shared.steps, mask_Bcc, final_loss_B)
    return OptimisedMasks(
        mask_Bcc=mask_Bcc,
        best_mask_Bcc=best.mask_Bcc,
        best_loss_B=best.loss_B,
        best_step_B=best.step_B,
        loss_BT=torch.stack(losses, 1),
        final_loss_B=final_loss_B,
        unmasked_loss_B=unmasked_loss_B,
        original_logits_BK=original_logits_BK,
        logits_BK=logits_BK,
    )


def _initialise_masks(variant: Undesirable, generators: list[torch.Generator]) -> Tensor:
    """Build the initial masks (B, cells, cells), where `cells` is the side of the mask's grid.

    The masks are all 1 with `start=ones`. Otherwise each row's generator draws values between 0.9
    and 1.
    """
    shape = (variant.cells, variant.cells)
    device = generators[0].device
    if variant.start == "ones":
        return torch.ones(len(generators), *shape, device=device)
    uniform = [torch.rand(shape, generator=generator, device=device) for generator in generators]
    return 0.9 + 0.1 * torch.stack(uniform)


def _add_noise(images_BCHW: Tensor, std: float, generators: list[torch.Generator]) -> Tensor:
    """Return the images with Gaussian noise from each row's generator, or as is if `std` is 0."""
    if not std:
        return images_BCHW
    shape = images_BCHW.shape[1:]
    device = images_BCHW.device
    noise = [torch.randn(shape, generator=generator, device=device) for generator in generators]
    return images_BCHW + std * torch.stack(noise)


class _BestMasks:
    """Tracks, for each row, the mask with the lowest loss so far, and its loss and step."""

    def __init__(self, mask_Bcc: Tensor):
        self.mask_Bcc = mask_Bcc.clone()
        self.loss_B = torch.full((len(mask_Bcc),), torch.inf, device=mask_Bcc.device)
        self.step_B = torch.zeros_like(self.loss_B, dtype=torch.long)

    def update(self, step: int, mask_Bcc: Tensor, loss_B: Tensor) -> None:
        """Keep this step's mask for the rows in which it has a lower loss."""
        is_better_B = loss_B < self.loss_B
        self.mask_Bcc = torch.where(is_better_B[:, None, None], mask_Bcc, self.mask_Bcc)
        self.loss_B = torch.where(is_better_B, loss_B, self.loss_B)
        self.step_B = self.step_B.masked_fill(is_better_B, step)
