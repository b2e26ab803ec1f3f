"""Measure what a repair gains and loses on unedited images that its layers have not seen."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import NamedTuple

import numpy as np

from ...analysis.statistics.class_metrics import MetricRecord
from ...analysis.statistics.classifications import Classifications, convert_to_log_odds
from ...analysis.statistics.paired_classifications import PairedClassifications
from ...analysis.statistics.paired_proportions import PairedOutcomes
from ...core.system.counts import format_count
from ..verdict.results import Verdict
from .cross_fitting import CrossFit
from .features import ImageFeatures
from .groups import MIN_GROUP_IMAGES, Grouping
from .result import Measurement, Topic, compare_groups, compare_rates

MAX_GROUP_OVERLAP = 0.8
"""A group is not listed if its intersection over union with an earlier group exceeds this."""
MAX_LISTED_GROUPS = 16
MAX_NAMED_RECALLS = 3
CLASSES = Grouping("all", [""])


class Cost(NamedTuple):
    """A rate that a repair may lower.

    Attributes:
        setting: The field of `RepairTolerance` that limits its fall.
        is_judged: False for a rate of the audited images, if field images judge the repair.
    """

    rate: Measurement
    setting: str
    is_judged: bool = True


@dataclass(frozen=True, kw_only=True)
class Gains:
    """What a repair does to the predictions of unedited images.

    Attributes:
        costs: The accuracy and the recalls, as far as any image shows them.
        worst_group: The lowest accuracy of the groups that were not chosen for their mistakes, or
            None without labels.
        group_mean: The mean accuracy of the same groups. If they are the classes, this is the
            balanced accuracy.
        lost_recalls: The recalls that fall significantly, of any class, the largest fall first.
        mistakes: The value of `RepairResult.mistakes`.
        topics: All measurements with their explanations.
        summary: Sentences for the top of the report.
    """

    costs: Sequence[Cost]
    worst_group: Measurement | None = None
    group_mean: Measurement | None = None
    lost_recalls: Sequence[Measurement] = ()
    mistakes: Mapping[str, int] = field(default_factory=dict)
    topics: Sequence[Topic] = ()
    summary: Sequence[str] = ()

    def put_before(self, audited: Gains) -> Gains:
        """Return these gains of the field images, followed by those of the audited images."""
        costs = [cost._replace(is_judged=False) for cost in audited.costs]
        accuracies = [cost.rate.describe() for cost in costs if cost.setting == "accuracy"]
        return replace(
            self,
            costs=[*self.costs, *costs],
            lost_recalls=[*self.lost_recalls, *audited.lost_recalls],
            topics=[*self.topics, *audited.topics],
            summary=[*self.summary, *accuracies],
        )


class _Subset(NamedTuple):
    """Some of the images, with the name and the title of their `Measurement`."""

    name: str
    title: str
    is_member_N: np.ndarray


@dataclass(frozen=True)
class AccuracyComparison:
    """The comparison of the predictions before and after a repair.

    Attributes:
        images: Images that belong to a fold. They are all audited images, or all field images.
        groupings: The meaning of `images.group_NA`.
        verdict: The audit's verdict, which has the error slices and the confidence level.
        prefix: What begins the name of each measurement.
        place: What ends its title.
    """

    fit: CrossFit
    images: ImageFeatures
    groupings: Sequence[Grouping]
    verdict: Verdict
    prefix: str = ""
    place: str = ""

    def measure_gains(self, targets: Sequence[int]) -> Gains:
        """Measure the mistakes, the groups, the accuracy and the recalls of some classes.

        Without `targets`, the recall of every class with enough images is a cost.
        """
        mistakes = self._count_mistakes()
        summary = [_describe_mistakes(mistakes, self.place)] if mistakes else []
        topics: list[Topic] = []
        worst_group = group_mean = None
        if totals := self._compare_judged_groups():
            worst_group, group_mean, *_ = totals
            summary += [group_mean.describe(), worst_group.describe()]
            topics.append(self._build_group_topic(totals))

        rates: list[Measurement] = []
        costs: list[Cost] = []
        for subset, setting in self._iter_cost_subsets(targets):
            if not subset.is_member_N.any():
                summary.append(f"The {subset.title} is unknown, because no image can show it.")
                continue
            rates.append(rate := self._compare_accuracies(subset))
            if setting:
                costs.append(Cost(rate, setting))
            if setting == "accuracy" or (setting and targets):
                summary.append(rate.describe())
        lost_recalls = self._find_lost_recalls()
        summary += [rate.describe() for rate in lost_recalls if rate.describe() not in summary]
        heading = f"The cost of the repair{self.place}"
        topics.append(Topic(heading=heading, text=self._explain_costs(), measurements=rates))
        return Gains(
            costs=costs,
            worst_group=worst_group,
            group_mean=group_mean,
            lost_recalls=lost_recalls,
            mistakes=mistakes,
            topics=topics,
            summary=summary,
        )

    def tabulate_metrics(self) -> dict[str, list[MetricRecord]]:
        """Return the verdict's table `before` and `after` the repair, for the random sample."""
        images, verdict = self.images, self.verdict
        is_counted_N = images.is_sampled_N.numpy() & self._sides.before.is_labelled_n
        if not is_counted_N.any():
            return {}
        groups = {
            name: is_member_N[is_counted_N]
            for name, _, is_member_N in self._list_groups()
            if not name.startswith(f"group/{CLASSES.name}/")
        }
        sides = self._sides.select(is_counted_N)
        before, after = sides.tabulate_metrics(groups, verdict.name_class, verdict.confidence)
        return {"before": before, "after": after}

    @cached_property
    def _sides(self) -> PairedClassifications:
        """The outcomes before and after. A new layer for two classes replaces any threshold."""
        images, verdict = self.images, self.verdict
        label_N = np.where(images.has_label_N, images.class_N, -1)
        truth_NK = None
        if (known_nK := verdict.labelled.outcomes.truth_nK) is not None:
            truth_NK = np.full((len(label_N), known_nK.shape[1]), -1, known_nK.dtype)
            is_known_N = np.isin(np.arange(len(label_N)), self._locate(verdict.labelled.names))
            truth_NK[is_known_N] = known_nK[verdict.labelled.locate(images.names)]
        logits_2NK = self.fit.compute_logits(images.views_NVD[:, 0], images.fold_N).numpy()
        before, after = (
            Classifications(
                label_n=label_N,
                prediction_n=logits_NK.argmax(1),
                unit_n=images.unit_N.numpy(),
                log_odds_nK=convert_to_log_odds(logits_NK) if truth_NK is None else logits_NK,
                truth_nK=truth_NK,
            )
            for logits_NK in logits_2NK
        )
        if verdict.is_multi_label:
            after = after.apply_threshold(verdict.threshold)
        return PairedClassifications(before.apply_threshold(verdict.threshold), after)

    @cached_property
    def _is_right_2N(self) -> np.ndarray:
        """Whether each image gets its labels, or without any its original prediction."""
        class_N = self.images.class_N.numpy()
        return np.stack(
            [
                np.where(side.is_labelled_n, side.is_right_n, side.prediction_n == class_N)
                for side in self._sides
            ]
        )

    def _locate(self, names: Sequence[Sequence[str]]) -> list[int]:
        """Return the indices of those of the named images that are here."""
        members = set(map(tuple, names))
        return [index for index, name in enumerate(self.images.names) if name in members]

    def _compare_accuracies(self, subset: _Subset) -> Measurement:
        """Compare the accuracy of some images before and after the repair."""
        hit_2B = self._is_right_2N[:, subset.is_member_N]
        unit_B = self.images.unit_N.numpy()[subset.is_member_N]
        name, title = self.prefix + subset.name, subset.title + self.place
        return compare_rates(name, title, hit_2B, self.verdict.confidence, unit_B)

    def _compare_judged_groups(self) -> list[Measurement]:
        """Return the worst and the mean of the judged groups, and the mean of the classes."""
        classes = self._list_group_masks([CLASSES])
        if not classes:
            return []
        unbiased = [entry for entry in self.groupings if not entry.follows_mistakes]
        groups = self._list_group_masks(unbiased) or classes
        unit_N, confidence = self.images.unit_N.numpy(), self.verdict.confidence
        (worst, mean), (_, balanced) = (
            compare_groups(self._is_right_2N, np.stack(masks), confidence, unit_N)
            for masks in (groups, classes)
        )
        balanced = replace(balanced, name="balanced_accuracy", title="balanced accuracy")
        if np.array_equal(groups, classes):
            worst = replace(worst, title="accuracy of the worst class")
            mean = replace(mean, title="mean accuracy of the classes")
        return [
            replace(rate, name=self.prefix + rate.name, title=rate.title + self.place)
            for rate in (worst, mean, balanced)
        ]

    def _find_lost_recalls(self) -> list[Measurement]:
        """Return the first `MAX_NAMED_RECALLS` recalls whose interval shows a fall."""
        rates = []
        labelled = self._sides.select(self._sides.before.is_labelled_n)
        for label, has_label, (*hit_2B, unit_B) in labelled.iter_class_outcomes():
            if has_label and len(unit_B):
                name = f"{self.prefix}recall/{label}"
                title = f"recall of {self.verdict.stored.quote_class(label)}{self.place}"
                confidence = self.verdict.confidence
                rates.append(compare_rates(name, title, np.stack(hit_2B), confidence, unit_B))
        lost = sorted((rate for rate in rates if rate.change[2] < 0), key=lambda x: x.change[0])
        return lost[:MAX_NAMED_RECALLS]

    def _count_mistakes(self) -> dict[str, int]:
        """Count the mistakes in the labelled images of the random sample, if there are any."""
        is_counted_N = self.images.is_sampled_N.numpy() & self._sides.before.is_labelled_n
        was_right_N, is_right_N = self._is_right_2N
        outcomes = PairedOutcomes(was_right_N, is_right_N, self.images.unit_N.numpy())
        return outcomes.select(is_counted_N).count_mistakes() if is_counted_N.any() else {}

    def _list_group_masks(self, groupings: Sequence[Grouping]) -> list[np.ndarray]:
        """Return the masks of the distinct groups that some groupings form in each class."""
        return [mask_N for *_, mask_N in self._add_class_groups([], groupings)]

    def _list_groups(self) -> list[_Subset]:
        """Return the error slices, and those groups of each class that do not repeat another."""
        groups = []
        for group in self.verdict.failure_groups:
            is_member_N = np.isin(np.arange(len(self.images.names)), self._locate(group.images))
            if is_member_N.any():
                groups.append(_Subset(group.id, group.description, is_member_N))
        return self._add_class_groups(groups, self.groupings)

    def _add_class_groups(
        self, earlier: Sequence[_Subset], groupings: Sequence[Grouping]
    ) -> list[_Subset]:
        """Append each group of each class that does not repeat an earlier group."""
        groups = list(earlier)
        for grouping in groupings:
            for subset in self._iter_class_groups(grouping):
                own_N = subset.is_member_N
                overlaps = [(own_N & x_N).sum() / (own_N | x_N).sum() for *_, x_N in groups]
                if max(overlaps, default=0) <= MAX_GROUP_OVERLAP:
                    groups.append(subset)
        return groups

    def _iter_class_groups(self, grouping: Grouping) -> Iterator[_Subset]:
        """Yield each group of each class. The classes in which a group is too small are pooled."""
        has_label_N, class_N = self.images.has_label_N.numpy(), self.images.class_N.numpy()
        group_N = np.array([grouping.numbers.get(name, 0) for name in self.images.names])
        for number, condition in enumerate(grouping.conditions):
            name = f"group/{grouping.name}/{number}"
            is_member_N = has_label_N & (group_N == number)
            large = np.flatnonzero(np.bincount(class_N[is_member_N]) >= MIN_GROUP_IMAGES)
            for label in large.tolist():
                title = f"Images of {self.verdict.stored.quote_class(label)} {condition}"
                yield _Subset(f"{name}/{label}", title.strip(), is_member_N & (class_N == label))
            is_rest_N = is_member_N & ~np.isin(class_N, large) & self.images.is_sampled_N.numpy()
            if is_rest_N.sum() >= MIN_GROUP_IMAGES:
                title = f"{'Other images' if len(large) else 'Images'} {condition}"
                yield _Subset(name, title.strip(), is_rest_N)

    def _build_group_topic(self, totals: Sequence[Measurement]) -> Topic:
        """Return the table of all error slices, and of the other groups with most mistakes."""
        failure_ids = {group.id for group in self.verdict.failure_groups}
        rates = sorted(
            map(self._compare_accuracies, self._list_groups()),
            key=lambda rate: (rate.name not in failure_ids, min(rate.before[0], rate.after[0])),
        )
        listed = rates[: len(failure_ids) + MAX_LISTED_GROUPS]
        text = (
            f"The worst group has the lowest accuracy of the groups with {MIN_GROUP_IMAGES} or "
            "more images. It can be another group after the repair than before."
        )
        if any(rate.name in failure_ids for rate in rates):
            text += (
                " The audit chose its error slices for their mistakes on these images, so even "
                "noise would lift them. They are listed, but do not count in the first three rows."
            )
        if len(listed) < len(rates):
            text += f" The table shows the weakest {len(listed)} of {len(rates)} groups."
        heading = f"The accuracy of each group{self.place}"
        return Topic(heading=heading, text=text, measurements=[*totals, *listed])

    def _iter_cost_subsets(self, targets: Sequence[int]) -> Iterator[tuple[_Subset, str | None]]:
        """Yield the images of each accuracy and recall, and the tolerance that limits its fall."""
        images, is_labelled_N = self.images, self._sides.before.is_labelled_n
        has_labels = bool(is_labelled_N.any())
        is_counted_N = images.is_sampled_N.numpy() & (is_labelled_N | (not has_labels))
        has_cue_N = is_counted_N & images.has_cue_N.numpy()
        title = "clean accuracy" if has_cue_N.any() else "accuracy"
        title = title if has_labels else "agreement with the original predictions"
        yield _Subset("accuracy", title, is_counted_N & ~has_cue_N), "accuracy"
        if has_labels and has_cue_N.any():
            yield _Subset("accuracy_with_cue", "accuracy on images with the cue", has_cue_N), None
            yield _Subset("accuracy_all", "accuracy on all images", is_counted_N), "accuracy"
        size_K = images.class_N[images.has_label_N].bincount().numpy()
        for target in targets or np.flatnonzero(size_K >= MIN_GROUP_IMAGES).tolist():
            title = f"recall of {self.verdict.stored.quote_class(target)}"
            yield _Subset(f"recall/{target}", title, images.select_class(target).numpy()), "recall"

    def _explain_costs(self) -> str:
        """Return sentences on what the rates of unedited images mean, and on what they miss."""
        images = self.images
        sentences = [
            "These rates come from unedited images. The recall of a class is the fraction of its "
            "images that get this class."
        ]
        if self.verdict.is_multi_label:
            sentences.append("An image counts as right only if each of its labels is.")
        if images.has_cue_N.any():
            sentences.append("An image is clean if it does not have a cue that was repaired.")
        if not images.has_label_N.any():
            sentences.append("The images have no labels, so the original predictions stand in.")
        n_shown, n_classes = len(images.class_N.unique()), len(self.fit.original.weight_KD)
        if n_shown < n_classes:
            sentences.append(
                f"The images show {n_shown} of the model's {n_classes} classes, so they cannot "
                "show a cost for the other classes."
            )
        return " ".join(sentences)


def _describe_mistakes(counts: Mapping[str, int], place: str) -> str:
    """Return the sentence on the mistakes that a repair corrects and introduces."""
    return (
        f"In cross-validation on {format_count(counts['images'], 'images')}{place}, the repair "
        f"corrects {counts['corrected']} of {format_count(counts['before'], 'mistakes')} and "
        f"introduces {counts['introduced']}."
    )
