"""Match the classes of a dataset to the classes of a model, and resolve the setting `target`.

A dataset numbers its classes in its own way, for example by the sorted names of its folders. A
label is only meaningful to a model after it has been converted to the model's class index.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from difflib import get_close_matches
from typing import Any

import numpy as np

from ....data.classes.class_matching import (
    ClassMapping,
    ClassSpellings,
    expand_class_spellings,
    load_imagenet_spellings,
    match_class_names,
    match_class_synonyms,
)
from ....data.classes.labels import group_similar_names
from ....data.shards import Shards
from ....errors import UsageError
from ....models import Model

MIN_NAMES_FOR_SAME_ORDER = 100
"""With this many names, half of them cannot have the model's index by chance."""
MAX_SAMPLED_SHARDS = 2
MAX_LISTED_NAMES = 3
MAX_SUGGESTED_NAMES = 5
INHERITED_NAMES_KEY = "inherited_class_names"
"""The entry of a night's settings that holds the baseline's class names. No user sets it."""


@dataclass(frozen=True)
class ClassMatch:
    """The correspondence between the classes of a dataset and the classes of a model.

    Attributes:
        model_indices: For each class index of the dataset, the model's classes of that name. None
            means that the dataset and the model use the same indices.
        names: The model's class names by index. If the model has none, these are the dataset's.
        warning: A message about labels that could not be matched, or an empty string.
    """

    model_indices: ClassMapping | None = None
    names: Sequence[str] = field(default=(), repr=False)
    warning: str = ""

    @property
    def has_no_common_class(self) -> bool:
        """Whether not a single class of the dataset is a class of the model."""
        return self.model_indices is not None and not any(self.model_indices.values())


def match_classes(data: Shards, model: Model, *, explains_classes: bool = True) -> ClassMatch:
    """Match the classes of a dataset to the classes of a model by their names.

    A model without class names has ImageNet's only if its weights are known to predict them.

    `dataset.class_outputs` overrules the names. If the run explains another output than a class,
    such as a box, the labels are left as they are.
    """
    dataset_names = read_dataset_names(data)
    model_names = list(model.class_names)
    if data.class_outputs is not None and explains_classes and model.output != "scalar":
        return _match_as_listed(data.class_outputs, dataset_names, model)
    named_classes = {index: name for index, name in enumerate(dataset_names) if name.strip()}
    if not named_classes or not explains_classes or model.output == "scalar":
        return ClassMatch(names=model_names or dataset_names)

    n_model_classes = len(model_names) or model.n_classes
    assumes_imagenet = not model_names and model.has_imagenet_classes
    names_are_numbers = all(name.isdecimal() for name in named_classes.values())
    # A number counts as a name only if the model calls its classes by the same numbers.
    own, known = set(named_classes.values()), set(model_names)
    if names_are_numbers and not (own <= known or (known and known <= own)):
        return _match_by_number(dataset_names, named_classes, model_names, n_model_classes)

    model_has_names = not all(name.isdecimal() for name in model_names)
    if not (names_are_numbers or assumes_imagenet or model_has_names):
        return _match_by_position(dataset_names, n_model_classes)

    if assumes_imagenet:
        spellings = load_imagenet_spellings()
    else:
        spellings = expand_class_spellings(model_names)
    return _match_by_name(dataset_names, named_classes, model_names, spellings)


def inherit_class_names(model: Model, stored_names: Sequence[str] | str | None) -> Model:
    """Give a model without class names those that another run's metadata stores.

    The model itself is returned if it has names, or if there are none to inherit.
    """
    if not stored_names:
        return model
    if model.has_imagenet_classes or not all(map(str.isdecimal, model.class_names)):
        return model
    if isinstance(stored_names, str):
        return replace(model, class_names=(), has_imagenet_classes=True)
    return replace(model, class_names=stored_names)


