"""Turn paired predictions into the quantities about the accuracy, and say what has changed.

The loss of an image is 1 if only the baseline classifies it correctly, -1 if only the checkpoint
does, and otherwise 0. Its mean over a set of images is the fall of their accuracy.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from ..analysis.statistics.class_metrics import METRIC_TITLES, MetricRecord
from ..analysis.statistics.classifications import UNKNOWN, Classifications, read_matrix
from ..analysis.statistics.paired_classifications import PairedClassifications
from ..analysis.statistics.paired_proportions import PairedOutcomes, compute_score
from ..analysis.statistics.pseudo_values import compute_pseudo_values
from ..analysis.statistics.units import estimate_design_effect, list_image_names
from ..analysis.statistics.worst_case import add_mistakes
from ..core.system.counts import format_count, quote_class_name
from .image_groups import ImageGroups
from .predictions import NO_THRESHOLDS, PairedPredictions, Thresholds
from .verdicts import (
    MIN_IMAGES,
    REGRESSION,
    DecisionRule,
    Quantity,
    build_untested_quantity,
    decide_quantities,
)

ACCURACY, CLASS_ACCURACY, GROUP_ACCURACY = "accuracy", "class_accuracy", "group_accuracy"
METRIC = "metric"
NO_LABELS_NOTE = "The accuracy is not tested, because no image has a label."
LABEL_METRICS = ("f1", "auroc")
"""Besides its accuracy on the images with and without it, each of several labels has these."""
MIN_SUBSET_IMAGES = 4
"""A smaller class is not tested alone, because even the loss of all its images may be chance."""
MIN_IMPROVEMENT_SCORE = 1.96
"""The standard normal score of McNemar's test from which a gain in accuracy counts as clear."""
MIN_ABANDONED_UNITS = 5
"""Never predicting a class is a regression if the baseline has found it in this many units."""
MIN_KEPT_SHARE = 0.5
"""A checkpoint that keeps a smaller share of the baseline's predictions of a class is broken."""
MIN_KAPPA = 0.5
"""Predictions that agree less with the baseline's, by Cohen's kappa, have broken down."""
MIN_COMMON_SHARE = 0.05
"""So have those that lack a class which the baseline gives to this share of the images."""


class _Subset(NamedTuple):
    """All labelled images, a class or an error slice, as far as they could be compared."""

    kind: str
    subject: str
    title: str
    outcomes: PairedOutcomes
    n_missing: int
    is_abandoned: bool = False

    @property
    def is_testable(self) -> bool:
        """Whether the baseline has enough images for a test of this subset."""
        return (
            self.kind == ACCURACY or len(self.outcomes.loss_n) + self.n_missing >= MIN_SUBSET_IMAGES
        )

    @property
    def was_found(self) -> bool:
        """Whether the baseline is right on enough units to rule out that it was by chance."""
        unit_m = self.outcomes.unit_n[self.outcomes.was_right_n]
        return len(np.unique(unit_m)) >= MIN_ABANDONED_UNITS

    def describe(self) -> str:
        """State the accuracy before and now, and the mistakes that make the difference."""
        before, now = self.outcomes.was_right_n.mean(), self.outcomes.is_right_n.mean()
        counts = self.outcomes.count_mistakes()
        change = f"{'rose' if now > before else 'fell'} from {before:.1%} to {now:.1%}"
        return (
            f"{self.title}: The accuracy {f'stayed at {now:.1%}' if now == before else change} on "
            f"{format_count(counts['images'], 'images')}, with "
            f"{format_count(counts['corrected'], 'mistakes')} corrected and "
            f"{counts['introduced']} introduced."
        )


