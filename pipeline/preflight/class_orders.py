"""Other assignments of a dataset's classes to a model's outputs than the configured one."""

from collections.abc import Iterator

import numpy as np
from scipy.optimize import linear_sum_assignment

from ..analysis.statistics.class_order import is_renumbered, iter_usual_orders
from ..data.classes.class_matching import (
    N_IMAGENET_CLASSES,
    ClassMapping,
    load_imagenet_spellings,
    match_class_names,
)
from ..data.description import join_examples
from ..studies.base.work.class_matching import read_dataset_names
from .classified_sample import ClassifiedSample

STAYING_BONUS = 0.05
"""A class keeps its output unless moving raises the mean probability by more than this."""
MIN_SORTED_SHARE = 0.05
"""The output that keeps a subset sorted needs this share of the best output's probability."""
MAX_EXAMPLES = 2
MAX_DOUBTS = 10


class ClassOrders:
    """Proposes orders for the classes of a sample. An order gives some classes another output.

    Attributes:
        names: The name of each class of the dataset, or else its number, by label.
    """

    def __init__(self, sample: ClassifiedSample):
        self._sample = sample
        self._n_outputs = sample.model.n_classes
        self.names = dict(enumerate(read_dataset_names(sample.data)))
        data, labels = sample.data, sample.size_by_label
        names_outputs = len(self.names) == self._n_outputs and not data.counts_labels_from_one
        self._are_numbers = not self.names or (names_outputs and not data.has_own_names)
        is_listed = data.class_outputs is not None
        self._is_renumbered = (
            self._are_numbers and not is_listed and is_renumbered(labels, self._n_outputs)
        )
        if self._is_renumbered or (self._are_numbers and is_listed and labels):
            self.names = {label: str(label) for label in labels}
        elif not self.names:
            first = int(sample.label_N.min() > 0 and sample.label_N.max() == self._n_outputs)
            self.names = {label: str(label) for label in range(first, first + self._n_outputs)}

    @property
    def are_possible(self) -> bool:
        """Whether every class can have an output of its own."""
        labels = set(self._sample.label_N.tolist())
        return len(self.names) <= self._n_outputs and labels <= self.names.keys()

    @property
    def lacks_classes(self) -> bool:
        """Whether fewer classes than the model has take its first outputs, without any name."""
        if self._are_numbers:
            return self._is_renumbered
        is_unnamed = self._sample.classes.basis in ("order", "number")
        return is_unnamed and is_renumbered(self.list_outputs(), self._n_outputs)

    def list_outputs(self) -> list[int]:
        """Return the outputs that the classes have under the present settings."""
        return [output for label in self.names for output in self._sample.get_outputs(label)]

    def has_only_gaps(self, order: ClassMapping) -> bool:
        """Return whether an order only skips the outputs of classes that the dataset lacks."""
        outputs = [order.get(label, self._sample.get_outputs(label)) for label in self.names]
        return self.lacks_classes and outputs == sorted(set(outputs))

    def is_exchange(self, order: ClassMapping) -> bool:
        """Return whether the classes that an order moves only take each other's outputs."""
        moved = self.list_moved(order)
        return {order[x] for x in moved} == set(map(self._sample.get_outputs, moved))

    def find_imagenet_order(self) -> ClassMapping | None:
        """Return ImageNet's outputs, if the classes have its names and the model may predict it."""
        first = self._n_outputs - N_IMAGENET_CLASSES  # The output 0 may be a background class.
        if not self.lacks_classes or self._are_numbers or first not in (0, 1):
            return None
        matches = match_class_names(list(self.names.values()), load_imagenet_spellings())
        matches = [tuple(first + index for index in match) for match in matches]
        return dict(zip(self.names, matches, strict=True)) if all(matches) else None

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
        # a mistake of the model, so the unused outputs are offered only where no name has decided.
        has_names = sample.model.has_imagenet_classes or not all(
            name.isdecimal() for name in sample.model.class_names
        )
        if self.lacks_classes or not has_names:
            outputs |= set(range(self._n_outputs)) - set(self.list_outputs())
        offered = sorted(output for output in outputs if output < self._n_outputs)
        scores = [
            probability_NK[label_N == label].mean(0)[offered]
            + STAYING_BONUS * np.isin(offered, sample.get_outputs(label))
            for label in labels
        ]
        rows, columns = linear_sum_assignment(np.array(scores), maximize=True)
        if self.lacks_classes and len(rows) == len(labels):
            means_CK = np.array([probability_NK[label_N == x].mean(0)[offered] for x in labels])
            columns = _prefer_sorted(columns, means_CK)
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
        examples = [f"{self._format_class(label)} is output {order[label][0]}" for label in moved]
        return join_examples(examples, MAX_EXAMPLES)

    def format_fix(self, order: ClassMapping) -> str:
        """Return a sentence with the setting that applies an order, quoted for a shell."""
        are_outputs = all(self.names[label] == str(x[0]) for label, x in order.items())
        if are_outputs and not self._are_numbers and self._sample.data.get_folder_layout():
            return 'Add "dataset.labels=numbers" to the settings.'
        outputs = []
        for label in range(max(max(self.names) + 1, len(self._sample.data.listed_outputs or ()))):
            # The present output of a renumbered class that was not sampled is probably wrong.
            is_listed = self._sample.data.class_outputs is not None
            is_kept = is_listed or (label in self.names and not self._is_renumbered)
            present = self._sample.get_outputs(label) if is_kept else ()
            outputs.append(next(iter(order.get(label, present)), -1))
        return f'Add "dataset.class_outputs=[{",".join(map(str, outputs))}]" to the settings.'

    def describe_doubts(self, order: ClassMapping, is_correct_N: np.ndarray) -> str:
        """Name the outputs of an order that most sampled images of their class do not predict."""
        sample = self._sample
        names = sample.model.class_names
        if sample.model.has_imagenet_classes:
            names = [spellings[0] for spellings in load_imagenet_spellings()]
        doubts = [
            f"{output}{f' ({names[output]})' if names else ''} for {self._format_class(label)}"
            for label, (output, *_) in order.items()
            if (is_of_class_N := sample.label_N == label).any()
            if is_correct_N[is_of_class_N].mean() <= 0.5
        ]
        if not doubts:
            return ""
        listed = join_examples(doubts, MAX_DOUBTS)
        return f" These entries may be wrong, because few images confirm them: {listed}."

    def _format_class(self, label: int) -> str:
        name = self.names[label]
        return f"the label {name}" if self._are_numbers and name.isdecimal() else repr(name)


def _prefer_sorted(output_C: np.ndarray, probability_CK: np.ndarray) -> np.ndarray:
    """Return the best outputs in ascending order, if they change few classes to likely outputs.

    Most subsets keep the order of the classes. That corrects a class which the model usually takes
    for a similar class, as it takes ImageNet's cassette players for tape players.
    """
    totals = [probability_CK[0]]
    for probability_K in probability_CK[1:]:
        totals.append(probability_K + np.r_[-np.inf, np.maximum.accumulate(totals[-1])[:-1]])
    sorted_C, end = np.empty_like(output_C), probability_CK.shape[1]
    for row in reversed(range(len(totals))):
        sorted_C[row] = end = int(totals[row][:end].argmax())
    row_C = np.arange(len(output_C))
    is_likely_C = (
        probability_CK[row_C, sorted_C] >= MIN_SORTED_SHARE * probability_CK[row_C, output_C]
    )
    return sorted_C if is_likely_C.all() and np.mean(sorted_C == output_C) > 0.5 else output_C
