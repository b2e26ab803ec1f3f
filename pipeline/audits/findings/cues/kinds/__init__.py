"""Cues: what the images of a group may share apart from their objects.

A cue is fitted to the images of a group. Every kind of cue is deliberately too simple to carry an
object into another image. If adding the cue changes the prediction, the model therefore relies on
something other than the object. Pasting whole regions of evidence would not show this, because a
dog's face makes any image a dog.
"""

from .base import Cue
from .colours import ColourCast, ObjectColour
from .image_batch import ImageBatch
from .marks import FixedMark, MovingMark
from .pattern import OverlaidPattern
from .position import ObjectPosition

CUE_TYPES: dict[str, type[Cue]] = {
    "colour": ColourCast,
    "mark": FixedMark,
    "moving mark": MovingMark,
    "place": ObjectPosition,
    "paint": ObjectColour,
    "pattern": OverlaidPattern,
}
"""The class of each kind. The keys are stored in the column `objective` of a trial's row."""

__all__ = ["CUE_TYPES", "Cue", "ImageBatch"]
