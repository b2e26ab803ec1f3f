"""Make the tutorial's example: a fine-tuned model that has learnt a shortcut, and its images.

The images are scikit-learn's handwritten threes and eights, which come from the UCI repository
(Alpaydin and Kaynak, 1998). We pretend that they were scanned by two scanners, of which B prints a
red stamp into a corner. Nearly all eights of the training images come from B, and no three does.
"""

from pathlib import Path
from typing import Any

import numpy as np
import torch
from PIL import Image
from safetensors.torch import save
from sklearn.datasets import load_digits
from sklearn.linear_model import LogisticRegression

from pixel_quorum.core.storage import Storage, write_output
from pixel_quorum.core.system.csv_text import format_csv
from pixel_quorum.data.encoding import encode_png
from pixel_quorum.models.timm import TimmModel, create_network

ARCHITECTURE = "resnet18"
SIDE = 96
CLASSES = {"eight": 8, "three": 3}
N_AUDITED_PER_CLASS = 60

STAMPED_SHARES = {"training": (0.97, 0.0), "audit": (0.8, 0.25)}
"""The share of the eights and of the threes that come from scanner B."""

IMAGE_LIST = "images.csv"
WEIGHTS_FILE = "model.safetensors"


def build_example(folder: Path) -> None:
    """Write the images to audit with their list, and a ResNet-18 with a new last layer."""
    rng = np.random.default_rng(0)
    storage = Storage(str(folder))
    digits: Any = load_digits()
    training_images, training_labels, records = [], [], []
    for label, (name, digit) in enumerate(CLASSES.items()):
        for number, ink_hw in enumerate(rng.permutation(digits.images[digits.target == digit])):
            part = "audit" if number < N_AUDITED_PER_CLASS else "training"
            is_stamped = rng.random() < STAMPED_SHARES[part][label]
            image = _draw_scan(ink_hw, rng, is_stamped=is_stamped)
            if part == "training":
                training_images.append(image)
                training_labels.append(label)
                continue
            path = f"{name}/{number:02}.png"
            storage.write(storage.path(path), encode_png(image))
            records.append({"path": path, "label": name, "scanner": "B" if is_stamped else "A"})
    storage.write(storage.path(IMAGE_LIST), format_csv(list(records[0]), records).encode())
    _train_last_layer(training_images, training_labels, folder / WEIGHTS_FILE)


def _draw_scan(ink_hw: np.ndarray, rng: np.random.Generator, *, is_stamped: bool) -> Image.Image:
    """Draw a digit at a random place on tinted paper."""
    paper_HWC = rng.uniform(200, 240, 3) + rng.normal(0, 4, (SIDE, SIDE, 3))
    image = Image.fromarray(paper_HWC.clip(0, 255).astype(np.uint8))
    ink = Image.fromarray((255 * ink_hw / ink_hw.max()).astype(np.uint8))
    left, top = rng.integers(26, 40, 2).tolist()
    image.paste((20, 20, 60), (left, top), ink.resize((52, 52), Image.Resampling.BICUBIC))
    if is_stamped:
        image.paste((220, 20, 20), (6, 6, 24, 24))
    return image


def _train_last_layer(images: list[Image.Image], labels: list[int], file: Path) -> None:
    """Fit a logistic regression to the released network's features, and save it as its head."""
    model = TimmModel(name=ARCHITECTURE, preprocessing={"input_size": (3, SIDE, SIDE)}).load()
    with torch.inference_mode():
        batches = torch.stack([model.transform(image) for image in images]).split(32)
        features_nD = torch.cat([model.encode(batch) for batch in batches]).numpy()
    fit: Any = LogisticRegression(max_iter=1000).fit(features_nD, labels)
    halves_2 = torch.tensor([-0.5, 0.5])
    state = create_network(ARCHITECTURE, "hub", match="name", kwargs={}).state_dict()
    state["fc.weight"] = halves_2[:, None] * torch.tensor(fit.coef_).float()
    state["fc.bias"] = halves_2 * float(fit.intercept_[0])
    write_output(str(file), save({name: tensor.contiguous() for name, tensor in state.items()}))
