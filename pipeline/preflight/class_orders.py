"""Other assignments of a dataset's classes to a model's outputs than the configured one."""

from collections.abc import Iterator

import numpy as np
from scipy.optimize import linear_sum_assignment

from ..analysis.statistics.class_order import iter_usual_orders
from ..data.classes.class_matching import ClassMapping
from ..studies.base.work.class_matching import read_dataset_names
from .classified_sample import ClassifiedSample

STAYING_BONUS = 0.05
"""A class keeps its output unless moving raises the mean probability by more than this."""
MAX_EXAMPLES = 2


class ClassOrders:
    """Proposes orders for the classes of a sample. An order gives some classes another output.

    Attributes:
        names: The name of each class of the dataset, or else its number, by label.
    """

    def __init__(self, sample: ClassifiedSample):
        self._sample = sample
        self._n_outputs = sample.model.n_classes
        first = int(sample.label_N.min() > 0 and sample.label_N.max() == self._n_outputs)
        numbers = {label: str(label) for label in range(first, first + self._n_outputs)}
        self.names = dict(enumerate(read_dataset_names(sample.data))) or numbers

    @property
    def are_possible(self) -> bool:
        """Whether every class can have an output of its own."""
        labels = set(self._sample.label_N.tolist())
        return len(self.names) <= self._n_outputs and labels <= self.names.keys()

    @property
    def lacks_classes(self) -> bool:
        """Whether the classes are matched by position, although the model has more outputs."""
        model = self._sample.model
        has_names = model.has_imagenet_classes or not all(map(str.isdecimal, model.class_names))
        is_by_position = self._sample.classes.model_indices is None and not has_names
        return is_by_position and len(self.names) < self._n_outputs

    def has_only_gaps(self, order: ClassMapping) -> bool:
        """Return whether an order only skips the outputs of classes that the dataset lacks."""
        outputs = [order.get(label, (label,)) for label in self.names]
        return self.lacks_classes and outputs == sorted(set(outputs))

    def list_usual(self) -> Iterator[ClassMapping]:
        """Yield the orders in which trainers sort names: as text, without case, and by number."""
        for order in iter_usual_orders(self.names):
            yield {label: (output,) for output, label in enumerate(order)}

    def fit(self, label_N: np.ndarray, probability_NK: np.ndarray) -> ClassMapping:
        """Return the order under which some images give their labels the highest probability."""
        sample = self._sample
        labels = np.unique(label_N).tolist()
        outputs = {output for label in labels for output in sample.get_outputs(label)}
        # A model that knows its classes may prefer a related class which the dataset lacks. That is
        # a mistake of the model, so only a model without names is offered the unused outputs.
        if not sample.model.has_imagenet_classes and all(
            name.isdecimal() for name in sample.model.class_names
        ):
            used = {output for label in self.names for output in sample.get_outputs(label)}
            outputs |= set(range(self._n_outputs)) - used
        offered = sorted(output for output in outputs if output < self._n_outputs)
        scores = [
            probability_NK[label_N == label].mean(0)[offered]
            + STAYING_BONUS * np.isin(offered, sample.get_outputs(label))
            for label in labels
        ]
        rows, columns = linear_sum_assignment(np.array(scores), maximize=True)
        return {labels[row]: (offered[column],) for row, column in zip(rows, columns, strict=True)}

    def mark_correct_held_out(self, probability_NK: np.ndarray) -> np.ndarray:
        """Return whether each image is correct under an order that was fitted to earlier turns."""
        label_N = self._sample.label_N
        turn_N = np.tril(label_N[:, None] == label_N, -1).sum(1)
        is_correct_N = self._sample.mark_correct()
        for turn in range(1, turn_N.max() + 1):
            order = self.fit(label_N[turn_N < turn], probability_NK[turn_N < turn])
            for image in np.flatnonzero(turn_N == turn).tolist():
                is_correct_N[image] = self._sample.is_correct(image, order=order)
        return is_correct_N

    def list_moved(self, order: ClassMapping) -> list[int]:
        """Return the classes of the sample to which an order gives another output."""
        labels = sorted(order.keys() & set(self._sample.label_N.tolist()))
        return [label for label in labels if order[label][0] not in self._sample.get_outputs(label)]

    def format_examples(self, order: ClassMapping) -> str:
        """Name the new outputs of the first classes that an order moves."""
        moved = self.list_moved(order)
        examples = [f"{self.names[label]!r} is output {order[label][0]}" for label in moved]
        return ", ".join(examples[:MAX_EXAMPLES] + ["..."] * (len(moved) > MAX_EXAMPLES))

    def format_fix(self, order: ClassMapping) -> str:
        """Return a sentence with the setting that applies an order, quoted for a shell."""
        outputs = [-1] * (max(self.names) + 1)
        for label in self.names:
            outputs[label] = next(iter(order.get(label, self._sample.get_outputs(label))), -1)
        return f'Add "dataset.class_outputs=[{",".join(map(str, outputs))}]" to the settings.'
