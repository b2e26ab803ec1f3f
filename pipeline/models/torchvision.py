"""Models of torchvision, by name."""

import logging
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field
from difflib import get_close_matches
from pathlib import Path
from typing import Any

import torch
import torchvision
from torch import nn
from torchvision.models import WeightsEnum, get_model, get_model_weights, list_models

from pipeline.errors import UsageError
from pipeline.models import Device, Model, OutputKind, Plugins, build_resize_config
from pipeline.models.loading import (
    check_class_count,
    check_model_settings,
    hash_weights,
    prepare_model,
)
from pipeline.models.questions import QuestionNetwork
from pipeline.models.segmenters import Segmenter
from pipeline.models.torchvision_detectors import TorchvisionDetector
from pipeline.models.weight_matching import load_matching_weights
from pipeline.models.weights import hold_process_lock, read_weights
from pipeline.system.error_messages import format_one_line

logger = logging.getLogger(__name__)

ANEW = ("googlenet", "inception_v3")
"""Networks whose releases were trained by TensorFlow's normalisation, and go over to it inside."""

EXACT = [
    f"{kind}_resnet50_fpn.COCO_V1"
    for kind in ("fasterrcnn", "keypointrcnn", "maskrcnn", "retinanet")
]
"""Releases that were trained with batch norms that add nothing to the variance."""


