"""Check whether the mistakes gather in a slice of the data."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import numpy as np

from ....core.system.counts import format_count
from ...findings.effects.wording import format_percent
from ..accuracy import name_rate_columns
from ..failure_groups import FailureGroup, count_detectable_mistakes
from ..group_kinds import list_directed_findings
from ..measurements import Measurements
from ..statements import Statement, truncate_statements
from .base import Check, CheckResult, Problem, needs_descriptions, show_mistakes
from .severity import MIN_BLOCKING_SHARE, Harm

MIN_UNITS = 40
"""Among fewer units, not even a group that always fails could be confirmed."""
MIN_LARGE_LOSS = 0.05
"""A group is large if it lowers the overall accuracy by this much."""


class FailureGroups(Check):
    """Checks for data slices with a high error rate. A slice that is mostly wrong is a blocker."""

    name = "failure_groups"
    title = "error slices"
    needs = (needs_descriptions,)
    section = "Where does it fail?"

    def run(self, verdict: Measurements) -> CheckResult:
        """Return the problem of the worst group, and a statement on each group."""
        groups, problems, reason = verdict.failure_groups, [], ""
        max_loss = _bound_hidden_loss(verdict)
        could_miss = (
            "an error slice (similar images that the model often gets wrong) that costs "
            f"{max_loss:.0%} of accuracy"
        )
        if groups:
            worst = max(groups, key=lambda group: _measure_harm(verdict, group).cost)
            problems.append(_weigh_group(verdict, worst))
        elif verdict.n_units < MIN_UNITS:
            reason = f"A search for error slices needs {MIN_UNITS} independent images."
        elif max_loss >= MIN_BLOCKING_SHARE:
            reason = f"These images are too few to exclude {could_miss}."
        return CheckResult(
            problems=problems,
            reason=reason,
            could_miss=could_miss,
            details=_state_groups(verdict),
            numbers={"failure_groups": len(groups)},
        )

    def build_record(self, verdict: Measurements) -> Mapping[str, Any]:
        """Return the key `failure_groups`."""
        records = [
            build_group_record(verdict, group)
            | {"description": group.description, "images": group.images, "mistakes": group.mistakes}
            for group in verdict.failure_groups
        ]
        return {"failure_groups": records}


def build_group_record(verdict: Measurements, group: FailureGroup) -> dict[str, Any]:
    """Return the row of a group in failure_groups.parquet."""
    return {
        "id": group.id,
        "kind": group.kind,
        "attribute": group.attribute,
        "label": group.label,
        "class": None if group.label is None else verdict.name_class(group.label),
        **name_rate_columns("error_rate", group.error_rate),
        **name_rate_columns("rest_error_rate", group.rest_error_rate),
        "p": group.p_value,
        "statement": describe_group(group),
    }


def describe_group(group: FailureGroup) -> str:
    """Return the sentence on an error slice."""
    rate, rest = group.error_rate, "classes" if group.label is None else "class"
    return (
        f"{group.description}: {rate.n_counted} of {rate.n} are wrong, {format_percent(rate)}, "
        f"against {format_percent(group.rest_error_rate)} for the rest of their {rest}."
    ) + "".join(f" {description} hold mostly the same mistakes." for description in group.merged)


def _bound_hidden_loss(verdict: Measurements) -> float:
    """Return the accuracy that a group can cost while it has too few mistakes to be confirmed."""
    assert verdict.overall is not None
    n_units = len(np.unique(verdict.labelled.unit_n))
    n_mistakes = count_detectable_mistakes(1 - verdict.overall.value)
    return min(1 - verdict.overall.low, n_mistakes / n_units)


def _measure_harm(verdict: Measurements, group: FailureGroup) -> Harm:
    """Take only the lower bound of a small group's error rate, for which the group was chosen."""
    rate = group.error_rate
    loss = (rate.value - group.rest_error_rate.value) * rate.n / len(verdict.labelled.names)
    return Harm(real_rate=rate.value if loss >= MIN_LARGE_LOSS else rate.low)


def _weigh_group(verdict: Measurements, group: FailureGroup) -> Problem:
    rate, harm = group.error_rate, _measure_harm(verdict, group)
    return Problem(
        severity=harm.severity,
        title=f"it fails on {rate.n_counted} of the {rate.n} images in its worst group",
        text=describe_group(replace(group, merged=())),
        cost=harm.cost,
        pictures=show_mistakes(verdict, group.mistakes),
        step=Statement(
            "Label more images like the mistakes of the worst group, and retrain with them.",
            images=group.mistakes,
            caption="images like these",
        ),
    )


def _state_groups(verdict: Measurements) -> list[Statement]:
    """Return a statement for each error slice, or else say how groups were sought."""
    if not verdict.confusions:
        return [Statement("The model makes no mistake on these images.")]
    statements = [
        Statement(describe_group(group), images=group.mistakes, caption="mistakes in this group")
        for group in verdict.failure_groups
    ]
    looks = verdict.setup.looks
    notes = [Statement(looks.note)] if looks.note else []
    if statements:
        return [*truncate_statements(statements, "failure_groups.csv"), *notes]
    attributes = f"{'embedding, ' if looks.clusters else ''}brightness, blur and size"
    if list_directed_findings(verdict.stored):
        attributes = f"the shortcuts that the model relies on, {attributes}"
    if verdict.columns:
        attributes = f"your {format_count(len(verdict.columns), 'columns')}, {attributes}"
    n_mistakes = int(verdict.labelled.is_wrong_n.sum())
    text = (
        f"No group of images was confirmed to fail more often than the rest of its class. Groups "
        f"were sought by {attributes}, among {format_count(n_mistakes, 'mistakes')}."
    )
    if verdict.causes:
        text = f"It fails on images that have a shortcut of another class, as shown below. {text}"
    return [Statement(text), *notes]