def describe_surplus_classes(data: Shards, model: Model) -> str:
    """Say so if the data has more classes than the model, and no name shows which are the model's.

    Such folders are often dates or cameras, and such numbers are often the grades of one output.
    """
    own_names = [name for name in data.list_unmatched_names() if name.strip()]
    names = own_names or [name for name in read_dataset_names(data) if name.strip()]
    names = names or _sample_label_numbers(data)
    n_misspelt = sum(len(group) - 1 for group in group_similar_names(names))
    has_names = not all(map(str.isdecimal, model.class_names)) or model.has_imagenet_classes
    is_matched_by_name = has_names and not own_names and not all(map(str.isdecimal, names))
    # The check against the labels has a better message for two spellings of one class.
    if (
        len(names) - n_misspelt <= model.n_classes
        or is_matched_by_name
        or data.class_outputs is not None
    ):
        return ""
    layer = model.last_layer
    outputs = (
        "a single output, which decides between 2 classes"
        if layer is not None and layer.out_features == 1
        else f"{model.n_classes:,} outputs"
    )
    advice = " If the folders are no classes, add dataset.class_level=0."
    return (
        f"The data has {len(names):,} classes ({_format_names(names)}), but the model has "
        f"{outputs}. Give the output of each class in dataset.class_outputs, with -1 for a class "
        f"that the model lacks.{advice if data.get_folder_layout() else ''}"
    )


def describe_renamed_classes(data: Shards) -> str:
    """Say how the data's classes are read, if only their order relates them to `class_names`."""
    own_names, names = data.list_unmatched_names(), read_dataset_names(data)
    matches = match_class_synonyms(own_names, names)
    pairs = [
        f"{own} as {name}"
        for index, (own, name) in enumerate(zip(own_names, names, strict=False))
        if own.strip() and not own.isdecimal() and index not in matches[index]
    ]
    return f"The data's classes are read in their order: {_format_names(pairs)}." if pairs else ""


def _sample_label_numbers(data: Shards) -> list[str]:
    """Return the different labels in a few shards of a dataset without class names."""
    samples = data.sample_labels(MAX_SAMPLED_SHARDS, np.random.default_rng(0))
    return list(map(str, sorted({int(x) for _, _, labels in samples for x in labels if x >= 0})))


def resolve_target(target: str, class_names: Sequence[str]) -> Any:
    """Convert the text of the setting `target` to the value that `Work.target` takes.

    `prediction` and `label` stay as they are, and a class index or a class name becomes an int.
    """
    if target in ("prediction", "label"):
        return target
    if target.isdigit():
        return int(target)
    (indices,) = match_class_names([target], expand_class_spellings(class_names))
    if len(indices) == 1:
        return indices[0]
    if indices:
        raise UsageError(
            f"target={target!r}: This is the name of the classes "
            f"{' and '.join(map(str, indices))}. Use one of these class indices."
        )
    raise UsageError(
        f"target={target!r}: No class has this name. Use 'prediction' or 'label', a class index or "
        f"a class name.{_suggest_class_names(target, class_names)}"
    )


def _suggest_class_names(target: str, class_names: Sequence[str]) -> str:
    """Return a sentence, with a leading space, that helps to correct an unknown class name.

    The result is empty if the model has class names but none is similar.
    """
    if not class_names:
        return " To use names, set dataset.class_names."
    word = target.casefold()
    similar = [name for name in class_names if word in name.casefold().split()]
    similar = similar[:MAX_SUGGESTED_NAMES] or get_close_matches(target, class_names, 3, 0.5)
    return f" Similar names: {', '.join(similar)}." if similar else ""


def read_dataset_names(data: Shards) -> Sequence[str]:
    """Return the dataset's class names, or no names if they are missing or unreadable."""
    try:
        return data.names() or []
    except UsageError:  # Code that needs the names reads them again and reports the error.
        return []


def _match_as_listed(
    outputs: Sequence[int], dataset_names: Sequence[str], model: Model
) -> ClassMatch:
    """Give each class the output that `dataset.class_outputs` lists, and name it accordingly."""
    if not all(type(output) is int and -1 <= output < model.n_classes for output in outputs):
        raise UsageError(
            f"dataset.class_outputs: The model's outputs are numbered from 0 to "
            f"{model.n_classes - 1}. Give one of them for each class, or -1 if the model lacks it."
        )
    n_classes = len(dataset_names) or max(model.n_classes, len(outputs))
    if len(outputs) != n_classes:
        raise UsageError(
            f"dataset.class_outputs has {len(outputs)} entries, but there are {n_classes} classes. "
            "Give the model's output for each label in turn, or -1 for a label without an output."
        )
    names = list(model.class_names) or [str(output) for output in range(model.n_classes)]
    for name, output in zip(dataset_names, outputs, strict=False):
        if output >= 0:
            names[output] = name
    indices = {label: (output,) if output >= 0 else () for label, output in enumerate(outputs)}
    return ClassMatch(indices, names)


