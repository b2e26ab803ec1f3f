"""The interface through which the verdict, the report, repairs and nightly checks use a result."""

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar

import numpy as np
import pyarrow as pa

from .effects.impact import Impact, build_impact_columns
from .effects.stress import Stress, build_stress_columns, estimate_stress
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
        """The name of its kind, such as `context`, `mark` or `edge`."""
        return self.row["objective"]

    @property
    def target(self) -> int:
        """The class that it leads to."""
        return self.group["predicted"]

    @property
    def id(self) -> str:
        """A name such as `context-701`."""
        return f"{self.kind}-{self.target}"

    @property
    def role(self) -> str:
        """`context` if it is not the object, or else `object` or `unknown`."""
        return "context"

    @property
    def may_be_object(self) -> bool:
        """Whether it could be a true feature of its class, which no test can rule out."""
        return False

    @property
    def needs_objects(self) -> bool:
        """Whether its edits need images whose object is located."""
        return bool(ShortcutRow.read(self.row).needs_objects)

    @property
    def pictures(self) -> Sequence[str]:
        """The data URIs of its stored example images, which `wording.caption` describes."""
        return ShortcutRow.read(self.row).pictures

    @property
    def carriers(self) -> list[ImageRecord]:
        """The tested images that have it."""
        return [ImageRecord(*values) for values in self.group["tried"]]

    @property
    @abstractmethod
    def description(self) -> str:
        """The shortcut in a few words."""

    @property
    @abstractmethod
    def wording(self) -> Wording:
        """The words from which the common sentences about it are built."""

    @property
    @abstractmethod
    def outcomes(self) -> Outcomes:
        """The results of the tests that show the model's reliance."""

    @property
    @abstractmethod
    def impact(self) -> Impact | None:
        """What it does to real mistakes, or None without labels or if that was not examined."""

    @property
    def stress(self) -> list[Stress]:
        """The accuracies when it points to a wrong class, the largest loss first."""
        return estimate_stress(self.stress_pairs, self.confidence)

    @property
    def cost(self) -> tuple[float, float]:
        """The largest loss of accuracy in the stress test, and the mistakes that it causes."""
        loss = max((stress.loss.value for stress in self.stress), default=0.0)
        return loss, self.impact.caused if self.impact else 0.0

    @property
    def has_direction(self) -> bool:
        """Whether `measure_presence` can score any image by the model's features."""
        return False

    @abstractmethod
    def state(self, class_name: str) -> str:
        """Give the result of its main test in about two sentences, for the verdict."""

    def describe(self, class_name: str) -> str:
        """Give the results of its tests in full."""
        return self.state(class_name)

    def describe_cost(self, class_name: str) -> str:
        """Give the result of its stress test, and the real mistakes that it causes."""
        stress = describe_stress(self.stress, self.wording, class_name)
        return f"{stress} {describe_impact(self.impact, self.wording, class_name)}".lstrip()

    def describe_presence(self, class_name: str) -> tuple[str, str]:
        """Return the words that follow "Images" for those that have it, and those that lack it."""
        return f"with {self.description}", f"without {self.description}"

    def measure_presence(self, rows: pa.Table) -> np.ndarray | None:
        """Score labelled rows of the first pass, if possible. Images that have it are positive."""
        return None

    def _select_stress_pairs(self, test: str) -> list[Row]:
        """Return the stored outcomes of one of the `stress_tests`."""
        return [pair for pair in self.stress_pairs if pair["test"] == test]

    def _summarise_cost(self) -> dict[str, Any]:
        """Return the columns on the mistakes and the stress test."""
        return build_impact_columns(self.impact) | build_stress_columns(self.stress)
