"""Measure what a repair gains and loses on unedited images that its layers have not seen."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import NamedTuple

import numpy as np

from ...analysis.statistics.class_metrics import MetricRecord, tabulate_metrics
from ...analysis.statistics.classifications import convert_to_log_odds
from ...analysis.statistics.paired_proportions import PairedOutcomes
from ...core.system.counts import format_count
from ..findings.wording import quote_class_name
from ..verdict.results import Verdict
from .cross_fitting import CrossFit
from .features import ImageFeatures
from .groups import MIN_GROUP_IMAGES, Grouping
from .rates import compare_groups, compare_rates
from .result import Measurement, Topic

MAX_GROUP_OVERLAP = 0.8
"""A group is not listed if its intersection over union with an earlier group exceeds this."""
MAX_LISTED_GROUPS = 16


class Cost(NamedTuple):
    """A rate that a repair may lower, and the field of `RepairTolerance` that limits its fall."""

    rate: Measurement
    setting: str


@dataclass(frozen=True, kw_only=True)
class Gains:
    """What a repair does to the predictions of unedited images.

    Attributes:
        costs: The accuracy and the recalls, as far as any image shows them.
        worst_group: The lowest accuracy of any group, or None without labels or groups.
        group_mean: The mean accuracy of the same groups.
        mistakes: The value of `RepairResult.mistakes`.
        topics: All measurements with their explanations.
        summary: Sentences for the top of the report.
    """

    costs: Sequence[Cost]
    worst_group: Measurement | None = None
    group_mean: Measurement | None = None
    mistakes: Mapping[str, int] = field(default_factory=dict)
    topics: Sequence[Topic] = ()
    summary: Sequence[str] = ()


class _Subset(NamedTuple):
    """Some of the images, with the name and the title of their `Measurement`."""

    name: str
    title: str
    is_member_N: np.ndarray


@dataclass(frozen=True)
class AccuracyComparison:
    """The comparison of the predictions before and after a repair.

    Attributes:
        fit: The original layer and the new layers.
        images: The images that belong to a fold.
        groupings: The meaning of `images.group_NA`.
        verdict: The audit's verdict, which has the failure groups and the confidence level.
    """

    fit: CrossFit
    images: ImageFeatures
    groupings: Sequence[Grouping]
    verdict: Verdict

    def measure_gains(self, targets: Sequence[int]) -> Gains:
        """Measure the mistakes, the groups, the accuracy and the recalls of some classes."""
        mistakes = self._count_mistakes()
        summary = [_describe_mistakes(mistakes)] if mistakes else []
        if self.verdict.threshold is not None:
            summary.append(
                "The repair is fitted and judged by the most probable class. Only the table of "
                f"metrics uses the audit's threshold of {self.verdict.threshold}."
            )
        topics: list[Topic] = []
        worst_group = group_mean = None
        groups = self._list_groups()
        masks = [mask_N for *_, mask_N in groups if mask_N.sum() >= MIN_GROUP_IMAGES]
        if len(masks) > 1:
            worst_group, group_mean = compare_groups(
                self._is_right_2N, np.stack(masks), self.verdict.confidence, self._unit_N
            )
            summary.append(worst_group.describe())
            topics.append(self._build_group_topic([worst_group, group_mean], groups))

        rates: list[Measurement] = []
        costs: list[Cost] = []
        for subset, setting in self._iter_cost_subsets(targets):
            if not subset.is_member_N.any():
                summary.append(f"The {subset.title} is unknown, because no image can show it.")
                continue
            rates.append(rate := self._compare(subset))
            if setting:
                costs.append(Cost(rate, setting))
                summary.append(rate.describe())
        topics.append(
            Topic(heading="The cost of the repair", text=self._explain_costs(), measurements=rates)
        )
        return Gains(
            costs=costs,
            worst_group=worst_group,
            group_mean=group_mean,
            mistakes=mistakes,
            topics=topics,
            summary=summary,
        )

    def tabulate_metrics(self) -> dict[str, list[MetricRecord]]:
        """Return the verdict's table `before` and `after` the repair, for the random sample."""
        images, verdict = self.images, self.verdict
        labelled = set(verdict.labelled.names)
        counted = [
            index
            for index, name in enumerate(images.names)
            if name in labelled and images.is_sampled_N[index]
        ]
        if not counted:
            return {}
        positions = verdict.labelled.locate(images.names[index] for index in counted)
        known = verdict.labelled.outcomes.select(np.array(positions))
        groups = {name: is_member_N[counted] for name, _, is_member_N in self._list_groups()}
        logits_2BK = self.fit.compute_logits(images.views_NVD[counted, 0], images.fold_N[counted])
        tables = {}
        for side, logits_BK in zip(("before", "after"), logits_2BK.numpy(), strict=True):
            log_odds_BK = logits_BK if known.is_multi_label else convert_to_log_odds(logits_BK)
            outcomes = replace(known, prediction_n=logits_BK.argmax(1), log_odds_nK=log_odds_BK)
            outcomes = outcomes.apply_threshold(verdict.threshold)
            tables[side] = tabulate_metrics(
                outcomes, groups, verdict.name_class, verdict.confidence
            )
        return tables

    @cached_property
    def _is_right_2N(self) -> np.ndarray:
        """Whether each image gets its class, before and after the repair."""
        images = self.images
        return (self.fit.predict(images.views_NVD[:, 0], images.fold_N) == images.class_N).numpy()

    @cached_property
    def _unit_N(self) -> np.ndarray:
        return self.verdict.units.number_images(self.images.names)

    def _compare(self, subset: _Subset) -> Measurement:
        """Return the accuracy of some images."""
        hit_2B = self._is_right_2N[:, subset.is_member_N]
        unit_B = self._unit_N[subset.is_member_N]
        return compare_rates(subset.name, subset.title, hit_2B, self.verdict.confidence, unit_B)

    def _count_mistakes(self) -> dict[str, int]:
        """Count the mistakes in the labelled images of the random sample, if there are any."""
        is_counted_N = (self.images.is_sampled_N & self.images.has_label_N).numpy()
        outcomes = PairedOutcomes(self._is_right_2N[0], self._is_right_2N[1], self._unit_N)
        return outcomes.select(is_counted_N).count_mistakes() if is_counted_N.any() else {}

    def _list_groups(self) -> list[_Subset]:
        """Return the failure groups, and those groups of each class that do not repeat another."""
        groups = []
        for group in self.verdict.failure_groups:
            members = set(group.images)
            is_member_N = np.array([name in members for name in self.images.names])
            if group.label is None:  # Outside the random sample, some classes have more images.
                is_member_N &= self.images.is_sampled_N.numpy()
            if is_member_N.any():
                groups.append(_Subset(group.id, group.description, is_member_N))
        for subset in self._iter_class_groups():
            own_N = subset.is_member_N
            overlaps = [(own_N & other_N).sum() / (own_N | other_N).sum() for *_, other_N in groups]
            if max(overlaps, default=0) <= MAX_GROUP_OVERLAP:
                groups.append(subset)
        return groups

    def _iter_class_groups(self) -> Iterator[_Subset]:
        """Yield each group of each class. The classes in which a group is too small are pooled."""
        has_label_N, class_N = self.images.has_label_N.numpy(), self.images.class_N.numpy()
        for grouping, group_N in zip(self.groupings, self.images.group_NA.numpy().T, strict=True):
            for number, condition in enumerate(grouping.conditions):
                name = f"group/{grouping.name}/{number}"
                is_member_N = has_label_N & (group_N == number)
                large = np.flatnonzero(np.bincount(class_N[is_member_N]) >= MIN_GROUP_IMAGES)
                for label in large.tolist():
                    title = f"Images of {self._quote_class(label)} {condition}"
                    yield _Subset(
                        f"{name}/{label}", title.strip(), is_member_N & (class_N == label)
                    )
                is_rest_N = (
                    is_member_N & ~np.isin(class_N, large) & self.images.is_sampled_N.numpy()
                )
                if is_rest_N.sum() >= MIN_GROUP_IMAGES:
                    title = f"{'Other images' if len(large) else 'Images'} {condition}"
                    yield _Subset(name, title.strip(), is_rest_N)

    def _build_group_topic(self, totals: Sequence[Measurement], groups: Sequence[_Subset]) -> Topic:
        """Return the table of all failure groups, and of the other groups with most mistakes."""
        failure_ids = {group.id for group in self.verdict.failure_groups}
        rates = sorted(
            map(self._compare, groups),
            key=lambda rate: (rate.name not in failure_ids, min(rate.before[0], rate.after[0])),
        )
        listed = rates[: len(failure_ids) + MAX_LISTED_GROUPS]
        text = (
            f"The worst group has the lowest accuracy of the groups with {MIN_GROUP_IMAGES} or "
            "more images. It can be another group after the repair than before."
        )
        if len(listed) < len(rates):
            text += f" The table shows the weakest {len(listed)} of {len(rates)} groups."
        return Topic(
            heading="The accuracy of each group", text=text, measurements=[*totals, *listed]
        )

    def _iter_cost_subsets(self, targets: Sequence[int]) -> Iterator[tuple[_Subset, str | None]]:
        """Yield the images of each accuracy and recall, and the tolerance that limits its fall."""
        images = self.images
        has_labels = bool(images.has_label_N.any())
        is_counted_N = (images.is_sampled_N & (images.has_label_N | (not has_labels))).numpy()
        has_cue_N = is_counted_N & images.has_cue_N.numpy()
        title = "clean accuracy" if has_cue_N.any() else "accuracy"
        title = title if has_labels else "agreement with the original predictions"
        yield _Subset("accuracy", title, is_counted_N & ~has_cue_N), "accuracy"
        if has_labels and has_cue_N.any():
            yield _Subset("accuracy_with_cue", "accuracy on images with the cue", has_cue_N), None
            yield _Subset("accuracy_all", "accuracy on all images", is_counted_N), "accuracy"
        for target in targets:
            title = f"recall of {self._quote_class(target)}"
            yield _Subset(f"recall/{target}", title, images.select_class(target).numpy()), "recall"

    def _explain_costs(self) -> str:
        """Return sentences on what the rates of unedited images mean, and on what they miss."""
        images = self.images
        sentences = [
            "These rates come from unedited images. The recall of a class is the fraction of its "
            "images that get this class."
        ]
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

    def _quote_class(self, index: int) -> str:
        """Return the name of a class in quotes."""
        return quote_class_name(self.verdict.stored.format_class(index))


def _describe_mistakes(counts: Mapping[str, int]) -> str:
    """Return the sentence on the mistakes that a repair corrects and introduces."""
    return (
        f"In cross-validation on {format_count(counts['images'], 'images')}, the repair corrects "
        f"{counts['corrected']} of {format_count(counts['before'], 'mistakes')} and introduces "
        f"{counts['introduced']}."
    )
