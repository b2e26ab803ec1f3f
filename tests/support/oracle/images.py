"""Read a project's images, and let one checkpoint explain each of them."""

import csv
import zlib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import torch
from PIL import Image
from torch import Tensor, nn

from .networks import N_CLASSES, build_network

FOLDER = "garden"
MEAN, STD = (0.6, 0.4, 0.5), (0.2, 0.3, 0.25)


@dataclass(frozen=True, kw_only=True)
class Setup:
    """What all columns of one table have in common."""

    network: str
    weights: str
    output: str
    target: str
    side: int
    grid: int
    masking: str


@dataclass(frozen=True, kw_only=True)
class Sample:
    """A normalised image with the network that classifies it."""

    setup: Setup
    network: nn.Module
    key: str
    image_CHW: Tensor
    label: int
    prediction: int

    @property
    def target(self) -> int:
        return self.label if self.setup.target == "label" else self.prediction

    @property
    def patch_HW(self) -> np.ndarray:
        """The number of each pixel's patch, counted row by row."""
        position_H = np.arange(self.setup.side) * self.setup.grid // self.setup.side
        return position_H[:, None] * self.setup.grid + position_H

    def create_rng(self, *streams: int) -> np.random.Generator:
        return np.random.default_rng([0, zlib.crc32(self.key.encode()), *streams])

    @torch.no_grad()
    def read_outputs(self, opacities_BHW: Sequence, fill: str, quantity: str) -> np.ndarray:
        """Return the target's `logit`, `log_odds` or `probability` for partly hidden images."""
        fill_C11 = {
            "zero": torch.zeros(3, 1, 1),
            "black": normalise(torch.zeros(3, 1, 1)),
            "mean": self.image_CHW.mean((1, 2), keepdim=True),
        }[fill]
        opacity_B1HW = torch.tensor(np.array(opacities_BHW), dtype=torch.float32)[:, None]
        images_BCHW = opacity_B1HW * self.image_CHW + (1 - opacity_B1HW) * fill_C11
        logits_BL = self.network(images_BCHW).double()
        output_B = logits_BL[:, self.target]
        if quantity != "logit" and self.setup.output == "softmax":
            output_B = output_B - logits_BL[:, torch.arange(N_CLASSES) != self.target].logsumexp(1)
        return (output_B.sigmoid() if quantity == "probability" else output_B).numpy()

    def read_mask(self, folder: str) -> np.ndarray:
        mask = Image.open(f"{folder}/{self.key}.png")
        return np.asarray(mask.resize((self.setup.side,) * 2, Image.Resampling.NEAREST)) > 0

    def read_box(self) -> np.ndarray:
        """Return whether each pixel of the network's input lies in the image's box."""
        rows = csv.DictReader(Path("boxes.csv").read_text().splitlines())
        (box,) = (row for row in rows if row["path"] == f"{self.key}.png")
        with Image.open(f"{FOLDER}/{self.key}.png") as image:
            scale = image.width // self.setup.side
        left, top, right, bottom = (
            int(box[edge]) // scale for edge in ("left", "top", "right", "bottom")
        )
        is_inside_HW = np.zeros((self.setup.side,) * 2, bool)
        is_inside_HW[top:bottom, left:right] = True
        return is_inside_HW


def normalise(pixels_CHW: Tensor) -> Tensor:
    return (pixels_CHW - torch.tensor(MEAN).view(3, 1, 1)) / torch.tensor(STD).view(3, 1, 1)


def prepare_image(image: Image.Image, side: int) -> Tensor:
    pixels_HWC = np.array(image.resize((side, side), Image.Resampling.BILINEAR))
    return normalise(torch.from_numpy(pixels_HWC).permute(2, 0, 1) / 255).contiguous()


def read_samples(setup: Setup) -> list[Sample]:
    """Read the class folders in the working directory, whose sorted names give the labels."""
    network = build_network(setup.network, setup.side).eval().requires_grad_(False)
    network.load_state_dict(torch.load(setup.weights))
    samples = []
    for label, folder in enumerate(sorted(Path(FOLDER).iterdir())):
        for path in sorted(folder.glob("*.png")):
            image_CHW = prepare_image(Image.open(path), setup.side)
            sample = Sample(
                setup=setup,
                network=network,
                key=f"{folder.name}/{path.stem}",
                image_CHW=image_CHW,
                label=label,
                prediction=int(network(image_CHW[None]).argmax()),
            )
            samples.append(sample)
    return samples
