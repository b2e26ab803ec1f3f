"""A frozen classifier with its preprocessing, ready to play set games: image, features, logits."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Literal, cast, get_args

import numpy as np
import torch
from PIL import Image
from timm.data import IMAGENET_DEFAULT_MEAN, IMAGENET_DEFAULT_STD, create_transform
from torch import Tensor, nn
from torchvision.transforms import Compose, Grayscale

from pipeline.errors import UsageError
from pipeline.models.feature_maps import FeatureMap, find_feature_map
from pipeline.models.layers import (
    BodyAndHead,
    get_module_dtype,
    make_example_image,
    split_classifier,
)
from pipeline.models.questions import QuestionNetwork
from pipeline.models.tokens import TRIAL_LOCK, PlainTransformer, find_plain_transformer

PRECISION_DTYPES = {
    "fp32": torch.float32,
    "tf32": torch.float32,
    "bf16": torch.bfloat16,
    "verified": torch.float32,
}
Device = torch.device | str
Plugins = Collection[str]
"""Packages of the user's that may be imported, to make a network or for its weights."""
OutputKind = Literal["softmax", "sigmoid", "scalar"]
OUTPUT_KINDS: tuple[OutputKind, ...] = get_args(OutputKind)
"""What logits mean: one class of several; any of several labels, each by itself; one number."""
PREPROCESSING_KEYS = ("input_size", "interpolation", "mean", "std", "crop_pct", "crop_mode")


@dataclass(frozen=True, kw_only=True)
class Model:
    """A classifier in eval mode, weights frozen, on one device.

    `name` says what it truly is, such as resnet18.a1_in1k; `preprocessing` holds timm's data config
    (input_size, interpolation, mean, std, crop_pct, crop_mode); `cam_layer` names the layer that
    CAM methods read (None: the last feature map, or a ViT's last block); `output`: one of OUTPUTS;
    `verified`: searches may rank in reduced precision what they verify in this one; `class_names`:
    by index, where the model knows them.
    """

    module: nn.Module
    preprocessing: dict[str, Any]
    device: torch.device = field(default_factory=lambda: torch.device("cpu"))
    name: str = ""
    weights_hash: str = ""
    cam_layer: str | None = None
    output: OutputKind = "softmax"
    verified: bool = False
    class_names: Sequence[str] = ()

    def encode(self, x_BCHW: Tensor) -> Tensor:
        """Features (B, D), what the classifier reads; the logits where not `has_features`."""
        return self._parts.body(x_BCHW)

    def classify(self, features_BD: Tensor) -> Tensor:
        """Logits (B, K) of features that `encode` gave."""
        return self._parts.head(features_BD)

    def logits(self, x_BCHW: Tensor) -> Tensor:
        """Logits (B, K) of normalised images: the module's own."""
        return self.classify(self.encode(x_BCHW))

    def probabilities(self, logits_BK: Tensor) -> Tensor:
        """Of each class (B, K), differentiable. Raises UsageError for a scalar output."""
        if self.output == "scalar":
            raise UsageError(
                "model.output=scalar: the model's output is a number, not a probability; read "
                "logits or log-odds, which hold it"
            )
        return logits_BK.softmax(1) if self.output == "softmax" else logits_BK.sigmoid()

    @property
    def has_features(self) -> bool:
        """Whether the network is features and then one linear classifier."""
        return self._parts.body is not self.module

    @property
    def body(self) -> nn.Module:
        """The network without its classifier: the whole of it where not `has_features`."""
        return self._parts.body

    @cached_property
    def _parts(self) -> BodyAndHead:
        """Body and head, tried on one random image; raises UsageError if that gives no logits."""
        if isinstance(self.module, QuestionNetwork):
            return BodyAndHead(self.module, nn.Identity())
        x_BCHW = make_example_image(self.preprocessing["input_size"]).to(self.device, self.dtype)
        return split_classifier(self.module, x_BCHW, 1 if self.output == "scalar" else 2)

    @cached_property
    def n_classes(self) -> int:
        """How many logits it gives, seen in one forward."""
        x_BCHW = make_example_image(self.preprocessing["input_size"]).to(self.device, self.dtype)
        with torch.inference_mode():
            return self.logits(x_BCHW).shape[1]

    @cached_property
    def n_features(self) -> int:
        """How many numbers the classifier reads, seen in one forward."""
        x_BCHW = make_example_image(self.preprocessing["input_size"]).to(self.device, self.dtype)
        with torch.inference_mode():
            return self.encode(x_BCHW).shape[1]

    @property
    def dtype(self) -> torch.dtype:
        """What the model computes in."""
        return get_module_dtype(self.module)

    @property
    def input_hw(self) -> tuple[int, int]:
        """Height and width of the input in pixels."""
        return tuple(self.preprocessing["input_size"][1:])

    @cached_property
    def transform(self) -> Callable[[Image.Image | np.ndarray], Tensor]:
        """RGB image, or shares of white (H, W, C) -> normalised tensor (C, H, W), as the model was
        evaluated with."""
        return ImagePreprocessor(self.preprocessing)

    @property
    def feature_layer(self) -> str:
        """Name of the layer that CAM methods read: `cam_layer`, or else the last map of the image.

        On a Vision Transformer, the first layer norm of the last block (as MoXI's authors set it).
        """
        return self.feature_map.layer

    @cached_property
    def feature_map(self) -> FeatureMap:
        """That layer, and how the image lies in its output, which is measured on the model. Raises
        UsageError where there is none."""
        like = torch.empty(0, device=self.device, dtype=self.dtype)
        return find_feature_map(self.module, self.preprocessing["input_size"], self.cam_layer, like)

    @property
    def transformer(self) -> PlainTransformer | None:
        """The plain Vision Transformer in it, if there is one whose tokens can be looked into."""
        if isinstance(self.module, QuestionNetwork):
            return None
        with TRIAL_LOCK:
            return self._transformer

    @cached_property
    def _transformer(self) -> PlainTransformer | None:
        like = torch.empty(0, device=self.device, dtype=self.dtype)
        return find_plain_transformer(self.body, self.preprocessing["input_size"], like)

    def normalise(self, colour: float) -> Tensor:
        """A grey level of 0..1 in raw pixels as a normalised colour, shape (C, 1, 1), on the CPU.

        Made on the device it would wait for all that runs there.
        """
        mean, std = (torch.tensor(self.preprocessing[k])[:, None, None] for k in ("mean", "std"))
        return (colour - mean) / std


