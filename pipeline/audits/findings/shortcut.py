"""The interface through which verdicts, reports, repairs and regression checks use a result."""

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, ClassVar

import numpy as np
import pyarrow as pa

from .effects.stress import (
    Impact,
    Stress,
    build_impact_columns,
    build_stress_columns,
    estimate_stress,
)
from .effects.wording import Wording, describe_impact, describe_stress
from .row_views import ShortcutRow
from .rows import Group, ImageRecord

Row = Mapping[str, Any]
Outcomes = Mapping[str, Sequence[Sequence[bool]]]
"""For each pair of each test, whether the edited image and its control get the shortcut's class."""


@dataclass(frozen=True, kw_only=True)
class Shortcut(ABC):
    """A suspected shortcut of one class, of any kind, with the results of its tests.

    Attributes:
        group: The class and the images of the tests.
        row: The stored row of the tests.
        confidence: The confidence level of the intervals.
        stress_pairs: The stored outcomes of the stress test, which only findings get.
        stress_example: The data URI and the prediction of one image of that test, of its edit and
            of its control. Earlier releases stored none.
        present_in: The shard and key of the images of all classes in whose pixels it was detected.
        needs_partners: Whether its edits take their pixels from further images. Otherwise it was
            estimated from the images of `group`, and can be added to any image.
        stress_tests: The tests of `STRESS_TYPE` that its own steps do not cover.
    """

    needs_partners: ClassVar[bool] = True
    stress_tests: ClassVar[tuple[str, ...]] = ("removed", "added", "absent")

    group: Group = field(repr=False)
    row: Row = field(repr=False)
    confidence: float
    stress_pairs: Sequence[Row] = field(default=(), repr=False)
    stress_example: Sequence[tuple[str, int]] = field(default=(), repr=False)
    present_in: frozenset[tuple[str, str]] = field(default=frozenset(), repr=False)

    @property
    def kind(self) -> str:
        """The type of the shortcut, such as `context` (the background), `mark` or `edge`."""
        return self.row["objective"]

    @property
    def target(self) -> int:
        """The index of the class that the shortcut makes the model predict."""
        return self.group["predicted"]

    @cached_property
    def id(self) -> str:
        """The shortcut's identifier, made of its type and class, such as `context-701`."""
        return f"{self.kind}-{self.target}"

    @property
    def role(self) -> str:
        """Whether the shortcut is `context` (outside the object), `object` or `unknown`."""
        return "context"

    @property
    def may_be_object(self) -> bool:
        """Whether the shortcut could be a true feature of its class, which no test rules out."""
        return False

    @property
    def needs_objects(self) -> bool:
        """Whether adding or removing the shortcut requires the object's box or mask."""
        return bool(ShortcutRow.read(self.row).needs_objects)

    @property
    def pictures(self) -> Sequence[str]:
        """The thumbnails that illustrate the shortcut in the report, as data URIs."""
        return ShortcutRow.read(self.row).pictures

    @property
    def carriers(self) -> list[ImageRecord]:
        """The records of the tested images that contain the shortcut."""
        return [ImageRecord(*values) for values in self.group["tried"]]

    @property
    @abstractmethod
    def description(self) -> str:
        """The shortcut in a few words."""

    @property
    @abstractmethod
    def wording(self) -> Wording:
        """The phrases that the report's sentence templates use for this type of shortcut."""

    @property
    @abstractmethod
    def outcomes(self) -> Outcomes:
        """Whether each edited image and its control image get the shortcut's class, by test.

        Only the tests that show the model's reliance on the shortcut are included.
        """

    @property
    @abstractmethod
    def impact(self) -> Impact | None:
        """The counts of real misclassifications that removing or adding the shortcut corrects.

        The value is None without labels, or if the misclassified images were not examined.
        """

    @property
    def stress(self) -> list[Stress]:
        """The accuracies on images edited so that the shortcut points to a wrong class.

        The shortcut is removed from its own class or added to other classes. The largest loss of
        accuracy comes first.
        """
        return estimate_stress(self.stress_pairs, self.confidence)

    @property
    def cost(self) -> tuple[float, float]:
        """The shortcut's largest accuracy loss on edited images, and the real errors it causes.

        Shortcuts are ranked by this pair of numbers.
        """
        loss = max((stress.loss.value for stress in self.stress), default=0.0)
        return loss, self.impact.caused if self.impact else 0.0

    @property
    def has_direction(self) -> bool:
        """Whether the shortcut has a vector in feature space along which images can be scored."""
        return False

    @abstractmethod
    def state(self, class_name: str) -> str:
        """Summarise the shortcut's main test in about two sentences, for the audit's conclusion."""

    def describe(self, class_name: str) -> str:
        """Describe the full results of the shortcut's tests in sentences for the report."""
        return self.state(class_name)

    def describe_cost(self, class_name: str) -> str:
        """Describe the accuracy that the shortcut costs on edited images, and its real errors."""
        stress = describe_stress(self.stress, self.wording, class_name)
        return f"{stress} {describe_impact(self.impact, self.wording, class_name)}".lstrip()

    def describe_presence(self, class_name: str) -> tuple[str, str]:
        """Return the phrases "with <shortcut>" and "without <shortcut>", to name image subsets."""
        return f"with {self.description}", f"without {self.description}"

    def measure_presence(self, rows: pa.Table) -> np.ndarray | None:
        """Score how strongly each labelled image shows the shortcut, or return None if unknown.

        A positive score means that the image has the shortcut. The base class cannot score images.
        """
        return None

    def _select_stress_pairs(self, test: str) -> list[Row]:
        """Return the stored per-image outcomes of one way of adding or removing the shortcut."""
        return [pair for pair in self.stress_pairs if pair["test"] == test]

    def _identify(self) -> dict[str, Any]:
        """Return the summary columns that say which shortcut a row is about."""
        names = {"id": self.id, "name": self.id}
        return names | {"predicted": self.target, "cue": self.kind, "what": self.description}

    def _summarise_cost(self) -> dict[str, Any]:
        """Return summary columns on the real errors and the accuracy loss due to the shortcut."""
        return build_impact_columns(self.impact) | build_stress_columns(self.stress)