class PredictionCheck(NamedTuple):
    """The comparison of a checkpoint's predictions with the baseline's.

    Attributes:
        quantities: The changed predictions, and the losses of accuracy.
        changes: Sentences on the accuracy before and now.
        notes: Sentences on what was left out.
        metrics: The rows of the verdict's table of metrics, for the `baseline` and `now`.
        details: Further notes, which the terminal leaves to the report.
        flips: The share of all compared images whose prediction has changed.
    """

    quantities: list[Quantity]
    changes: list[str]
    notes: list[str]
    metrics: dict[str, list[MetricRecord]]
    details: Sequence[str] = ()
    flips: float | None = None


@dataclass(frozen=True, kw_only=True)
class PredictionTests:
    """The tests that the predictions of a checkpoint must pass against one baseline.

    Attributes:
        groups: The baseline's units and error slices.
        thresholds: The decision thresholds of the baseline and of the checkpoint.
        format_class: Returns the display name of a class.
        tolerance: The tolerances for "flips", "accuracy" and "group_accuracy". None skips a kind.
        confidence: The confidence level of the metrics.
        counts_labelled_flips: Whether new mistakes count as flips although the accuracy is tested.
            Two equally good trainings often disagree on more images than "flips" allows.
        excuses_flips: Whether flips are a regression only if the predictions have broken down.
    """

    groups: ImageGroups
    thresholds: Thresholds = NO_THRESHOLDS
    format_class: Callable[[int], str]
    tolerance: Mapping[str, float | None]
    confidence: float = 0.95
    counts_labelled_flips: bool = False
    excuses_flips: bool = False

    def check(self, pairs: PairedPredictions, *, has_same_weights: bool = False) -> PredictionCheck:
        """Collect the quantities of a checkpoint, and describe its gains and losses."""
        sides = self._read_sides(pairs)
        subsets = list(self._iter_subsets(pairs, sides))
        is_labelled_n = pairs.is_labelled_n
        is_labelled_n[pairs.is_compared_n] |= sides.after.is_labelled_n
        has_improved = self.counts_labelled_flips and self._has_improved(subsets)
        quantities = [
            *self._iter_flip_quantities(pairs, is_labelled_n, has_same_weights, has_improved),
            *self._iter_accuracy_quantities(subsets, has_same_weights),
            *self._list_metric_quantities(pairs, sides),
        ]
        notes = [] if subsets else [NO_LABELS_NOTE]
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
        details = []
        if n_small := sum(not subset.is_testable for subset in subsets):
            details.append(
                f"A class or group with fewer than {MIN_SUBSET_IMAGES} images has no test "
                f"of its own. This applies to {n_small} of {len(subsets) - 1}."
            )
        is_scored = all(side.log_odds_nK is not None for side in sides)
        if pairs.thresholds == NO_THRESHOLDS != self.thresholds:
            notes.append("Both models are judged by their top class, as the rows lack scores.")
        elif pairs.thresholds != NO_THRESHOLDS and is_scored and not has_same_weights:
            before, now = (side.threshold for side in sides)
            notes.append(
                f"The baseline is judged at a threshold of {before}, and the checkpoint at {now}. "
                "To judge the checkpoint at another, add threshold=<probability>."
            )
        if sides.before.is_multi_label != sides.after.is_multi_label:
            reason = (
                "only one side scores each label on its own, so audit the baseline again, and give "
                "both sides the same model.output"
            )
            quantities.append(build_untested_quantity("accuracy of each label", reason))
        metrics = self._tabulate_metrics(pairs, sides)
        is_flipped_m = (pairs.now_n != pairs.before_n)[pairs.is_compared_n]
        flips = float(is_flipped_m.mean()) if len(is_flipped_m) else None
        changes = _describe_changes(subsets)
        return PredictionCheck(quantities, changes, notes, metrics, details, flips)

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
        subsets = list(self._iter_subsets(pairs, self._read_sides(pairs)))
        quantities = list(self._iter_accuracy_quantities(subsets, False))
        return all(verdict.word != REGRESSION for verdict in decide_quantities(quantities, rule))

    def _read_sides(self, pairs: PairedPredictions) -> PairedClassifications:
        """Return what both checkpoints say about the compared images."""
        unit_m = self.groups.units.number_images(pairs.names)[pairs.is_compared_n]
        before, now = (
            Classifications.from_rows(rows, unit_m).apply_threshold(threshold)
            for rows, threshold in zip(pairs.compared_rows, pairs.thresholds, strict=True)
        )
        return PairedClassifications(before, now)

    def _read_whole_baseline(self, pairs: PairedPredictions) -> Classifications:
        """Return what the baseline says about the compared images, and then about the others."""
        rows = pa.concat_tables([pairs.compared_rows[0], pairs.missing_rows])
        unit_n = self.groups.units.number_images(list_image_names(rows))
        return Classifications.from_rows(rows, unit_n).apply_threshold(pairs.thresholds[0])

    def _tabulate_metrics(
        self, pairs: PairedPredictions, sides: PairedClassifications
    ) -> dict[str, list[MetricRecord]]:
        """Return the table of each side that has labels."""
        groups = {
            name: mask_n[pairs.is_compared_n] for name, mask_n in self._mark_groups(pairs).items()
        }
        before, now = sides.tabulate_metrics(groups, self.format_class, self.confidence)
        is_comparable = sides.before.is_multi_label == sides.after.is_multi_label
        tables = {"baseline": before if is_comparable else [], "now": now}
        return {name: table for name, table in tables.items() if table}

    def _mark_groups(self, pairs: PairedPredictions) -> dict[str, np.ndarray]:
        """Return the mask of each error slice, by its ID."""
        masks = {}
        for group_id, (_, images) in self.groups.failure_groups.items():
            members = set(map(tuple, images))
            masks[group_id] = np.array([name in members for name in pairs.names])
        return masks

    def _has_improved(self, subsets: list[_Subset]) -> bool:
        """Return whether the overall accuracy is tested, and has risen beyond chance."""
        if self.tolerance[ACCURACY] is None or not subsets or subsets[0].outcomes.loss_n.sum() >= 0:
            return False
        loss_n, unit_n = subsets[0].outcomes.loss_n, subsets[0].outcomes.unit_n
        return (
            compute_score(loss_n, 0, estimate_design_effect(loss_n, unit_n))
            < -MIN_IMPROVEMENT_SCORE
        )

    def _iter_flip_quantities(
        self,
        pairs: PairedPredictions,
        is_labelled_n: np.ndarray,
        has_same_weights: bool,
        has_improved: bool,
    ) -> Iterator[Quantity]:
        """Yield the changed predictions. If the accuracy is tested, a correction is no flip."""
        if (tolerance := self.tolerance["flips"]) is None:
            return
        is_flipped_n = pairs.now_n != pairs.before_n
        if self.tolerance[ACCURACY] is not None:
            is_flipped_n &= pairs.was_right_n | ~pairs.is_right_n
            # A much better model also makes some new mistakes.
            if has_improved or not self.counts_labelled_flips:
                is_flipped_n &= ~is_labelled_n
        # Without any flip, a design effect is a mere guess, which would hold back equal models.
        unit_n = self.groups.units.number_images(pairs.names)[pairs.is_compared_n]
        # The accuracy then covers every image, so no interval of a proportion is needed.
        is_covered = self.excuses_flips and self.tolerance[ACCURACY] and is_labelled_n.all()
        is_doubtful = self.excuses_flips and not _has_broken_down(pairs)
        yield Quantity(
            kind="flips",
            subject="",
            tolerance=tolerance,
            values_n=is_flipped_n[pairs.is_compared_n].astype(float),
            unit_n=unit_n if is_flipped_n.any() else None,
            is_binary=not is_covered,
            doubt="only labels can tell whether they are better or worse" if is_doubtful else "",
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
                    values_n=subset.outcomes.loss_n,
                    has_same_rows=has_same_weights,
                    was_right_n=subset.outcomes.was_right_n,
                    unit_n=subset.outcomes.unit_n,
                    is_subset=subset.kind != ACCURACY,
                    is_abandoned=subset.is_abandoned,
                    n_missing=subset.n_missing,
                )

    def _list_metric_quantities(
        self, pairs: PairedPredictions, sides: PairedClassifications
    ) -> list[Quantity]:
        """Return the further metrics, each with its worst case if some images were not compared."""
        quantities = list(self._iter_metric_quantities(sides))
        if not quantities or not len(pairs.missing_rows):
            return quantities
        before = self._read_whole_baseline(pairs)
        missing = before.select(np.arange(len(sides.after.label_n), len(before.label_n)))
        if not (n_missing := int(missing.is_labelled_n.sum())):
            return quantities
        now = add_mistakes(sides.after, missing.label_n, missing.truth_nK, before.unit_n)
        completed = self._iter_metric_quantities(PairedClassifications(before, now))
        worst_cases = {quantity.subject: quantity for quantity in completed}
        return [
            replace(quantity, n_missing=n_missing, worst_case=worst_cases.get(quantity.subject))
            for quantity in quantities
        ]

    def _iter_metric_quantities(self, sides: PairedClassifications) -> Iterator[Quantity]:
        """Yield the loss of each further metric, overall and for each of several labels."""
        before, now = sides.select(sides.after.is_labelled_n)
        if before.is_multi_label != now.is_multi_label:
            return
        # Of several valid labels, the stored label depends on the prediction.
        if (before.label_n != now.label_n).any():
            return
        (old_means, old_labels), (new_means, new_labels) = map(compute_pseudo_values, (before, now))
        compared = [
            (name, METRIC_TITLES[name], old_means[name], new_n)
            for name, new_n in new_means.items()
            if name in old_means
        ]
        compared += [
            ("label", f"{METRIC_TITLES[name]} of {self.format_class(label)}", old[name], new[name])
            for label, new in new_labels.items()
            if (old := old_labels.get(label))
            for name in LABEL_METRICS
        ]
        for name, title, old_n, new_n in compared:
            is_loose = name in ("label", "calibration_error")
            tolerance = self.tolerance[GROUP_ACCURACY if is_loose else ACCURACY]
            if tolerance is not None and self.tolerance[ACCURACY] is not None:
                yield Quantity(
                    kind=METRIC,
                    subject=title,
                    tolerance=tolerance,
                    values_n=new_n - old_n if name == "calibration_error" else old_n - new_n,
                    unit_n=now.unit_n,
                    is_subset=True,
                    metric_values=(float(old_n.mean()), float(new_n.mean())),
                )

    def _iter_subsets(
        self, pairs: PairedPredictions, sides: PairedClassifications
    ) -> Iterator[_Subset]:
        """Yield all labelled images, each error slice, and each class or label."""
        is_compared_n, is_labelled_n = pairs.is_compared_n, pairs.is_labelled_n
        hit_2n = np.stack([pairs.was_right_n, pairs.is_right_n])
        missing_truth_mK = read_matrix(pairs.missing_rows, "truth")
        if is_multi_label := all(side.is_multi_label for side in sides):
            if missing_truth_mK is not None:
                is_labelled_n[~is_compared_n] = (missing_truth_mK != UNKNOWN).any(1)
            is_labelled_n[is_compared_n] = sides.after.is_labelled_n
            hit_2n[:, is_compared_n] = [side.is_right_n for side in sides]
        unit_n = self.groups.units.number_images(pairs.names)
        outcomes = PairedOutcomes(hit_2n[0], hit_2n[1], unit_n)

        def select(kind: str, subject: str, title: str, is_member_n: np.ndarray) -> _Subset:
            is_counted_n = is_member_n & is_labelled_n
            compared = outcomes.select(is_counted_n & is_compared_n)
            return _Subset(
                kind, subject, title, compared, int((is_counted_n & ~is_compared_n).sum())
            )

        if not is_labelled_n.any():
            return
        yield select(ACCURACY, "", "Overall", is_labelled_n)
        for group_id, is_member_n in self._mark_groups(pairs).items():
            description, _ = self.groups.failure_groups[group_id]
            yield select(GROUP_ACCURACY, group_id, f"{description} ({group_id})", is_member_n)
        if is_multi_label:
            yield from self._iter_label_subsets(sides, missing_truth_mK)
            return
        predicted = set(pairs.now_n.tolist())
        for label in np.unique(pairs.label_n[is_labelled_n]).tolist():
            name = self.format_class(label)
            title = f"The class with the largest loss, {quote_class_name(name)}"
            subset = select(CLASS_ACCURACY, name, title, pairs.label_n == label)
            yield subset._replace(is_abandoned=label not in predicted and subset.was_found)

    def _iter_label_subsets(
        self, sides: PairedClassifications, missing_truth_mK: np.ndarray | None
    ) -> Iterator[_Subset]:
        """Yield the images with each label of a multi-label model, and the images without it."""
        compared = {(label, has): outcomes for label, has, outcomes in sides.iter_class_outcomes()}
        n_missing = Counter(
            (label, bool(truth))
            for truth_K in (() if missing_truth_mK is None else missing_truth_mK.tolist())
            for label, truth in enumerate(truth_K)
            if truth != UNKNOWN
        )
        no_outcomes = PairedOutcomes(np.empty(0, bool), np.empty(0, bool), np.empty(0, int))
        for label, has_label in dict.fromkeys([*compared, *n_missing]):
            outcomes = compared.get((label, has_label), no_outcomes)
            name, word = self.format_class(label), "with" if has_label else "without"
            title = f"The largest loss of a label, on images {word} {quote_class_name(name)}"
            subject = name if has_label else f"without {name}"
            subset = _Subset(CLASS_ACCURACY, subject, title, outcomes, n_missing[label, has_label])
            is_lost = has_label and not sides.after.build_task(label).is_predicted_m.any()
            yield subset._replace(is_abandoned=is_lost and subset.was_found)


