"""Fit classifiers of 10, 20 and 100 classes on one frozen backbone, for Fig. 7 of MoXI's paper.

The sets of classes are nested, and the smallest is that of Imagenette. A head is fitted on one
image of each class, because samples of ImageNet often have no more. That image is the class's last
in the random order, and the table evaluates only the start of that order.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import torch
from safetensors.torch import save
from torch import Tensor, nn

from benchmarks.reproduction.images import SEED, shuffle_samples
from pixel_quorum.core.system.files import write_atomically
from pixel_quorum.curves.build import build
from pixel_quorum.curves.work import CurvesWork
from pixel_quorum.errors import UsageError
from pixel_quorum.jobs import run as main_job
from pixel_quorum.jobs.training.prototypes import compute_prototypes
from pixel_quorum.studies.base.work.loading import build_model_loader

IMAGENETTE_CLASSES = (0, 217, 482, 491, 497, 566, 569, 571, 574, 701)
N_IMAGENET_CLASSES = 1000
EXCLUDED_LOGIT = -1e4
"""The logit of a class that a head does not have. Its probability is exactly 0 in float32."""


def choose_classes(n_classes: int) -> list[int]:
    """Choose Imagenette's ten classes and then random classes, so that the sets are nested."""
    shuffled = np.random.default_rng(SEED).permutation(N_IMAGENET_CLASSES).tolist()
    others = [index for index in shuffled if index not in IMAGENETTE_CLASSES]
    return [*IMAGENETTE_CLASSES, *others][:n_classes]


@torch.no_grad()
def fit_head(head: nn.Linear, features: Mapping[int, Tensor]) -> None:
    """Make a layer a nearest-prototype classifier of some classes, which keep their indices.

    `features` holds the features (D,) of one image for each class. `head` is changed in place.
    """
    classes = list(features)
    features_KD = torch.stack(list(features.values()))
    head.weight.zero_()
    head.weight[classes] = compute_prototypes(features_KD, torch.arange(len(classes)), centre=True)
    head.bias.fill_(EXCLUDED_LOGIT)
    head.bias[classes] = 0.0


def write_checkpoint(
    n_classes: int, backbone: Sequence[str], run_directory: Path, overrides: Sequence[str]
) -> None:
    """Write `<run_directory>.safetensors` with a fitted head, unless that file exists.

    `backbone` holds the overrides that choose a timm model. Of the user's `overrides`, only those
    of the dataset are used.

    Raises:
        UsageError: If the dataset lacks a class.
    """
    path = Path(f"{run_directory}.safetensors")
    if path.exists():
        return
    data_overrides = [item for item in overrides if item.lstrip("+").startswith("dataset")]
    arguments = ["dataset=imagenet", "methods=[random_0]", *backbone, *data_overrides]
    settings = main_job.main.settings(arguments)
    features = _encode_last_images(build(settings), choose_classes(n_classes))
    network: Any = build_model_loader(settings).load_network()
    fit_head(network.get_classifier(), features)
    path.parent.mkdir(parents=True, exist_ok=True)
    write_atomically(str(path), save(network.state_dict()))


def _encode_last_images(work: CurvesWork, classes: Sequence[int]) -> dict[int, Tensor]:
    """Return the features of each class's last image, or raise UsageError if a class has none."""
    features = {}
    for ref in reversed(shuffle_samples(work.data.index())):
        label = work.read_sample(ref).label
        if label in classes and label not in features:
            _, image_CHW = work.load_image(ref)
            with torch.no_grad():
                features[label] = work.model.encode(image_CHW[None])[0]
        if len(features) == len(classes):
            return features
    raise UsageError(
        f"--data: {len(classes) - len(features)} of the head's {len(classes)} classes have no "
        "image. Give at least one image of every ImageNet class."
    )
