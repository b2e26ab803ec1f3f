"""Match the classes of a dataset to the classes of a model, and resolve the setting `target`.

A dataset numbers its classes in its own way, for example by the sorted names of its folders. A
label is only meaningful to a model after it has been converted to the model's class index.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from difflib import get_close_matches
from functools import cached_property
from typing import Any, Literal, Self

import numpy as np

from ....core.class_ranks import parse_rank
from ....core.components import compute_fingerprint
from ....data.classes.class_matching import (
    ClassMapping,
    ClassSpellings,
    are_imagenet_names,
    expand_class_spellings,
    is_same_long_order,
    load_imagenet_spellings,
    match_class_names,
    match_class_synonyms,
)
from ....data.description import join_examples
from ....data.shards import Shards
from ....errors import UsageError
from ....models import Model

MAX_SAMPLED_SHARDS = 2
MAX_LISTED_NAMES = 3
MAX_SUGGESTED_NAMES = 5
INHERITED_NAMES_KEY = "inherited_class_names"
"""The setting of a regression check that holds the baseline's class names. No user sets it."""


@dataclass(frozen=True, kw_only=True)
class ClassMatchOptions:
    """The settings that decide for which output of a model each label stands.

    Attributes:
        explains_classes: False if the setting `answer` names another output, such as a box.
        weights: The setting `model.weights`.
        inherited_names: The class names that a checkpoint takes from its baseline if it has none.
    """

    explains_classes: bool = True
    target: str | int = "prediction"
    weights: str | None = None
    inherited_names: Sequence[str] | str | None = None

    @classmethod
    def from_settings(cls, settings: Mapping[str, Any]) -> Self:
        """Select the options from the settings of any study."""
        return cls(
            explains_classes=not settings.get("answer"),
            target=settings.get("target", "prediction"),
            weights=settings.get("model", {}).get("weights"),
            inherited_names=settings.get(INHERITED_NAMES_KEY),
        )


Basis = Literal["name", "order", "number", "dataset.class_outputs"]
"""What relates a class to an output. `order` is the place of a name among the dataset's names."""


@dataclass(frozen=True)
class ClassMatch:
    """The correspondence between the classes of a dataset and the classes of a model.

    Attributes:
        model_indices: For each class index of the dataset, the model's classes of that name. None
            means that the dataset and the model use the same indices.
        names: The model's class names by index. If the model has none, these are the dataset's.
        warning: A message about labels that could not be matched, or an empty string.
        basis: What the correspondence rests on.
        attribute: The output of a multi-label model of which the labels say no or yes, or None.
    """

    model_indices: ClassMapping | None = None
    names: Sequence[str] = field(default=(), repr=False)
    warning: str = ""
    basis: Basis = "number"
    attribute: int | None = None

    def get_outputs(self, label: int) -> tuple[int, ...]:
        """Convert a dataset's label to the model's outputs, which are none if it has no match."""
        return (label,) if self.model_indices is None else self.model_indices.get(label, ())

    @cached_property
    def names_hash(self) -> str:
        """The hash of the names of the model's classes."""
        return compute_fingerprint(list(self.names))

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
    match = _match_names_or_numbers(data, model, explains_classes=explains_classes)
    has_attribute = explains_classes and model.output == "sigmoid"
    return _match_attribute(data, model, match) if has_attribute else match


