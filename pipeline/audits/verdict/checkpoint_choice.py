"""Compare the verdicts on several checkpoints, and say which of them to ship.

The checkpoints are compared image by image, without the images that a check has ruled out. Among
those that are about as accurate as the best, one that is not blocked is preferred, and then one
whose shortcuts can cost clearly less.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from math import comb
from typing import Any, Self

import numpy as np

from ...analysis.report import Section
from ...analysis.report.document import Document, Output, TableBlock, Text
from ...analysis.report.tables import Table
from ...analysis.report.templates import render_document
from ...analysis.statistics.classifications import Classifications
from ...analysis.statistics.intervals import Interval
from ...analysis.statistics.paired_classifications import (
    PairedClassifications,
    weigh_classes_equally,
)
from ...analysis.statistics.units import ImageName
from ...core.storage import RunDir
from ...core.system.credentials import redact_secrets
from ...studies.base import StudySummary
from ..findings.coverage import describe_unreached_tests
from ..findings.effects.wording import format_points
from .results import Verdict
from .sentences import list_warnings, state_headline

MAX_ACCURACY_LOSS = 0.03
"""Few images cannot show even a large loss, so the measured loss of an equal must be below this."""
MIN_STRESS_ADVANTAGE = 0.2
"""A stress test has few images, so only this difference of its losses decides between equals."""
SHIPPABLE_DECISIONS = ("clear", "risks")
HEADS = ("checkpoint", "balanced accuracy", "against the best", "worst class", "worst group")
HEADS += ("shortcuts", "loss under stress", "decision", "ship")


@dataclass(frozen=True, kw_only=True)
class Candidate:
    """The metrics and per-image results by which one checkpoint is compared with the others.

    Attributes:
        name: The swept settings.
        record: Its figures in the table.
        doubts: The headline and the warnings of its verdict, and whether it can be shipped.
        names: The labelled images that no check has ruled out, or all if none is left.
        outcomes: Its predictions for these images.
    """

    name: str
    record: dict[str, Any]
    doubts: Sequence[str]
    names: Sequence[ImageName]
    outcomes: Classifications

    @classmethod
    def from_verdict(cls, name: str, verdict: Verdict) -> Self:
        """Reduce a verdict, so that a sweep need not hold the rows of all checkpoints."""
        assessment, images = verdict.assessment, verdict.labelled
        if (fit_images := images.drop(assessment.unfit_images)).names:
            images = fit_images
        class_rates = [rate.value for rate in verdict.class_accuracies.values()]
        losses = [finding.cost[0] for finding in verdict.findings]
        is_loss_known = _was_searched(verdict) and all(x.stress for x in verdict.findings)
        record = {
            "checkpoint": name,
            "out": redact_secrets(verdict.out),
            "accuracy": verdict.accuracy,
            "worst_class": min(class_rates, default=None),
            "worst_group": verdict.worst_group and 1 - verdict.worst_group.error_rate.value,
            "shortcuts": len(losses),
            "stress_loss": max(losses, default=0.0) if is_loss_known else None,
            "decision": verdict.decision,
            "requirements": assessment.requirement_status,
            "failed_checks": " ".join(
                x.name for x in verdict.checks.values() if x.status == "failed"
            ),
        }
        outcomes = images.outcomes
        return cls(
            name=name,
            record=record,
            doubts=[state_headline(verdict), *list_warnings(verdict), assessment.state_decision()],
            names=images.names,
            outcomes=outcomes if outcomes.is_multi_label else replace(outcomes, log_odds_nK=None),
        )


def choose_checkpoint(
    candidates: Sequence[Candidate], run: RunDir, confidence: float
) -> StudySummary:
    """Return the table of the checkpoints, and the sentences on which one to ship."""
    records = [candidate.record | {"chosen": False, "ship": False} for candidate in candidates]
    shared = set.intersection(*(set(candidate.names) for candidate in candidates))
    if shared:
        differences = _compare_accuracies(candidates, shared, records, confidence)
        sentences = _decide(candidates, records, differences)
    else:
        sentences = ["No checkpoint can be chosen, because they share no labelled image."]
    title = f"The checkpoints, compared on {len(shared):,} labelled images"
    table = Table(list(HEADS), list(map(_format_row, records)), title, records)
    folders = ", ".join(candidate.record["out"] for candidate in candidates)
    remark = f"Differences are in points. Each checkpoint has its own report in {folders}."
    document = Document(
        {
            "doubts": Text("\n".join(sentences[1:]), Output.PAGE),
            "checkpoints": TableBlock(table, Output.SCREENS | Output.FILES, heading=title),
            "checkpoints/choice": Text(
                "\n".join(sentences), Output.TERMINAL | Output.TRACKER, is_wrapped=False
            ),
            "remark": Text(remark, Output.PAGE, style="quiet"),
        }
    )
    section = Section(html=render_document(document, sentences[0]), models=[], datasets=[])
    return StudySummary(
        run=run,
        name="checkpoints",
        rows=records,
        document=document,
        build_section=lambda *_: section,
    )


def _compare_accuracies(
    candidates: Sequence[Candidate],
    shared: set[ImageName],
    records: Sequence[dict[str, Any]],
    confidence: float,
) -> list[Interval]:
    """Add the balanced accuracies to the records, and return their differences from the best."""
    sides = [x.outcomes.select(np.array([name in shared for name in x.names])) for x in candidates]
    accuracies = [float(np.mean(weigh_classes_equally(x) * x.is_right_n)) for x in sides]
    best = sides[int(np.argmax(accuracies))]
    # The best is chosen by the same images, so the correction covers all pairs.
    level = 1 - (1 - confidence) / max(1, comb(len(candidates), 2))
    differences = [PairedClassifications(best, x).estimate_balanced_change(level) for x in sides]
    for record, accuracy, difference in zip(records, accuracies, differences, strict=True):
        record |= {"balanced_accuracy": accuracy, **difference.to_columns("difference")}
    return differences


def _decide(
    candidates: Sequence[Candidate],
    records: Sequence[dict[str, Any]],
    differences: Sequence[Interval],
) -> list[str]:
    """Mark the record of the chosen checkpoint, and return the reasons and the doubts."""

    def get_accuracy(index: int) -> float:
        return records[index]["balanced_accuracy"]

    best = max(range(len(records)), key=get_accuracy)
    tied = [index for index, difference in enumerate(differences) if not difference.high < 0]
    equals = [index for index in tied if differences[index].value >= -MAX_ACCURACY_LOSS]
    shippable = [index for index in equals if records[index]["decision"] in SHIPPABLE_DECISIONS]
    chosen = leader = max(shippable or equals, key=get_accuracy)
    losses = {i: x for i in shippable or equals if (x := records[i]["stress_loss"]) is not None}
    if leader in losses and losses[leader] - min(losses.values()) >= MIN_STRESS_ADVANTAGE:
        chosen = min(losses, key=losses.__getitem__)
    records[chosen].update(chosen=True, ship=bool(shippable))
    if chosen != leader:
        reason = "It is not clearly less accurate than the best, and its shortcuts can cost less."
    elif chosen != best:
        reason = "It is not clearly less accurate than the best, whose verdict is against it."
    elif others := [candidates[index].name for index in tied if index != best]:
        reason = (
            f"It is the most accurate, but these images cannot tell it from {', '.join(others)}."
        )
    else:
        reason = "It is clearly the most accurate."
    name = candidates[chosen].name
    choice = (
        f"Of these, ship {name}."
        if shippable
        else f"Of these, prefer {name}, but do not ship it yet."
    )
    return [f"{choice} {reason}", f"Its own verdict says: {' '.join(candidates[chosen].doubts)}"]


def _format_row(record: dict[str, Any]) -> list[str]:
    def format_share(name: str) -> str:
        return "-" if record.get(name) is None else f"{record[name]:.1%}"

    difference = "-"
    if "difference" in record:
        difference = format_points([record[f"difference{x}"] for x in ("", "_low", "_high")], "+")
    return [
        *(record["checkpoint"], format_share("balanced_accuracy"), difference),
        *(format_share("worst_class"), format_share("worst_group"), str(record["shortcuts"])),
        *(format_share("stress_loss"), record["decision"], "yes" if record["ship"] else ""),
    ]


def _was_searched(verdict: Verdict) -> bool:
    """Return whether all backgrounds, edges and suspected marks that can be tested were tested."""
    manifest = verdict.stored.manifest
    has_gaps = not {"context", "swaps", "trials"}.isdisjoint(describe_unreached_tests(manifest))
    return bool(manifest) and "not_searched" not in manifest and not has_gaps
