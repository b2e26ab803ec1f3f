"""Say whether a model meets the user's requirements on the images that were asked for.

A minimum is missed if the metric's interval lies below it. It is met if the interval lies above it,
even with a mistake on every image that could not be judged. Otherwise, the images cannot tell.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Literal, NamedTuple

import numpy as np
import pyarrow as pa

from ...analysis.statistics.class_metrics import (
    METRIC_TITLES,
    SCORE_METRICS,
    measure_class_metrics,
    measure_metrics,
)
from ...analysis.statistics.classifications import NO_CLASS, UNKNOWN, Classifications
from ...analysis.statistics.intervals import Interval
from ...analysis.statistics.units import (
    ImageName,
    iter_image_names,
    list_image_names,
    unite_unknown_subjects,
)
from ...analysis.statistics.worst_case import add_mistakes
from ...core.components.suggestions import suggest_names
from ...core.system.counts import format_count
from ...data.identities import UNSETTLED_SUBJECTS_DOUBT
from ..findings.effects.wording import format_accuracy
from ..similarity.leaks import TRAINING_SUBJECTS_DOUBT
from .accuracy import LabelledImages
from .audit_setup import THRESHOLD_DOUBT, TOP_LABEL_DOUBT, TRUE_LABELS_DOUBT
from .checks import CheckResult
from .checks.class_recall import MAX_WEAK_RECALL, ClassRecall
from .checks.failure_groups import FailureGroups
from .checks.subjects import describe_missing_subjects
from .group_kinds import MAX_COLUMN_VALUES, format_cell, read_metadata_columns
from .measurements import Measurements
from .requested_images import FIRST_UNMATCHED_LABEL
from .requirements import Minimum, read_requirements

RequirementStatus = Literal["met", "failed", "undecided"]
POSITIVE_CLASS_METRICS = ("precision", "recall", "f1", "average_precision")
"""With two classes, these names can stand for the mean or for the positive class alone."""


class RequirementResult(NamedTuple):
    """Whether a model meets one requirement.

    Attributes:
        setting: The requirement, such as `require.accuracy=0.9`.
        text: A sentence with the figure that decides.
    """

    setting: str
    status: RequirementStatus
    text: str


class _Subset(NamedTuple):
    """A mask over the judged and then the unjudged images, and any one class against the rest."""

    title: str
    is_member_N: np.ndarray | None = None
    label: int | None = None


def judge_requirements(
    verdict: Measurements,
    checks: Mapping[str, CheckResult],
    unfit_images: frozenset[ImageName],
    *,
    is_valid: bool,
) -> list[RequirementResult]:
    """Judge each requirement of an audit. Figures that are not valid can fail, but never pass."""
    requirements = read_requirements(verdict.setup.requirements)
    is_fit_m = [name not in unfit_images for name in iter_image_names(verdict.unjudged)]
    unjudged = verdict.unjudged.filter(pa.array(is_fit_m, pa.bool_()))
    threshold_doubt = verdict.setup.find_warning(THRESHOLD_DOUBT)
    results = []
    for minimum in requirements.minima:
        images = verdict.scored if minimum.metric in SCORE_METRICS else verdict.labelled
        # If only a sample was searched, the other images hold leaks that cannot be left out.
        if (leaks := verdict.leaks) and leaks.images:
            images = images.keep(images.mark(leaks.clean_images))
        status, text = _MinimumTest(verdict, images.drop(unfit_images), unjudged, minimum).judge()
        if threshold_doubt and minimum.metric not in SCORE_METRICS:
            status, text = "undecided", threshold_doubt
        elif status == "met" and not is_valid:
            status, text = "undecided", "These images cannot show how good the model is."
        elif status == "met" and (doubt := _find_flattering_doubt(verdict)):
            status, text = "undecided", doubt
        elif status == "met" and minimum.scope == "groups" and minimum.subject is None:
            if len(unjudged):
                status = "undecided"
                text = f"{_describe_unjudged(unjudged)} That may hide an error slice."
            elif (search := checks[FailureGroups.name]).status == "not_tested":
                status, text = "undecided", search.reason
        results.append(RequirementResult(f"{minimum.setting}={minimum.value:g}", status, text))
    for name in requirements.checks:
        status, text = _judge_check(verdict, unjudged, name, checks.get(name))
        results.append(RequirementResult(f"require.checks=[{name}]", status, text))
    return results


def _find_flattering_doubt(verdict: Measurements) -> str:
    """Return a sentence on why an interval may begin too high, or an empty string."""
    if verdict.suspected_subjects:
        return f"The paths seem to name subjects. {UNSETTLED_SUBJECTS_DOUBT}"
    return verdict.setup.find_warning(TRUE_LABELS_DOUBT, TOP_LABEL_DOUBT, UNSETTLED_SUBJECTS_DOUBT)


def _judge_check(
    verdict: Measurements, unjudged: pa.Table, name: str, check: CheckResult | None
) -> tuple[RequirementStatus, str]:
    """Judge a required check. Only for the recalls is the effect of unjudged images bounded."""
    if check is None:
        return "undecided", f"The check {name} does not apply to this model."
    if check.status == "not_tested":
        return "undecided", f"The check {name} gave no answer. {check.reason}"
    if check.status == "failed":
        return "failed", f"The check {name} has failed."
    if name == "leaks" and (doubt := verdict.setup.find_warning(TRAINING_SUBJECTS_DOUBT)):
        return "undecided", doubt
    is_about_mistakes = name in (ClassRecall.name, FailureGroups.name)
    if is_about_mistakes and (doubt := verdict.setup.find_warning(THRESHOLD_DOUBT)):
        return "undecided", doubt
    if name == ClassRecall.name:
        minimum = Minimum(
            setting=name, scope="classes", subject=None, metric="recall", value=MAX_WEAK_RECALL
        )
        status, text = _MinimumTest(verdict, verdict.labelled, unjudged, minimum).judge()
        if status != "met":
            return "undecided", text
    elif len(unjudged):
        return "undecided", f"{_describe_unjudged(unjudged)} The check has passed only on the rest."
    return "met", f"The check {name} has passed."


def _describe_unjudged(unjudged: pa.Table) -> str:
    is_unmatched = unjudged["label"][0].as_py() >= FIRST_UNMATCHED_LABEL
    cause = "whose class the model lacks" if is_unmatched else "which has no prediction"
    return (
        f"{format_count(len(unjudged), 'images')} could not be judged, such as "
        f"{unjudged['key'][0].as_py()}, {cause}."
    )


@dataclass(frozen=True)
class _MinimumTest:
    """The test of one minimum on n judged and m unjudged images, which are N together."""

    verdict: Measurements
    images: LabelledImages
    unjudged: pa.Table
    minimum: Minimum

    def judge(self) -> tuple[RequirementStatus, str]:
        """Return the status, and the sentence that explains it.

        If only some images have a subject, the minimum must also hold with the others as one unit.
        """
        status, text = self._judge_with_given_units()
        verdict, images = self.verdict, self.images
        if status != "met" or not verdict.n_without_subject:
            return status, text
        if units := unite_unknown_subjects(verdict.units, [images.names]):
            outcomes = replace(images.outcomes, unit_n=units.number_images(images.names))
            images = replace(images, outcomes=outcomes)
            united = replace(self, verdict=replace(verdict, units=units), images=images)
            if united._judge_with_given_units()[0] == "met":
                return status, text
        return "undecided", f"{text} {describe_missing_subjects(verdict)}"

    def _judge_with_given_units(self) -> tuple[RequirementStatus, str]:
        if not self.images.names:
            return "undecided", "No labelled image can show it."
        subsets = self._list_subsets()
        if isinstance(subsets, str):
            return "undecided", subsets
        status, text = self._judge_subsets(subsets)
        if status == "met" and (sides := self._list_positive_classes(subsets)):
            side_status, side_text = self._judge_subsets(sides)
            if side_status != "met":
                return "undecided", f"{side_text} {self._ask_for_class()}"
        return status, text

    def _judge_subsets(self, subsets: Sequence[_Subset]) -> tuple[RequirementStatus, str]:
        """Judge the minimum by the worst subset.

        Any one of many subsets can fail it, so that test is corrected for their number. Meeting it
        takes all subsets, which needs no correction.
        """
        confidence, minimum = self.verdict.confidence, self.minimum.value
        metric = METRIC_TITLES[self.minimum.metric]
        intervals = [self._measure_judged(subset, confidence) for subset in subsets]
        measured = {index: interval for index, interval in enumerate(intervals) if interval}

        def describe(index: int) -> str:
            return f"The {metric} of {subsets[index].title} is {format_accuracy(measured[index])}."

        if any(interval.high < minimum for interval in measured.values()):
            stricter = 1 - (1 - confidence) / len(subsets)
            corrected = (self._measure_judged(subset, stricter) for subset in subsets)
            high, index = min((x.high, index) for index, x in enumerate(corrected) if x)
            if high < minimum:
                return "failed", describe(index)
        if None in intervals:
            title = subsets[intervals.index(None)].title
            cause = f" {_describe_unjudged(self.unjudged)}" if len(self.unjudged) else ""
            return "undecided", f"The judged images do not define the {metric} of {title}.{cause}"
        low, index = min((interval.low, index) for index, interval in measured.items())
        text = describe(index)
        if low >= minimum and len(self.unjudged):
            low, index = min((self._bound_worst_case(x), index) for index, x in enumerate(subsets))
            text = (
                f"{describe(index)} {_describe_unjudged(self.unjudged)} If all such images count "
                f"as mistakes, the interval begins at {low:.1%}."
            )
        return "met" if low >= minimum else "undecided", text

    def _measure_judged(self, subset: _Subset, confidence: float) -> Interval | None:
        return self._measure(self._select_judged(subset.is_member_N), subset.label, confidence)

    def _bound_worst_case(self, subset: _Subset) -> float:
        """Return the lower end of a subset's interval if every unjudged image is a mistake."""
        _, is_member_N, label = subset
        outcomes = self._completed if is_member_N is None else self._complete(is_member_N)
        if label is not None:  # For one class, it is worst if all other images are taken for it.
            n_judged = len(self._select_judged(is_member_N).label_n)
            prediction_m = np.where(outcomes.label_n[n_judged:] == label, NO_CLASS, label)
            prediction_N = np.concatenate([outcomes.prediction_n[:n_judged], prediction_m])
            outcomes = replace(outcomes, prediction_n=prediction_N)
        interval = self._measure(outcomes, label, self.verdict.confidence)
        return interval.low if interval else 0.0

    def _measure(
        self, outcomes: Classifications, label: int | None, confidence: float
    ) -> Interval | None:
        """Return the metric of some images, or None if they do not define it."""
        metric = self.minimum.metric
        if not len(outcomes.unit_n):
            return None
        if label is None:
            return measure_metrics(outcomes, confidence)[0].get(metric)
        is_recall = metric == "accuracy" and not outcomes.is_multi_label
        metrics = measure_class_metrics(outcomes, label, confidence)
        return metrics.get("recall" if is_recall else metric)

    def _select_judged(self, is_member_N: np.ndarray | None) -> Classifications:
        """Return the judged images of a mask, with their scores only if the metric needs them."""
        outcomes = self.images.outcomes
        if not outcomes.is_multi_label and self.minimum.metric not in SCORE_METRICS:
            outcomes = replace(outcomes, log_odds_nK=None)
        if is_member_N is None:
            return outcomes
        return outcomes.select(is_member_N[: len(outcomes.unit_n)])

    def _complete(self, is_member_N: np.ndarray) -> Classifications:
        """Return the images of a mask, with a mistake for each unjudged image."""
        judged, truth_mK = self._select_judged(is_member_N), None
        index_n, index_m = np.split(np.flatnonzero(is_member_N), [len(judged.label_n)])
        if judged.truth_nK is not None:
            # Only a row has all labels of an image, so each label counts as missed and as false.
            truths = [1] if self.minimum.metric == "accuracy" else [1, 0]
            is_annotated_K = (judged.truth_nK != UNKNOWN).any(0)
            truth_mK = np.where(is_annotated_K, np.repeat(truths, len(index_m))[:, None], UNKNOWN)
            index_m = np.tile(index_m, len(truths))
        unit_N = self._unit_N[np.concatenate([index_n, index_m])]
        return add_mistakes(judged, self._label_N[index_m], truth_mK, unit_N, self.minimum.metric)

    @cached_property
    def _completed(self) -> Classifications:
        return self._complete(np.ones(len(self._label_N), bool))

    @cached_property
    def _label_N(self) -> np.ndarray:
        return np.concatenate([self.images.label_n, self.unjudged["label"].to_numpy()])

    @cached_property
    def _unit_N(self) -> np.ndarray:
        names = [*self.images.names, *list_image_names(self.unjudged)]
        return self.verdict.units.number_images(names)

    def _list_subsets(self) -> list[_Subset] | str:
        """Return the subsets to which the minimum applies, or why they are unknown."""
        scope, subject = self.minimum.scope, self.minimum.subject
        if scope == "classes":
            return self._list_classes(subject)
        if subject is not None:
            return self._list_column_values(subject)
        subsets = [_Subset("all images")]
        for group in self.verdict.failure_groups if scope == "groups" else ():
            is_member_N = np.pad(self.images.mark(group.images), (0, len(self.unjudged)))
            subsets.append(_Subset(f"the error slice {group.id}", is_member_N))
        return subsets

    def _list_classes(self, subject: str | None) -> list[_Subset] | str:
        verdict, known = self.verdict, set(self.verdict.class_accuracies)
        if not verdict.is_multi_label:
            known.update(range(verdict.setup.n_required_classes), self._label_N.tolist())
        names = {label: verdict.name_class(label) for label in sorted(known)}
        labels = [x for x in names if subject is None or subject.casefold() == names[x].casefold()]
        labels = labels or [label for label in names if subject == str(label)]
        if not labels:
            suggestion = suggest_names(str(subject), list(names.values()))
            return f"No image has the label {subject}. {suggestion}".strip()
        return [_Subset(self._quote_class(label), label=label) for label in labels]

    def _list_column_values(self, subject: str) -> list[_Subset] | str:
        columns = read_metadata_columns(self.images.rows)
        name = next((name for name in columns if name.casefold() == subject.casefold()), None)
        if name is None:
            suggestion = suggest_names(subject, list(columns))
            return f"The images have no column {subject}. {suggestion}".strip()
        added = read_metadata_columns(self.unjudged).get(name, [None] * len(self.unjudged))
        cells = list(map(format_cell, [*columns[name], *added]))
        values, value_N = np.unique(cells, return_inverse=True)
        if len(values) > MAX_COLUMN_VALUES:
            return f"The column {name} has more than {MAX_COLUMN_VALUES} values."
        subsets = [
            _Subset(f"the images with {name} = {value or 'nothing'}", value_N == index)
            for index, value in enumerate(values.tolist())
        ]
        # The columns of a missing file cannot be read, so it may be all that there is of a group.
        if (is_unread_m := self.unjudged["attributes"].to_numpy() == "{}").any():
            is_unread_N = np.pad(is_unread_m, (len(self.images.names), 0))
            subsets.insert(0, _Subset(f"the images whose {name} is unknown", is_unread_N))
        return subsets

    def _list_positive_classes(self, subsets: Sequence[_Subset]) -> list[_Subset]:
        """Return both classes of each subset, if the user may mean either instead of their mean."""
        if (
            self.minimum.scope == "classes"
            or self.minimum.metric not in POSITIVE_CLASS_METRICS
            or self.verdict.is_multi_label
            or len(np.unique(self._label_N)) != 2
        ):
            return []
        return [
            _Subset(f"{self._quote_class(label)} among {title}", mask_N, label)
            for title, mask_N, _ in subsets
            for label in np.unique(self._label_N[... if mask_N is None else mask_N]).tolist()
        ]

    def _ask_for_class(self) -> str:
        metric = self.minimum.metric
        mean = ", or require the mean as balanced_accuracy" if metric == "recall" else ""
        return (
            "Only the mean of the two classes meets the minimum. Name the positive class, as in "
            f"require.classes.<class>.{metric}={self.minimum.value:g}{mean}."
        )

    def _quote_class(self, label: int) -> str:
        if label >= FIRST_UNMATCHED_LABEL:
            return "a class of the data that the model lacks"
        return self.verdict.stored.quote_class(label)
