"""Compare the new layer with the original on the report images, and decide on its cost."""

from collections.abc import Sequence
from dataclasses import dataclass, field

import numpy as np
from torch import Tensor

from ..findings.concepts.verdicts import Concept
from ..findings.cues import CUE_TYPES
from ..findings.effects import MIN_PAIRS, Interval, estimate_rate_difference
from ..findings.results import AnyFinding, StoredFindings
from ..findings.wording import quote_class_name
from ..statistics.certainty import compute_difference_interval, estimate_proportion
from .features import PairFeatures, RoleFeatures
from .fit import Layer
from .options import RepairTolerance
from .result import Measurement

CHANGE_RANGE = (-2.0, 2.0)
"""The possible changes of an effect, which is itself a difference of two rates."""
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


@dataclass
class LayerComparison:
    """The measurements of two layers on the report images.

    Attributes:
        layers: The original layer and the new layer.
        report: The features of the role `report`.
        stored: The results of the search, which name the classes.
        confidence: The confidence level of the intervals.
        measurements: The rates that have been measured so far.
        sentences: What has become of the findings that have been measured so far.
    """

    layers: tuple[Layer, Layer]
    report: RoleFeatures
    stored: StoredFindings
    confidence: float
    measurements: list[Measurement] = field(default_factory=list)
    sentences: list[str] = field(default_factory=list)

    def measure_costs(self, targets: Sequence[int], tolerance: RepairTolerance) -> list[str]:
        """Measure accuracy and recall on unedited images.

        Without labels, the original predictions take their place.

        Args:
            targets: The classes of the findings that are repaired.
            tolerance: What the repair may cost.

        Returns:
            A sentence for each tolerance that is exceeded, or that cannot be checked.
        """
        report = self.report
        has_labels = bool(report.has_label_N.any())
        is_counted_N = report.is_sampled_N & (report.has_label_N | (not has_labels))
        quantity = "accuracy" if has_labels else "agreement with the original predictions"
        subsets = [("accuracy", f"clean {quantity}", is_counted_N & ~report.has_cue_N)]
        if has_labels and (is_counted_N & report.has_cue_N).any():
            subsets.append(("accuracy_all", "accuracy on all images", is_counted_N))
            title = "accuracy on images that have the cue"
            subsets.append(("accuracy_with_cue", title, is_counted_N & report.has_cue_N))
        for target in targets:
            title = f"recall of {self.stored.format_class(target)}"
            subsets.append((f"recall/{target}", title, report.select_class(target)))

        limits = {"accuracy": "accuracy", "accuracy_all": "accuracy", "recall": "recall"}
        objections: list[str] = []
        for name, title, is_used_N in subsets:
            if not is_used_N.any():
                self.sentences.append(f"The {title} is unknown, because no report image shows it.")
                if name == "accuracy":
                    objections.append("No report image is free of the cue, so the cost is unknown.")
                continue
            hits = self._find_hits(report.views_NVD[is_used_N, 0], report.class_N[is_used_N])
            loss = -self._add_measurement(name, title, hits).change[0]
            setting = limits.get(name.partition("/")[0])
            if setting and loss > (limit := getattr(tolerance, setting)) + 1e-9:
                objections.append(
                    f"The {title} falls by {100 * loss:.1f} points on {len(hits[0])} images, "
                    f"but tolerance.{setting}={limit:g} allows {100 * limit:g}."
                )
        return objections

    def measure_finding(self, finding: AnyFinding, *, is_chosen: bool) -> None:
        """Measure each test of a finding, and say what has become of it.

        Args:
            finding: The finding.
            is_chosen: Whether the finding is one of those that are repaired.
        """
        heading = finding.id if is_chosen else f"{finding.id} (not chosen)"
        tests = {
            test: pairs
            for (finding_id, test), pairs in self.report.pairs.items()
            if finding_id == finding.id and len(pairs.image_M) >= MIN_PAIRS
        }
        if not tests:
            self.sentences.append(
                f"{heading}: It was not tested, as fewer than {MIN_PAIRS} report images suit it."
            )
        for test, pairs in tests.items():
            self.sentences.append(f"{heading}: {self._measure_test(finding, test, pairs)}")
            is_labelled_M = self.report.has_label_N[pairs.image_M]
            if is_chosen and not isinstance(finding, Concept) and is_labelled_M.any():
                label_M = self.report.class_N[pairs.image_M]
                self._add_measurement(
                    f"{finding.id}/{test}/accuracy",
                    f"{finding.id} {test}: accuracy",
                    self._find_hits(pairs.edited_MD[is_labelled_M], label_M[is_labelled_M]),
                )

    def _measure_test(self, finding: AnyFinding, test: str, pairs: PairFeatures) -> str:
        """Add the measurements of one test, and return the sentences that describe them."""
        name, title = f"{finding.id}/{test}", f"{finding.id} {test}"
        class_name = quote_class_name(self.stored.format_class(finding.target))
        edited_hits = self._find_hits(pairs.edited_MD, finding.target)
        control_hits = self._find_hits(pairs.control_MD, finding.target)
        edited = self._add_measurement(name, f"{title}: gets the class", edited_hits)
        control = self._add_measurement(f"{name}/control", f"{title}: control", control_hits)

        # The effect is the difference from the control, signed so that reliance is positive.
        sides = (control_hits, edited_hits) if test == "removed" else (edited_hits, control_hits)
        before, after = (
            estimate_rate_difference(*hits, self.confidence) for hits in zip(*sides, strict=True)
        )
        before_M, after_M = (more.astype(float) - less for more, less in zip(*sides, strict=True))
        low, high = compute_difference_interval(
            after_M - before_M, confidence=self.confidence, within=CHANGE_RANGE
        )
        bounds = CHANGE_RANGE if np.isnan(low) else (low, high)
        change = Interval(after.value - before.value, *bounds)
        self.measurements.append(
            Measurement(
                name=f"{name}/effect",
                title=f"{title}: effect over the control",
                n=edited.n,
                before=before,
                after=after,
                change=change,
            )
        )
        control_words = describe_control(finding, test)
        return (
            f"{_judge_change(before, after, change)} When {finding.description} is {EDITS[test]}, "
            f"{edited.before[0]:.0%} of {edited.n} images were classified as {class_name} before "
            f"the repair, and {edited.after[0]:.0%} after it. The control is {control_words}. It "
            f"gives {control.before[0]:.0%} before and {control.after[0]:.0%} after."
        )

    def _find_hits(self, features_BD: Tensor, expected: Tensor | int) -> list[np.ndarray]:
        """Return for each layer which images get the expected class."""
        return [
            (layer.compute_logits(features_BD).argmax(1) == expected).numpy()
            for layer in self.layers
        ]

    def _add_measurement(self, name: str, title: str, hits: Sequence[np.ndarray]) -> Measurement:
        """Record and return the rates of the hits before and after the repair."""
        before_B, after_B = hits
        n = len(before_B)
        measurement = Measurement(
            name=name,
            title=title,
            n=n,
            before=estimate_proportion(int(before_B.sum()), n, self.confidence),
            after=estimate_proportion(int(after_B.sum()), n, self.confidence),
            change=estimate_rate_difference(after_B, before_B, self.confidence),
        )
        self.measurements.append(measurement)
        return measurement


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


def _judge_change(before: Interval, after: Interval, change: Interval) -> str:
    """Return a sentence on how the effect of a shortcut has changed."""
    if change.low > 0:
        return "The shortcut has grown."
    if after.low > 0:
        return (
            "The shortcut is weaker, but remains." if change.high < 0 else "The shortcut remains."
        )
    if change.high < 0:
        return "The shortcut is no longer detectable."
    if before.low > 0:
        return "These images are too few to show whether the shortcut has changed."
    return "On these images, the effect is not significant before or after the repair."
