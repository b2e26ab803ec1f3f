"""Write the raw files of a case: images, masks, boxes, checkpoints and the user's functions."""

from pathlib import Path

import numpy as np
import torch
from PIL import Image
from torch import Tensor

from tests.jobs.tables.cases import CHECKPOINTS, Case
from tests.support.oracle.images import FOLDER, Setup, prepare_image
from tests.support.oracle.networks import N_CLASSES, build_network

CLASSES = ("ant", "bee", "cow")
N_MISTAKES = 3
CODE = """
import torch

EASY_ABOVE, HARD_BELOW = {easy_above}, {hard_below}


def contrast(model, images, targets, power=1):
    return (images - images.mean((2, 3), keepdim=True)).abs().sum(1) ** power


def product(model, images, targets, noise=0.0, fails_on="nothing", raises=False):
    logits = model(images.requires_grad_())
    (logits[0, targets[0]] - logits.mean()).backward()
    heatmaps = (images.grad * images).sum(1).detach()
    heatmaps += noise * heatmaps.std() * torch.sin(torch.arange(images.shape[-1]) / 2)
    confidence = float(logits.detach().softmax(1).max())
    if dict(easy=confidence > EASY_ABOVE, hard=confidence < HARD_BELOW).get(fails_on):
        if raises:
            raise ArithmeticError("The method has diverged.")
        return heatmaps * float("nan")
    return heatmaps


def kept(model, images, targets, heatmaps, share=0.5):
    is_kept = heatmaps >= heatmaps.flatten().sort().values[int(share * heatmaps.numel())]
    return model(images * is_kept[:, None]).softmax(1)[0, targets]


kept.more_is_better = True


def spread(model, images, targets, heatmaps):
    return heatmaps.std()
"""


def write_project(case: Case) -> None:
    """Write the files into the working directory. Each checkpoint makes some mistakes."""
    rng, setup = np.random.default_rng(case.seed), case.requests[0].setup
    drawn = [draw_image(rng, setup.side, case.scale) for _ in range(case.n_images)]
    images_BCHW = torch.stack([prepare_image(image, setup.side) for image, _ in drawn])
    torch.manual_seed(case.seed)
    labels_B = np.zeros(1)
    while len(set(labels_B)) < N_CLASSES:  # The folders give the labels only if none is missing.
        logits_BL = write_checkpoint(CHECKPOINTS[0], setup, images_BCHW)
        labels_B = (logits_BL.argmax(1).numpy() + (np.arange(len(drawn)) < N_MISTAKES)) % N_CLASSES
    n_correct = 0
    while not N_MISTAKES <= n_correct <= len(drawn) - N_MISTAKES:  # Neither subset may be empty.
        predictions_B = write_checkpoint(CHECKPOINTS[1], setup, images_BCHW).argmax(1).numpy()
        n_correct = (predictions_B == labels_B).sum()

    lines = ["path,left,top,right,bottom"]
    for number, ((image, box), label) in enumerate(zip(drawn, labels_B, strict=True)):
        path = f"{CLASSES[label]}/{number:02}.png"
        shifted = tuple(edge + case.scale for edge in box)  # A mask must differ from its box.
        half = (0, 0, image.width // 2, image.height)
        files = {
            FOLDER: image,
            "masks": draw_mask(image, shifted),
            "halves": draw_mask(image, half),
        }
        for folder, content in files.items():
            Path(folder, path).parent.mkdir(parents=True, exist_ok=True)
            content.save(Path(folder, path))
        lines.append(",".join([path, *map(str, box)]))
    Path("boxes.csv").write_text("\n".join(lines) + "\n")

    confidence_B = logits_BL.softmax(1).amax(1).sort().values
    limits = {"hard_below": confidence_B[2:4].mean(), "easy_above": confidence_B[-4:-2].mean()}
    Path("mine.py").write_text(CODE.format(**{name: float(x) for name, x in limits.items()}))


def draw_image(rng: np.random.Generator, side: int, scale: int) -> tuple[Image.Image, tuple]:
    """Return noise with a tinted rectangle, and that rectangle's box."""
    pixels_HWC = rng.integers(60, 160, (side * scale, side * scale, 3))
    left, top = scale * rng.integers(0, side // 2, 2)
    right, bottom = scale * rng.integers(3, side // 2, 2) + (left, top)
    pixels_HWC[top:bottom, left:right] += rng.integers(-60, 96, 3)
    return Image.fromarray(pixels_HWC.astype(np.uint8)), (left, top, right, bottom)


def draw_mask(image: Image.Image, box: tuple) -> Image.Image:
    mask = Image.new("L", image.size)
    mask.paste(255, box)
    return mask


@torch.no_grad()
def write_checkpoint(file: str, setup: Setup, images_BCHW: Tensor) -> Tensor:
    """Save random weights whose logits are centred and vary between images, and return those."""
    network = build_network(setup.network, setup.side)
    head = network[-1]
    head.weight *= 1.5 / network(images_BCHW).std(0)[:, None]
    head.bias -= network(images_BCHW).mean(0)
    torch.save(network.state_dict(), file)
    return network(images_BCHW)
