"""Decide which swaps are findings, and word them."""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, ClassVar

import numpy as np
import pyarrow as pa

from ....analysis.statistics.intervals import estimate_mean
from ....core.system.counts import format_count
from ..effects import LOG_ODDS_DECIMALS, Effect, correct_p_values, estimate_effect
from ..impact import Impact
from ..manifest import KindRecord, Manifest
from ..rows import CELLS_PER_SIDE, FAMILYWISE_ALPHA
from ..shortcut import Outcomes, Row, Shortcut
from ..wording import Wording, format_log_odds, format_percent
from .work import MIN_SWAPS

MIN_RATIO_TO_REFERENCE = 2.0


@dataclass(frozen=True, kw_only=True)
class Swap(Shortcut):
    """The test of the edge, or of a plugin's kind, for one class.

    Attributes:
        record: The description of the kind.
        p_value: The p value of the test `added`, corrected for all tests of the search.
        n_mistakes: The different images that wrongly get the class.
    """

    stress_tests: ClassVar[tuple[str, ...]] = (*Shortcut.stress_tests, "present")

    record: KindRecord = field(repr=False)
    p_value: float = 1.0
    n_mistakes: int = 0

    @property
    def kind(self) -> str:
        """The `name` of the kind."""
        return self.group["kind"]

    @property
    def description(self) -> str:
        """The `description` of the kind."""
        return self.record["description"]

    @property
    def wording(self) -> Wording:
        """The words from which the common sentences about it are built."""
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
    def effects(self) -> dict[str, Effect]:
        """The results of the test `added`, and of `reference` if that has run."""
        tests = dict.fromkeys(pair["test"] for pair in self.row["pairs"])
        return {test: estimate_effect(test, self._select(test), self.confidence) for test in tests}

    @property
    def is_relied_on(self) -> bool:
        """Whether it changes log-odds and predictions, and clearly outweighs any reference."""
        if self.p_value > FAMILYWISE_ALPHA or not self.effects["added"].changes_predictions:
            return False
        if "reference" not in self.effects:
            return True
        gain_n, reference_n = (
            np.array([pair["log_odds"] - pair["log_odds_control"] for pair in self._select(test)])
            for test in ("added", "reference")
        )
        lead_n = (gain_n - reference_n).round(LOG_ODDS_DECIMALS)
        is_ahead = estimate_mean(lead_n, confidence=1 - FAMILYWISE_ALPHA).low > 0
        return bool(is_ahead and gain_n.mean() >= MIN_RATIO_TO_REFERENCE * reference_n.mean())

    @property
    def outcomes(self) -> Outcomes:
        """The results of the test `added`."""
        return {"added": [(pair["hit"], pair["hit_control"]) for pair in self._select("added")]}

    @property
    def impact(self) -> Impact | None:
        """What it does to real mistakes, or None without a stress test."""
        if not self.stress_pairs:
            return None
        return Impact.count(self.n_mistakes, *map(self._select_stress_pairs, ("present", "absent")))

    @cached_property
    def images(self) -> list[Row]:
        """The images from which it has changed a prediction, with the keys of a cue's images."""
        shared = {"dataset": self.row["dataset"], "without": None}
        return [
            carrier._asdict() | shared | {"cells": np.ones(CELLS_PER_SIDE**2)}
            for carrier, (hit, control) in zip(self.carriers, self.outcomes["added"], strict=False)
            if hit and not control
        ]

    @cached_property
    def summary(self) -> dict[str, Any]:
        """The row in findings.parquet."""
        columns = {
            "id": self.id,
            "name": self.id,
            "predicted": self.target,
            "cue": self.kind,
            "what": self.description,
            "images": len(self.images),
            "of_images": self.effects["added"].n,
            "p": self.p_value,
        }
        for effect in self.effects.values():
            columns |= effect.to_columns()
        return columns | self._summarise_cost()

    def state(self, class_name: str) -> str:
        """Give the rate of the class with the swap and with its control."""
        effect = self.effects["added"]
        return (
            f"The model tells {class_name} by {self.description}. When {effect.n} images of other "
            f"classes get it from that class, {format_percent(effect.rate)} are called "
            f"{class_name}, against {effect.control_rate.value:.0%} with that of their own class."
        )

    def describe(self, class_name: str) -> str:
        """Also give the change of the log-odds, and that of the reference."""
        text = (
            f"It changes the log-odds by {format_log_odds(self.effects['added'].log_odds_change)}"
        )
        if reference := self.effects.get("reference"):
            change = format_log_odds(reference.log_odds_change)
            text += f", and {self.record['reference']} changes them by {change}"
        return f"{self.state(class_name)} {text}."

    def _select(self, test: str) -> list[Row]:
        return [pair for pair in self.row["pairs"] if pair["test"] == test]


def judge_swaps(
    manifest: Manifest, rows: pa.Table, n_other_tests: int, confidence: float
) -> list[Swap]:
    """Correct the swaps for their own number and the `n_other_tests` of contexts and concepts."""
    groups, kinds = manifest.get("swap_groups", []), manifest.get("kinds", {})
    rows_by_name = {row["finding"]: row for row in rows.to_pylist()}
    swaps = [
        Swap(group=group, row=row, confidence=confidence, record=kinds[group["kind"]])
        for group in groups
        if (row := rows_by_name.get(group["name"]))
    ]
    p_values = [
        effect.p_value if (effect := swap.effects["added"]).n == len(swap.carriers) else 1.0
        for swap in swaps
    ]
    corrected = correct_p_values(p_values, len(groups) + n_other_tests)
    return [replace(swap, p_value=value) for swap, value in zip(swaps, corrected, strict=True)]


def describe_swap_coverage(manifest: Manifest, swaps: Sequence[Swap]) -> list[str]:
    """Return a paragraph for each kind, on the classes for which it was tested."""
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
