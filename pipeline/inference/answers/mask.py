"""Explain one region of a segmenter: is the region still assigned to its class?"""

from dataclasses import dataclass
from typing import Any, ClassVar

import torch
from torch import Tensor

from ...core.components.limits import Component, at_least, setting
from ...data.encoding import encode_png
from ...errors import UsageError
from ...models import Model
from ...models.tasks.segmenters import MaskQuestion, compute_cell_weights, predict_pixel_classes
from ..players import View
from ..players.label_maps import read_class_map
from .base import AnswerInput

BACKGROUND_NAMES = ("background", "__background__", "unlabeled", "unlabelled", "void")
"""The usual names of the class that is not an object."""


@dataclass(frozen=True, kw_only=True)
class Mask(Component, place="answer"):
    """Selects the region to explain, which consists of all pixels of one class.

    If the setting `target` names a class, the region is the pixels that the model assigns to that
    class. Otherwise, `rank` picks a class by the size of its predicted or labelled region.
    """

    component_id: ClassVar[str] = "pipeline.answers.mask.Mask"

    # The index among the classes that target allows. 0 is the class with the largest region.
    rank: int = setting(0, at_least(0))
    # The index of the background class. null finds it by its name, or takes 0 if the classes have
    # no names.
    background: int | None = None
    # For target=label: the sample's file <key>.<member>, which holds the model's class index for
    # each pixel.
    member: str = "mask.png"
    # The value in that file for pixels without a class.
    ignored: int = 255

    version: ClassVar[int] = 1
    kind: ClassVar[str] = "mask"

    @property
    def members(self) -> tuple[str, ...]:
        """The extension that `target=label` reads, in lower case as a shard's index stores it."""
        return (self.member.lower(),)

    def question(self, model: Model, source: AnswerInput) -> MaskQuestion:
        """Run the segmenter, and return the region and class to explain in this image.

        Raises ValueError if there is no such region or the labels are invalid, and UsageError for
        `target=label` if the image is not from a dataset.
        """
        segmenter: Any = model.module
        (logits_Khw,) = segmenter.compute_logit_maps(source.image_CHW[None])
        predicted_HW = predict_pixel_classes(logits_Khw, source.image_CHW.shape[1:])
        if source.target == "label":
            class_HW = self._read_labels(model, source, len(logits_Khw)).to(predicted_HW.device)
        else:
            class_HW = predicted_HW
        background = self._find_background_class(model)
        if isinstance(source.target, str):
            label = self._select_class_by_size(class_HW, background)
        else:
            label = source.target
        region_HW = class_HW == label
        if not region_HW.any():
            raise ValueError(
                f"The model assigns no pixel to class {label}. Choose another target, or use "
                "target=prediction."
            )
        corner, weights_hw = compute_cell_weights(region_HW, logits_Khw.shape[1:])
        predicted_classes = _rank_classes_by_size(predicted_HW, background)
        columns = {
            "answer": self.kind,
            "region": encode_png(region_HW.cpu().numpy(), optimize=True),
            "target": label,
            "prediction": predicted_classes[0] if predicted_classes else None,
        }
        return MaskQuestion(corner=corner, weights_hw=weights_hw, label=label, columns=columns)

    def _select_class_by_size(self, class_HW: Tensor, background: int | None) -> int:
        """Return the class at `rank` by region size. Raises ValueError if there are too few."""
        classes = _rank_classes_by_size(class_HW, background)
        if self.rank >= len(classes):
            fix = "Lower answer.rank" if classes else "Leave this image out"
            raise ValueError(
                f"The image has regions of {len(classes)} classes besides the background, so there "
                f"is none for answer.rank={self.rank}. {fix}, or check that answer.background is "
                "the index of the background class."
            )
        return classes[self.rank]

    def _find_background_class(self, model: Model) -> int | None:
        """Return the background's class: the setting, else the class with a background's name.

        The result is 0 if the classes have no names, and None if no name denotes a background.
        """
        if self.background is not None:
            return self.background
        if not model.class_names:
            return 0
        for index, name in enumerate(model.class_names):
            if name.lower() in BACKGROUND_NAMES:
                return index
        return None

    def _read_labels(self, model: Model, source: AnswerInput, n_classes: int) -> Tensor:
        """Return the labelled class of each input pixel (H, W), with -1 for ignored pixels.

        Raises UsageError if the image is not from a dataset, and ValueError if a pixel's label
        exceeds the model's highest class.
        """
        if source.sample is None:
            raise UsageError(
                "target: Labelled masks exist only for the samples of a dataset. Use the "
                "prediction or a class as the target."
            )
        view = View(source.image_CHW, model.preprocessing, source.sample)
        class_HW = read_class_map(self.member.lower(), view)
        class_HW = torch.where(class_HW == self.ignored, -1, class_HW)
        highest_class = int(class_HW.max())
        if highest_class >= n_classes:
            raise ValueError(
                f"{source.sample.key}: Its {self.member} holds class {highest_class}, but the "
                f"model has classes 0 to {n_classes - 1}. Label the pixels with the model's class "
                f"indices, or change answer.ignored={self.ignored} if this value means no class."
            )
        return class_HW


def _rank_classes_by_size(class_HW: Tensor, background: int | None) -> list[int]:
    """Return the classes in a map, the largest region first, without the background and -1."""
    pixel_counts_K = (class_HW.flatten() + 1).bincount()[1:]
    if background is not None and background < len(pixel_counts_K):
        pixel_counts_K[background] = 0
    order_K = pixel_counts_K.argsort(descending=True, stable=True)
    n_present = int((pixel_counts_K > 0).sum())
    return order_K[:n_present].tolist()
