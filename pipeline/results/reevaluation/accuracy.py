"""Turn paired predictions into the quantities about the accuracy, and say what has changed.

The loss of an image is 1 if only the baseline classifies it correctly, -1 if only the checkpoint
does, and otherwise 0. Its mean over a set of images is the fall of their accuracy.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from ...analysis.statistics.paired_proportions import compute_score
from ...analysis.statistics.units import Units
from ...core.system.counts import format_count
from ...studies.findings.wording import quote_class_name
from .image_groups import ImageGroups
from .predictions import PairedPredictions
from .verdicts import MIN_IMAGES, REGRESSION, DecisionRule, Quantity, decide_quantities

ACCURACY, CLASS_ACCURACY, GROUP_ACCURACY = "accuracy", "class_accuracy", "group_accuracy"
MIN_SUBSET_IMAGES = 4
"""A smaller class is not tested alone, because even the loss of all its images may be chance."""
MIN_IMPROVEMENT_SCORE = 1.96
"""The standard normal score of McNemar's test from which a gain in accuracy counts as clear."""
MIN_KEPT_SHARE = 0.5
"""A checkpoint that keeps a smaller share of the baseline's predictions of a class is broken."""


class _Subset(NamedTuple):
    """All labelled images, a class or a failure group, with m distinct images that are compared."""

    kind: str
    subject: str
    title: str
    was_right_m: np.ndarray
    is_right_m: np.ndarray
    n_missing: int

    @property
    def loss_m(self) -> np.ndarray:
        """The loss of each image."""
        return self.was_right_m.astype(float) - self.is_right_m

    @property
    def is_testable(self) -> bool:
        """Whether the baseline has enough images for a test of this subset."""
        return self.kind == ACCURACY or len(self.loss_m) + self.n_missing >= MIN_SUBSET_IMAGES

    def describe(self) -> str:
        """State the accuracy before and now, and the mistakes that make the difference."""
        before, now = self.was_right_m.mean(), self.is_right_m.mean()
        change = f"{'rose' if now > before else 'fell'} from {before:.1%} to {now:.1%}"
        return (
            f"{self.title}: The accuracy {f'stayed at {now:.1%}' if now == before else change} on "
            f"{format_count(len(self.loss_m), 'distinct images')}, with "
            f"{format_count(int((self.loss_m < 0).sum()), 'mistakes')} corrected and "
            f"{(self.loss_m > 0).sum()} introduced."
        )


class PredictionCheck(NamedTuple):
    """The comparison of a checkpoint's predictions with the baseline's.

    Attributes:
        quantities: The changed predictions, and the losses of accuracy.
        changes: Sentences on the accuracy before and now.
        notes: Sentences on what was left out.
    """

    quantities: list[Quantity]
    changes: list[str]
    notes: list[str]


