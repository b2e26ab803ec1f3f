"""Shortlist the images whose label is likely to be wrong. No label is changed."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from ....analysis.duplicates import find_conflicting_copies
from ....analysis.report.tables import Table
from ....analysis.statistics.classifications import read_matrix
from ....analysis.statistics.intervals import estimate_proportion
from ....analysis.statistics.label_errors import rank_label_errors
from ....analysis.statistics.units import ImageName
from ....core.system.counts import format_count, format_subject
from ..measurements import Measurements
from ..statements import Statement
from .base import N_PICTURES, Check, CheckResult, Example, Gallery, Picture, Problem, needs_labels
from .severity import MIN_BLOCKING_SHARE

MIN_RISKY_SHARE = 0.02
"""A shorter list is a note, because every model makes some confident mistakes."""
N_GALLERY_IMAGES = 24
COLUMNS: Sequence[str] = ("shard", "key", "label", "suggested_label", "evidence", "score")


class Suspect(NamedTuple):
    """An image with a doubtful label.

    Attributes:
        evidence: `copy` if a copy has the other label, and `scores` if the model gives it.
        score: The log-odds of the other label, or None for a copy.
        others: Pictures of its copies.
    """

    image: ImageName
    label: str
    suggested_label: str
    evidence: str
    score: float | None
    others: Sequence[str | ImageName] = ()

    @property
    def caption(self) -> str:
        """Both labels, and where the second comes from."""
        source = "a copy is labelled" if self.evidence == "copy" else "looks like"
        return f"labelled “{self.label}”, but {source} “{self.suggested_label}”"


class LabelErrors(Check):
    """Lists copies with conflicting labels, and then the images that look like another class."""

    name = "labels"
    title = "label errors"
    needs = (needs_labels,)
    question = "validity"

    def run(self, verdict: Measurements) -> CheckResult:
        """Return the shortlist as a problem, a table and a gallery."""
        suspects, reason = _list_suspects(verdict), ""
        n_images = len(verdict.labelled.sampled.names)
        share, _, max_share = estimate_proportion(
            min(len(suspects), n_images), n_images, verdict.confidence
        )
        if share < MIN_RISKY_SHARE and not _can_rank(verdict):
            reason = "Labels are ranked only with the scores of all classes, and one label each."
        elif share < MIN_RISKY_SHARE and max_share >= MIN_BLOCKING_SHARE:
            reason = f"These images are too few to exclude that {max_share:.0%} are mislabelled."
        records = [
            dict(zip(COLUMNS, (*entry.image, *entry[1:5]), strict=True)) for entry in suspects
        ]
        rows = [["" if x is None else str(x) for x in record.values()] for record in records]
        examples = [
            Example([entry.image, *entry.others], f"{entry.image[1]}: {entry.caption}")
            for entry in suspects[:N_GALLERY_IMAGES]
        ]
        problems = [_weigh_suspects(verdict, suspects, share)] if suspects else []
        return CheckResult(
            problems=problems,
            reason=reason,
            could_miss="wrong labels that the model does not clearly contradict",
            advice=[problem.step for problem in problems if problem.step],
            numbers={"label_errors": len(suspects)},
            tables={"label_errors": Table(list(COLUMNS), rows, "The likely label errors", records)},
            galleries=[Gallery("The most likely label errors", examples)],
        )


def _can_rank(verdict: Measurements) -> bool:
    return not verdict.is_multi_label and verdict.labelled.sampled.outcomes.log_odds_nK is not None


def _list_suspects(verdict: Measurements) -> list[Suspect]:
    """Return each doubtful image once, with its strongest evidence."""
    suspects: dict[ImageName, Suspect] = {}
    if not verdict.is_multi_label:
        for suspect in (*_iter_conflicting_copies(verdict), *_iter_look_alikes(verdict)):
            suspects.setdefault(suspect.image, suspect)
    return list(suspects.values())


def _iter_conflicting_copies(verdict: Measurements) -> Iterator[Suspect]:
    """Yield the images of which a copy, among these or the training images, has another label."""
    images, reader = verdict.labelled, verdict.stored.image_reader
    for copy in verdict.leaks.copies if verdict.leaks else ():
        for index in images.locate([copy[:2]]) if copy.other_label else ():
            label = verdict.name_class(int(images.label_n[index]))
            yield Suspect(copy[:2], label, copy.other_label, "copy", None, copy.tiles[1:])
    if verdict.columns is None or reader is None:
        return
    sample = images.sampled
    for first, second in find_conflicting_copies(sample.rows, reader):
        # Of two copies, the label that the model contradicts is more likely to be the wrong one.
        index, other = (first, second) if sample.is_wrong_n[first] else (second, first)
        label, other_label = (verdict.name_class(int(sample.label_n[i])) for i in (index, other))
        yield Suspect(sample.names[index], label, other_label, "copy", None, [sample.names[other]])


def _iter_look_alikes(verdict: Measurements) -> Iterator[Suspect]:
    """Yield the images that the model and their nearest neighbours give to another class."""
    if not _can_rank(verdict):
        return
    sample = verdict.labelled.sampled
    embedding_nD = read_matrix(sample.rows, "embedding")
    for index, suggested, score in rank_label_errors(sample.outcomes, embedding_nD):
        label, other_label = map(verdict.name_class, (int(sample.label_n[index]), suggested))
        yield Suspect(sample.names[index], label, other_label, "scores", round(score, 2))


def _weigh_suspects(verdict: Measurements, suspects: Sequence[Suspect], share: float) -> Problem:
    """Return the problem of a shortlist. It never blocks, as the model may be what is wrong."""
    n_examined = len(verdict.labelled.sampled.names)
    text = f"{len(suspects):,} of {format_count(n_examined, 'images')} may have a wrong label."
    if n_copies := sum(suspect.evidence == "copy" for suspect in suspects):
        text += f" {format_subject(n_copies, 'images', 'have')} a copy with another label."
    return Problem(
        severity="risk" if share >= MIN_RISKY_SHARE else "note",
        title="some labels may be wrong",
        text=text,
        cost=share,
        pictures=[Picture(entry.image, entry.caption) for entry in suspects[:N_PICTURES]],
        step=Statement(
            "Check the labels in tables/label_errors.csv, beginning at the top.",
            images=[suspect.image for suspect in suspects],
            caption="the most likely label errors",
        ),
    )