def describe_match(data: Shards, model: Model, match: ClassMatch) -> str:
    """Say in one sentence how the labels were matched with the outputs."""
    if match.attribute is not None:
        name = f" ({match.names[match.attribute]})" if match.names else ""
        return (
            f"The labels say no or yes of the model's output {match.attribute}{name}, which "
            "target=label explains on all images."
        )
    if match.has_no_common_class:
        return "No class is matched with an output of the model."
    names = read_dataset_names(data)
    if not names and match.model_indices is None:
        return f"A label is taken as the number of one of the model's {model.n_classes:,} outputs."
    if data.label_shift is not None and not data.has_own_names:
        return f"The output of each label is label{data.label_shift:+}, by dataset.class_outputs."
    if data.listed_outputs is not None and len(data.listed_outputs) != len(names):
        names = [f"the label {label}" for label in range(len(data.listed_outputs))]
    own = set(data.list_annotated_classes((), len(names)) or range(len(names)))
    pairs = [
        f"{name.partition(',')[0]} is output {outputs[0]}"
        for label, name in enumerate(names)
        if label in own and name.strip() and (outputs := match.get_outputs(label))
    ]
    n_others = len(pairs) - MAX_LISTED_NAMES
    examples = ", ".join(pairs[:MAX_LISTED_NAMES]) + f" and {n_others:,} more" * (n_others > 0)
    return (
        f"The classes are matched with the model's {model.n_classes:,} outputs by {match.basis}: "
        f"{examples}. {describe_renamed_classes(data)}"
    ).rstrip()


def _match_attribute(data: Shards, model: Model, match: ClassMatch) -> ClassMatch:
    """Keep the no and yes of one attribute from standing for the first two of many outputs."""
    if data.class_outputs is not None:
        *others, last = data.listed_outputs or [-1]
        is_attribute = last >= 0 and (others == [-1] or bool(data.attribute and not others))
        return replace(match, attribute=last) if is_attribute else match
    if not data.attribute:
        return match
    *no, yes = (
        [output for index in data.list_classes_of(label) for output in match.get_outputs(index)]
        for label in range(max(1, data.count_own_classes()))
    )
    if data.class_names and len(read_dataset_names(data)) == model.n_classes:
        is_named = not data.list_unmatched_names()  # The list names the outputs.
    else:
        is_named = match.basis == "name"
    if is_named and len(yes) == 1 and not any(no):
        return replace(match, warning="", attribute=yes[0])
    if model.n_classes == 2 or (is_named and yes):
        return match
    warning = (
        f"The labels say no or yes of one attribute, {data.attribute}, but none of the model's "
        f"{model.n_classes:,} outputs has this name. Set dataset.class_names to a file with the "
        f"name of each output, or set 'dataset.class_outputs=[{'-1,' * len(no)}<its output>]'."
    )
    return ClassMatch({}, model.class_names, warning)


def _match_names_or_numbers(data: Shards, model: Model, *, explains_classes: bool) -> ClassMatch:
    """Match each class with the output that is listed for it, or has its name or its number."""
    has_own_names = data.has_own_names  # Tars that contradict each other raise an error here.
    dataset_names = read_dataset_names(data)
    model_names = list(model.class_names)
    if explains_classes and model.output != "scalar":
        if data.label_shift is not None:
            return _match_shifted(data.label_shift, data, model)
        if data.listed_outputs is not None:
            return _match_as_listed(data.listed_outputs, dataset_names, model, has_own_names)
    named_classes = {index: name for index, name in enumerate(dataset_names) if name.strip()}
    if not named_classes or not explains_classes or model.output == "scalar":
        return ClassMatch(names=model_names or dataset_names)

    n_model_classes = len(model_names) or model.n_classes
    assumes_imagenet = not model_names and model.has_imagenet_classes
    names_are_numbers = all(name.isdecimal() for name in named_classes.values())
    # A number counts as a name only if the model calls its classes by the same numbers.
    own, known = set(named_classes.values()), set(model_names)
    if names_are_numbers and not (own <= known or (known and known <= own)):
        return _match_by_number(dataset_names, named_classes, model)

    model_has_names = not all(name.isdecimal() for name in model_names)
    if not (names_are_numbers or assumes_imagenet or model_has_names):
        if not _has_background_output(dataset_names, n_model_classes):
            return ClassMatch(names=dataset_names, basis="order")
        return replace(_match_shifted(1, data, model), basis="name")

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
    has_names = not all(map(str.isdecimal, model.class_names)) or model.has_imagenet_classes
    is_matched_by_name = has_names and not own_names and not all(map(str.isdecimal, names))
    if len(names) <= model.n_classes or is_matched_by_name or data.class_outputs is not None:
        return ""
    layer = model.last_layer
    outputs = (
        "a single output, which decides between 2 classes"
        if layer is not None and layer.out_features == 1
        else f"{model.n_classes:,} outputs"
    )
    advice = " If the folders are no classes, add dataset.class_level=0."
    return (
        f"The data has {len(names):,} classes ({join_examples(names)}), but the model has "
        f"{outputs}. Give the output of each class in dataset.class_outputs, with -1 for a class "
        f"that the model lacks.{advice if data.get_folder_layout() else ''}"
    )


