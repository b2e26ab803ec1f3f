"""Choose the pictures that several checks show."""

from collections.abc import Sequence

from ....analysis.statistics.units import ImageName
from ..measurements import Measurements
from .base import Picture

N_PICTURES = 3


def show_mistakes(verdict: Measurements, mistakes: Sequence[ImageName]) -> list[Picture]:
    """Return pictures of the first few mistakes, captioned with their labels and predictions."""
    images, pictures = verdict.labelled, []
    for image in mistakes[:N_PICTURES]:
        index = images.names.index(image)
        label, prediction = (
            verdict.stored.quote_class(int(class_n[index]))
            for class_n in (images.label_n, images.outcomes.prediction_n)
        )
        is_simple = not verdict.is_multi_label
        pictures.append(
            Picture(image, f"labelled {label}, predicted {prediction}" if is_simple else "mistake")
        )
    return pictures


def show_misses(verdict: Measurements, label: int) -> list[Picture]:
    """Return captioned pictures of the first few misclassified images of a class."""
    confusions = (entry for entry in verdict.confusions if entry.label == label)
    return show_mistakes(verdict, [x for entry in confusions for x in entry.images[:N_PICTURES]])
