"""The kinds of cue that are tried for every group."""

from pipeline.findings.cues.base import Cue
from pipeline.findings.cues.colours import ColourCast, ObjectColour
from pipeline.findings.cues.marks import FixedMark, MovingMark
from pipeline.findings.cues.pattern import OverlaidPattern
from pipeline.findings.cues.position import ObjectPosition

CUE_TYPES: dict[str, type[Cue]] = {
    "colour": ColourCast,
    "mark": FixedMark,
    "moving mark": MovingMark,
    "place": ObjectPosition,
    "paint": ObjectColour,
    "pattern": OverlaidPattern,
}
"""The class of each kind. The keys are stored in the column `objective` of a trial's row."""
