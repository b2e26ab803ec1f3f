"""The options of a search for findings. This module does not import PyTorch."""

from dataclasses import dataclass, field
from typing import Any

from ...core.components.limits import Limit, at_least, inside, one_of, setting
from ...runtime.config import history

DEFAULT_DETECTOR = "google/owlvit-base-patch32"
DEFAULT_IMAGE_TEXT_MODEL = "google/siglip-base-patch16-224"
AUTO_BUDGET, NO_BUDGET = "auto", "unlimited"
BUDGET = Limit(
    f"{AUTO_BUDGET}, {NO_BUDGET}, or a number of forward passes",
    lambda value: value in (AUTO_BUDGET, NO_BUDGET) or (type(value) is int and value >= 0),
)


def name_option(name: str) -> str:
    """Return an option's name in the present command, because `audit` needs a prefix."""
    is_findings = history.CURRENT_COMMAND[:2] == ["pixel-quorum", "findings"]
    return name if is_findings else f"findings.{name}"


@dataclass(frozen=True)
class BoxOptions:
    """Where to find the bounding boxes of a sample's object.

    Attributes:
        field: The field of the sample's JSON that holds the boxes, or None to ignore boxes.
        form: `xyxy` for left, top, right, bottom, or `xywh` for left, top, width, height.
    """

    field: str | None = "boxes"
    form: str = setting("xyxy", one_of("xyxy", "xywh"))


@dataclass(frozen=True)
class MaskOptions:
    """Where to find the mask of a sample's object, whose background has the value 0.

    Attributes:
        member: The extension of the mask in the sample, such as `seg.png`.
        folder: A directory that holds a mask for each image, such as `<key>.png`.
    """

    member: str | None = None
    folder: str | None = None


@dataclass(frozen=True)
class FindingsOptions:
    """The options of `compute_findings`.

    Attributes:
        images: The largest number of a group's images from which its cues are estimated.
        groups: The largest number of groups whose cues are tested. Large groups come first.
        concepts: The number of concepts for each class. With 0, no concepts are looked for.
        encoder: The timm model by whose features regions are grouped. None uses the features of
            the examined model, or a general encoder if it exposes none.
        confidence: The confidence level of the intervals.
        boxes: The location of the objects' boxes.
        masks: The location of the objects' masks, which take precedence over boxes.
        detector: The OWL-ViT model that locates objects if there are no boxes or masks, or None.
        image_text_model: The SigLIP model that checks the phrases and names the concepts, or None.
        phrases: What the detector is to look for, by class name. The default is the name itself.
        kinds: The import paths of further subclasses of `ShortcutKind` to test.
        duplicates: Whether near-duplicates count as one image.
        objects: The IDs of the concepts that the user marks as the object. None keeps the marks of
            the previous search.
        context: The IDs of the concepts that the user marks as context, likewise.
        budget: The forward passes for the tests, `auto` or `unlimited`.
    """

    images: int = setting(24, at_least(2))
    groups: int = setting(10000, at_least(1))
    concepts: int = setting(5, at_least(0))
    encoder: str | None = None
    confidence: float = setting(0.95, inside(0, 1))
    boxes: BoxOptions = field(default_factory=BoxOptions)
    masks: MaskOptions = field(default_factory=MaskOptions)
    detector: str | None = DEFAULT_DETECTOR
    image_text_model: str | None = DEFAULT_IMAGE_TEXT_MODEL
    phrases: dict[str, Any] = field(default_factory=dict)
    duplicates: bool = True
    objects: list[str] | None = None
    context: list[str] | None = None
    kinds: list[str] = field(default_factory=list)
    budget: int | str = setting(NO_BUDGET, BUDGET)
