"""The options of a repair. This module does not import PyTorch."""

from dataclasses import dataclass, field

from ..components.limits import at_least, between, inside, setting


@dataclass
class RepairTolerance:
    """What a repair may cost, as fractions of the images. 0.01 is one percentage point.

    Attributes:
        accuracy: The largest fall of the accuracy on unedited images.
        recall: The largest fall of the recall of a class whose shortcut is repaired.
    """

    accuracy: float = setting(0.01, between(0, 1))
    recall: float = setting(0.1, between(0, 1))


@dataclass
class RepairOptions:
    """The options of `repair_model`.

    Attributes:
        findings: The IDs of the findings or concepts to repair.
        to: The directory of the outcome, or None for a numbered directory in `<out>/repairs`.
        export: Whether to write training images instead of refitting the last layer.
        images: The size of the random sample of the run's images that the repair uses.
        tolerance: What the repair may cost.
        confidence: The confidence level of the intervals.
    """

    findings: list[str] = field(default_factory=list)
    to: str | None = None
    export: bool = False
    images: int = setting(2000, at_least(12))
    tolerance: RepairTolerance = field(default_factory=RepairTolerance)
    confidence: float = setting(0.95, inside(0, 1))
