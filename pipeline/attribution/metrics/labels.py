"""Give a metric the true classes of an image."""

import numpy as np

from ...errors import UsageError
from ...inference.game import Game, Outputs


def mark_correct(outputs: Outputs, game: Game) -> np.ndarray:
    """Return for each coalition whether a label is predicted, or an absent attribute is not."""
    sample = game.view.sample if game.view else None
    if (
        outputs.is_multi_label
        and sample
        and sample.label is None
        and sample.absent_label is not None
    ):
        return ~outputs.mark_predicted(sample.absent_label)
    return np.any([outputs.mark_predicted(label) for label in read_labels(game)], axis=0)


def read_labels(game: Game) -> list[int]:
    """Return the label, and then any other class that counts as correct, or raise ValueError."""
    if game.view is not None and game.view.blank:
        return [game.target]
    if game.view is None or (sample := game.view.sample) is None:
        raise UsageError(
            "metrics: This metric needs the labels of a dataset's samples, but the image was "
            "passed without a sample. Use compare_methods, or choose another metric."
        )
    if sample.label is None or not 0 <= sample.label < game.ends.n_classes:
        raise ValueError(
            "This metric needs the true class, but the image has no label that is a class of the "
            "model. Label the image, or leave it out."
        )
    return [sample.label, *sample.same_name_labels, *sample.other_labels]
