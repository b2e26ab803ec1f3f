"""Recognise a release of timm or torchvision, in a file or in a caller's module.

The number of a module's outputs does not tell, because many networks are fine-tuned with all 1,000
outputs left in place. Its head is therefore compared with the downloaded files of the releases.
"""

import hashlib
import math
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

import huggingface_hub
import timm
import torch
import torchvision.models
from torch import Tensor, nn

from ...data.classes.class_matching import N_IMAGENET_CLASSES
from ...errors import UsageError
from ..image_processors import compute_crop_pct
from ..preprocessing import PREPROCESSING_KEYS
from .checkpoint_files import load_checkpoint_file

HUB_WEIGHTS_FILES = ("model.safetensors", "pytorch_model.bin")
RENORMALISING_NETWORKS = ("googlenet", "inception_v3")
"""Networks whose releases in torchvision convert their input to TensorFlow's normalisation."""
HASH_IN_NAME = re.compile(r"-([0-9a-f]{8,})$")
"""Most published files end in the start of their SHA-256."""


class FileRelease(NamedTuple):
    """The release that a file holds. timm publishes some of torchvision's files too.

    Attributes:
        timm_name: Its name in timm, such as `resnet18.tv_in1k`, or None.
        torchvision_weights: Its member of a `WeightsEnum`, or None.
    """

    architecture: str
    timm_name: str | None
    torchvision_weights: Any

    @property
    def name(self) -> str:
        """The name under which its authors have published it."""
        weights = self.torchvision_weights
        return f"{self.architecture}.{weights.name}" if weights else str(self.timm_name)

    @property
    def n_classes(self) -> int:
        """The number of its outputs."""
        weights = self.torchvision_weights
        return len(weights.meta["categories"]) if weights else self._timm_config.num_classes

    def read_preprocessing(self) -> dict[str, Any]:
        """Return the keys of a data config with which its authors evaluate it.

        The mean and std are left out if they depend on how the network is built.
        """
        if not self.torchvision_weights:
            return {key: getattr(self._timm_config, key) for key in PREPROCESSING_KEYS}
        config = read_torchvision_preprocessing(self.torchvision_weights)
        if self.architecture in RENORMALISING_NETWORKS:
            del config["mean"], config["std"]
        return config

    @property
    def _timm_config(self) -> Any:
        return timm.get_pretrained_cfg(str(self.timm_name))


def find_file_release(weights: str | None, architecture: str | None = None) -> FileRelease | None:
    """Return the release whose file `model.weights` is, among those of an architecture if given.

    A file counts under its published name, under timm's name of the release, or in the hub's cache.
    A file of torchvision is also recognised by its content.
    """
    path = Path(weights or "").expanduser()
    if not path.is_file():
        return None
    timm_names = timm.list_pretrained(f"{architecture}.*" if architecture else "")
    for name, release in _iter_torchvision_releases(architecture):
        if path.stem == Path(release.url).stem or _has_content(path, release):
            copies = (x for x in timm_names if _get_timm_file_name(x) == Path(release.url).name)
            return FileRelease(name, next(copies, None), release)
    # Names such as checkpoint.pth identify a release only together with its architecture.
    is_distinctive = architecture or HASH_IN_NAME.search(path.stem)
    folders = path.parts if path.name in HUB_WEIGHTS_FILES else ()
    for name in timm_names:
        is_published = is_distinctive and path.name == _get_timm_file_name(name)
        if is_published or path.stem == name or {name, f"models--timm--{name}"} & set(folders):
            return FileRelease(name.partition(".")[0], name, None)
    return None


def read_torchvision_preprocessing(release: Any) -> dict[str, Any]:
    """Translate the transforms of a classifier's release into a timm data config."""
    preset = release.transforms()
    (resize_side,), (crop_side,) = preset.resize_size, preset.crop_size
    return {
        "input_size": (3, crop_side, crop_side),
        "interpolation": preset.interpolation.value,
        "mean": tuple(preset.mean),
        "std": tuple(preset.std),
        "crop_pct": compute_crop_pct(crop_side, resize_side),
        "crop_mode": "center",
    }


def _iter_torchvision_releases(architecture: str | None) -> Iterator[tuple[str, Any]]:
    """Yield each release of torchvision's classifiers, with the name of its architecture."""
    for name in torchvision.models.list_models(torchvision.models):
        if architecture in (None, name):
            releases: Any = torchvision.models.get_model_weights(name)
            yield from ((name, release) for release in releases)


def _get_timm_file_name(release: str) -> str:
    config: Any = timm.get_pretrained_cfg(release)
    return Path(config.url).name if isinstance(config.url, str) else ""


def _has_content(path: Path, release: Any) -> bool:
    """Compare a file with the hash in a release's name. It is read only if its size fits."""
    megabytes = release.meta.get("_file_size", math.inf)
    published_hash = HASH_IN_NAME.search(Path(release.url).stem)
    if not published_hash or abs(path.stat().st_size / 2**20 - megabytes) > 0.001:
        return False
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest().startswith(published_hash[1])


def has_released_imagenet_head(module: nn.Module) -> bool:
    """Check whether a module still has the head of an ImageNet release of timm or torchvision.

    Nothing is downloaded. Only the files in the caches of the hub and of PyTorch are read.

    The last weight matrix must have 1,000 rows and equal a tensor of such a file.
    """
    matrices = [weight for weight in module.parameters() if weight.ndim > 1]
    if not matrices or len(matrices[-1]) != N_IMAGENET_CLASSES:
        return False
    head = matrices[-1].detach().cpu()
    for path in _iter_release_files(module):
        with suppress(UsageError):
            tensors = load_checkpoint_file(path).values()
            fitting = (x for x in tensors if isinstance(x, Tensor) and x.shape == head.shape)
            if any(torch.equal(tensor.to(head.dtype), head) for tensor in fitting):
                return True
    return False


def _iter_release_files(module: nn.Module) -> Iterator[str]:
    """Yield the cached files from which timm or torchvision may have loaded the module."""
    urls = []
    for part in module.modules():
        config = getattr(part, "pretrained_cfg", None) or {}
        urls.append(config.get("url") or "")
        repository = config.get("hf_hub_id") or ""
        for name in HUB_WEIGHTS_FILES:
            if repository.startswith("timm/"):
                path = huggingface_hub.try_to_load_from_cache(repository, name)
                yield from [path] if isinstance(path, str) else []
    if any(type(part).__module__.startswith("torchvision.models") for part in module.modules()):
        n_parameters = sum(weight.numel() for weight in module.parameters())
        releases = (release for _, release in _iter_torchvision_releases(None))
        urls += [item.url for item in releases if item.meta["num_params"] == n_parameters]
    paths = (Path(torch.hub.get_dir(), "checkpoints", Path(url).name) for url in urls if url)
    yield from (str(path) for path in paths if path.is_file())
