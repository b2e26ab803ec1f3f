"""A researcher's project: a few images with masks, two checkpoints, and `mine.py`."""

import json
from pathlib import Path

import numpy as np
import torch
from PIL import Image

from tests.support import pets
from tests.support.commands import run_job_inline

SETTINGS = ("photos", *pets.SETTINGS, "masks.folder=masks", "label_check=skip")
REEVALUATE = ("reevaluate", "plugins=[tests,torch]", "label_check=skip", "gallery=0")
CODE = """
import torch

def ours(model, images, targets):
    ramp = torch.arange(32.0) * model(images)[0, targets].detach()
    return {method} * images.std(1) + ramp / 3000

def kept(heatmaps, share=0.5):
    return {metric} * heatmaps.quantile(share)

def logit(model, images, targets, unit=1.0):
    return unit * model(images)[0, targets]

logit.more_is_better = True
"""


def create_project(n_images: int) -> None:
    """Write the files into the working directory."""
    rng = np.random.default_rng(0)
    for number in range(n_images):
        write_image(number, rng)
        write_mask(number, rng)
    write_weights("first.pth", 0.1)
    write_weights("second.pth", 0.2)
    write_code()


def write_image(number: int, rng: np.random.Generator) -> None:
    Path("photos").mkdir(exist_ok=True)
    pets.draw_pet(("cat", "dog")[number % 2], rng)[0].save(f"photos/{number}.png")


def write_mask(number: int, rng: np.random.Generator) -> None:
    Path("masks").mkdir(exist_ok=True)
    Image.fromarray(np.uint8(255) * (rng.random((32, 32)) < 0.3)).save(f"masks/{number}.png")


def write_weights(file: str, factor: float, offset: float = 0.0) -> None:
    """Save a checkpoint. The `offset` of all logits changes no probability."""
    network = pets.network()
    network[-1].weight.data *= 2 * factor
    network[-1].bias.data += offset
    torch.save(network.state_dict(), file)


def write_code(method: int = 1, metric: int = 1) -> None:
    Path("mine.py").write_text(CODE.format(method=method, metric=metric))


def run(*arguments: str) -> None:
    has_weights = any(word.startswith("model.weights") for word in arguments)
    weights = () if has_weights else ("model.weights=first.pth",)
    assert run_job_inline("run", *SETTINGS, *weights, "out=run", *arguments) == 0


def promote(*arguments: str) -> None:
    assert run_job_inline(*REEVALUATE, "promote=true", "baseline=main", "out=run", *arguments) == 0


def check(weights: str, *arguments: str, out: str = "nights") -> tuple[int, list[dict]]:
    """Return the exit status of a regression check, and its tested quantities."""
    arguments = ("baseline=main", f"model.weights={weights}", f"out={out}", *arguments)
    status = run_job_inline(*REEVALUATE, *arguments)
    return status, json.loads(Path(out, "verdict.json").read_text())["quantities"]
