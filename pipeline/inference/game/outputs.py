"""The model's outputs for a list of coalitions."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any, Literal

import numpy as np
import torch
from torch import Tensor

from ...errors import UsageError

Read = Literal["log_odds", "probability", "logit"]
"""The output of the target class that serves as the value of a coalition."""
THRESHOLD_RULE = {"predicted": "above the threshold"}
"""It sets fingerprints apart from those of releases that took a multi-label model's top output."""


@dataclass(frozen=True, slots=True)
class Outputs:
    """The model's outputs for C coalitions and T classes. All values are on the CPU.

    Use the properties to read the values. Index the object with a slice or an index array to select
    coalitions, and use `len` to count them.

    Slices and most properties are views that share memory with this object. Clone them before
    writing to them.

    Attributes:
        classes: The T classes whose outputs were read. The target class comes first.
        read_CR: One row of R = 2T + 2 values for each coalition: T logits, T log-odds, the
            predicted class and the entropy. They share one NumPy array, because a search step
            slices this array ten times faster than five separate tensors.
        n_classes: The number of classes of the model. It is 1 if the output is a scalar.
        features_CD: The features before the classifier, or None if they were not requested.
        has_entropy: Whether the entropy was requested. If not, the last column has no meaning.
        is_multi_label: Whether each class has a sigmoid of its own.
    """

    classes: tuple[int, ...]
    read_CR: np.ndarray
    n_classes: int = 0
    features_CD: Tensor | None = None
    has_entropy: bool = False
    is_multi_label: bool = False

    @classmethod
    def from_tensors(
        cls,
        classes: tuple[int, ...],
        logits_CT: Tensor,
        log_odds_CT: Tensor,
        prediction_C: Tensor,
        n_classes: int = 0,
        entropy_C: Tensor | None = None,
        features_CD: Tensor | None = None,
    ) -> Outputs:
        """Build `Outputs` from the logits, log-odds and prediction of each coalition.

        Args:
            classes: The T classes of the columns, with the target class first.
            logits_CT: The logits of these classes.
            log_odds_CT: The log-odds of these classes.
            prediction_C: The index of the class with the largest logit.
            n_classes: The number of classes of the model.
            entropy_C: The entropy over all classes in nats, if it is known.
            features_CD: The features before the classifier, if they are known.

        Returns:
            The same values, packed into one array.
        """
        last_column_C = prediction_C if entropy_C is None else entropy_C
        columns = [logits_CT, log_odds_CT, prediction_C[:, None], last_column_C[:, None]]
        read_CR = torch.cat(columns, 1).numpy()
        return cls(classes, read_CR, n_classes, features_CD, entropy_C is not None)

    @classmethod
    def cat(cls, parts: Sequence[Outputs]) -> Outputs:
        """Concatenate the outputs of several queries.

        Args:
            parts: Outputs that have the same classes and the same optional values.

        Returns:
            The outputs for the coalitions of all parts, in the order of the parts.
        """
        first = parts[0]
        features_CD = None
        if first.features_CD is not None:
            features_CD = torch.cat([part.features_CD for part in parts])  # type: ignore[arg-type]
        read_CR = np.concatenate([part.read_CR for part in parts])
        return replace(first, read_CR=read_CR, features_CD=features_CD)

    @property
    def logits_CT(self) -> Tensor:
        """The logit of each class in `classes`, as a view that must not be written to."""
        return torch.from_numpy(self.read_CR[:, : len(self.classes)])

    @property
    def log_odds_CT(self) -> Tensor:
        """The log-odds of each class in `classes`, as a view that must not be written to.

        Under a softmax, this is the class's logit minus the logsumexp of all other logits. For a
        sigmoid or scalar output, it is the logit itself.
        """
        return torch.from_numpy(self.read_CR[:, len(self.classes) : -2])

    @property
    def prediction_C(self) -> Tensor:
        """The class with the largest logit, among all classes of the model."""
        return torch.from_numpy(self.read_CR[:, -2]).long()

    @property
    def entropy_C(self) -> Tensor | None:
        """The entropy over all classes in nats, or None if it was not requested.

        It is NaN unless the model's output is a softmax. The tensor is a view that must not be
        written to.
        """
        return torch.from_numpy(self.read_CR[:, -1]) if self.has_entropy else None

    @property
    def value_C(self) -> Tensor:
        """The value of each coalition: the target's log-odds, or the model's scalar output.

        The tensor is a view that must not be written to.
        """
        return torch.from_numpy(self.value_array_C)

    @property
    def value_array_C(self) -> np.ndarray:
        """`value_C` as a NumPy array, which is faster for a few coalitions."""
        return self.read_CR[:, len(self.classes)]

    @property
    def is_scalar(self) -> bool:
        """Whether the model returns a plain number, which has no probability or prediction."""
        return self.n_classes == 1

    @property
    def probability_C(self) -> Tensor:
        """The target's probability in float64, which is the sigmoid of its log-odds.

        Raises:
            UsageError: If the model's output is a scalar.
        """
        if self.is_scalar:
            raise UsageError(
                "model.output=scalar: The model's output is not a probability. Choose a method "
                "and a metric that read log-odds, which hold the scalar output, such as "
                "methods=[moxi_insertion] and metrics=[regions]."
            )
        return self.value_C.double().sigmoid()

    @property
    def top1_C(self) -> Tensor:
        """For each coalition, whether the model predicts the target class."""
        return torch.from_numpy(self.mark_predicted(self.classes[0]))

    def mark_predicted(self, class_index: int) -> np.ndarray:
        """Return for each coalition whether the model predicts a class.

        Args:
            class_index: The class. For a multi-label model, it must be one of `classes`.

        Returns:
            Whether the class has the largest logit. A multi-label model instead predicts every
            class whose probability is above 0.5.
        """
        if self.is_multi_label:
            return self.read_CR[:, len(self.classes) + self.classes.index(class_index)] > 0
        return self.read_CR[:, -2] == class_index

    def reading(self, read: Read) -> Tensor:
        """Return the target's log-odds, probability or logit for each coalition.

        Args:
            read: The kind of value to return.

        Returns:
            A float64 tensor of shape (C,). It may share memory with this object.

        Raises:
            UsageError: If the probability of a scalar output is requested.
        """
        if read == "logit":
            return self.logits_CT[:, 0].double()
        if read == "probability":
            return self.probability_C
        return self.value_C.double()

    def __len__(self) -> int:
        return len(self.read_CR)

    def __getitem__(self, rows: Any) -> Outputs:
        features_CD = None if self.features_CD is None else self.features_CD[rows]
        read_CR = self.read_CR[rows]
        return Outputs(
            self.classes,
            read_CR,
            self.n_classes,
            features_CD,
            self.has_entropy,
            self.is_multi_label,
        )
