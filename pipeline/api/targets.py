"""Convert the `target` argument of the API into a class index for each image."""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from difflib import get_close_matches
from itertools import repeat
from typing import Any

import numpy as np
from torch import Tensor, nn

from ..data.classes.class_matching import load_imagenet_spellings
from ..errors import UsageError
from ..models import Model
from ..models.questions import QuestionNetwork
from ..models.weight_files.release_files import has_released_imagenet_head
from ..studies.base.work import resolve_target

MAX_SUGGESTED_NAMES = 5


def parse_targets(target: Any, n_images: int | None) -> Iterable[int | str | None]:
    """Expand the caller's `target` into one target for each image.

    None stands for the prediction. A single target is repeated endlessly if `n_images` is None.
    """
    values = target.detach().cpu().numpy() if isinstance(target, Tensor) else target
    if target is None or isinstance(target, str) or np.ndim(values) == 0:
        shared_target = _parse_target(target)
        return repeat(shared_target) if n_images is None else [shared_target] * n_images
    targets = [_parse_target(value) for value in values]
    if n_images is not None and len(targets) != n_images:
        raise UsageError(
            f"target: There are {len(targets)} classes for {n_images} images. Pass one class for "
            "each image, or a single class for all images."
        )
    return targets


def find_class_names(model_argument: Any, model: Model) -> Sequence[str]:
    """Find the names of a model's classes.

    A classifier without names gets the ImageNet names if it was loaded as an ImageNet release, or
    if it is the caller's module and still has the head of such a release. Otherwise it gets no
    names.
    """
    if model.class_names or isinstance(model.module, QuestionNetwork) or model.output != "softmax":
        return model.class_names
    is_own_module = isinstance(model_argument, nn.Module | Model)
    if model.has_imagenet_classes or (is_own_module and has_released_imagenet_head(model.module)):
        return [spellings[0] for spellings in load_imagenet_spellings()]
    return ()


def resolve_target_names(
    targets: Iterable[int | str | None], class_names: Sequence[str]
) -> Iterable[int | str | None]:
    """Replace the class names among the targets with class indices. A rank such as `rank2` stays.

    A sequence is converted at once, and an iterator lazily.
    """
    indices = (
        _find_class_index(target, class_names) if isinstance(target, str) else target
        for target in targets
    )
    return list(indices) if isinstance(targets, Sequence) else indices


def _parse_target(value: Any) -> int | str | None:
    """Convert a Python, NumPy or torch number to an index. Return a name or None unchanged.

    Raises UsageError for any other value, including a negative or fractional number.
    """
    if value is None or isinstance(value, str):
        return value
    with suppress(TypeError, ValueError, RuntimeError):
        number = value.item() if hasattr(value, "item") else value
        if int(number) == number and number >= 0:
            return int(number)
    raise UsageError(
        f"target: {value!r} is not a class. Pass a class index from 0, a class name, or None for "
        "the prediction."
    )


def _find_class_index(name: str, class_names: Sequence[str]) -> int | str | None:
    """Look up a class name as the setting `target` does, but word the error for Python callers.

    Raises UsageError if the name is unknown or ambiguous.
    """
    try:
        target = resolve_target(name, class_names)
    except UsageError:
        raise UsageError(
            f"target: {name!r} does not identify a class. {_suggest_classes(name, class_names)}"
        ) from None
    if target == "label":
        raise UsageError("target: The images have no labels here. Pass the class of each image.")
    return None if target == "prediction" else target


def _suggest_classes(name: str, class_names: Sequence[str]) -> str:
    """Return advice for a class name that is unknown or ambiguous, with similar classes if any."""
    if not class_names:
        return "The model has no class names, so pass a class index from 0."
    word = name.casefold()
    similar_names = [candidate for candidate in class_names if word in candidate.casefold().split()]
    similar_names = similar_names or get_close_matches(name, class_names, 3, 0.5)
    suggestions = [
        f"{candidate} ({index})"
        for index, candidate in enumerate(class_names)
        if candidate in similar_names
    ]
    if not suggestions:
        return "No class has a similar name. Pass a class index from 0."
    examples = ", ".join(suggestions[:MAX_SUGGESTED_NAMES])
    return f"Pass the name or index of a class, such as {examples}."