@dataclass(frozen=True, kw_only=True)
class TorchvisionModel:
    """How to obtain a model: any classifier, detector or segmenter that
    `torchvision.models.get_model` knows."""

    name: str  # such as resnet50
    # default | a release, such as IMAGENET1K_V2 | <file>.safetensors | <file>.pth | package:<name>
    # | random
    weights: str = "default"
    match: str = "name"  # order: the weights name the same tensors differently
    # name in rows and figures; null: resnet50.IMAGENET1K_V2 for a release, resnet50@<start of the
    # weights' hash> for others
    label: str | None = None
    cam_layer: str | None = None  # layer that CAM methods read; null: the last feature map
    # for torchvision.models.get_model, such as {num_classes: 200}
    kwargs: dict[str, Any] = field(default_factory=dict)
    # over the release's, the default one's where the weights are none: mean, std, crop_pct,
    # interpolation, ...
    preprocessing: dict[str, Any] = field(default_factory=dict)
    # softmax | sigmoid: labels that do not exclude each other | scalar: one number
    output: OutputKind = "softmax"

    def __post_init__(self):
        check_model_settings(match=self.match, preprocessing=self.preprocessing, output=self.output)
        check_class_count(self.kwargs.get("num_classes"), self.output)
        places = (torchvision.models, torchvision.models.detection, torchvision.models.segmentation)
        if self.name not in (known := [name for place in places for name in list_models(place)]):
            close = ", ".join(get_close_matches(self.name, known, 3, 0.4))
            raise UsageError(
                f"model.name={self.name!r}: torchvision has no such model; close: {close}"
            )

    def load(self, device: Device = "cpu", precision: str = "fp32", plugins: Plugins = ()) -> Model:
        """Build the module, fit the weights, make it ready; `plugins` may ship weights.

        Raises UsageError for weights that do not fit or cannot be downloaded.
        """
        releases: Any = get_model_weights(self.name)
        release = releases.DEFAULT if self.weights == "default" else None
        release = releases.__members__.get(self.weights, release)
        if release or self.weights == "random":
            module = self._create_network(release)
        else:
            state = read_weights(self.weights, plugins)
            module = self._create_network(None, self._unsaid(state))
            load_matching_weights(module, state, match=self.match, source=self.weights)
        file = Path(self.weights).name  # a release that was downloaded by hand keeps its name
        known = next((one for one in releases if Path(one.url).name == file), None)
        prepared = known or releases.DEFAULT
        if known and f"{self.name}.{known.name}" in EXACT:
            for part in module.modules():
                if isinstance(part, nn.BatchNorm2d):
                    part.eps = 0.0
        digest = hash_weights(module)
        name = f"{self.name}.{release.name}" if release else self.name
        fixed = (release and not self.kwargs) or self.weights.startswith("package:")
        if self.name in list_models(torchvision.models.detection):
            module = TorchvisionDetector(module)
        elif self.name in list_models(torchvision.models.segmentation):
            module = Segmenter(module)
            module.max_trial_side = 256  # it reads images of any size
        return prepare_model(
            module,
            name=self.label or (name if fixed else f"{name}@{digest[:8]}"),
            weights_hash=digest,
            preprocessing=_read_release_preprocessing(release or prepared, module)
            | dict(self.preprocessing),
            device=device,
            precision=precision,
            cam_layer=self.cam_layer,
            output=self.output,
            class_names=self._names(module, prepared),
        )

    def _unsaid(self, state: Mapping[str, Any]) -> dict[str, Any]:
        """Settings that a release of GoogLeNet or Inception has and no file of its weights holds:
        images are normalised anew inside. Auxiliary classifiers are there where the file has them.
        """
        if self.name not in ANEW:
            return {}
        if "transform_input" not in self.kwargs:
            logger.warning(
                "model.weights=%s: images are normalised as by the release; for a network trained "
                "otherwise, +model.kwargs.transform_input=false",
                self.weights,
            )
        aux = any("aux1." in name or "AuxLogits." in name for name in state)
        return {"transform_input": True, "aux_logits": aux, "init_weights": False}

    def _names(self, module: nn.Module, release: WeightsEnum) -> Sequence[str]:
        """Of the classes of a detector or segmenter; none where it has others than the release."""
        names = release.meta["categories"] if isinstance(module, QuestionNetwork) else ()
        return names if self.kwargs.get("num_classes") in (None, len(names)) else ()

    def _create_network(
        self, release: WeightsEnum | None, unsaid: Mapping[str, Any] | None = None
    ) -> nn.Module:
        try:
            with (
                hold_process_lock() if release else nullcontext(),
                torch.random.fork_rng(devices=[]),
            ):
                torch.manual_seed(0)
                whole = self.name in list_models(torchvision.models)
                alone = {} if release or whole else {"weights_backbone": None}  # else downloaded
                given = alone | dict(unsaid or {}) | dict(self.kwargs)
                module: Any = get_model(self.name, weights=release, **given)
                if unsaid and "transform_input" not in self.kwargs:  # part of what rows stand on
                    module.pretrained_cfg = {"architecture": f"{self.name}, transform_input"}
                return module
        except (TypeError, ValueError) as error:
            raise UsageError(
                f"model.kwargs do not fit {self.name}: {format_one_line(error)}"
            ) from None
        except (OSError, RuntimeError) as error:
            raise UsageError(
                f"model.name={self.name!r}, model.weights={self.weights}: {format_one_line(error)}; if it "
                "cannot be downloaded, give model.weights=<file>"
            ) from None


def _read_release_preprocessing(
    release: WeightsEnum, module: nn.Module | None = None
) -> dict[str, Any]:
    """Resizing, cropping and normalising of a release in timm's words."""
    if isinstance(module, TorchvisionDetector):
        return read_detector_preprocessing(module.network)
    preset: Any = release.transforms()
    (resize,) = preset.resize_size
    if isinstance(module, Segmenter):
        (crop,), mode = preset.resize_size, "squash"
    else:
        (crop,), mode = preset.crop_size, "center"
    return {
        "input_size": (3, crop, crop),
        "interpolation": preset.interpolation.value,
        "mean": tuple(preset.mean),
        "std": tuple(preset.std),
        "crop_pct": crop / resize,
        "crop_mode": mode,
    }


def read_detector_preprocessing(network: Any) -> dict[str, Any]:
    """Detectors normalise and resize what they are given; images of one size share batches: a
    square as the network resizes it, or else the width and height that it is made for."""
    resizing = network.transform
    side = min(resizing.min_size[-1], resizing.max_size)
    width, height = resizing.fixed_size or (side, side)
    return build_resize_config((3, height, width), interpolation="bilinear")
