"""Decide which swaps are findings, and word them."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, ClassVar

import numpy as np
import pyarrow as pa

from ....analysis.statistics.intervals import estimate_mean
from ....core.system.counts import format_count
from ..base.paired_tests import PairedShortcut, add_p_values
from ..effects.paired import LOG_ODDS_DECIMALS, Effect, estimate_effect
from ..effects.stress import Impact
from ..effects.wording import Wording, format_log_odds, format_percent
from ..manifest import KindRecord, Manifest
from ..rows import CELLS_PER_SIDE, FAMILYWISE_ALPHA
from ..shortcut import Outcomes, Row, Shortcut
from .work import MIN_SWAPS

MIN_RATIO_TO_REFERENCE = 2.0
"""A swap must change the log-odds this many times as much as its reference, such as the centre.

The interval of their paired difference must also exclude 0. This factor and the width of the edge
are conventions, chosen on one model of X-rays, one of leaves and two of scenes."""


@dataclass(frozen=True, kw_only=True)
class Swap(PairedShortcut):
    """The test of the edge, or of a plugin's kind, for one class.

    Attributes:
        record: The description of the kind.
        n_mistakes: The different images that wrongly get the class.
    """

    stress_tests: ClassVar[tuple[str, ...]] = (*Shortcut.stress_tests, "present")

    record: KindRecord = field(repr=False)
    n_mistakes: int = 0

    @property
    def kind(self) -> str:
        """The name of the tested part or property of the image, such as `edge`."""
        return self.group["kind"]

    @property
    def description(self) -> str:
        """The tested part or property in a few words, such as "the edge of the image"."""
        return self.record["description"]

    @property
    def wording(self) -> Wording:
        """The phrases that the report's sentence templates use for this type of shortcut."""
        control = "the same edit with a source that is not of this class"
        return Wording(
            subject=self.description,
            noun="shortcut",
            removal="is taken from another class",
            mistake_control="taking it from another image of that class",
            controls={"added": control, "faint": control},
            caption=f"other images, with {self.description} taken from this class",
            advice=self.record["advice"],
        )

    @cached_property
    def reference(self) -> Effect | None:
        """The effect of copying a baseline part, such as the centre for the edge, or None."""
        pairs = self._select_pairs("reference")
        return estimate_effect("reference", pairs, self.confidence) if pairs else None

    @property
    def is_relied_on(self) -> bool:
        """Whether copying the part, such as the edge, significantly moves images to the class.

        The effect must also clearly exceed that of any baseline part, such as the image's centre.
        """
        if not self.significant_effects:
            return False
        if not self.reference:
            return True
        gain_n, reference_n = (
            np.array(
                [pair["log_odds"] - pair["log_odds_control"] for pair in self._select_pairs(test)]
            )
            for test in ("added", "reference")
        )
        lead_n = (gain_n - reference_n).round(LOG_ODDS_DECIMALS)
        is_ahead = estimate_mean(lead_n, confidence=1 - FAMILYWISE_ALPHA).low > 0
        return bool(is_ahead and gain_n.mean() >= MIN_RATIO_TO_REFERENCE * reference_n.mean())

    @property
    def outcomes(self) -> Outcomes:
        """Whether each image that was given the tested part, and its control, get the class."""
        return self._list_outcomes(["added"])

    @property
    def impact(self) -> Impact | None:
        """The counts of real misclassifications that exchanging the tested part corrects.

        The value is None if the misclassified images were not examined.
        """
        if not self.stress_pairs:
            return None
        return Impact.count(self.n_mistakes, *map(self._select_stress_pairs, ("present", "absent")))

    @cached_property
    def images(self) -> list[Row]:
        """The class's images whose border, or other tested part, gave another image that class.

        The part was blended into the other image, and its control did not give the class. They are
        rows for the export of findings, in which the marked region is the whole image.
        """
        shared = {"dataset": self.row["dataset"], "without": None}
        return [
            carrier._asdict() | shared | {"cells": np.ones(CELLS_PER_SIDE**2)}
            for carrier, (hit, control) in zip(self.carriers, self.outcomes["added"], strict=False)
            if hit and not control
        ]

    @cached_property
    def summary(self) -> dict[str, Any]:
        """The shortcut's statistics as one flat row for findings.parquet."""
        columns = {
            **self._identify(),
            "images": len(self.images),
            "of_images": self.effects["added"].n,
            "p": self.p_values["added"],
        }
        for effect in filter(None, (self.effects["added"], self.reference)):
            columns |= effect.to_columns()
        return columns | self._summarise_cost()

    def state(self, class_name: str) -> str:
        """Say how often other images get the class when given its edge or other tested part.

        The text also gives the rate for the control images.
        """
        effect = self.effects["added"]
        return (
            f"The model tells {class_name} by {self.description}. When {effect.n} images of other "
            f"classes get it from that class, {format_percent(effect.rate)} are called "
            f"{class_name}, against {effect.control_rate.value:.0%} with that of their own class."
        )

    def describe(self, class_name: str) -> str:
        """Describe in full how copying the tested part changes predictions and log-odds.

        The text also gives the change for any baseline part, such as the image's centre.
        """
        text = (
            f"It changes the log-odds by {format_log_odds(self.effects['added'].log_odds_change)}"
        )
        if reference := self.reference:
            change = format_log_odds(reference.log_odds_change)
            text += f", and {self.record['reference']} changes them by {change}"
        return f"{self.state(class_name)} {text}."


def judge_swaps(
    manifest: Manifest, rows: pa.Table, n_other_tests: int, confidence: float
) -> list[Swap]:
    """Evaluate the tests that move a part of an image, such as its border, between classes.

    The p values are corrected for all planned tests, including those without a row and the
    `n_other_tests` of backgrounds and concepts.
    """
    groups, kinds = manifest.get("swap_groups", []), manifest.get("kinds", {})
    rows_by_name = {row["finding"]: row for row in rows.to_pylist()}
    swaps = []
    for group in groups:
        if row := rows_by_name.get(group["name"]):
            measured = [pair for pair in row["pairs"] if pair["hit"] is not None]
            is_stopped = len(measured) < len(group["tried"])
            swaps.append(
                Swap(
                    group=group,
                    row=row | {"pairs": measured},
                    confidence=confidence,
                    record=kinds[group["kind"]],
                    unfinished_tests=frozenset(["added"] if is_stopped else []),
                )
            )
    return add_p_values(swaps, len(groups) + n_other_tests)


def describe_swap_coverage(manifest: Manifest, swaps: Sequence[Swap]) -> list[str]:
    """Say for the image edge and each plugin's shortcut type how many classes were tested."""
    paragraphs = []
    for name, record in manifest.get("kinds", {}).items():
        classes = format_count(sum(swap.kind == name for swap in swaps), "classes")
        located = " and whose object is located" if record["needs_objects"] else ""
        text = (
            f"Reliance on {record['description']} was tested for {classes}. A predicted class "
            f"needs {MIN_SWAPS} images that have no reported mark{located}, and as many of other "
            "classes."
        )
        if record["reference"]:
            text += (
                f" It counts only with {MIN_RATIO_TO_REFERENCE:g} times the effect of "
                f"{record['reference']}."
            )
        paragraphs.append(text)
    return paragraphs
