"""Doubt the labels, the colours or the weights of a set-up, given a sample of labelled images.

A function that doubts a fact returns the reason with the setting that decides it, or else no text.
"""

import numpy as np
import torch

from ..analysis.statistics.label_fit import MATCHING_ADVICE
from ..core.facts import OWN_TRANSFORM
from ..data.classes.labels import group_similar_names
from ..models.sources import CHOSEN_RELEASE
from ..models.untrained_head import has_initial_weights, has_trained_norms
from ..studies.base.work.class_matching import describe_surplus_classes, read_dataset_names
from .classified_sample import ClassifiedSample
from .label_agreement import (
    GOOD_ACCURACY,
    IMAGES_PER_STEP,
    MIN_IMAGES,
    Alternative,
    beats_chance,
    is_at_chance,
    is_undecided,
)
from .preprocessing import list_variants
from .significance import compute_sign_flip_p_value

COLOUR_SIGNIFICANCE_LEVEL = 0.01
MAX_SURPLUS_SHARE = 0.05
"""A few labels beyond the last output are mistakes of single images, which get failed rows."""
LOADING_ADVICE = (
    "that the trained weights are loaded: load_state_dict(strict=False) skips those whose names "
    "differ."
)
UNTRAINED_HEAD = (
    f"The network's last layer seems never to have been trained. Check {LOADING_ADVICE}"
)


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
    sample: ClassifiedSample, better: Alternative | None, *, is_needed: bool, judges_model: bool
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
    if judges_model and is_judged:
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


def doubt_colours(sample: ClassifiedSample) -> str:
    """Doubt the order of the colours of an accurate model, if the labels lead by more in reverse.

    Another size or contrast scales the logits, so only this change can be judged by the leads. The
    sample must be at its first step.
    """
    model = sample.model
    is_open = model.sources.get("mean") in (OWN_TRANSFORM, CHOSEN_RELEASE)
    swaps = [x for x in list_variants(model.preprocessing) if x.name == "BGR"]
    if not (is_open and swaps and len(sample) >= MIN_IMAGES and is_accurate(sample)):
        return ""
    gains: list[float] = []
    for image in range(len(sample)):
        gains.append(sample.measure_lead(image, swaps[0]) - sample.measure_lead(image))
        if len(gains) >= MIN_IMAGES and sum(gains) <= 0:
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
        f"no better than chance. Check the class names, and {LOADING_ADVICE}"
    )


def doubt_head(sample: ClassifiedSample) -> str:
    """Doubt a head that seems never to have been trained, unless it does predict the labels.

    Without enough labels, only a trained body shows that random weights are an oversight.
    """
    layer = sample.model.last_layer
    is_initial = layer is not None and has_initial_weights(layer)
    if len(sample) < MIN_IMAGES:
        is_untrained = is_initial and has_trained_norms(sample.model.unmerged_module)
    elif layer is None:
        is_untrained = is_undecided(sample.collect_logits()) and is_at_chance(sample)
    else:  # A random head on good features can beat chance, by being right for a whole class.
        is_untrained = is_initial and sample.mark_correct().mean() < GOOD_ACCURACY
    return UNTRAINED_HEAD if is_untrained else ""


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
