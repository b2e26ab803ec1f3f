"""Check whether the audited images are copies of training images, or show their subjects."""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import numpy as np

from ....analysis.report.tables import Table
from ....core.system.counts import format_count, format_subject
from ....core.system.credentials import redact_secrets
from ...similarity.leaks import Copy
from ...similarity.unit_split import UNIT_SPLIT_PATH
from ..accuracy import name_rate_columns
from ..leaks import CLEAN_LIST_PATH, MIN_BLOCKING_SHARE, Leaks
from ..measurements import Measurements
from ..statements import Statement
from .base import Check, CheckResult, Example, Gallery, Picture, Problem, Severity

MIN_RISKY_SHARE = 0.01
"""A smaller share of leaked images cannot move the accuracy by a point, so it is only a note."""
MIN_BLOCKING_CLASS_SHARE = 0.2
MIN_BLOCKING_CLASS_IMAGES = 3
"""A leak also blocks if it covers that share of one class, and at least this many of its images."""
N_SHOWN_PAIRS = 2
PAIR_CAPTIONS = ("audited image", "training image")


class TrainingLeaks(Check):
    """Checks for leaks from the training, and weighs them by their share overall and by class."""

    name = "leaks"
    title = "leaks from the training"
    question = "validity"

    def run(self, verdict: Measurements) -> CheckResult:
        """Report the leaked images with the corrected accuracy, and any suspected copies."""
        if (leaks := verdict.leaks) is None:
            reason = "Leaks were not checked. Give the training images as train=<path>."
            return CheckResult(reason="They are still sought." if verdict.pending else reason)
        problems = [_weigh_leak(verdict, leaks)] if leaks.images else []
        is_failed, reason = any(problem.severity != "note" for problem in problems), ""
        if verdict.n_subjects and leaks.n_shared_subjects is None and not is_failed:
            reason = "The subjects could not be compared with those of the training images."
        elif not is_failed:
            reason = _describe_uncompared(verdict, leaks)
        if leaks.suspected_copies:
            problems.append(suspicion := _weigh_suspected_copies(leaks))
            if suspicion.severity == "risk" and not is_failed:
                reason = "Some images could not be told from copies of training images."
        numbers: dict[str, float] = {"leaked_images": len(leaks.images)}
        if leaks.accuracy_without:
            numbers["accuracy_without_leaks"] = leaks.accuracy_without.value
        if corrected := verdict.corrected_accuracy:
            numbers |= corrected.to_columns("corrected_accuracy")
        could_miss = "strongly edited copies of training images"
        if leaks.n_shared_subjects is None:
            could_miss += ", or other photographs of their people or objects"
        return CheckResult(
            problems=problems,
            reason=reason,
            could_miss=could_miss,
            details=[_state_search(verdict, leaks)],
            advice=list(_advise_on_clean_images(verdict, leaks)),
            numbers=numbers,
            tables={
                "leaks": _tabulate(leaks.copies, "The copies of training images"),
                "suspected_leaks": _tabulate(leaks.suspected_copies, "The suspected copies"),
            },
            galleries=[
                _show_pairs(leaks.copies, "Random examples of the copies of training images"),
                _show_pairs(leaks.suspected_copies, "Random examples of the suspected copies"),
            ],
            unfit_images=frozenset(leaks.images),
        )

    def build_record(self, verdict: Measurements) -> Mapping[str, Any]:
        """Return the key `leaks`. Its figures are None if leaks were not checked."""
        leaks, corrected = verdict.leaks, verdict.corrected_accuracy
        names = [f"corrected_accuracy{end}" for end in ("", "_low", "_high")]
        record = {
            "checked": leaks is not None,
            "training_images": leaks and leaks.n_training,
            "images": leaks and len(leaks.images),
            "copies": leaks and leaks.n_copied,
            "suspected_copies": leaks and len(leaks.suspected_copies),
            "label_conflicts": leaks and sum(bool(copy.other_label) for copy in leaks.copies),
            "shared_subjects": leaks and leaks.n_shared_subjects,
            **dict(zip(names, corrected or (None, None, None), strict=True)),
            **name_rate_columns("accuracy_without", leaks and leaks.accuracy_without),
            "classes": [
                {"label": label, "class": verdict.name_class(label)}
                | name_rate_columns("accuracy_without", rate)
                for label, rate in (leaks.class_accuracies_without.items() if leaks else ())
            ],
        }
        return {"leaks": record}


