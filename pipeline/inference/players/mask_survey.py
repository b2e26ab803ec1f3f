"""Say how some masks of a run are read, and warn where they have a second reading."""

from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field

import numpy as np

from ...core.system.counts import format_count
from ...data import Sample
from ...data.decoding.images import orient_label_map, read_image_size
from ...data.mask_values import VOID, DecodedMask
from .object_masks import MaskValues, format_values

IMAGENET_S_VOID = 1000
MIN_INVERTED_FRAME = 0.9
"""An object that covers this share of the image's outermost pixels may be the background."""
WARNINGS = {
    "trimap": (
        "the border of a trimap counts as the object. Oxford Pets leaves it out: set "
        "masks.object=1 masks.ignore=3. To count it, set 'masks.object=[1,3]'."
    ),
    "void": (
        "the value 255 is scored. Pascal VOC ignores such unlabelled pixels: set masks.ignore=255."
    ),
    "colour_void": (
        "the value 1000 is scored. ImageNet-S ignores such pixels: set masks.ignore=1000."
    ),
    "classes": (
        "several values count as one object. If they are classes, choose the explained one with "
        "masks.object=target+1 (for masks that number the classes from 1), or list the values."
    ),
    "whole": (
        "there is no background, so their rows fail. Name the object's values in masks.object."
    ),
    "inverted": (
        "the object surrounds the background. If they show a black object on white, set "
        "masks.object=0."
    ),
    "rotated": (
        "the photograph has an EXIF rotation that its size does not show, and the mask is rotated "
        "with it. If the masks were drawn on the upright photographs, set dataset.exif=true."
    ),
}


@dataclass
class MaskSurvey:
    """Counts what masks contain. `class_rule` is a value of `masks.object` such as `target+1`."""

    values: MaskValues
    class_rule: str = ""
    n_masks: int = 0
    n_soft: int = 0
    object_values: set[int] = field(default_factory=set)
    doubts: Counter[str] = field(default_factory=Counter)

    def add(self, mask: DecodedMask, sample: Sample) -> None:
        """Inspect one file."""
        object_HW, ignored_HW = self.values.split(mask)
        found = set(np.unique(mask.values_HW[object_HW]).tolist())
        is_guessed = not (self.values.of_object or self.class_rule)
        is_soft = is_guessed and mask.encoding == "soft"
        voids = {IMAGENET_S_VOID, *([VOID] if mask.encoding == "void" else [])}
        unnamed_voids = voids - {*self.values.of_object, *self.values.ignored}
        is_whole = not self.class_rule and (object_HW | ignored_HW).all()
        has_several = is_guessed and not is_soft and not is_whole and len(found - voids) > 1
        frame_P = np.concatenate([*object_HW[[0, -1]], *object_HW.T[[0, -1]]])
        doubts = {
            "trimap" if mask.encoding == "trimap" else "classes": has_several,
            "void": VOID in unnamed_voids,
            "colour_void": IMAGENET_S_VOID in unnamed_voids and IMAGENET_S_VOID in mask.values_HW,
            "whole": is_whole,
            "inverted": is_guessed and not is_whole and frame_P.mean() > MIN_INVERTED_FRAME,
            "rotated": _has_hidden_rotation(sample),
        }
        self.doubts.update(name for name, applies in doubts.items() if applies)
        self.n_masks += 1
        self.n_soft += is_soft
        self.object_values |= set() if is_soft or is_whole else found

    def format_lines(self) -> list[str]:
        """Return one line on the reading, and a warning for each second reading."""
        if not self.n_masks:
            return []
        values = self.class_rule or format_values(self.values.of_object or self.object_values)
        readings = [f"the value{'s' * (',' in values)} {values}"] if values else []
        readings += ["the soft values above a third of the highest"] if self.n_soft else []
        others = "all others are the background"
        if self.values.ignored:
            others = f"pixels of {format_values(self.values.ignored)} are ignored, and {others}"
        inspected = format_count(self.n_masks, "inspected masks")
        if self.doubts["void"] and not (self.class_rule or self.values.of_object):
            others += f", and so is an area of {VOID} that spans most of its image"
        reading = f"the object has {' or '.join(readings)}; {others}"
        lines = [f"masks: In {inspected}, {reading if readings else 'no object was found'}."]
        for doubt, count in self.doubts.items():
            if doubt != "inverted" or 2 * count > self.n_masks:  # A close-up fills its frame too.
                lines.append(f"warning: masks: In {count} of {inspected}, {WARNINGS[doubt]}")
        return lines


def _has_hidden_rotation(sample: Sample) -> bool:
    """Check whether a photograph is turned upright without a change of its size."""
    with suppress(ValueError, OSError):  # The rows of a damaged image report the cause.
        corners = np.arange(4).reshape(2, 2)
        if sample.exif is None and (orient_label_map(corners, sample.encoded) != corners).any():
            return read_image_size(sample.encoded) == read_image_size(sample.encoded, exif=True)
    return False
