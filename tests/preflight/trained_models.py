"""Train small networks on generated images, and run the label check on right and wrong set-ups.

`python -m tests.preflight.trained_models <first seed>` prints a table of docs/audit-validation.md.
"""

import copy
import re
import sys
import tempfile
from collections import Counter
from dataclasses import replace
from pathlib import Path

import numpy as np
import torch
import yaml
from PIL import Image
from torch import nn

from pixel_quorum.data.shards import Shards
from pixel_quorum.models import Model
from pixel_quorum.models.preprocessing import build_resize_config
from pixel_quorum.models.sources import CHOSEN_RELEASE, assign_sources
from pixel_quorum.preflight.label_check import check_labels
from pixel_quorum.preflight.options import CheckOptions
from pixel_quorum.preflight.preprocessing import NORMALISATIONS
from tests.support.files import encode, write_tar

SIDE = 8
KINDS = ("good", "noisy", "undertrained", "imbalanced", "shortcut")
CONFIGS = [
    build_resize_config((3, SIDE, SIDE)) | {"mean": (mean * 3)[:3], "std": (std * 3)[:3]}
    for mean, std in NORMALISATIONS.values()
]


def read_fix(message: str) -> list[str]:
    """Return the settings that a message asks the user to add."""
    return re.findall(r'"(\S+=\S+)"', message)


def normalise(x_NCHW, config):
    mean, std = (torch.tensor(config[key])[:, None, None] for key in ("mean", "std"))
    return (x_NCHW - mean) / std


class Task:
    """A trained CNN and its test images. Each class has a pattern and a tint under noise."""

    def __init__(self, seed: int, folder: Path):
        self.rng = rng = np.random.default_rng(seed)
        self.kind, self.n_classes = KINDS[seed % 5], 2 + seed % 19
        n = self.n_classes
        self.patterns = rng.normal(0, 0.06, (n, 3, SIDE, SIDE)) + rng.normal(0, 0.05, (n, 3, 1, 1))
        self.marks = rng.integers(0, 2, (n, 3, 2, SIDE))
        self.noise = rng.uniform(0.3, 0.6) if self.kind == "noisy" else rng.uniform(0.08, 0.25)
        shares = rng.permutation(np.geomspace(1, 30 if self.kind == "imbalanced" else 1, n))
        self.shares = shares / shares.sum()
        self.model = self._train(seed, CONFIGS[rng.integers(len(CONFIGS))])
        if seed % 2:  # Half of the imbalanced models are tested on balanced classes.
            self.shares = None
        self.x_NCHW, self.label_N = self._draw(int(rng.integers(150, 400)), marked_share=0.3)
        members = {}
        for i in self.label_N.argsort().tolist():
            pixels_HWC = (255 * self.x_NCHW[i]).round().byte().permute(1, 2, 0).numpy()
            members[f"{i}.png"] = encode(Image.fromarray(pixels_HWC), "PNG")
            members[f"{i}.cls"] = b"%d" % self.label_N[i].item()
        self.data = Shards(name="x", shards=str(write_tar(folder / f"{seed}.tar", members)))

    def _draw(self, n_images: int, marked_share: float):
        """Draw images. For a shortcut, some have the mark of their class, and the rest any mark."""
        rng = self.rng
        label_N = rng.choice(self.n_classes, n_images, p=self.shares)
        x_NCHW = 0.45 + rng.normal(self.patterns[label_N], self.noise)
        if self.kind == "shortcut":
            is_marked_N = rng.random(n_images) < marked_share
            x_NCHW[:, :, :2] = self.marks[np.where(is_marked_N, label_N, rng.permutation(label_N))]
        return torch.tensor(x_NCHW.clip(0, 1)).float(), torch.tensor(label_N)

    def _train(self, seed: int, config: dict) -> Model:
        torch.manual_seed(seed)
        layers = [nn.Conv2d(3, 16, 4, 4), nn.BatchNorm2d(16, momentum=0.5), nn.ReLU(), nn.Flatten()]
        network = nn.Sequential(*layers, nn.Linear(64, self.n_classes))
        optimizer = torch.optim.Adam(network.parameters(), 0.02)
        for _ in range(self.rng.integers(2, 10) if self.kind == "undertrained" else 50):
            x_NCHW, label_N = self._draw(64, marked_share=0.97)
            optimizer.zero_grad()
            nn.functional.cross_entropy(network(normalise(x_NCHW, config)), label_N).backward()
            optimizer.step()
        return Model(module=network.eval().requires_grad_(False), preprocessing=config)

    def measure_accuracy(self, model: Model, fix: str = "") -> float:
        """Return the accuracy on all test images, with the settings of a message applied."""
        pairs = (setting.split("=") for setting in read_fix(fix))
        changes = {key.rpartition(".")[2]: yaml.safe_load(value) for key, value in pairs}
        outputs = torch.tensor(changes.get("class_outputs", range(self.n_classes)))
        logits_NK = model.module(normalise(self.x_NCHW, model.preprocessing | changes))
        return float((logits_NK.argmax(1) == outputs[self.label_N]).float().mean())

    def permute_classes(self) -> Model:
        """Return the model with two or more of its outputs rotated."""
        moved = self.rng.permutation(self.n_classes)[: self.rng.integers(2, self.n_classes + 1)]
        network = copy.deepcopy(self.model.module)
        for parameter in network[-1].parameters():
            parameter[moved] = parameter[np.roll(moved, 1)]
        return replace(self.model, module=network)

    def change_normalisation(self) -> Model:
        others = [config for config in CONFIGS if config != self.model.preprocessing]
        return replace(self.model, preprocessing=others[self.rng.integers(len(others))])


def check(model: Model, data: Shards):
    return check_labels(CheckOptions(), model, data, needs_labels=True)


def check_as_release(model: Model, data: Shards):
    """Run the check for a model with `model.preprocessing=release`."""
    return check(replace(model, sources=assign_sources(CHOSEN_RELEASE)), data)


def count_outcomes(seeds: range, folder: Path) -> Counter:
    """Count what the check says about each model, and about faults that cost over 20 points."""
    counts = Counter()
    for seed in seeds:
        task = Task(seed, folder)
        accuracy = task.measure_accuracy(task.model)
        result = check(task.model, task.data)
        counts["correct", "all"] += 1
        counts["correct", "below 60%"] += accuracy < 0.6
        counts["correct", "named"] += result.alternative is not None
        counts["correct", "stopped"] += result.stops
        faults = {"class_outputs": task.permute_classes(), "mean": task.change_normalisation()}
        for setting, model in faults.items():
            if accuracy - task.measure_accuracy(model) > 0.2:
                result = check(model, task.data)
                fix = result.alternative.fix if result.alternative else ""
                counts[setting, "all"] += 1
                counts[setting, "named"] += f".{setting}=" in fix
                counts[setting, "stopped"] += result.stops
                counts[setting, "restored"] += task.measure_accuracy(model, fix) > accuracy - 0.03
    return counts


if __name__ == "__main__":
    first_seed = int(sys.argv[1])
    with tempfile.TemporaryDirectory() as directory:
        outcomes = count_outcomes(range(first_seed, first_seed + 100), Path(directory))
    for name, count in sorted(outcomes.items()):
        print(*name, count)
