"""Cues: what the images of a group may share apart from their objects.

A cue is fitted to the images of a group. Every kind of cue is deliberately too simple to carry an
object into another image. If adding the cue changes the prediction, the model therefore relies on
something other than the object. Pasting whole regions of evidence would not show this, because a
dog's face makes any image a dog.
"""

from pipeline.findings.cues.base import Cue
from pipeline.findings.cues.colours import ColourCast, ObjectColour
from pipeline.findings.cues.image_batch import ImageBatch
from pipeline.findings.cues.image_ops import compute_background_colour
from pipeline.findings.cues.kinds import CUE_TYPES
from pipeline.findings.cues.marks import FixedMark, MovingMark
from pipeline.findings.cues.pattern import OverlaidPattern
from pipeline.findings.cues.position import ObjectPosition

__all__ = [
    "CUE_TYPES",
    "ColourCast",
    "Cue",
    "FixedMark",
    "ImageBatch",
    "MovingMark",
    "ObjectColour",
    "ObjectPosition",
    "OverlaidPattern",
    "compute_background_colour",
]
