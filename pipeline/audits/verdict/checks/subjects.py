"""Check whether images that count as independent show the same patients or other subjects."""

import shlex
from collections.abc import Mapping
from typing import Any

from ....analysis.report.tables import Table
from ....analysis.statistics.units import MAX_SHARE_WITHOUT_SUBJECT
from ....core.system.counts import format_count, format_subject
from ...findings.effects.wording import format_accuracy
from ..leaks import MIN_BLOCKING_SHARE
from ..measurements import Measurements
from ..statements import Statement
from ..subjects import SuspectedSubjects
from .base import Check, CheckResult, Problem

EVIDENCE_CLAUSES = {
    "copies": "copies name the same subject as their originals in the training",
    "mistakes": "the mistakes cluster by them",
    "looks": "the images of each look alike",
}


class Subjects(Check):
    """Reports subjects that only the paths name. They block if the training has them too."""

    name = "subjects"
    title = "whether several images show the same person or object"
    question = "validity"

    def run(self, verdict: Measurements) -> CheckResult:
        """Pass if the subjects are known, fail if they are suspected, and state the units."""
        suspected, reason = verdict.suspected_subjects, ""
        if not suspected and not verdict.n_subjects:
            reason = "No subjects are known. If there are any, name them with dataset.identity."
        elif verdict.n_without_subject > MAX_SHARE_WITHOUT_SUBJECT * len(verdict.labelled.names):
            reason = describe_missing_subjects(verdict)
        duplicates = Table(
            ["group", "shard", "key"],
            [
                [str(number), *image]
                for number, group in enumerate(verdict.units.copies, start=1)
                for image in group
            ],
            "The groups of near-duplicates",
        )
        return CheckResult(
            problems=[_weigh_suspicion(verdict, suspected)] if suspected else [],
            reason=reason,
            details=_state_units(verdict),
            tables={"duplicates": duplicates},
        )

    def build_record(self, verdict: Measurements) -> Mapping[str, Any]:
        """Return the keys `suspected_subjects` and `duplicates`."""
        suspected = verdict.suspected_subjects
        return {
            "suspected_subjects": suspected and suspected._asdict(),
            "duplicates": verdict.units.copies,
        }


def describe_missing_subjects(verdict: Measurements) -> str:
    """Say how many images lack a subject, and what to do about them."""
    return (
        f"{format_subject(verdict.n_without_subject, 'images', 'have')} no subject, and may not be "
        "independent. Give each image its subject, or set dataset.identity to a complete source."
    )


def _weigh_suspicion(verdict: Measurements, suspected: SuspectedSubjects) -> Problem:
    """Return the problem of subjects in the paths, which is a leak if the training shares them."""
    text = (
        f"The paths seem to name {suspected.n_subjects} subjects, such as {suspected.example}, and "
        f"{EVIDENCE_CLAUSES[suspected.evidence]}."
    )
    step = Statement(
        "If the paths name patients, slides or other subjects, audit again with this setting. If "
        "they do not, add dataset.identity=none.",
        shlex.quote(f"dataset.identity={suspected.setting}"),
    )
    n_shared, n_images = suspected.n_shared_images or 0, len(verdict.labelled.names)
    if n_shared >= MIN_BLOCKING_SHARE * n_images:
        return Problem(
            severity="blocker",
            title="subjects of the training seem to leak into these images",
            text=f"{text} The training has the subjects of {n_shared:,} of {n_images:,} images.",
            cost=n_shared / n_images,
            step=step,
        )
    return Problem(
        severity="risk",
        title="the images do not seem to be independent",
        text=f"{text} By subject, the accuracy is {format_accuracy(suspected.accuracy)}.",
        cost=max(0.0, (verdict.accuracy or 0) - suspected.accuracy.low),
        step=step,
    )


def _state_units(verdict: Measurements) -> list[Statement]:
    """Say how many independent units the subjects and the copies leave, if there are any."""
    sentences, copies = [], verdict.units.copies
    if verdict.n_subjects:
        source = verdict.setup.identity_source or "dataset.identity"
        sentences.append(
            f"According to {source}, the images show "
            f"{format_count(verdict.n_subjects, 'subjects')}."
        )
    if copies:
        count = format_subject(sum(map(len, copies)) - len(copies), "images", "are")
        sentences.append(
            f"{count} copied from other audited images, as tables/duplicates.csv shows."
        )
    if not sentences:
        return []
    sentences.append(
        "Every image counts in the rates, but the intervals and tests rest on "
        f"{format_count(verdict.n_units, 'independent units')}."
    )
    return [
        Statement(" ".join(sentences), images=max(copies, key=len, default=()), caption="copies")
    ]
