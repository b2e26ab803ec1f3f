"""The options of a repair. This module does not import PyTorch."""

import dataclasses
from dataclasses import dataclass
from typing import Any

from ...core.components.limits import at_least, between, inside, one_of, setting

DEFAULT_LIMITS = {"accuracy": 0.01, "recall": 0.1}
LIMITS_WITH_GAIN = {"accuracy": 0.1, "recall": 1.0}


@dataclass(frozen=True)
class RepairTolerance:
    """What a repair may cost, as fractions of the images. 0.01 is one percentage point.

    A given value always binds. None stands for `DEFAULT_LIMITS`, or for `LIMITS_WITH_GAIN` if the
    repair helps on real images.

    Attributes:
        accuracy: The largest fall of the accuracy on unedited images.
        recall: The largest fall of the recall of a class whose shortcut is repaired. If no finding
            is chosen, it applies to every class.
    """

    accuracy: float | None = setting(None, between(0, 1))
    recall: float | None = setting(None, between(0, 1))

    def get_limit(self, name: str, *, with_gain: bool = False) -> float:
        """Return the tolerance `accuracy` or `recall`, or its default."""
        limit = getattr(self, name)
        return (LIMITS_WITH_GAIN if with_gain else DEFAULT_LIMITS)[name] if limit is None else limit


@dataclass(frozen=True)
class RepairDataset:
    """What a repair must know about its images.

    Attributes:
        identity: The subjects, as for an audit. They are added to those that the audit knows.
            `none` says that the images without a known subject are independent.
    """

    identity: Any = None


@dataclass(frozen=True)
class RepairOptions:
    """The options of `repair_model`.

    Attributes:
        findings: The IDs of the findings, concepts or error slices to repair.
        groups: The columns whose groups are balanced instead of those that the audit has found.
        dataset: The subjects of the images.
        field: The path of labelled images from the place of use, which then judge the repair.
        to: The directory of the outcome, or None for a numbered directory in `<out>/repairs`.
        export: Whether to write training images instead of refitting the last layer.
        label_check: `stop`, `warn` or `skip`, for field labels that seem to be in another order.
        images: The size of the random sample of the run's images, and of the field images.
        tolerance: What the repair may cost.
        confidence: The confidence level of the intervals.
    """

    findings: list[str] = dataclasses.field(default_factory=list)
    groups: list[str] = dataclasses.field(default_factory=list)
    to: str | None = None
    export: bool = False
    images: int = setting(2000, at_least(12))
    tolerance: RepairTolerance = dataclasses.field(default_factory=RepairTolerance)
    dataset: RepairDataset = dataclasses.field(default_factory=RepairDataset)
    confidence: float = setting(0.95, inside(0, 1))
    field: str | None = None
    label_check: str = setting("stop", one_of("stop", "warn", "skip"))