def _has_broken_down(pairs: PairedPredictions) -> bool:
    """Judge without labels whether the predictions have changed more than progress explains."""
    sides_2n = np.stack([pairs.before_n, pairs.now_n])[:, pairs.is_compared_n]
    if not (n := sides_2n.shape[1]):
        return False
    before_K, now_K = (np.bincount(side_n, minlength=sides_2n.max() + 1) for side_n in sides_2n)
    is_common_K = before_K >= max(MIN_ABANDONED_UNITS, MIN_COMMON_SHARE * n)
    agreement, chance = np.mean(sides_2n[0] == sides_2n[1]), before_K @ now_K / n**2
    return bool(agreement - chance < MIN_KAPPA * (1 - chance) or not now_K[is_common_K].all())


def _describe_changes(subsets: list[_Subset]) -> list[str]:
    """Describe all images, the error slices from the worst, and the class that has lost most."""
    measured = [subset for subset in subsets if subset.is_testable and len(subset.outcomes.loss_n)]
    overall, groups, classes = (
        [subset for subset in measured if subset.kind == kind]
        for kind in (ACCURACY, GROUP_ACCURACY, CLASS_ACCURACY)
    )
    groups.sort(key=lambda group: group.outcomes.was_right_n.mean())
    classes.sort(key=lambda subset: -subset.outcomes.loss_n.mean())
    losing = [subset for subset in classes[:1] if subset.outcomes.loss_n.mean() > 0]
    lines = [subset.describe() for subset in (*overall, *groups, *losing)]
    if overall and groups:
        gain, cost = -groups[0].outcomes.loss_n.mean(), overall[0].outcomes.loss_n.mean()
        if gain > cost > 0 and all(group.outcomes.loss_n.mean() <= 0 for group in groups):
            lines.append(
                f"The baseline's worst group gained {100 * gain:.1f} points, while the overall "
                f"accuracy lost {100 * cost:.1f}. A small loss can be the price of removing a "
                "shortcut that helps on most of these images."
            )
    return lines
