"""Decide what a set-up only guesses, and whether a sample of labelled images supports the guess.

A function that doubts a fact returns the reason with the setting that decides it, or else no text.
"""

from collections.abc import Collection

import numpy as np
import torch

from ..analysis.statistics.label_fit import MATCHING_ADVICE
from ..core.facts import OWN_TRANSFORM
from ..data.classes.labels import group_similar_names
from ..models import Model
from ..models.own_preprocessing import IMAGENET_DEFAULTS
from ..models.settings import advise_on_keys
from ..models.transformers_utils import NO_PROCESSOR
from ..studies.base.work.class_matching import describe_surplus_classes, read_dataset_names
from .classified_sample import ClassifiedSample
from .label_agreement import (
    IMAGES_PER_STEP,
    MIN_IMAGES,
    Alternative,
    beats_chance,
    is_at_chance,
    is_undecided,
)
from .preprocessing import Variant, list_sizes, list_variants
from .significance import compute_sign_flip_p_value

BASELESS_SOURCES = (IMAGENET_DEFAULTS, NO_PROCESSOR)
"""Nothing links these values to the network. Those of its architecture's release may be assumed."""
DECISIVE_KEYS = ("input_size", "mean", "std")
"""These must be known. A crop or an interpolation stands unless another one is far better."""
MIN_LEAD = 3
"""A baseless guess must get this many more images right than each of its rivals."""
COLOUR_SIGNIFICANCE_LEVEL = 0.01
MAX_SURPLUS_SHARE = 0.05
"""A few labels beyond the last output are mistakes of single images, which get failed rows."""


def is_order_guessed(sample: ClassifiedSample) -> bool:
    """Check whether only its place or its number relates a label to an output."""
    data, classes = sample.data, sample.classes
    is_given = data.class_outputs is not None or classes.attribute is not None
    lists_outputs = (
        data.class_names
        and not data.list_unmatched_names()
        and len(read_dataset_names(data)) == sample.model.n_classes
    )
    return not (is_given or (data.has_own_names and (classes.basis == "name" or lists_outputs)))


def describe_impossible_labels(sample: ClassifiedSample, *, counts_classes: bool) -> str:
    """Doubt the labels for reasons that need no prediction."""
    doubt = _describe_misspelt_class(sample) or _describe_open_numbers(sample)
    return doubt or (describe_surplus_classes(sample.data, sample.model) if counts_classes else "")


def doubt_order(
    sample: ClassifiedSample, better: Alternative | None, *, is_needed: bool, is_audit: bool
) -> str:
    """Doubt a guessed order that lacks support, or an unneeded one that does not fit."""
    if not len(sample) or not is_order_guessed(sample):
        return ""
    if better and better.variant:  # It explains the mistakes.
        return ""
    if better and (better.is_flawless or not better.may_be_weakness):
        return f"{better.describe()} {better.fix}"
    n_outputs = sample.model.n_classes
    largest_N = np.array([max(sample.get_outputs(x)) for x in sample.label_N.tolist()])
    is_judged = len(sample) >= MIN_IMAGES
    surplus_share = np.average(largest_N >= n_outputs, weights=sample.weight_N)
    # Trainers number folders such as 2 and 10 in both orders, so neither may stand unsupported.
    numbers = [int(name) for name in read_dataset_names(sample.data) if name.isdecimal()]
    is_needed |= sample.classes.basis == "order" and numbers != sorted(numbers)
    if is_audit and is_judged:
        return ""
    if is_judged and surplus_share > MAX_SURPLUS_SHARE:
        problem = f"They go up to {largest_N.max()}, but its last output is {n_outputs - 1}."
    elif not _is_supported(sample) if is_needed else _is_refuted(sample):
        problem = f"Only {sample.mark_correct().sum()} of {len(sample)} sampled images are correct."
    else:
        return ""
    unread = "".join(f" The checkpoint records {x}." for x in sample.model.unread_classes[:1])
    keeping = " If the present order is right, set dataset.class_outputs=label."
    return (
        f"Nothing shows that the labels are the model's outputs. {problem}{unread} "
        f"{MATCHING_ADVICE}{keeping * (sample.classes.model_indices is None)}"
    )


def list_open_keys(model: Model, sample: ClassifiedSample | None = None) -> list[str]:
    """Return the baseless keys of the preprocessing that have a rival which is about as good.

    The sample must be at its first step. Without labelled images, every rival is as good.
    """
    keys = [key for key in DECISIVE_KEYS if model.sources.get(key) in BASELESS_SOURCES]
    if not keys:
        return []

    def is_beaten(variant: Variant) -> bool:
        if sample is None or len(sample) < MIN_IMAGES or sample.is_out_of_time:
            return False
        return sample.mark_correct().sum() >= sample.mark_correct(variant).sum() + MIN_LEAD

    variants = [
        *list_variants(model.preprocessing),
        *list_sizes(model, sample.image_hw if sample else None),
    ]
    rivals = [x for x in variants if x.changes.keys() & keys and not x.is_similar]
    return [key for key in keys if not all(is_beaten(x) for x in rivals if key in x.changes)]


def ask_for_input(keys: Collection[str]) -> str:
    """Ask for some keys of the preprocessing, if there are any."""
    if not keys:
        return ""
    return (
        "Neither your settings nor the model state how its images were prepared in training, and "
        f"no labelled images decide it. To state that, {advise_on_keys(keys)}, or pass `transform` "
        "in Python. ImageNet's values are [3,224,224] for the size, [0.485,0.456,0.406] for the "
        "mean and [0.229,0.224,0.225] for the std."
    )


