"""Compare the verdicts on several checkpoints, and say which of them to ship.

The checkpoints are compared image by image, without any leaked images. Among those that are not
clearly less accurate than the best, the one whose shortcuts can cost clearly less is preferred.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from itertools import compress
from math import comb
from pathlib import Path
from typing import Any, Self

import numpy as np

from ...analysis.report import Section
from ...analysis.report.tables import Table
from ...analysis.report.templates import render_template
from ...analysis.statistics.intervals import Interval, estimate_mean
from ...analysis.statistics.units import ImageName
from ...core.storage import RunDir
from ...core.system.credentials import redact_secrets
from ..base import StudySummary
from .problems import list_problems, state_readiness
from .results import Verdict
from .sentences import list_warnings, state_headline

MIN_STRESS_ADVANTAGE = 0.2
"""A stress test has few images, so only this difference of its losses decides between equals."""
HEADS = ("checkpoint", "balanced accuracy", "against the best", "worst class", "worst group")
HEADS += ("shortcuts", "loss under stress", "ship")


@dataclass(frozen=True, kw_only=True)
class Candidate:
    """The metrics and per-image results by which one checkpoint is compared with the others.

    Attributes:
        name: The swept settings.
        record: Its figures in the table.
        doubts: The headline and the warnings of its verdict, and whether it can be shipped.
        names: The labelled images that have not leaked, or all if every image has.
        stratum_n: The class of each of them, or 0 if they have several labels.
        unit_n: Their units.
        is_right_n: Whether the checkpoint classifies them correctly.
    """

    name: str
    record: dict[str, Any]
    doubts: Sequence[str]
    names: Sequence[ImageName]
    stratum_n: np.ndarray
    unit_n: np.ndarray
    is_right_n: np.ndarray

    @classmethod
    def from_verdict(cls, name: str, verdict: Verdict) -> Self:
        """Reduce a verdict, so that a sweep need not hold the rows of all checkpoints."""
        images, leaks = verdict.labelled, verdict.leaks
        if leaks and leaks.accuracy_without:
            images = images.keep(images.mark(leaks.clean_images))
        group_errors = [group.error_rate.value for group in verdict.failure_groups]
        class_rates = [rate.value for rate in verdict.class_accuracies.values()]
        losses = [finding.cost[0] for finding in verdict.findings]
        record = {
            "checkpoint": name,
            "out": redact_secrets(verdict.out),
            "accuracy": verdict.accuracy,
            "worst_class": min(class_rates, default=None),
            "worst_group": 1 - max(group_errors) if group_errors else None,
            "shortcuts": len(losses),
            "stress_loss": max(losses, default=0.0),
        }
        return cls(
            name=name,
            record=record,
            doubts=[
                state_headline(verdict),
                *list_warnings(verdict),
                state_readiness(verdict, list_problems(verdict)),
            ],
            names=images.names,
            stratum_n=images.label_n * (not verdict.is_multi_label),
            unit_n=images.unit_n,
            is_right_n=~images.is_wrong_n,
        )


def choose_checkpoint(
    candidates: Sequence[Candidate], run: RunDir, confidence: float
) -> StudySummary:
    """Return the table of the checkpoints, and the sentences on which one to ship."""
    records = [candidate.record | {"ship": False} for candidate in candidates]
    shared = set.intersection(*(set(candidate.names) for candidate in candidates))
    if shared:
        differences = _compare_accuracies(candidates, shared, records, confidence)
        sentences = _decide(candidates, records, differences)
    else:
        sentences = ["No checkpoint can be chosen, because they share no labelled image."]
    title = f"The checkpoints, compared on {len(shared):,} labelled images"
    table = Table(list(HEADS), list(map(_format_row, records)), title, records)
    return StudySummary(
        run=run,
        name="checkpoints",
        rows=records,
        terminal_text="\n".join([table.to_text(), "", *sentences]),
        tables={"checkpoints": table},
        texts={"checkpoints/choice": " ".join(sentences)},
        build_section=partial(_build_section, table, sentences),
    )


def _compare_accuracies(
    candidates: Sequence[Candidate],
    shared: set[ImageName],
    records: Sequence[dict[str, Any]],
    confidence: float,
) -> list[Interval]:
    """Add the balanced accuracies to the records, and return their differences from the best."""
    masks = [[name in shared for name in candidate.names] for candidate in candidates]
    is_right_Cm = np.array(
        [list(compress(x.is_right_n, mask)) for x, mask in zip(candidates, masks, strict=True)]
    )
    first, is_shared_n = candidates[0], np.array(masks[0])
    _, class_m, size_K = np.unique(
        first.stratum_n[is_shared_n], return_inverse=True, return_counts=True
    )
    score_Cm = is_right_Cm * len(class_m) / (len(size_K) * size_K[class_m])
    best_m = score_Cm[score_Cm.mean(1).argmax()]
    # The best is chosen by the same images, so the correction covers all pairs.
    level = 1 - (1 - confidence) / max(1, comb(len(candidates), 2))
    differences = []
    for record, score_m in zip(records, score_Cm, strict=True):
        estimate = estimate_mean(score_m - best_m, first.unit_n[is_shared_n], confidence=level)
        differences.append(Interval(estimate.mean, estimate.low, estimate.high))
        record["balanced_accuracy"] = float(score_m.mean())
        record |= differences[-1].to_columns("difference")
    return differences


def _decide(
    candidates: Sequence[Candidate],
    records: Sequence[dict[str, Any]],
    differences: Sequence[Interval],
) -> list[str]:
    """Mark the record of the checkpoint to ship, and return the reasons and the doubts."""
    best = int(np.argmax([record["balanced_accuracy"] for record in records]))
    equals = [index for index, difference in enumerate(differences) if not difference.high < 0]
    safest = min(equals, key=lambda index: records[index]["stress_loss"])
    advantage = records[best]["stress_loss"] - records[safest]["stress_loss"]
    chosen = safest if advantage >= MIN_STRESS_ADVANTAGE else best
    records[chosen]["ship"] = True
    if chosen != best:
        reason = "It is not clearly less accurate than the best, and its shortcuts can cost less."
    elif others := [candidates[index].name for index in equals if index != best]:
        reason = (
            f"It is the most accurate, but these images cannot tell it from {', '.join(others)}."
        )
    else:
        reason = "It is clearly the most accurate."
    doubts = " ".join(candidates[chosen].doubts)
    return [
        f"Of these, ship {candidates[chosen].name}. {reason}",
        f"Its own verdict says: {doubts}",
    ]


def _format_row(record: dict[str, Any]) -> list[str]:
    def format_share(name: str) -> str:
        return "-" if record.get(name) is None else f"{record[name]:.1%}"

    difference = "-"
    if "difference" in record:
        value, low, high = (100 * record[f"difference{end}"] for end in ("", "_low", "_high"))
        difference = f"{value:+z.1f} [{low:+z.1f}, {high:+z.1f}]"
    return [
        *(record["checkpoint"], format_share("balanced_accuracy"), difference),
        *(format_share("worst_class"), format_share("worst_group"), str(record["shortcuts"])),
        *(format_share("stress_loss"), "yes" if record["ship"] else ""),
    ]


def _build_section(table: Table, sentences: Sequence[str], *_: object) -> Section:
    template = Path(__file__).with_name("checkpoints.html")
    return Section(
        html=render_template(template, checkpoints=table, sentences=sentences),
        models=[],
        datasets=[],
    )
