"""Explain one box of a detector: is the object still detected there, with the same class?"""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, Literal

import torch
from torch import Tensor
from torchvision.ops import box_iou

from ...core.components.limits import Component, at_least, between, setting
from ...errors import UsageError
from ...models import Model
from ...models.tasks.detectors import BoxQuestion, Proposals, split_prompt
from ..players.bounding_boxes import find_model_classes, rasterise_boxes, read_labelled_boxes
from .base import AnswerInput, AnswerTarget


@dataclass(frozen=True, kw_only=True)
class Box(Component, place="answer"):
    """Selects the box to explain.

    The setting `target` chooses among all detections, the detections of one class, or the labelled
    boxes. `rank` then picks one box. Labelled boxes are in the sample's JSON, in the same format as
    for the metric `pointing`.
    """

    component_id: ClassVar[str] = "pipeline.answers.box.Box"

    # A fixed box: left, top, right and bottom as fractions of the image, such as
    # [0.1, 0.2, 0.5, 1]. null selects a detected or labelled box.
    at: Sequence[float] | None = setting(None, later=True)
    # The index among the boxes that target allows. 0 is the most confident detection.
    rank: int = setting(0, at_least(0))
    # The minimum probability of a detection. Less probable detections are ignored.
    least: float = setting(0.3, between(0, 1))
    # The objects to find, for a detector that takes text, such as 'a cat. a dog.'. In this example,
    # target=1 selects the dog.
    prompt: str = ""
    # For target=label: the field of the sample's JSON that lists the boxes, with four numbers each.
    field: str = "boxes"
    # For target=label: the field that lists the class of each box, as the model's class index or
    # name. Boxes from annotation files bring their own classes.
    labels: str = "labels"
    # The format of labelled boxes: xyxy (left, top, right, bottom) or xywh (left, top, width,
    # height).
    form: Literal["xyxy", "xywh"] = "xyxy"

    version: ClassVar[int] = 1
    kind: ClassVar[str] = "box"
    members: ClassVar[tuple[str, ...]] = ("json",)

    def __post_init__(self):
        super().__post_init__()
        if self.at is None:
            return
        object.__setattr__(self, "at", tuple(self.at))  # A list would make the object unhashable.
        if not _is_relative_box(self.at):
            raise UsageError(
                f"answer.at={self.at}: Give left, top, right, bottom from 0 to 1, with left < "
                "right and top < bottom."
            )

    def fits(self, model: Model) -> None:
        """Raise UsageError if the prompt is missing, or if the detector does not take a prompt."""
        detector: Any = model.module
        if detector.needs_prompt and not split_prompt(self.prompt):
            raise UsageError(
                f"answer.prompt: {model.name} needs a prompt. Name the objects to find, as in "
                "answer.prompt='a cat.'."
            )
        if self.prompt and not detector.needs_prompt:
            raise UsageError(
                f"answer.prompt: {model.name} does not take a prompt. Remove answer.prompt."
            )

    def question(self, model: Model, source: AnswerInput) -> BoxQuestion:
        """Run the detector, and return the box and class to explain in this image.

        The box is `at` if that is set, a labelled box for `target=label`, and otherwise the
        detection at `rank`. Raises ValueError if there is no such box or its label is invalid, and
        UsageError if a labelled box is needed but the image is not from a dataset.
        """
        detector: Any = model.module
        (detections,) = detector.detect(source.image_CHW[None], self.least, self.prompt)
        if self.at is not None:
            box_4, label = self._select_fixed_box(detections, source)
        elif source.target == "label":
            box_4, label = self._select_labelled_box(model, source)
            self._check_label(label, detector)
        else:
            box_4, label = self._select_detected_box(detections, source.target)
        columns = {
            "answer": self.kind,
            "box": box_4.tolist(),
            "target": label,
            "prediction": int(detections.label_P[0]) if len(detections.label_P) else None,
        }
        if self.prompt:
            columns |= {"prompt": self.prompt, "phrase": split_prompt(self.prompt)[label]}
        box_4 = box_4.to(model.device)
        return BoxQuestion(box_4=box_4, label=label, prompt=self.prompt, columns=columns)

    def _select_fixed_box(self, detections: Proposals, source: AnswerInput) -> tuple[Tensor, int]:
        """Return the box `at` in pixels, and its class.

        The class is the target if that is an index, and otherwise the class of the detection that
        overlaps the box most. Raises ValueError if no detection overlaps the box.
        """
        height, width = source.image_CHW.shape[1:]
        scale_4 = torch.tensor([width, height, width, height])
        box_4 = (torch.tensor(self.at or ()) * scale_4).float()
        if isinstance(source.target, int):
            return box_4, source.target
        iou_P = box_iou(detections.box_P4.float().cpu(), box_4[None])[:, 0]
        if not iou_P.any():
            raise ValueError(
                "The model detects nothing in the box answer.at, so its class is unknown. Give the "
                "class with target=<name>."
            )
        return box_4, int(detections.label_P[iou_P.argmax()])

    def _select_detected_box(
        self, detections: Proposals, target: AnswerTarget
    ) -> tuple[Tensor, int]:
        """Return the box and class of the detection at `rank`, among those that `target` allows.

        Raises ValueError if there are too few such detections.
        """
        labels = detections.label_P.tolist()
        indices = [index for index, label in enumerate(labels) if target in ("prediction", label)]
        if self.rank >= len(indices):
            class_filter = "" if target == "prediction" else f" of class {target}"
            rank_advice = f", or set answer.rank to at most {len(indices) - 1}" if indices else ""
            raise ValueError(
                f"The model finds {len(indices)} boxes{class_filter} with a probability of "
                f"{self.least:g} or more, so there is none for answer.rank={self.rank}. Lower "
                f"answer.least to accept less confident boxes{rank_advice}."
            )
        index = indices[self.rank]
        return detections.box_P4[index].float(), labels[index]

    def _select_labelled_box(self, model: Model, source: AnswerInput) -> tuple[Tensor, int]:
        """Return the sample's labelled box at `rank`, in pixels of the input, and its class.

        Raises UsageError if the image is not from a dataset, and ValueError if the sample has too
        few boxes or does not list one class per box.
        """
        sample = source.sample
        if sample is None:
            raise UsageError(
                "target: Labelled boxes exist only for the samples of a dataset. Use the "
                "prediction or a class as the target."
            )
        boxes = read_labelled_boxes(sample, self.field, self.form, "answer")
        labels: Any = [box.category for box in boxes]
        if None in labels or self.labels != "labels":
            labels = json.loads(sample.members["json"]).get(self.labels)
        if not isinstance(labels, list) or len(labels) != len(boxes):
            raise ValueError(
                f"{sample.key}: The field {self.labels!r} of its JSON does not list one class for "
                "each box. Set answer.labels to the field that does."
            )
        if self.rank >= len(boxes):
            fix = "Lower answer.rank." if len(boxes) else "Label a box, or use target=prediction."
            raise ValueError(
                f"{sample.key} has {len(boxes)} boxes, so there is none for "
                f"answer.rank={self.rank}. {fix}"
            )
        inside_HW = rasterise_boxes([boxes[self.rank].corners], "xyxy", sample, model.preprocessing)
        rows, columns = inside_HW.nonzero().T
        corners = [columns.min(), rows.min(), columns.max() + 1, rows.max() + 1]
        class_names = split_prompt(self.prompt) if self.prompt else model.class_names
        label = _find_box_class(labels[self.rank], class_names or sample.class_names)
        return torch.stack(corners).float(), label

    def _check_label(self, label: int, detector: Any) -> None:
        """Raise ValueError if a labelled box has a class that the detector does not have.

        If the number of classes is unknown, only a negative label is rejected.
        """
        n_classes = len(split_prompt(self.prompt)) if self.prompt else detector.n_classes
        if label < 0 or (n_classes and label >= n_classes):
            raise ValueError(
                f"The box is labelled {label}, but the model has classes 0 to "
                f"{(n_classes or 1) - 1}. Label the boxes with the model's class indices."
            )


def _find_box_class(category: str | float, class_names: Sequence[str]) -> int:
    """Return the detector's index for the class of a labelled box, or raise ValueError."""
    if not isinstance(category, str):
        return int(category)
    indices = find_model_classes(category, class_names)
    if len(indices) != 1:
        raise ValueError(
            f"The box is labelled {category!r}, which is not the name of exactly one of the "
            "model's classes. Use the model's class names in the annotations or in answer.prompt, "
            "or use target=prediction."
        )
    return indices[0]


def _is_relative_box(corners: Sequence[float]) -> bool:
    """Return whether the values are the left, top, right and bottom of a box within 0 to 1."""
    if len(corners) != 4:
        return False
    left, top, right, bottom = corners
    return 0 <= left < right <= 1 and 0 <= top < bottom <= 1
