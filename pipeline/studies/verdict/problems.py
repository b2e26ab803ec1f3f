"""Rank what is wrong with a model, and say in one line whether it can be shipped.

A problem that makes the accuracy unbelievable outweighs one that the accuracy hides, and that
outweighs a weak spot which the accuracy includes. Within each tier, the size decides.
"""

from collections.abc import Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from scipy.special import logit

from ...analysis.statistics.units import ImageName
from ...core.system.counts import format_count
from ..findings.results import AnyFinding
from ..findings.wording import format_percent
from .advice import advise_on_threshold, list_advice
from .data_sentences import GIVEAWAY_MEANINGS, advise_on_data
from .metric_sentences import describe_weak_classes
from .results import Verdict
from .shortcuts import group_findings
from .statements import Statement, format_rate, quote_class
from .thresholds import ThresholdGain

MAX_PROBLEMS = 3
N_PICTURES = 3
UNBELIEVABLE, HIDDEN, WEAK_SPOT = 2, 1, 0
MIN_SERIOUS_LEAK = 0.02
"""A smaller share of leaked images can hardly move the accuracy."""
MIN_DECISIVE_GIVEAWAY = 0.8
"""A give-away that rises this far from chance to perfection could explain the whole accuracy."""
MIN_SERIOUS_LOSS = 0.1
"""A shortcut is only a weak spot if it causes no mistake, and loses less in its stress test."""


class Picture(NamedTuple):
    """A stored data URI or an image of the dataset, with its caption."""

    source: str | ImageName
    caption: str


class Problem(NamedTuple):
    """One problem, with the pictures that show it and the step that addresses it.

    Attributes:
        tier: `UNBELIEVABLE`, `HIDDEN` or `WEAK_SPOT`.
        size: A number from 0 to 1 that orders the problems of a tier.
        title: A short clause in lower case.
        text: A short sentence with its main figure.
        is_warned: Whether the verdict's headline or warnings state it too.
    """

    tier: int
    size: float
    title: str
    text: str
    pictures: Sequence[Picture]
    step: Statement
    is_warned: bool = True


def list_problems(verdict: Verdict) -> list[Problem]:
    """Return all problems, the heaviest first."""
    problems = [
        *_find_leaks(verdict),
        *_find_giveaways(verdict),
        *(_describe_shortcut(verdict, findings) for findings in group_findings(verdict)),
        *_find_recall_problems(verdict),
        *_find_failure_groups(verdict),
    ]
    return sorted(problems, key=lambda problem: (-problem.tier, -problem.size))


def state_readiness(verdict: Verdict, problems: Sequence[Problem]) -> str:
    """Say whether the model can be shipped. The user alone knows which accuracy is enough."""
    tier = problems[0].tier if problems else None
    if tier == UNBELIEVABLE:
        return "Do not ship it yet: these images cannot show how good the model is."
    if tier == HIDDEN:
        return "Do not ship it yet: its accuracy hides a serious problem."
    if verdict.pending:
        return "It is too early to say whether the model can be shipped."
    if verdict.overall is None:
        return "Without labels, it is unknown whether the model can be shipped."
    if verdict.metrics[0]["accuracy_low"] <= verdict.metrics[0]["majority_accuracy"]:
        return "Do not ship it yet: it is not shown to beat always giving the most common answer."
    n_untested = list(list_checks(verdict).values()).count(None)
    limit = f", but {format_count(n_untested, 'checks')} could not be made" if n_untested else ""
    found = "Only weak spots were found" if problems else "No problem was found"
    return f"{found}{limit}. Ship it only if this accuracy is enough for your use."


def choose_next_step(verdict: Verdict, problems: Sequence[Problem]) -> Statement:
    """Return the step against the heaviest problem, or else the first advice."""
    return problems[0].step if problems else list_advice(verdict)[0]


