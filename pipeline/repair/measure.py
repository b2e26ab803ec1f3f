"""Compare the new layer with the original on the report images, and decide on its cost."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
from torch import Tensor

from ..findings.concepts.verdicts import Concept
from ..findings.cues import CUE_TYPES
from ..findings.effects import MIN_PAIRS, Interval, estimate_rate_difference
from ..findings.results import AnyFinding, StoredFindings
from ..findings.wording import quote_class_name
from ..statistics.certainty import compute_difference_interval, estimate_proportion
from ..system.counts import format_count
from .features import PairFeatures, RoleFeatures
from .fit import MAX_USEFUL_REMAINDER
from .layer import Layer
from .options import RepairTolerance
from .result import Example, Measurement, Topic

CHANGE_RANGE = (-2.0, 2.0)
"""The possible changes of an effect, which is itself a difference of two rates."""
MAX_EXAMPLES = 3
HAS_GROWN = "The shortcut has grown."
EDITS = {
    "alone": "shown alone on a blank image",
    "added": "added to images of other classes",
    "removed": "hidden in images of the class",
}
REGION_CONTROLS = {
    "alone": "the same region of an image of another class",
    "added": "the same region of an image of another class",
    "removed": "hiding a region of the same shape elsewhere in the image",
}


class Assessment(NamedTuple):
    """What the report images say about the cost of a repair, or about one finding.

    Attributes:
        topics: The measurements with their explanations.
        summary: Sentences for the top of the report.
        objections: A sentence for each tolerance that is exceeded, or that cannot be checked.
        has_failed: Whether the repair has left most of the shortcut's effect in every test.
    """

    topics: Sequence[Topic]
    summary: Sequence[str]
    objections: Sequence[str] = ()
    has_failed: bool = False


@dataclass(frozen=True)
class LayerComparison:
    """The comparison of two layers on the report images.

    Attributes:
        layers: The original layer and the new layer.
        report: The features of the role `report`.
        stored: The results of the search, which name the classes.
        confidence: The confidence level of the intervals.
    """

    layers: tuple[Layer, Layer]
    report: RoleFeatures
    stored: StoredFindings
    confidence: float

    def assess_costs(self, targets: Sequence[int], tolerance: RepairTolerance) -> Assessment:
        """Measure accuracy and recall on unedited images.

        Without labels, the original predictions take their place.

        Args:
            targets: The classes of the findings that are repaired.
            tolerance: What the repair may cost.

        Returns:
            The costs, and any objections to them.
        """
        measurements: list[Measurement] = []
        summary: list[str] = []
        objections: list[str] = []
        for name, title, is_used_N, setting in self._list_costs(targets):
            if not is_used_N.any():
                summary.append(f"The {title} is unknown, because no report image can show it.")
                if name == "accuracy":
                    objections.append("No report image is free of the cue, so the cost is unknown.")
                continue
            report = self.report
            hits = self._find_hits(report.views_NVD[is_used_N, 0], report.class_N[is_used_N])
            measurements.append(rate := self._compare_rates(name, title, hits))
            loss = -rate.change[0]
            if setting and loss > (limit := getattr(tolerance, setting)) + 1e-9:
                objections.append(_describe_excess(rate, setting, limit))
            elif name == "accuracy" or setting == "recall":
                summary.append(
                    f"The {title} was {rate.before[0]:.1%} before the repair and is "
                    f"{rate.after[0]:.1%} after it, on {rate.n} images."
                )
        topic = Topic(
            heading="The cost of the repair", text=self._explain_costs(), measurements=measurements
        )
        return Assessment([topic], summary, objections)

    def assess_finding(self, finding: AnyFinding, *, is_chosen: bool) -> Assessment:
        """Measure each test of a finding, and say what has become of it.

        Args:
            finding: The finding.
            is_chosen: Whether the finding is one of those that are repaired.

        Returns:
            One topic for each test. The summary mentions a finding that was not chosen only if it
            has grown.
        """
        class_name = quote_class_name(self.stored.format_class(finding.target))
        heading = f"{finding.id}: {finding.description} as a sign of {class_name}"
        heading += "" if is_chosen else " (not chosen for the repair)"
        topics: list[Topic] = []
        summary: list[str] = []
        effects: list[Measurement] = []
        for (finding_id, test), pairs in self.report.pairs.items():
            if finding_id != finding.id or len(pairs.image_M) < MIN_PAIRS:
                continue
            edited, control, effect = self._measure_test(finding, test, class_name, pairs)
            effects.append(effect)
            verdict = _judge_change(effect)
            outcome = (
                f"{verdict} When {describe_edit(finding, test)}, {edited.before[0]:.0%} "
                f"of {edited.n} images were classified as {class_name} before the repair, and "
                f"{edited.after[0]:.0%} are after it."
            )
            if is_chosen or verdict == HAS_GROWN:
                summary.append(f"{finding.id}: {outcome}")
            measurements = [edited, control, effect]
            if is_chosen and not isinstance(finding, Concept):
                measurements += self._measure_edited_accuracy(f"{edited.name}/accuracy", pairs)
            text = f"{outcome} The control is {describe_control(finding, test)}."
            examples = self._select_examples(finding.target, test, pairs)
            topics.append(
                Topic(heading=heading, text=text, measurements=measurements, examples=examples)
            )
        if not topics:
            text = f"It was not tested, because fewer than {MIN_PAIRS} report images suit it."
            topics.append(Topic(heading=heading, text=text))
        return Assessment(topics, summary, has_failed=all(map(_is_mostly_left, effects)))

    def _list_costs(self, targets: Sequence[int]) -> Iterator[tuple[str, str, Tensor, str | None]]:
        """Yield the accuracies and recalls on unedited images, which a repair may lower.

        Each entry has the rate's name, its title, a mask of the images that it counts, and the name
        of the `tolerance` setting that limits its fall, or None if there is no limit.
        """
        report = self.report
        has_labels = bool(report.has_label_N.any())
        is_counted_N = report.is_sampled_N & (report.has_label_N | (not has_labels))
        title = "clean accuracy" if has_labels else "agreement with the original predictions"
        yield "accuracy", title, is_counted_N & ~report.has_cue_N, "accuracy"
        if has_labels and (has_cue_N := is_counted_N & report.has_cue_N).any():
            yield "accuracy_with_cue", "accuracy on images that have the cue", has_cue_N, None
            yield "accuracy_all", "accuracy on all images", is_counted_N, "accuracy"
        for target in targets:
            title = f"recall of {quote_class_name(self.stored.format_class(target))}"
            yield f"recall/{target}", title, report.select_class(target), "recall"

    def _explain_costs(self) -> str:
        """Return sentences on what the rates of unedited images mean, and on what they miss."""
        report = self.report
        sentences = [
            "These rates come from unedited images. The recall of a class is the fraction of its "
            "images that get this class."
        ]
        if report.has_cue_N.any():
            sentences.append("An image is clean if it does not have a cue that was repaired.")
        if not report.has_label_N.any():
            sentences.append("The images have no labels, so the original predictions stand in.")
        n_shown, n_classes = len(report.class_N.unique()), len(self.layers[0].weight_KD)
        if n_shown < n_classes:
            sentences.append(
                f"The images show {n_shown} of the model's {n_classes} classes, so they cannot "
                "show a cost for the other classes."
            )
        return " ".join(sentences)

    def _measure_test(
        self, finding: AnyFinding, test: str, class_name: str, pairs: PairFeatures
    ) -> tuple[Measurement, Measurement, Measurement]:
        """Return the rate of the class in the edited images, that in the controls, and the gap."""
        name = f"{finding.id}/{test}"
        edited_hits = self._find_hits(pairs.edited_MD, finding.target)
        control_hits = self._find_hits(pairs.control_MD, finding.target)

        # The effect is signed so that reliance on the shortcut is positive.
        sides = (control_hits, edited_hits) if test == "removed" else (edited_hits, control_hits)
        before, after = (
            estimate_rate_difference(*hits, self.confidence) for hits in zip(*sides, strict=True)
        )
        before_M, after_M = (more.astype(float) - less for more, less in zip(*sides, strict=True))
        effect = Measurement(
            name=f"{name}/effect",
            title="the gap, which is the effect of the shortcut",
            n=len(before_M),
            before=before,
            after=after,
            change=_estimate_effect_change(after_M - before_M, self.confidence),
        )
        return (
            self._compare_rates(name, f"edited images classified as {class_name}", edited_hits),
            self._compare_rates(
                f"{name}/control", f"controls classified as {class_name}", control_hits
            ),
            effect,
        )

    def _measure_edited_accuracy(self, name: str, pairs: PairFeatures) -> list[Measurement]:
        """Return the accuracy on images to which a cue was added, or nothing without labels."""
        is_labelled_M = self.report.has_label_N[pairs.image_M]
        if not is_labelled_M.any():
            return []
        label_M = self.report.class_N[pairs.image_M]
        hits = self._find_hits(pairs.edited_MD[is_labelled_M], label_M[is_labelled_M])
        return [self._compare_rates(name, "accuracy on the edited images", hits)]

    def _select_examples(self, target: int, test: str, pairs: PairFeatures) -> list[Example]:
        """Return the first pairs on which the original model showed the shortcut."""
        before_M, after_M = (
            layer.compute_logits(pairs.edited_MD).argmax(1) for layer in self.layers
        )
        control_M = self.layers[0].compute_logits(pairs.control_MD).argmax(1)
        with_M, without_M = (control_M, before_M) if test == "removed" else (before_M, control_M)
        examples = [
            Example(*tiles, *(self.stored.format_class(int(top[i])) for top in (before_M, after_M)))
            for i, tiles in enumerate(pairs.tiles)
            if tiles and with_M[i] == target and without_M[i] != target
        ]
        return examples[:MAX_EXAMPLES]

    def _find_hits(self, features_BD: Tensor, expected: Tensor | int) -> list[np.ndarray]:
        """Return for each layer which images get the expected class."""
        return [
            (layer.compute_logits(features_BD).argmax(1) == expected).numpy()
            for layer in self.layers
        ]

    def _compare_rates(self, name: str, title: str, hits: Sequence[np.ndarray]) -> Measurement:
        """Return the rates of the hits before and after the repair."""
        before_B, after_B = hits
        n = len(before_B)
        return Measurement(
            name=name,
            title=title,
            n=n,
            before=estimate_proportion(int(before_B.sum()), n, self.confidence),
            after=estimate_proportion(int(after_B.sum()), n, self.confidence),
            change=estimate_rate_difference(after_B, before_B, self.confidence),
        )


def describe_edit(finding: AnyFinding, test: str) -> str:
    """Describe the image edit of a shortcut test, as a clause that can follow "When".

    Args:
        finding: The finding.
        test: One of its tests.

    Returns:
        A clause that can follow "When".
    """
    if finding.kind == "context" and test == "alone":
        return "the object is hidden and only its context is visible"
    return f"{finding.description} is {EDITS[test]}"


def describe_control(finding: AnyFinding, test: str) -> str:
    """Say what the control of a test is.

    Args:
        finding: The finding.
        test: One of its tests.

    Returns:
        Words that can follow "The control is".
    """
    if isinstance(finding, Concept):
        return REGION_CONTROLS[test]
    return CUE_TYPES[finding.kind].control_description


def _estimate_effect_change(change_M: np.ndarray, confidence: float) -> Interval:
    """Return how much a repair changes the gap between edits and controls, with an interval."""
    if np.abs(change_M).max() <= 1:  # This interval stays valid if few or no pairs have changed.
        return estimate_rate_difference(change_M > 0, change_M < 0, confidence)
    low, high = compute_difference_interval(change_M, confidence=confidence, within=CHANGE_RANGE)
    return Interval(float(change_M.mean()), *(CHANGE_RANGE if np.isnan(low) else (low, high)))


def _describe_excess(rate: Measurement, setting: str, limit: float) -> str:
    """Return the reason for refusing a repair whose accuracy or recall falls by over `limit`."""
    text = (
        f"The {rate.title} falls by {-100 * rate.change[0]:.1f} points on "
        f"{format_count(rate.n, 'images')}, but tolerance.{setting}={limit:g} allows a fall of "
        f"only {100 * limit:.1f} points."
    )
    if 0 < limit * rate.n < 1:
        text += " With so few images, losing a single image exceeds this tolerance."
    return text


def _is_mostly_left(effect: Measurement) -> bool:
    """Return whether an effect is still significant, and nearly as large as before the repair."""
    after = Interval(*effect.after)
    return after.low > 0 and after.value > MAX_USEFUL_REMAINDER * effect.before[0]


def _judge_change(effect: Measurement) -> str:
    """Return a sentence on how the effect of a shortcut has changed."""
    before, after, change = (Interval(*x) for x in (effect.before, effect.after, effect.change))
    if change.low > 0:
        return HAS_GROWN
    if after.low > 0:
        return (
            "The shortcut is weaker, but remains." if change.high < 0 else "The shortcut remains."
        )
    if change.high < 0 and after.value > 0:
        return (
            "The shortcut is no longer detectable, but a gap of up to "
            f"{100 * after.high:.0f} points may remain."
        )
    if change.high < 0:
        return "The shortcut is no longer detectable."
    if before.low > 0:
        return "These images are too few to show whether the shortcut has changed."
    return "On these images, the effect is not significant before or after the repair."