def _describe_uncompared(verdict: Measurements, leaks: Leaks) -> str:
    """Return a sentence if the check would fail with one leak for each uncompared image."""
    n_training = verdict.setup.leaks.n_uncompared if verdict.setup.leaks else 0
    n_uncompared = n_training + verdict.n_without_subject
    if not n_uncompared or leaks.share + n_uncompared / verdict.n_images < MIN_RISKY_SHARE:
        return ""
    return (
        f"Leaks may hide in {format_count(n_uncompared, 'audited or training images')} without a "
        "subject or a readable file."
    )


def _weigh_leak(verdict: Measurements, leaks: Leaks) -> Problem:
    """Return the problem of the images that have certainly leaked."""
    n_leaked = len(leaks.images)
    if leaks.n_copied < n_leaked:
        relation = f"{'shows a subject' if n_leaked == 1 else 'show subjects'} of the training"
    elif n_leaked == 1:
        relation = "is a copy of a training image"
    else:
        relation = "are copies of training images"
    sentences = [f"{n_leaked:,} of {leaks.n_searched:,} images {relation}."]
    cost = leaks.share
    severity: Severity = "risk" if cost >= MIN_RISKY_SHARE else "note"
    label, n_in_class, class_size = _find_most_leaked_class(verdict, leaks)
    if cost >= MIN_BLOCKING_SHARE:
        severity = "blocker"
    elif n_in_class >= MIN_BLOCKING_CLASS_SHARE * class_size:
        severity, cost = "blocker", n_in_class / class_size
        name = verdict.stored.quote_class(label)
        sentences.append(f"They include {n_in_class} of the {class_size} images of {name}.")
    if severity != "note" and verdict.overall:
        sentences.append(_describe_correction(verdict, leaks))
    subjects = [Picture(image, "subject of the training") for image in leaks.images[:2]]
    return Problem(
        severity=severity,
        title="the training data leaks into these images",
        text=" ".join(sentences),
        cost=cost,
        pictures=_show_closest_pair(leaks.copies) or subjects,
        step=_advise_on_split(verdict, leaks),
    )


def _find_most_leaked_class(verdict: Measurements, leaks: Leaks) -> tuple[int, int, int]:
    """Return the class with the largest leaked share, its leaked images and its searched images.

    Classes with too few leaked images to block are passed over. Without any other, no image counts.
    """
    images = verdict.labelled
    is_leaked_n = images.mark(leaks.images)
    is_searched_n = is_leaked_n | images.mark(leaks.clean_images)
    counts = [(0, 0, 1)]
    for label in images.outcomes.list_classes():
        task = images.outcomes.build_task(label)
        members = np.flatnonzero(task.is_known_n)[task.is_true_m]
        if (n_leaked := int(is_leaked_n[members].sum())) >= MIN_BLOCKING_CLASS_IMAGES:
            counts.append((label, n_leaked, int(is_searched_n[members].sum())))
    return max(counts, key=lambda entry: entry[1] / entry[2])


def _describe_correction(verdict: Measurements, leaks: Leaks) -> str:
    """Return a sentence on the accuracy that new images would show, or on why it is unknown."""
    if corrected := verdict.corrected_accuracy:
        # On real data, the point estimate is often no nearer to the truth than the plain accuracy.
        bounds = f"{corrected.low:.1%} and {corrected.high:.1%}"
        return f"Corrected for that, the accuracy is likely between {bounds}."
    if not (clean := leaks.accuracy_without):
        return "No image is left to show the accuracy on new data."
    cause = "too few images are left"
    if verdict.may_have_undetected_leaks:
        cause = "further images are likely to have relatives in the training"
    text = f"The accuracy on new data is unknown, because {cause}."
    if clean.high < (verdict.accuracy or 0):
        text += f" On the other {clean.n:,} images, it is already down to {clean.value:.1%}."
    return text