@dataclass(frozen=True, kw_only=True)
class PredictionTests:
    """The tests that the predictions of a checkpoint must pass against one baseline.

    Attributes:
        groups: The baseline's near-duplicates and failure groups.
        format_class: Returns the display name of a class.
        tolerance: The tolerances for "flips", "accuracy" and "group_accuracy". None skips a kind.
    """

    groups: ImageGroups
    format_class: Callable[[int], str]
    tolerance: Mapping[str, float | None]

    def check(self, pairs: PairedPredictions, *, has_same_weights: bool = False) -> PredictionCheck:
        """Collect the quantities of a checkpoint, and describe its gains and losses."""
        subsets = list(self._iter_subsets(pairs))
        has_improved = self._has_improved(subsets)
        quantities = [
            *self._iter_flip_quantities(pairs, has_same_weights, has_improved),
            *self._iter_accuracy_quantities(subsets, has_same_weights),
        ]
        notes = [] if subsets else ["The accuracy is not tested, because no image has a label."]
        if has_improved and self.tolerance["flips"] is not None:
            notes.append(
                "The accuracy has clearly risen, so only images without a label count towards "
                "flips, the fraction of changed predictions."
            )
        if n_missing := int((~pairs.is_compared_n).sum()):
            notes.append(
                f"warning: {n_missing} of the baseline's {len(pairs.names)} images could not be "
                "compared, because they have changed, are missing or could not be classified."
            )
        if n_small := sum(not subset.is_testable for subset in subsets):
            notes.append(
                f"A class or group with fewer than {MIN_SUBSET_IMAGES} distinct images has no test "
                f"of its own. This applies to {n_small} of {len(subsets) - 1}."
            )
        return PredictionCheck(quantities, _describe_changes(subsets), notes)

    def is_healthy(self, pairs: PairedPredictions, target: int, rule: DecisionRule) -> bool:
        """Return whether a checkpoint still recognises the images, above all the class `target`.

        Besides having no regression of its accuracy, it must keep most predictions that are not
        known to be wrong. That condition also works without labels and for a small class.
        """
        is_plausible_n = pairs.was_right_n | ~pairs.is_labelled_n
        predicted_K = np.bincount(pairs.before_n, is_plausible_n)
        kept_K = np.bincount(pairs.before_n, is_plausible_n & (pairs.now_n == pairs.before_n))
        is_checked_K = (predicted_K >= MIN_IMAGES) | (np.arange(len(kept_K)) == target)
        if (kept_K < MIN_KEPT_SHARE * predicted_K)[is_checked_K].any():
            return False
        quantities = list(self._iter_accuracy_quantities(list(self._iter_subsets(pairs)), False))
        return all(verdict.word != REGRESSION for verdict in decide_quantities(quantities, rule))

    def _has_improved(self, subsets: list[_Subset]) -> bool:
        """Return whether the overall accuracy is tested, and has risen beyond chance."""
        if self.tolerance[ACCURACY] is None or not subsets or subsets[0].loss_m.sum() >= 0:
            return False
        return compute_score(subsets[0].loss_m, 0) < -MIN_IMPROVEMENT_SCORE

    def _iter_flip_quantities(
        self, pairs: PairedPredictions, has_same_weights: bool, has_improved: bool
    ) -> Iterator[Quantity]:
        """Yield the changed predictions. If the accuracy is tested, a correction is no flip."""
        if (tolerance := self.tolerance["flips"]) is None:
            return
        is_flipped_n = pairs.now_n != pairs.before_n
        if has_improved:  # A much better model also makes some new mistakes.
            is_flipped_n &= ~pairs.is_labelled_n
        elif self.tolerance[ACCURACY] is not None:
            is_flipped_n &= pairs.was_right_n | ~pairs.is_right_n
        yield Quantity(
            kind="flips",
            subject="",
            tolerance=tolerance,
            values_n=is_flipped_n[pairs.is_compared_n].astype(float),
            is_binary=True,
            has_same_rows=has_same_weights and not is_flipped_n.any(),
            n_missing=int((~pairs.is_compared_n).sum()),
        )

    def _iter_accuracy_quantities(
        self, subsets: list[_Subset], has_same_weights: bool
    ) -> Iterator[Quantity]:
        """Yield the loss of accuracy of each subset that has a tolerance and enough images."""
        for subset in subsets:
            tolerance = self.tolerance[ACCURACY if subset.kind == ACCURACY else GROUP_ACCURACY]
            if tolerance is not None and subset.is_testable:
                yield Quantity(
                    kind=subset.kind,
                    subject=subset.subject,
                    tolerance=tolerance,
                    values_n=subset.loss_m,
                    has_same_rows=has_same_weights,
                    was_right_n=subset.was_right_m,
                    is_subset=subset.kind != ACCURACY,
                    n_missing=subset.n_missing,
                )

    def _iter_subsets(self, pairs: PairedPredictions) -> Iterator[_Subset]:
        """Yield all labelled images, each failure group and each class."""
        duplicates = Units(self.groups.duplicates or ())
        is_compared_n, is_labelled_n = pairs.is_compared_n, pairs.is_labelled_n

        def select(kind: str, subject: str, title: str, is_member_n: np.ndarray) -> _Subset:
            """Keep the first member of each group of near-duplicates."""
            first_members = {}
            for index in np.flatnonzero(is_member_n & is_labelled_n).tolist():
                first_members.setdefault(duplicates.get_representative(*pairs.names[index]), index)
            kept = [index for index in first_members.values() if is_compared_n[index]]
            outcomes = (pairs.was_right_n[kept], pairs.is_right_n[kept])
            return _Subset(kind, subject, title, *outcomes, len(first_members) - len(kept))

        if not is_labelled_n.any():
            return
        yield select(ACCURACY, "", "Overall", is_labelled_n)
        for group_id, (description, images) in self.groups.failure_groups.items():
            members = set(map(tuple, images))
            is_member_n = np.array([name in members for name in pairs.names])
            yield select(GROUP_ACCURACY, group_id, f"{description} ({group_id})", is_member_n)
        for label in np.unique(pairs.label_n[is_labelled_n]).tolist():
            name = self.format_class(label)
            title = f"The class with the largest loss, {quote_class_name(name)}"
            yield select(CLASS_ACCURACY, name, title, pairs.label_n == label)


def _describe_changes(subsets: list[_Subset]) -> list[str]:
    """Describe all images, the failure groups from the worst, and the class that has lost most."""
    measured = [subset for subset in subsets if subset.is_testable and len(subset.loss_m)]
    overall, groups, classes = (
        [subset for subset in measured if subset.kind == kind]
        for kind in (ACCURACY, GROUP_ACCURACY, CLASS_ACCURACY)
    )
    groups.sort(key=lambda group: group.was_right_m.mean())
    classes.sort(key=lambda subset: -subset.loss_m.mean())
    losing = [subset for subset in classes[:1] if subset.loss_m.mean() > 0]
    lines = [subset.describe() for subset in (*overall, *groups, *losing)]
    if overall and groups:
        gain, cost = -groups[0].loss_m.mean(), overall[0].loss_m.mean()
        if gain > cost > 0 and all(group.loss_m.mean() <= 0 for group in groups):
            lines.append(
                f"The baseline's worst group gained {100 * gain:.1f} points, while the overall "
                f"accuracy lost {100 * cost:.1f}. A small loss can be the price of removing a "
                "shortcut that helps on most of these images."
            )
    return lines
