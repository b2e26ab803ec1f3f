"""A network of somebody's own class, by its name and a file of its weights."""

from dataclasses import dataclass, field
from typing import Any

import torch
from timm.data import IMAGENET_DEFAULT_MEAN, IMAGENET_DEFAULT_STD
from torch import nn

from pipeline.errors import UsageError
from pipeline.models import Device, Model, OutputKind, Plugins
from pipeline.models.functions import import_plugin_callable
from pipeline.models.loading import check_model_settings, hash_weights, prepare_model
from pipeline.models.weight_matching import load_matching_weights
from pipeline.models.weights import read_weights
from pipeline.system.error_messages import translate_errors

USUAL = {
    "input_size": (3, 224, 224),
    "interpolation": "bilinear",
    "mean": IMAGENET_DEFAULT_MEAN,
    "std": IMAGENET_DEFAULT_STD,
    "crop_pct": 0.875,
    "crop_mode": "center",
}
"""How most people train on ImageNet, and elsewhere."""


@dataclass(frozen=True, kw_only=True)
class OwnNetwork:
    """What a class or a function of one's own package returns: any PyTorch module."""

    name: str  # <package>.<name>, such as mypkg.Net
    weights: str | None = None  # <file>.safetensors | <file>.pth | null: as the class makes them
    match: str = "name"  # order: the weights name the same tensors differently
    label: str | None = None  # name in rows and figures; null: Net@<start of the weights' hash>
    cam_layer: str | None = None  # layer that CAM methods read; null: the last feature map
    kwargs: dict[str, Any] = field(default_factory=dict)  # for the class, such as {classes: 7}
    # over 224 x 224 pixels with ImageNet's mean and std: input_size, mean, std, crop_pct, ...
    preprocessing: dict[str, Any] = field(default_factory=dict)
    output: OutputKind | None = None  # softmax | sigmoid | scalar; null: as it seems
    version: int = 1  # raise it when the network computes something else

    def __post_init__(self):
        output = self.output or "softmax"
        check_model_settings(match=self.match, preprocessing=self.preprocessing, output=output)

    def load(self, device: Device = "cpu", precision: str = "fp32", plugins: Plugins = ()) -> Model:
        """Raises UsageError for a class that is not there, not allowed, or makes no module."""
        said, make = (
            f"model.name={self.name!r}",
            import_plugin_callable("model.name", self.name, plugins),
        )
        with (
            translate_errors(f"{said} fails", "check model.kwargs"),
            torch.random.fork_rng(devices=[]),
        ):
            torch.manual_seed(0)
            module = make(**self.kwargs)
        if not isinstance(module, nn.Module):
            raise UsageError(f"{said} gives {type(module).__name__}, not a torch.nn.Module")
        if self.weights is not None:
            state = read_weights(self.weights, plugins)
            load_matching_weights(module, state, match=self.match, source=self.weights)
        digest = hash_weights(module)
        return prepare_model(
            module,
            name=self.label or f"{self.name.rpartition('.')[2]}@{digest[:8]}",
            weights_hash=digest,
            preprocessing=USUAL | dict(self.preprocessing),
            device=device,
            precision=precision,
            cam_layer=self.cam_layer,
            output=self.output,
        )