def _weigh_suspected_copies(leaks: Leaks) -> Problem:
    """Return the problem of the matches that could be copies, or look-alikes of a fixed camera."""
    n_suspected = len(leaks.suspected_copies)
    share = n_suspected / leaks.n_searched
    return Problem(
        severity="risk" if share >= MIN_RISKY_SHARE else "note",
        title="some images may be copies of training images",
        text=(
            f"{format_subject(n_suspected, 'images', 'are')} almost equal to a training image, "
            "but could also be another picture from a fixed camera."
        ),
        cost=share,
        pictures=_show_closest_pair(leaks.suspected_copies),
        step=Statement("Look at the suspected copies in the report. If they are, split again."),
    )


def _state_search(verdict: Measurements, leaks: Leaks) -> Statement:
    """Say what was searched, and how many copies and shared subjects were found."""
    searched = format_count(leaks.n_training, "training images")
    copies = f"No copy of an audited image was found among {searched}."
    if leaks.copies:
        copies = f"{format_subject(leaks.n_copied, 'images', 'have')} a copy among {searched}."
    subjects = "Shared subjects were not checked, which needs dataset.identity."
    if n_shared := leaks.n_shared_subjects:
        count = format_subject(verdict.n_subjects, "subjects", "are")
        share = "All" if n_shared == verdict.n_subjects else f"{n_shared} of"
        subjects = f"{share} {count} shared with the training."
    elif n_shared is not None:
        subjects = "No subject is shared with the training."
    return Statement(
        f"{copies} {subjects}",
        tiles=[tile for copy in leaks.copies for tile in copy.tiles][: 2 * N_SHOWN_PAIRS],
        caption="audited images, each followed by its training image",
    )


def _advise_on_split(verdict: Measurements, leaks: Leaks) -> Statement:
    """Return how to split the images again, with the list that does so if there is one."""
    unit = "images of one subject" if leaks.n_shared_subjects else "copies of a picture"
    text = f"Split the data again, with all {unit} in the same split, and retrain."
    if leaks.has_unit_split:
        text += f" {_locate(verdict, UNIT_SPLIT_PATH)} lists such a split."
    return Statement(text)


def _advise_on_clean_images(verdict: Measurements, leaks: Leaks) -> Iterator[Statement]:
    """Yield how to audit only the images without a known leak, if there are both kinds."""
    if leaks.clean_images and leaks.share >= MIN_RISKY_SHARE:
        settings = [f"dataset.keys={_locate(verdict, CLEAN_LIST_PATH)}"]
        settings += [f"dataset.split={verdict.setup.split}"] if verdict.setup.split else []
        text = (
            "The images without a known leak may be easier than new images. To judge only them, "
            "audit into a new run directory, adding:"
        )
        yield Statement(text, shlex.join(settings))


def _locate(verdict: Measurements, path: str) -> str:
    return f"{redact_secrets(verdict.out).rstrip('/')}/{path}"


def _show_closest_pair(copies: Sequence[Copy]) -> list[Picture]:
    pair = max((copy for copy in copies if copy.tiles), key=lambda x: x.similarity, default=None)
    return list(map(Picture, pair.tiles, PAIR_CAPTIONS, strict=True)) if pair else []


def _show_pairs(copies: Sequence[Copy], title: str) -> Gallery:
    drawn = (copy for copy in copies if copy.tiles and not copy.other_label)
    return Gallery(title, [Example(x.tiles, f"{x.key} and {x.training_key}") for x in drawn])


def _tabulate(copies: Sequence[Copy], title: str) -> Table:
    return Table(
        ["shard", "key", "training_shard", "training_key", "similarity", "other_label"],
        [[*copy[:4], f"{copy.similarity:.3f}", copy.other_label] for copy in copies],
        title,
    )
