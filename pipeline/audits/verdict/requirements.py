"""Read the setting `require`, and say whether a model meets it.

A minimum is met if the metric's interval lies above it, and missed if the interval lies below it.
In between, the images cannot tell.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple

import numpy as np

from ...analysis.statistics.class_metrics import (
    METRIC_TITLES,
    SCORE_METRICS,
    measure_class_metrics,
    measure_metrics,
)
from ...analysis.statistics.intervals import Interval
from ...analysis.statistics.units import ImageName
from ...core.components.suggestions import suggest_names
from ...errors import UsageError
from .accuracy import LabelledImages
from .checks import CheckResult
from .group_kinds import MAX_COLUMN_VALUES, format_cell, read_metadata_columns
from .measurements import Measurements
from .statements import format_accuracy, quote_class

RequirementStatus = Literal["met", "failed", "undecided"]
REQUIRED_METRICS = tuple(
    name for name in METRIC_TITLES if name not in ("majority_accuracy", "calibration_error")
)
"""The metrics that have an interval, and of which more is better."""
STATUS_BY_CHECK: dict[str, RequirementStatus] = {"passed": "met", "failed": "failed"}


@dataclass(frozen=True, kw_only=True)
class Minimum:
    """The lowest acceptable value of a metric.

    Attributes:
        setting: The name of the setting.
        scope: `all`, `classes` or `groups`.
        subject: One class, or the column whose values form the groups. None means every class, or
            every failure group.
    """

    setting: str
    scope: str
    subject: str | None
    metric: str
    value: float


class Requirements(NamedTuple):
    """The minima, and the names of the checks that must pass."""

    minima: Sequence[Minimum]
    checks: Sequence[str]


class RequirementResult(NamedTuple):
    """Whether a model meets one requirement.

    Attributes:
        setting: The requirement, such as `require.accuracy=0.9`.
        status: `met`, `failed` or `undecided`.
        text: A sentence with the figure that decides.
    """

    setting: str
    status: RequirementStatus
    text: str


class _Subset(NamedTuple):
    """Some images as a mask, or one class against the rest."""

    title: str
    is_member_n: np.ndarray | None = None
    label: int | None = None


def read_requirements(node: Mapping[str, Any]) -> Requirements:
    """Parse the setting `require`. UsageError is raised for an unknown metric or a wrong value."""
    minima, checks = [], node.get("checks") or []
    for name, value in node.items():
        if name in ("classes", "groups") and isinstance(value, Mapping):
            minima += _read_scope(name, value)
        elif name != "checks":
            minima.append(_read_minimum("all", None, name, value))
    return Requirements(minima, [checks] if isinstance(checks, str) else list(map(str, checks)))


def _read_scope(scope: str, node: Mapping[str, Any]) -> Iterator[Minimum]:
    """Yield the minima for all classes or groups, and those below the name of one subject."""
    for name, value in node.items():
        if isinstance(value, Mapping):
            yield from (_read_minimum(scope, str(name), *entry) for entry in value.items())
        else:
            yield _read_minimum(scope, None, name, value)


def _read_minimum(scope: str, subject: str | None, metric: Any, value: Any) -> Minimum:
    parts = ("require", "" if scope == "all" else scope, subject, str(metric))
    setting = ".".join(filter(None, parts))
    if metric not in REQUIRED_METRICS:
        raise UsageError(
            f"{setting}: A requirement must end in a metric, as in require.accuracy=0.9 or "
            f"require.classes.recall=0.8. The metrics are {', '.join(REQUIRED_METRICS)}."
        )
    if isinstance(value, bool) or not isinstance(value, int | float) or not 0 <= value < 1:
        raise UsageError(
            f"{setting}={value}: The minimum must be at least 0 and below 1, such as 0.9 for 90%."
        )
    return Minimum(setting=setting, scope=scope, subject=subject, metric=metric, value=value)


def check_required_names(requirements: Requirements, known_checks: Sequence[str]) -> None:
    """Raise UsageError if `require.checks` names a check that does not exist."""
    for name in requirements.checks:
        if name not in known_checks:
            raise UsageError(
                f"require.checks: There is no check {name}. The checks are "
                f"{', '.join(known_checks)}."
            )


def judge_requirements(
    verdict: Measurements,
    checks: Mapping[str, CheckResult],
    unfit_images: frozenset[ImageName],
    *,
    is_valid: bool,
) -> list[RequirementResult]:
    """Judge each requirement of an audit. Figures that are not valid can fail, but never pass."""
    requirements = read_requirements(verdict.setup.requirements)
    results = []
    for minimum in requirements.minima:
        images = verdict.scored if minimum.metric in SCORE_METRICS else verdict.labelled
        status, text = _judge_minimum(verdict, images.drop(unfit_images), minimum)
        if status == "met" and not is_valid:
            status, text = "undecided", "These images cannot show how good the model is."
        results.append(RequirementResult(f"{minimum.setting}={minimum.value:g}", status, text))
    for name in requirements.checks:
        status, text = "undecided", f"The check {name} does not apply to this model."
        if check := checks.get(name):
            status = STATUS_BY_CHECK.get(check.status, "undecided")
            text = f"The check {name} has {check.status}."
            if status == "undecided":
                text = f"The check {name} was not tested. {check.reason}"
        results.append(RequirementResult(f"require.checks=[{name}]", status, text))
    return results


def _judge_minimum(
    verdict: Measurements, images: LabelledImages, minimum: Minimum
) -> tuple[RequirementStatus, str]:
    """Judge a minimum by the worst of its subsets.

    Any one of many subsets can fail it, so that test is corrected for their number. Meeting it
    takes all subsets, which needs no correction.
    """
    if not images.names:
        return "undecided", "No labelled image can show it."
    subsets = _list_subsets(verdict, images, minimum)
    if isinstance(subsets, str):
        return "undecided", subsets
    if not subsets:
        return "met", "There is no failure group."

    def measure_all(confidence: float) -> dict[str, Interval | None]:
        return {x.title: _measure(images, x, minimum.metric, confidence) for x in subsets}

    def describe(title: str, interval: Interval) -> str:
        return f"The {METRIC_TITLES[minimum.metric]} of {title} is {format_accuracy(interval)}."

    intervals = measure_all(verdict.confidence)
    measured = {title: interval for title, interval in intervals.items() if interval}
    if any(interval.high < minimum.value for interval in measured.values()):
        corrected = measure_all(1 - (1 - verdict.confidence) / len(subsets))
        high, title = min((x.high, title) for title, x in corrected.items() if x)
        if high < minimum.value:
            return "failed", describe(title, measured[title])
    if unmeasured := [title for title in intervals if title not in measured]:
        return "undecided", f"The {METRIC_TITLES[minimum.metric]} of {unmeasured[0]} is undefined."
    title, worst = min(measured.items(), key=lambda entry: entry[1].low)
    return "met" if worst.low >= minimum.value else "undecided", describe(title, worst)


def _measure(
    images: LabelledImages, subset: _Subset, metric: str, confidence: float
) -> Interval | None:
    """Return a metric of a subset, or None if its images do not define it."""
    outcomes = images.outcomes
    if subset.label is not None:
        is_recall = metric == "accuracy" and not outcomes.is_multi_label
        metrics = measure_class_metrics(outcomes, subset.label, confidence)
        return metrics.get("recall" if is_recall else metric)
    if subset.is_member_n is not None:
        outcomes = outcomes.select(subset.is_member_n)
    return measure_metrics(outcomes, confidence)[0].get(metric) if len(outcomes.unit_n) else None


def _list_subsets(
    verdict: Measurements, images: LabelledImages, minimum: Minimum
) -> list[_Subset] | str:
    """Return the subsets to which a minimum applies, or a sentence on why they are unknown."""
    subject = minimum.subject
    if minimum.scope == "all":
        return [_Subset("all images")]
    if minimum.scope == "classes":
        names = {label: verdict.name_class(label) for label in verdict.class_accuracies}
        labels = [x for x in names if subject is None or subject.casefold() == names[x].casefold()]
        labels = labels or [label for label in names if subject == str(label)]
        if not labels:
            suggestion = suggest_names(str(subject), list(names.values()))
            return f"No image has the label {subject}. {suggestion}".strip()
        return [_Subset(quote_class(verdict, label), label=label) for label in labels]
    if subject is None:
        if verdict.columns is None:
            return "Failure groups were not looked for."
        return [
            _Subset(f"the failure group {group.id}", images.mark(group.images))
            for group in verdict.failure_groups
        ]
    columns = read_metadata_columns(images)
    name = next((name for name in columns if name.casefold() == subject.casefold()), None)
    if name is None:
        return (
            f"The images have no column {subject}. {suggest_names(subject, list(columns))}".strip()
        )
    values, value_n = np.unique(list(map(format_cell, columns[name])), return_inverse=True)
    if len(values) > MAX_COLUMN_VALUES:
        return f"The column {name} has more than {MAX_COLUMN_VALUES} values."
    return [
        _Subset(f"the images with {name} = {value or 'nothing'}", value_n == index)
        for index, value in enumerate(values.tolist())
    ]
