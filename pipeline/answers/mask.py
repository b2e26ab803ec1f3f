"""A region of a segmenter: is it still of its class?"""

import io
from dataclasses import dataclass
from typing import Any, ClassVar

import torch
from PIL import Image
from torch import Tensor

from pipeline.answers import AnswerInput
from pipeline.components import limits
from pipeline.components.limits import at_least, setting
from pipeline.errors import UsageError
from pipeline.models import Model
from pipeline.models.segmenters import MaskQuestion, compute_cell_weights, predict_pixel_classes
from pipeline.players import View
from pipeline.players.label_maps import read_class_map

BACKGROUND = ("background", "__background__", "unlabeled", "unlabelled", "void")
"""Names of classes that are no object."""


@dataclass(frozen=True, kw_only=True)
class Mask:
    """Which region: of `target` (the class with the largest region, a class, or a labelled one),
    whatever the model itself gives it, the class at place `rank` by size."""

    component_id: ClassVar[str] = "pipeline.answers.mask.Mask"

    # place of the class among those that target= allows, the largest region first: 0, 1, ...
    rank: int = setting(0, at_least(0))
    # the class that is no object; null: the one that the model calls so, 0 where classes have no
    # names
    background: int | None = None
    # target=label: <key>.mask.png in the tar, a class at each pixel, as the model numbers them
    member: str = "mask.png"
    ignored: int = 255  # its value for no class

    version: ClassVar[int] = 1
    kind: ClassVar[str] = "mask"

    def __post_init__(self):
        limits.check_limits(self, "answer")

    @property
    def members(self) -> tuple[str, ...]:
        """Read where `target=label`; extensions of indexes are in lower case."""
        return (self.member.lower(),)

    def question(self, model: Model, whole: AnswerInput) -> MaskQuestion:
        """Raises ValueError where there is no such region."""
        network: Any = model.module
        (logits_Khw,) = network.compute_logit_maps(whole.image_CHW[None])
        class_HW = found_HW = predict_pixel_classes(logits_Khw, whole.image_CHW.shape[1:])
        if whole.target == "label":
            class_HW = self._labelled(model, whole, len(logits_Khw)).to(found_HW.device)
        nothing = self._background(model)
        label = whole.target
        if isinstance(label, str):
            label = self._largest(class_HW, nothing)
        region_HW = class_HW == label
        if not region_HW.any():
            raise ValueError(f"the model gives no pixel to class {label}")
        corner, share_hw = compute_cell_weights(region_HW, logits_Khw.shape[1:])
        ranked = _by_size(found_HW, nothing)
        said = {
            "answer": self.kind,
            "region": _packed(region_HW),
            "target": label,
            "prediction": ranked[0] if ranked else None,
        }
        return MaskQuestion(corner=corner, weights_hw=share_hw, label=label, columns=said)

    def _largest(self, class_HW: Tensor, background: int | None) -> int:
        ranked = _by_size(class_HW, background)
        if self.rank >= len(ranked):
            raise ValueError(
                f"the image has regions of {len(ranked)} classes besides the background, none for "
                f"answer.rank={self.rank}"
            )
        return ranked[self.rank]

    def _background(self, model: Model) -> int | None:
        if self.background is not None:
            return self.background
        names = [name.lower() for name in model.class_names]
        return next((i for i, name in enumerate(names) if name in BACKGROUND), None if names else 0)

    def _labelled(self, model: Model, whole: AnswerInput, count: int) -> Tensor:
        """The class of each pixel of the model's input (H, W), -1 for none."""
        if whole.sample is None:
            raise UsageError("target: labelled masks are of a data set's samples")
        view = View(whole.image_CHW, model.preprocessing, whole.sample)
        class_HW = read_class_map(self.member.lower(), view)
        class_HW = torch.where(class_HW == self.ignored, -1, class_HW)
        if (highest := int(class_HW.max())) >= count:
            raise ValueError(
                f"{whole.sample.key}: its {self.member} holds class {highest}, the model has "
                f"classes 0 to {count - 1} (answer.ignored={self.ignored} is none)"
            )
        return class_HW


def _by_size(class_HW: Tensor, background: int | None) -> list[int]:
    """Classes other than the background, those of most pixels first; -1 is none."""
    pixels_K = (class_HW.flatten() + 1).bincount()[1:]
    if background is not None and background < len(pixels_K):
        pixels_K[background] = 0
    order_K = pixels_K.argsort(descending=True, stable=True)
    return order_K[: int((pixels_K > 0).sum())].tolist()


def _packed(region_HW: Tensor) -> bytes:
    """A PNG of black and white, the region white."""
    buffer = io.BytesIO()
    Image.fromarray(region_HW.cpu().numpy()).save(buffer, "PNG", optimize=True)
    return buffer.getvalue()
