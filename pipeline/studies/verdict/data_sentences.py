"""State what a verdict says about the data: its split, its leaks, its units and its give-aways."""

import shlex
from itertools import islice

from ...core.system.counts import format_count, format_subject
from ...core.system.credentials import redact_secrets
from ..findings.wording import format_percent
from .giveaways import Giveaway
from .leaks import CLEAN_LIST_PATH
from .results import Verdict
from .statements import (
    MAX_LISTED_CLASSES,
    Statement,
    format_accuracy,
    format_rate,
    quote_class,
    truncate_statements,
)

N_SHOWN_PAIRS = 2
GIVEAWAY_MEANINGS = {
    "file": "The classes probably come from different sources.",
    "corners": "The classes were probably photographed in different conditions.",
    "column": "Unless it restates the label, a model can learn it in place of the class.",
}


def describe_leak(verdict: Verdict) -> str:
    """Return a clause on how the audited images have leaked, or an empty string."""
    leaks, clauses = verdict.leaks, []
    if leaks and leaks.copies:
        copies = (
            "is a copy of a training image"
            if leaks.n_copied == 1
            else "are copies of training images"
        )
        clauses.append(f"{leaks.n_copied} {copies}")
    if leaks and (n_shared := leaks.n_shared_subjects):
        share = "all" if n_shared == verdict.n_subjects else f"{n_shared} of"
        clauses.append(
            f"{share} {format_subject(verdict.n_subjects, 'subjects', 'are')} "
            f"shared with the training"
        )
    return ", and ".join(clauses)


def list_data_warnings(verdict: Verdict) -> list[str]:
    """Return short sentences on leaks, on unnamed subjects and on give-aways."""
    warnings = []
    if (leaks := verdict.leaks) and leaks.images:
        count = f"{len(leaks.images)} of {leaks.n_searched} images"
        warnings.append(f"The training data leaks into {count}.")
        if rate := leaks.accuracy_without:
            warnings[0] += f" Without them, the accuracy is {format_accuracy(rate)}."
        elif verdict.overall:
            warnings[0] += " No image is left to show the accuracy on new data."
    if suspected := verdict.suspected_subjects:
        warnings.append(
            f"The paths seem to name {suspected.n_subjects} subjects, such as {suspected.example}, "
            f"and the mistakes cluster by them. By subject, the accuracy is "
            f"{format_accuracy(suspected.accuracy)}. Add {_format_identity(suspected.setting)}."
        )
    if verdict.giveaways:
        strongest = {entry.source: entry.description for entry in reversed(verdict.giveaways)}
        named = [
            entry.description
            for entry in verdict.giveaways
            if entry.description in strongest.values()
        ]
        warnings.append(f"The data gives the label away by {' and by '.join(named)}.")
    return warnings


def state_data(verdict: Verdict) -> list[Statement]:
    """Return the statements on whether the images can show the accuracy."""
    giveaways = [Statement(describe_giveaway(entry)) for entry in verdict.giveaways]
    if giveaways:
        giveaways = truncate_statements(giveaways, "report/verdict.json")
        sources = dict.fromkeys(entry.source for entry in verdict.giveaways)
        meanings = " ".join(GIVEAWAY_MEANINGS[source] for source in sources)
        text = f"{meanings} This describes the data, and does not show what the model uses."
        giveaways = [Statement(" ".join([*(entry.text for entry in giveaways), text]))]
    return [*_state_leaks(verdict), *giveaways, *_state_split(verdict), *_state_units(verdict)]


def describe_giveaway(giveaway: Giveaway) -> str:
    """Return the sentences on one give-away."""
    return (
        f"{giveaway.example} From {giveaway.description} alone, the label is guessed with a "
        f"balanced accuracy of {format_percent(giveaway.balanced_accuracy)}, where chance is "
        f"{giveaway.chance:.0%}."
    ).strip()


def advise_on_data(verdict: Verdict) -> list[Statement]:
    """Return how to get images whose accuracy can be believed."""
    advice = []
    if (leaks := verdict.leaks) and leaks.images:
        unit = "images of one subject" if leaks.n_shared_subjects else "copies of a picture"
        text = f"Split the data again, with all {unit} in the same split, and retrain."
        settings = []
        if leaks.clean_images:
            text += " To judge only the clean images, audit into a new run directory, adding:"
            settings = [f"dataset.keys={redact_secrets(verdict.out).rstrip('/')}/{CLEAN_LIST_PATH}"]
            settings += [f"dataset.split={verdict.setup.split}"] if verdict.setup.split else []
        advice.append(Statement(text, shlex.join(settings)))
    if suspected := verdict.suspected_subjects:
        text = "If the paths name patients, slides or other subjects, audit again with:"
        advice.append(Statement(text, _format_identity(suspected.setting)))
    if telling := [entry for entry in verdict.giveaways if entry.source != "column"]:
        classes = "both classes" if len(verdict.class_accuracies) == 2 else "all classes"
        text = (
            f"Collect {classes} from one source and under the same conditions, so that "
            f"{telling[0].description} no longer gives the label away. Retrain, and audit again."
        )
        advice.append(Statement(text))
    return advice


def _state_leaks(verdict: Verdict) -> list[Statement]:
    leaks = verdict.leaks
    if leaks is None and verdict.pending:
        return []
    if leaks is None:
        return [Statement("Leaks were not checked. Give the training images as train=<path>.")]
    searched = format_count(leaks.n_training, "training images")
    subjects = "Shared subjects were not checked, which needs dataset.identity."
    if leaks.n_shared_subjects is not None:
        subjects = "" if leaks.n_shared_subjects else "No subject is shared with the training."
    if not leaks.images:
        return [Statement(f"No copy of an audited image was found among {searched}. {subjects}")]
    text = f"The audited images were compared with {searched}: {describe_leak(verdict)}."
    if leaks.class_accuracies_without:
        listed = ", ".join(
            f"{quote_class(verdict, label)} {format_rate(rate)} of {rate.n} (with them "
            f"{verdict.class_accuracies[label].value:.0%})"
            for label, rate in islice(leaks.class_accuracies_without.items(), MAX_LISTED_CLASSES)
        )
        text += (
            f" Without the leaked images, the accuracy is: {listed}. Leaked images may be easier "
            "or harder, so the difference is not the leak's effect alone."
        )
    conflicts = [copy for copy in leaks.copies if copy.other_label]
    paragraphs = [(f"{text} {subjects}".strip(), leaks.copies)]
    if conflicts:
        count = format_subject(len(conflicts), "images", "have")
        paragraphs.append(
            (f"{count} a copy with another label in the training. See tables/leaks.csv.", conflicts)
        )
    return [
        Statement(
            text,
            tiles=[tile for copy in copies for tile in copy.tiles][: 2 * N_SHOWN_PAIRS],
            caption="audited images, each followed by its training image",
        )
        for text, copies in paragraphs
    ]


def _state_split(verdict: Verdict) -> list[Statement]:
    if not (others := verdict.setup.other_splits):
        return []
    choices = " or ".join(shlex.quote(f"dataset.split={name}") for name in others)
    return [
        Statement(f"Only the split “{verdict.setup.split}” was judged. For another, add {choices}.")
    ]


def _state_units(verdict: Verdict) -> list[Statement]:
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


def _format_identity(setting: str) -> str:
    return shlex.quote(f"dataset.identity={setting}")