def _match_by_number(
    dataset_names: Sequence[str],
    named_classes: Mapping[int, str],
    model_names: Sequence[str],
    n_model_classes: int,
) -> ClassMatch:
    """Read numeric class names as the model's indices, unless the dataset has all the classes.

    If the dataset has as many classes as the model, every class keeps its index. Otherwise a number
    beyond the model's classes gets no match.
    """
    if len(dataset_names) == n_model_classes:
        return ClassMatch(names=model_names or dataset_names)
    model_indices = {
        index: (int(name),) if int(name) < n_model_classes else ()
        for index, name in named_classes.items()
    }
    return _build_match(model_indices, dataset_names, model_names, n_model_classes)


def _match_by_position(dataset_names: Sequence[str], n_model_classes: int) -> ClassMatch:
    """Keep the labels for a model without class names, and warn if the class counts differ."""
    if len(dataset_names) == n_model_classes:
        return ClassMatch(names=dataset_names)
    warning = (
        f"The dataset has {len(dataset_names):,} classes ({_format_names(dataset_names)}), but the "
        f"model has {n_model_classes:,} classes without names, so labels are used as the model's "
        "class indices. If they are not, set dataset.class_names=<file> to a file that lists the "
        "model's classes, one name per line."
    )
    if n_model_classes == len(load_imagenet_spellings()):
        warning += " If the model was trained on ImageNet, set dataset.class_names=imagenet."
    return ClassMatch(names=dataset_names, warning=warning)


def _match_by_name(
    dataset_names: Sequence[str],
    named_classes: Mapping[int, str],
    model_names: Sequence[str],
    spellings: ClassSpellings,
) -> ClassMatch:
    """Look up each dataset class among the spellings of the model's classes.

    A class without a match keeps its index if the other classes show that the dataset and the model
    use the same order.
    """
    matches = match_class_names(list(named_classes.values()), spellings)
    model_indices = dict(zip(named_classes, matches, strict=True))
    n_same_index = sum(index in indices for index, indices in model_indices.items())
    n_other_index = sum(map(bool, matches)) - n_same_index

    n_named = len(named_classes)
    has_model_order = n_named >= MIN_NAMES_FOR_SAME_ORDER and 2 * n_same_index >= n_named
    # A dataset may give ImageNet's 1,000 classes names of its own.
    is_training_dataset = (
        not model_names and len(dataset_names) == len(spellings) and n_other_index <= n_same_index
    )
    if is_training_dataset and not n_same_index:
        return ClassMatch(names=dataset_names)

    all_matches_agree = n_same_index > 0 and n_other_index == 0
    for index in range(len(dataset_names)):
        indices = model_indices.get(index, ())
        keeps_index = (
            index in indices
            or (not indices and (has_model_order or is_training_dataset))
            or (index not in named_classes and all_matches_agree)
        )
        if keeps_index:
            model_indices[index] = (index,)
    display_names = model_names or [class_spellings[0] for class_spellings in spellings]
    return _build_match(model_indices, dataset_names, display_names, len(spellings))


def _build_match(
    model_indices: ClassMapping,
    dataset_names: Sequence[str],
    model_names: Sequence[str],
    n_model_classes: int,
) -> ClassMatch:
    """Return the `ClassMatch` for a mapping from dataset classes to model classes.

    A mapping that changes no index is stored as None. Classes without a match produce a warning.
    """
    if all(model_indices.get(index) == (index,) for index in range(len(dataset_names))):
        return ClassMatch(names=model_names or dataset_names)
    unmatched = [
        name
        for index, name in enumerate(dataset_names)
        if name.strip() and not model_indices.get(index)
    ]
    if not unmatched:
        return ClassMatch(model_indices, model_names)
    n_matched = len(dataset_names) - len(unmatched)
    count = f"Only {n_matched:,}" if n_matched else "None"
    warning = (
        f"{count} of the dataset's {len(dataset_names):,} classes can be found among the model's "
        f"{n_model_classes:,} classes. Images of {_format_names(unmatched)} are treated as "
        "unlabelled. To use their labels, rename these classes to the model's class names."
    )
    return ClassMatch(model_indices, model_names, warning)


def _format_names(names: Sequence[str]) -> str:
    """Join the first few names with commas, and add an ellipsis if there are more."""
    ellipsis = ", ..." if len(names) > MAX_LISTED_NAMES else ""
    return ", ".join(names[:MAX_LISTED_NAMES]) + ellipsis
