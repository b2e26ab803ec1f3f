"""Choose the class that a row explains. `target` is the value of `Work.target`."""

from torch import Tensor

from ....core.class_ranks import parse_rank
from ....data import Sample
from ....inference.game.session import EngineCoroutine
from .forward import find_class_of_rank


def find_requested_class(
    target: str | int, sample: Sample, image_CHW: Tensor
) -> EngineCoroutine[int | None]:
    """Return `get_requested_class`, or run the model to find the class of a rank."""
    if rank := parse_rank(target):
        return (yield from find_class_of_rank(image_CHW, rank))
    return get_requested_class(target, sample)


def get_requested_class(target: str | int, sample: Sample) -> int | None:
    """Return the class index that the setting `target` selects, or None if the model decides.

    A missing, ambiguous or negative label raises `ValueError`.
    """
    if isinstance(target, str) and target != "label":
        return None
    requested_class = target if isinstance(target, int) else sample.label
    if requested_class is None:
        raise ValueError("The sample has no label to explain. Use target=prediction.")
    if target == "label" and sample.same_name_labels:
        indices = " and ".join(map(str, (sample.label, *sample.same_name_labels)))
        raise ValueError(
            f"The sample's label is ambiguous, because it is the name of the classes {indices}."
            " Use target=prediction."
        )
    if requested_class < 0:
        raise ValueError(
            f"Class {requested_class} is not one of the model's classes. Correct the label, or use "
            "target=prediction."
        )
    return requested_class


def select_target(requested_class: int | None, prediction: int, n_classes: int) -> int:
    """Return the class to explain, once the model has classified the image.

    A requested class for which the model has no output raises `ValueError`.
    """
    target = prediction if requested_class is None else requested_class
    if target >= n_classes:
        raise ValueError(
            f"Class {target} is not one of the model's {n_classes} classes. Use a model that "
            "was trained on this dataset, or use target=prediction."
        )
    return target
