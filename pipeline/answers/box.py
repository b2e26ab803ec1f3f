"""A box of a detector: is it still found there, and as what?"""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, Literal

import torch
from torch import Tensor
from torchvision.ops import box_iou

from pipeline.answers import AnswerInput, AnswerTarget
from pipeline.components import limits
from pipeline.components.limits import at_least, between, setting
from pipeline.errors import UsageError
from pipeline.models import Model
from pipeline.models.detectors import BoxQuestion, Proposals, split_prompt
from pipeline.players.label_maps import rasterise_boxes, read_sample_boxes


@dataclass(frozen=True, kw_only=True)
class Box:
    """Which box: of `target` (the surest detection, the surest of a class, or a labelled one) the
    one at place `rank`. Labelled boxes lie in a sample's json, as the judge `pointing` reads them.
    """

    component_id: ClassVar[str] = "pipeline.answers.box.Box"

    # left, top, right, bottom as shares of the image, such as [0.1, 0.2, 0.5, 1]; null: one that is
    # found there, or labelled
    at: Sequence[float] | None = setting(None, later=True)
    # place among the boxes that target= allows, the surest first: 0, 1, ...
    rank: int = setting(0, at_least(0))
    least: float = setting(0.3, between(0, 1))  # detections that are less probable do not count
    # for detectors that take words: what to look for, such as 'a cat. a dog.'; target=1: the dog
    prompt: str = ""
    field: str = "boxes"  # target=label: field of the sample's json with boxes, four numbers each
    labels: str = "labels"  # and the one with their classes, as the model numbers them
    # xyxy: left, top, right, bottom | xywh: left, top, width, height
    form: Literal["xyxy", "xywh"] = "xyxy"

    version: ClassVar[int] = 1
    kind: ClassVar[str] = "box"
    members: ClassVar[tuple[str, ...]] = ("json",)

    def __post_init__(self):
        limits.check_limits(self, "answer")
        if self.at is not None:  # of a list, which has no hash
            object.__setattr__(self, "at", tuple(self.at))
        left, top, right, bottom = [*(self.at or []), 0, 0, 1, 1][:4]
        if not (0 <= left < right <= 1 and 0 <= top < bottom <= 1):
            raise UsageError(f"answer.at={self.at}: give left, top, right, bottom from 0 to 1")

    def fits(self, model: Model) -> None:
        """Raise UsageError for a prompt too many or too few."""
        network: Any = model.module
        if network.needs_prompt and not split_prompt(self.prompt):
            raise UsageError(f"answer.prompt: say what {model.name} looks for, such as 'a cat.'")
        if self.prompt and not network.needs_prompt:
            raise UsageError(f"answer.prompt: {model.name} takes no words; leave it out")

    def question(self, model: Model, whole: AnswerInput) -> BoxQuestion:
        """Raises ValueError where there is no such box."""
        network: Any = model.module
        (found,) = network.detect(whole.image_CHW[None], self.least, self.prompt)
        if self.at is not None:
            box_4, label = self._given(found, whole)
        elif whole.target == "label":
            box_4, label = self._labelled(model, whole)
            count = len(split_prompt(self.prompt)) if self.prompt else network.n_classes
            if label < 0 or label >= (count or label + 1):
                raise ValueError(
                    f"the box is labelled {label}, the model has classes 0 to {(count or 1) - 1}"
                )
        else:
            box_4, label = self._found(found, whole.target)
        said = {
            "answer": self.kind,
            "box": box_4.tolist(),
            "target": label,
            "prediction": int(found.label_P[0]) if len(found.label_P) else None,
        }
        if self.prompt:
            said |= {"prompt": self.prompt, "phrase": split_prompt(self.prompt)[label]}
        box_4 = box_4.to(model.device)
        return BoxQuestion(box_4=box_4, label=label, prompt=self.prompt, columns=said)

    def _given(self, found: Proposals, whole: AnswerInput) -> tuple[Tensor, int]:
        """The class of a box that somebody has drawn is that of what is found nearest to it."""
        height, width = whole.image_CHW.shape[1:]
        sides = torch.tensor([width, height, width, height])
        box_4 = (torch.tensor(self.at or ()) * sides).float()
        if isinstance(whole.target, int):
            return box_4, whole.target
        overlap_P = box_iou(found.box_P4.float().cpu(), box_4[None])[:, 0]
        if not overlap_P.any():
            raise ValueError("the model finds nothing in this box; give the class, target=<name>")
        return box_4, int(found.label_P[overlap_P.argmax()])

    def _found(self, found: Proposals, target: AnswerTarget) -> tuple[Tensor, int]:
        right_P = found.label_P == (found.label_P if target == "prediction" else target)
        places = right_P.nonzero()[:, 0]
        if self.rank >= len(places):
            of = "" if target == "prediction" else f" of class {target}"
            raise ValueError(
                f"the model finds {len(places)} boxes{of} with a probability of {self.least:g} or "
                f"more (answer.least), so none for answer.rank={self.rank}"
            )
        place = places[self.rank]
        return found.box_P4[place].float(), int(found.label_P[place])

    def _labelled(self, model: Model, whole: AnswerInput) -> tuple[Tensor, int]:
        sample = whole.sample
        if sample is None:
            raise UsageError("target: labelled boxes are of a data set's samples")
        boxes = read_sample_boxes(sample, self.field, "answer")
        labels = json.loads(sample.members["json"]).get(self.labels)
        if not isinstance(labels, list) or len(labels) != len(boxes):
            raise ValueError(
                f"{sample.key}: its json holds no class for each box in {self.labels!r} "
                "(answer.labels)"
            )
        if self.rank >= len(boxes):
            raise ValueError(
                f"{sample.key} has {len(boxes)} boxes, none for answer.rank={self.rank}"
            )
        inside_HW = rasterise_boxes([boxes[self.rank]], self.form, sample, model.preprocessing)
        rows, columns = inside_HW.nonzero().T
        corners = [columns.min(), rows.min(), columns.max() + 1, rows.max() + 1]
        return torch.stack(corners).float(), int(labels[self.rank])
