"""Repeat the tests of findings with the new layers, and say what has become of each shortcut."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from ...analysis.statistics.intervals import Interval, compute_difference_interval
from ...analysis.statistics.paired_proportions import estimate_rate_difference
from ..findings.base.editor import UNUSED_EDITS
from ..findings.effects.paired import MIN_PAIRS
from ..findings.results import AnyFinding, StoredFindings
from .cross_fitting import CrossFit
from .features import ImageFeatures, PairFeatures
from .result import Example, Measurement, Topic, compare_rates

CHANGE_RANGE = (-2.0, 2.0)
"""The possible changes of an effect, which is itself a difference of two rates."""
MAX_EXAMPLES = 3
HAS_GROWN = "The shortcut has grown."
EDITS = {
    "alone": "shown alone on a blank image",
    "faint": "added more faintly to images of other classes",
    "added": "added to images of other classes",
    "removed": "hidden in images of the class",
}


class Assessment(NamedTuple):
    """What the tests say about one finding.

    Attributes:
        topics: The measurements of each test with their explanations.
        summary: Sentences for the top of the report.
        effects: If the finding is repaired, the effects by which the guard judges it.
        has_grown: Whether any test shows a larger effect than before.
    """

    topics: Sequence[Topic]
    summary: Sequence[str]
    effects: Sequence[Measurement]
    has_grown: bool


@dataclass(frozen=True)
class ShortcutComparison:
    """The comparison of the shortcuts before and after a repair, on the images that have a fold."""

    fit: CrossFit
    images: ImageFeatures
    stored: StoredFindings
    confidence: float

    def assess_finding(self, finding: AnyFinding, *, is_chosen: bool) -> Assessment:
        """Measure each test. The summary has a finding that was not chosen only if it has grown."""
        class_name = self.stored.quote_class(finding.target)
        heading = f"{finding.id}: {finding.description} as a sign of {class_name}"
        heading += "" if is_chosen else " (not chosen for the repair)"
        topics: list[Topic] = []
        summary: list[str] = []
        effects: list[Measurement] = []
        has_grown = False
        for test in EDITS:
            pairs = self.images.pairs.get((finding.id, test))
            if pairs is None or len(pairs.image_M) < MIN_PAIRS:
                continue
            edited, control, effect = self._measure_test(finding, test, class_name, pairs)
            verdict = _judge_change(effect)
            has_grown |= verdict == HAS_GROWN
            condition = f"When {describe_edit(finding, test)}"
            change = (
                f"goes from {100 * effect.before[0]:z.0f} to {100 * effect.after[0]:z.0f} points."
            )
            is_decisive = is_chosen and _is_decisive(test, effect, effects)
            if is_chosen and test not in UNUSED_EDITS:
                change += " The fit has seen this edit on other images, so this test is lenient."
            if is_decisive:
                effects.append(effect)
            if is_decisive or verdict == HAS_GROWN:
                summary.append(f"{finding.id}: {verdict} {condition}, its effect {change}")
            measurements = [edited, control, effect]
            if is_chosen and not finding.needs_partners:
                measurements += self._measure_edited_accuracy(f"{edited.name}/accuracy", pairs)
            text = (
                f"{verdict} {condition}, {edited.before[0]:.0%} of {edited.n} images and "
                f"{control.before[0]:.0%} of their controls were classified as {class_name}. After "
                f"the repair, {edited.after[0]:.0%} and {control.after[0]:.0%} are, so the gap "
                f"{change} The control is {finding.wording.controls[test]}."
            )
            examples = self._select_examples(finding.target, test, pairs)
            topics.append(
                Topic(heading=heading, text=text, measurements=measurements, examples=examples)
            )
        if not topics:
            text = f"It was not tested, because fewer than {MIN_PAIRS} images suit it."
            topics.append(Topic(heading=heading, text=text))
        return Assessment(topics, summary, effects, has_grown)

    def _measure_test(
        self, finding: AnyFinding, test: str, class_name: str, pairs: PairFeatures
    ) -> tuple[Measurement, Measurement, Measurement]:
        """Return the rate of the class in the edited images, that in the controls, and the gap."""
        name, confidence = f"{finding.id}/{test}", self.confidence
        edited_2M, control_2M = (class_2M == finding.target for class_2M in self._predict(pairs))

        # The effect is signed so that reliance on the shortcut is positive.
        more_2M, less_2M = (control_2M, edited_2M) if test == "removed" else (edited_2M, control_2M)
        before_M, after_M = more_2M.astype(float) - less_2M
        effect = Measurement(
            name=f"{name}/effect",
            title="the gap, which is the effect of the shortcut",
            n=len(before_M),
            before=estimate_rate_difference(more_2M[0], less_2M[0], confidence),
            after=estimate_rate_difference(more_2M[1], less_2M[1], confidence),
            change=_estimate_effect_change(after_M - before_M, confidence),
        )
        title = f"classified as {class_name}"
        return (
            compare_rates(name, f"edited images {title}", edited_2M, confidence),
            compare_rates(f"{name}/control", f"controls {title}", control_2M, confidence),
            effect,
        )

    def _measure_edited_accuracy(self, name: str, pairs: PairFeatures) -> list[Measurement]:
        """Return the accuracy on images to which a cue was added, or nothing without labels."""
        label_M = pairs.label_M.numpy()
        if not (label_M >= 0).any():
            return []
        hit_2M = (self._predict(pairs)[0] == label_M)[:, label_M >= 0]
        return [compare_rates(name, "accuracy on the edited images", hit_2M, self.confidence)]

    def _select_examples(self, target: int, test: str, pairs: PairFeatures) -> list[Example]:
        """Return the first pairs on which the original model showed the shortcut."""
        (before_M, after_M), (control_M, _) = self._predict(pairs)
        with_M, without_M = (control_M, before_M) if test == "removed" else (before_M, control_M)
        examples = [
            Example(*tiles, *(self.stored.format_class(int(top[i])) for top in (before_M, after_M)))
            for i, tiles in enumerate(pairs.tiles)
            if tiles and with_M[i] == target and without_M[i] != target
        ]
        return examples[:MAX_EXAMPLES]

    def _predict(self, pairs: PairFeatures) -> list[np.ndarray]:
        """Return the classes (2, M) before and after, of the edited images and of the controls."""
        fold_M = self.images.fold_N[pairs.image_M]
        sides = (pairs.edited_MD, pairs.control_MD)
        return [self.fit.predict(side_MD, fold_M).numpy() for side_MD in sides]


def describe_edit(finding: AnyFinding, test: str) -> str:
    """Describe the image edit of a shortcut test, as a clause that can follow "When"."""
    return finding.wording.edits.get(test, f"{finding.description} is {EDITS[test]}")


def _estimate_effect_change(change_M: np.ndarray, confidence: float) -> Interval:
    """Return how much a repair changes the gap between edits and controls, with an interval."""
    if np.abs(change_M).max() <= 1:  # This interval stays valid if few or no pairs have changed.
        return estimate_rate_difference(change_M > 0, change_M < 0, confidence)
    low, high = compute_difference_interval(change_M, confidence=confidence, within=CHANGE_RANGE)
    return Interval(float(change_M.mean()), *(CHANGE_RANGE if np.isnan(low) else (low, high)))


def _is_decisive(test: str, effect: Measurement, earlier: Sequence[Measurement]) -> bool:
    """Return whether a test of a repaired finding counts for the decision.

    An edit that the fit has seen counts only if it shows a reversed effect, or if the original
    model did not respond to the earlier tests, as when a mark works only at full strength.
    """
    is_shown = any(other.before[1] > 0 for other in earlier)
    return test in UNUSED_EDITS or effect.after[2] < 0 or not is_shown


def _judge_change(effect: Measurement) -> str:
    """Return a sentence on how the effect of a shortcut has changed."""
    before, after, change = (Interval(*x) for x in (effect.before, effect.after, effect.change))
    if after.high < 0:
        return "The shortcut is not repaired, because it now counts against the class."
    if change.low > 0:
        return HAS_GROWN
    if after.low > 0:
        return (
            "The shortcut is weaker, but remains." if change.high < 0 else "The shortcut remains."
        )
    if change.high < 0 and after.value:
        bound, side = (after.high, "") if after.value > 0 else (-after.low, " against the class")
        return (
            "The shortcut is no longer detectable, but a gap of up to "
            f"{100 * bound:.0f} points{side} may remain."
        )
    if change.high < 0:
        return "The shortcut is no longer detectable."
    if before.low > 0:
        return "These images are too few to show whether the shortcut has changed."
    return "On these images, the effect is not significant before or after the repair."