def list_checks(verdict: Verdict) -> dict[str, bool | None]:
    """Say of each check whether the model has passed it. None means that it was not tested."""
    leaks, has_labels = verdict.leaks, verdict.overall is not None
    is_searched = has_labels and verdict.columns is not None
    has_classes = len(verdict.class_accuracies) > 1
    n_shared = leaks and leaks.n_shared_subjects
    checks = {
        "copies of training images": None if leaks is None else not leaks.copies,
        "subjects shared with the training": None if n_shared is None else not n_shared,
        "labels given away by the data": not verdict.giveaways
        if is_searched and has_classes
        else None,
        "classes that are mostly missed": not describe_weak_classes(verdict)
        if has_labels
        else None,
        "failure groups": not verdict.failure_groups if is_searched else None,
    }
    if verdict.labelled.outcomes.list_thresholded_classes():
        checks["wrong decision threshold"] = not verdict.thresholds
    return checks | verdict.stored.checks


def _find_leaks(verdict: Verdict) -> Iterator[Problem]:
    if not (leaks := verdict.leaks) or not leaks.images:
        return
    relation = "show subjects of the training"
    if leaks.n_copied == len(leaks.images):
        relation = "are copies of training images"
    text = f"{len(leaks.images):,} of {leaks.n_searched:,} images {relation}."
    if rate := leaks.accuracy_without:
        text += f" On the other {rate.n:,}, the accuracy is {format_rate(rate)}."
    pair = max(
        (copy for copy in leaks.copies if copy.tiles), key=lambda x: x.similarity, default=None
    )
    captions = ("audited image", "training image")
    pictures = list(map(Picture, pair.tiles, captions)) if pair else []
    share = len(leaks.images) / leaks.n_searched
    yield Problem(
        UNBELIEVABLE if share >= MIN_SERIOUS_LEAK else WEAK_SPOT,
        share,
        "the training data leaks into these images",
        text,
        pictures or [Picture(image, "subject of the training") for image in leaks.images[:2]],
        advise_on_data(verdict)[0],
    )


def _find_giveaways(verdict: Verdict) -> Iterator[Problem]:
    """Yield the strongest metadata predictor of the label. A user's column may be legitimate."""
    if not verdict.giveaways:
        return
    giveaway = min(verdict.giveaways, key=lambda entry: entry.source == "column")
    accuracy = giveaway.balanced_accuracy.value
    text = (
        f"{giveaway.description[0].upper()}{giveaway.description[1:]} alone tells the class with a "
        f"balanced accuracy of {accuracy:.0%}, where guessing gives {giveaway.chance:.0%}. "
        f"{GIVEAWAY_MEANINGS[giveaway.source]}"
    )
    pictures = [Picture(*example) for example in giveaway.examples[:N_PICTURES]]
    step, tier = Statement(f"Check whether {giveaway.description} restates the label."), WEAK_SPOT
    size = (accuracy - giveaway.chance) / (1 - giveaway.chance)
    if giveaway.source != "column":
        step = advise_on_data(verdict)[-1]
        tier = UNBELIEVABLE if size >= MIN_DECISIVE_GIVEAWAY else HIDDEN
    extent = "gives" if size >= MIN_DECISIVE_GIVEAWAY else "partly gives"
    yield Problem(tier, size, f"the data {extent} the label away", text, pictures, step)


def _describe_shortcut(verdict: Verdict, findings: Sequence[AnyFinding]) -> Problem:
    """Present the findings of one kind by the most costly of them."""
    first = findings[0]
    classes = quote_class(verdict, first.target)
    if n_others := len({finding.target for finding in findings}) - 1:
        classes += f" and {format_count(n_others, 'other classes')}"
    text = f"It recognises {classes} by {first.wording.subject}."
    for stress in first.stress[:1]:
        text += (
            f" With that edited to mislead, it is right on {format_percent(stress.accuracy)} of "
            f"{stress.n} images, against {stress.control_accuracy.value:.0%} after a neutral edit."
        )
    roles = ("original", "edited to mislead", "neutral edit")
    pictures = [
        Picture(tile, f"{role}: predicted {quote_class(verdict, prediction)}")
        for role, (tile, prediction) in zip(roles, first.stress_example, strict=False)
    ]
    shown = [Picture(tile, first.wording.caption) for tile in first.row["shown"] or ()]
    loss, n_caused = first.cost
    is_mild = first.stress and loss < MIN_SERIOUS_LOSS and not n_caused
    return Problem(
        WEAK_SPOT if is_mild else HIDDEN,
        loss,
        "it takes a shortcut",
        text,
        pictures or shown[:N_PICTURES],
        Statement(first.wording.advice),
    )