def doubt_input(sample: ClassifiedSample, open_keys: Collection[str]) -> str:
    """Doubt a baseless guess without support, and any guess under which known labels fail."""
    model = sample.model
    if not _is_supported(sample):
        open_keys = list_open_keys(model)
    if open_keys:
        return ask_for_input(open_keys)
    keys = [key for key in DECISIVE_KEYS if model.is_guessed(key)]
    if not keys or is_order_guessed(sample) or not _is_refuted(sample):
        return ""
    return (
        f"Only {sample.mark_correct().sum()} of {len(sample)} sampled images are correct under a "
        f"guessed preprocessing. To state that of the training, {advise_on_keys(keys)}."
    )


def doubt_colours(sample: ClassifiedSample) -> str:
    """Doubt the order of the colours of an accurate model, if the labels lead by more in reverse.

    Another size or contrast scales the logits, so only this change can be judged by the leads. The
    sample must be at its first step.
    """
    model = sample.model
    is_open = model.is_guessed("mean") or model.sources.get("mean") == OWN_TRANSFORM
    swaps = [x for x in list_variants(model.preprocessing) if x.name == "BGR"]
    if not (is_open and swaps and len(sample) >= MIN_IMAGES and is_accurate(sample)):
        return ""
    gains: list[float] = []
    for image in range(len(sample)):
        gains.append(sample.measure_lead(image, swaps[0]) - sample.measure_lead(image))
        if (len(gains) >= MIN_IMAGES and sum(gains) <= 0) or sample.is_out_of_time:
            return ""
    if compute_sign_flip_p_value(torch.tensor(gains)) > COLOUR_SIGNIFICANCE_LEVEL:
        return ""
    return (
        "The model recognises the labels more clearly if red and blue are exchanged. OpenCV reads "
        f"images as BGR, and Pillow as RGB. {swaps[0].format_fix()}"
    )


def doubt_weights(sample: ClassifiedSample) -> str:
    """Doubt the user's own weights if they are at chance, although nothing else is in doubt."""
    is_judged = len(sample) >= IMAGES_PER_STEP and not sample.model.has_imagenet_classes
    if not is_judged or is_order_guessed(sample) or not _is_refuted(sample):
        return ""
    return (
        f"Only {sample.mark_correct().sum()} of {len(sample)} sampled images are correct, which is "
        "no better than chance. Check the class names, and that the trained weights are loaded: "
        "load_state_dict(strict=False) skips those whose names differ."
    )


def confirms_input(sample: ClassifiedSample) -> bool:
    """Check whether a sample, for which no better set-up was found, supports its preprocessing."""
    has_guess = any(map(sample.model.is_guessed, sample.model.preprocessing))
    return has_guess and not sample.is_out_of_time and is_accurate(sample) and beats_chance(sample)


def is_accurate(sample: ClassifiedSample) -> bool:
    """Check whether most images are right, and not all by the same answer."""
    is_correct_N = sample.mark_correct()
    return len(set(sample.label_N[is_correct_N])) > 1 and bool(is_correct_N.mean() > 0.5)


def _is_supported(sample: ClassifiedSample) -> bool:
    """Check whether the model beats chance, or is mostly right. A wrong order gives neither."""
    if not len(sample):
        return False
    is_correct_N, label_N = sample.mark_correct(), sample.label_N
    recalls = [is_correct_N[label_N == label].mean() for label in set(label_N)]
    return bool(np.mean(recalls) > 0.5) or beats_chance(sample)


def _is_refuted(sample: ClassifiedSample) -> bool:
    """Check whether a model that does choose classes agrees with the labels only by chance."""
    return is_at_chance(sample) and not is_undecided(sample.collect_logits())


def _describe_open_numbers(sample: ClassifiedSample) -> str:
    """Ask what bare numbers stand for, if the settings leave that open."""
    data, model, labels = sample.data, sample.model, sample.size_by_label.keys()
    if data.has_own_names or not labels:
        return ""
    if data.class_outputs is not None:
        outputs = data.listed_outputs
        if not outputs or max(labels) - data.counts_labels_from_one < len(outputs):
            return ""
        return (
            f"dataset.class_outputs has {len(outputs)} entries, but the labels go up to "
            f"{max(labels)}. Give the output of each label in turn, or -1 if it has none."
        )
    names_outputs = len(read_dataset_names(data)) in (0, model.n_classes)
    if model.output == "sigmoid" and model.n_classes > 2 and labels == {0, 1} and names_outputs:
        return (
            "The labels 0 and 1 may be the no and yes of one attribute, or the first two of the "
            f"model's {model.n_classes:,} outputs. Set 'dataset.class_outputs=[-1,<its output>]' "
            "for one attribute, or 'dataset.class_outputs=[0,1]'."
        )
    return ""


def _describe_misspelt_class(sample: ClassifiedSample) -> str:
    """Name two spellings of one class, if such spellings account for all surplus classes."""
    names, n_outputs = sample.classes.names, sample.model.n_classes
    if len(names) <= n_outputs or not (groups := group_similar_names(list(filter(None, names)))):
        return ""
    if len(names) - sum(len(group) - 1 for group in groups) != n_outputs:
        return ""
    return (
        f"{' and '.join(map(repr, groups[0]))} count as different classes, so {len(names):,} "
        f"classes are matched with {n_outputs:,} outputs. Spell them the same way."
    )