def describe_renamed_classes(data: Shards) -> str:
    """Say how the data's classes are read, if only their order relates them to `class_names`."""
    if data.names_by_own_name:
        return ""
    own_names, names = data.list_unmatched_names(), read_dataset_names(data)
    matches = match_class_synonyms(own_names, names)
    pairs = [
        f"{own} as {name}"
        for index, (own, name) in enumerate(zip(own_names, names, strict=False))
        if own.strip() and not own.isdecimal() and index not in matches[index]
    ]
    return f"The data's classes are read in their order: {join_examples(pairs)}." if pairs else ""


def _sample_label_numbers(data: Shards) -> list[str]:
    """Return the different labels in a few shards of a dataset without class names."""
    samples = data.sample_labels(MAX_SAMPLED_SHARDS, np.random.default_rng(0))
    return list(map(str, sorted({int(x) for _, _, labels in samples for x in labels if x >= 0})))


def resolve_target(target: str, class_names: Sequence[str]) -> Any:
    """Convert the text of the setting `target` to the value that `Work.target` takes.

    `prediction`, `label` and a rank such as `rank2` stay as they are, but `rank1` is `prediction`.
    A class index or a class name becomes an int.
    """
    if target in ("prediction", "label"):
        return target
    if target.isdigit():
        return int(target)
    (indices,) = match_class_names([target], expand_class_spellings(class_names))
    if (rank := parse_rank(target)) and indices:
        raise UsageError(
            f"target={target}: This is a rank, but also the name of the class {indices[0]}. Use "
            "the index of that class, or rename the class."
        )
    if rank:
        return "prediction" if rank == 1 else target
    if len(indices) == 1:
        return indices[0]
    if indices:
        raise UsageError(
            f"target={target!r}: This is the name of the classes "
            f"{' and '.join(map(str, indices))}. Use one of these class indices."
        )
    raise UsageError(
        f"target={target!r}: No class has this name. Use 'prediction' or 'label', a class index or "
        f"a class name, or 'rank2' for the runner-up.{_suggest_class_names(target, class_names)}"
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
    outputs: Sequence[int], dataset_names: Sequence[str], model: Model, has_own_names: bool
) -> ClassMatch:
    """Give each class the output that `dataset.class_outputs` lists, and name it accordingly.

    An empty list means that no label is a class of the model.
    """
    if not all(type(output) is int and -1 <= output < model.n_classes for output in outputs):
        raise UsageError(
            f"dataset.class_outputs: The model's outputs are numbered from 0 to "
            f"{model.n_classes - 1}. Give one of them for each class, or -1 if the model lacks it."
        )
    indices = {label: (output,) if output >= 0 else () for label, output in enumerate(outputs)}
    if not outputs and model.has_imagenet_classes:
        return ClassMatch(indices, basis="dataset.class_outputs")
    if not has_own_names and len(outputs) < len(dataset_names) == model.n_classes:
        # The labels are bare numbers, and `dataset.class_names` names the outputs.
        return ClassMatch(indices, dataset_names, basis="dataset.class_outputs")
    if dataset_names and outputs and len(outputs) != len(dataset_names):
        raise UsageError(
            f"dataset.class_outputs has {len(outputs)} entries, but there are {len(dataset_names)} "
            "classes. Give the model's output for each label in turn, or -1 for a label without an "
            "output."
        )
    names = list(model.class_names) or [str(output) for output in range(model.n_classes)]
    for name, output in zip(dataset_names, outputs, strict=False):
        if output >= 0:
            names[output] = name
    return ClassMatch(indices, names, basis="dataset.class_outputs")