def build_resize_config(
    size: Sequence[int], mean: float = 0.0, std: float = 1.0, interpolation: str = "bicubic"
) -> dict[str, Any]:
    """timm's data config for images (C, H, W) that are only resized, and normalised alike."""
    return {
        "input_size": tuple(size),
        "interpolation": interpolation,
        "mean": (mean,) * size[0],
        "std": (std,) * size[0],
        "crop_pct": 1.0,
        "crop_mode": "squash",
    }


class ImagePreprocessor(Compose):
    """RGB image, or shares of white (H, W, C) -> normalised tensor (C, H, W), as timm evaluates
    with this data config; an RGB image grey for a model of one channel. `transforms` are those of
    an image of Pillow. Raises UsageError for a mean or std of another number of channels."""

    def __init__(self, preprocessing: Mapping[str, Any]):
        self.channels = preprocessing["input_size"][0]
        for name in ("mean", "std"):
            count = len(preprocessing.get(name, (0,)))
            if count not in (1, self.channels):
                raise UsageError(
                    f"model.preprocessing.{name} has {count} values, the model reads "
                    f"{self.channels} channels: give one for each"
                )
        self._mean, self._std = (
            torch.tensor(preprocessing.get(name, usual)).expand(self.channels)[:, None, None]
            for name, usual in (("mean", IMAGENET_DEFAULT_MEAN), ("std", IMAGENET_DEFAULT_STD))
        )
        self._alone = [  # borders take the mean
            _steps({**preprocessing, "mean": (grey,), "std": (1.0,)})[:-1]
            for grey in self._mean.flatten().tolist()
        ]
        usual = [Grayscale()] if self.channels == 1 else []
        super().__init__(usual + _steps(preprocessing) if self.channels in (1, 3) else [])

    def __call__(self, img: Image.Image | np.ndarray) -> Tensor:
        """Normalised (C, H, W)."""
        count = img.shape[2] if isinstance(img, np.ndarray) else len(img.getbands())
        if isinstance(img, np.ndarray) and count == self.channels:
            return self._banded(img)
        if isinstance(img, np.ndarray) or not self.transforms:
            raise UsageError(f"the image has {count} channels, the model reads {self.channels}")
        return cast(Tensor, super().__call__(img))

    def _banded(self, shares_HWC: np.ndarray) -> Tensor:
        """Each channel resized and cropped by itself, in floating point; what resizing carries
        beyond black and white is cut, as it is of 8 bits."""
        bands_CHW = 255 * np.moveaxis(shares_HWC.astype(np.float32), 2, 0)
        sized = [
            cast(Tensor, Compose(steps)(Image.fromarray(band_HW)))
            for steps, band_HW in zip(self._alone, bands_CHW, strict=True)
        ]
        return ((torch.cat(sized) / 255).clamp(0, 1) - self._mean) / self._std




def _steps(preprocessing: Mapping[str, Any]) -> list[Callable]:
    return cast(Compose, create_transform(**preprocessing, is_training=False)).transforms