def _find_recall_problems(verdict: Verdict) -> Iterator[Problem]:
    """Yield at most one problem: a badly set decision threshold, or classes with a low recall."""
    weak = describe_weak_classes(verdict)
    if not weak and not verdict.thresholds:
        return
    worst, rate = next(iter(verdict.class_accuracies.items()))
    missed = (entry for entry in verdict.confusions if entry.label == worst)
    pictures = _show_mistakes(
        verdict, [image for entry in missed for image in entry.images[:N_PICTURES]]
    )
    if not verdict.thresholds:
        step = Statement(
            f"Check the labels of {quote_class(verdict, worst)}, and add images of it."
        )
        step = next(iter(advise_on_threshold(verdict)), step)
        yield Problem(
            HIDDEN, 1 - rate.value, "a class is mostly missed", f"It {weak}.", pictures, step
        )
        return
    gain = verdict.thresholds[0]
    text = (
        f"Predicting {quote_class(verdict, gain.label)} above a probability of "
        f"{gain.threshold} would take the accuracy from {gain.accuracy[0]:.0%} to "
        f"{gain.accuracy[1]:.0%}. {_describe_lost_recall(verdict, gain)}"
    ).strip()
    yield Problem(
        HIDDEN,
        1 - rate.value,
        "the decision threshold is wrong for these images",
        f"It {weak}. {text}" if weak else text,
        pictures,
        advise_on_threshold(verdict)[0],
        is_warned=False,
    )


def _describe_lost_recall(verdict: Verdict, gain: ThresholdGain) -> str:
    """Say how many more images of the thresholded class would be missed, if any."""
    _, is_true_m, is_predicted_m, log_odds_m, _ = verdict.labelled.outcomes.build_task(gain.label)
    assert log_odds_m is not None
    n_before = int((is_true_m & ~is_predicted_m).sum())
    n_after = int((is_true_m & (log_odds_m <= logit(gain.threshold))).sum())
    if n_after <= n_before:
        return ""
    name = quote_class(verdict, gain.label)
    return f"It would then miss {n_after} images of {name} instead of {n_before}."


def _find_failure_groups(verdict: Verdict) -> Iterator[Problem]:
    """Yield the worst group, which the headline may cite too."""
    if (group := verdict.worst_group) is None or verdict.overall is None:
        return
    description = group.description.replace(f"look like {group.images[0][1]}", "look alike")
    rate, rest = group.error_rate, "classes" if group.label is None else "class"
    text = (
        f"{description}: {rate.n_counted} of {rate.n} are wrong ({rate.value:.0%}), against "
        f"{group.rest_error_rate.value:.0%} in the rest of their {rest}."
    )
    yield Problem(
        WEAK_SPOT,
        rate.n_counted / verdict.overall.n,
        "it fails more often on one kind of image",
        text,
        _show_mistakes(verdict, group.mistakes),
        Statement("Label more images like these mistakes, and retrain with them."),
        is_warned=False,
    )


def _show_mistakes(verdict: Verdict, mistakes: Sequence[ImageName]) -> list[Picture]:
    """Caption the first mistakes with their labels and their predictions."""
    images, pictures = verdict.labelled, []
    for image in islice(mistakes, N_PICTURES):
        index = images.names.index(image)
        label, prediction = (
            quote_class(verdict, int(class_n[index]))
            for class_n in (images.label_n, images.outcomes.prediction_n)
        )
        is_simple = not verdict.is_multi_label
        pictures.append(
            Picture(image, f"labelled {label}, predicted {prediction}" if is_simple else "mistake")
        )
    return pictures