def _has_background_output(names: Sequence[str], n_outputs: int) -> bool:
    """Return whether ImageNet's classes meet 1,001 outputs, of which the first is no object."""
    return n_outputs == len(names) + 1 and are_imagenet_names(names)


def _match_shifted(shift: int, data: Shards, model: Model) -> ClassMatch:
    """Add a number to every label. A label without an output at that place gets no match.

    For bare numbers, the names may be listed by label or by output, which their count shows.
    """
    dataset_names, has_own_names = read_dataset_names(data), data.has_own_names
    n_outputs = model.n_classes
    labels = range(len(dataset_names) if has_own_names else n_outputs - shift)
    indices = {label: (label + shift,) * (0 <= label + shift < n_outputs) for label in labels}
    if has_own_names or len(dataset_names) > n_outputs:
        first = shift
    elif shift == 0 and _has_background_output(dataset_names, n_outputs):
        # Only the first or the last label shows at which end the background class is.
        numbers = _sample_label_numbers(data)
        first = int("0" not in numbers)
        if first and str(len(dataset_names)) not in numbers:
            dataset_names = []
    else:
        first = max(shift, 0) if len(dataset_names) < n_outputs else 0
    names = list(model.class_names) or [str(output) for output in range(n_outputs)]
    if has_own_names or all(map(str.isdecimal, names)):
        for output, name in enumerate(dataset_names, first):
            if 0 <= output < n_outputs:
                names[output] = name
    has_names = bool(model.class_names or dataset_names)
    return ClassMatch(indices, names if has_names else (), basis="dataset.class_outputs")


def _match_by_number(
    dataset_names: Sequence[str], named_classes: Mapping[int, str], model: Model
) -> ClassMatch:
    """Read numeric class names as the model's indices, unless it may have been trained on them.

    If the dataset has as many classes as the model, every class keeps its index, except for
    ImageNet's numbers. Otherwise a number beyond the model's classes gets no match.
    """
    model_names = list(model.class_names)
    n_model_classes = len(model_names) or model.n_classes
    are_outputs = model.has_imagenet_classes and "0" in dataset_names
    if len(dataset_names) == n_model_classes and not are_outputs:
        return ClassMatch(names=model_names or dataset_names, basis="order")
    model_indices = {
        index: (int(name),) if int(name) < n_model_classes else ()
        for index, name in named_classes.items()
    }
    return _build_match(model_indices, dataset_names, model_names, n_model_classes)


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

    has_model_order = is_same_long_order(n_same_index, len(named_classes))
    # A dataset may give ImageNet's 1,000 classes names of its own.
    is_training_dataset = (
        not model_names and len(dataset_names) == len(spellings) and n_other_index <= n_same_index
    )
    if is_training_dataset and not n_same_index:
        return ClassMatch(names=dataset_names, basis="order")

    # Labels that leave most numbers unused were taken from a longer list of classes.
    is_sparse = 2 * len(named_classes) < len(dataset_names) <= len(spellings)
    has_model_order |= is_sparse and n_other_index == 0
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
    match = _build_match(model_indices, dataset_names, display_names, len(spellings))
    return replace(match, basis="name")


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
        f"{n_model_classes:,} classes. Images of {join_examples(unmatched)} are treated as "
        "unlabelled. To use their labels, rename these classes to the model's class names."
    )
    return ClassMatch(model_indices, model_names, warning)
