"""The protocols of scores and set functions, and the values that a set function returns."""

from collections.abc import Generator, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Protocol, cast

import numpy as np
import torch
from torch import Tensor

from ...inference.game import Game, Objective, Outputs, Query


class _TensorView:
    """A read-only field that shows an array of its object as a tensor, without a copy."""

    def __init__(self, array_name: str):
        self._array_name = array_name

    def __get__(self, instance: Any, owner: type | None = None) -> Tensor:
        if instance is None:
            return cast(Tensor, self)
        return torch.from_numpy(np.asarray(getattr(instance, self._array_name)))


@dataclass(frozen=True, init=False, eq=False)
class SetValues:
    """The values of a set function for C sets of picked players. It is indexed like a tensor.

    Attributes:
        value_C: The score of each set. A larger score is better.
        reached_C: True where the prediction has reached the score's goal. For example, the goal of
            insertion is that the model predicts the target.
        shown: The model's outputs with only the picked players visible, or None if the set function
            does not evaluate them.
        left: The model's outputs with the picked players hidden, or None if the set function does
            not evaluate them.
    """

    value_C: _TensorView = _TensorView("score_C")
    reached_C: _TensorView = _TensorView("_is_reached_C")
    shown: Outputs | None = None
    left: Outputs | None = None

    def __init__(
        self,
        value_C: Tensor | np.ndarray,
        reached_C: Tensor | np.ndarray,
        shown: Outputs | None = None,
        left: Outputs | None = None,
    ):
        attributes = vars(self)
        attributes["score_C"] = _to_array(value_C)
        attributes["_is_reached_C"] = _to_array(reached_C)
        attributes["shown"] = shown
        attributes["left"] = left

    # These two are computed only for a subclass whose generated constructor stores tensors.
    @cached_property
    def score_C(self) -> np.ndarray:
        """`value_C` as a NumPy array, which a search reads many times faster."""
        return _to_array(self.value_C)

    @cached_property
    def _is_reached_C(self) -> np.ndarray:
        return _to_array(self.reached_C)

    def __len__(self) -> int:
        return len(self.score_C)

    def __getitem__(self, rows: Any) -> SetValues:
        rows = _to_array(rows)
        return SetValues(
            self.score_C[rows],
            self._is_reached_C[rows],
            None if self.shown is None else self.shown[rows],
            None if self.left is None else self.left[rows],
        )

    @property
    def rows(self) -> list[SetValues]:
        """A `SetValues` of length 1 for each set. Each is a view of this object's tensors."""
        n_sets = len(self.score_C)
        return [self] if n_sets == 1 else [self[row : row + 1] for row in range(n_sets)]

    @classmethod
    def cat(cls, parts: Sequence[SetValues]) -> SetValues:
        """Concatenate several results of the same set function.

        Args:
            parts: At least one result.

        Returns:
            The rows of all parts, in order.
        """
        return cls(
            np.concatenate([part.score_C for part in parts]),
            np.concatenate([part._is_reached_C for part in parts]),
            _concatenate_outputs([part.shown for part in parts]),
            _concatenate_outputs([part.left for part in parts]),
        )


def _to_array(values: Any) -> np.ndarray:
    """Convert a tensor to an array that shares its memory, and return anything else unchanged."""
    return values.numpy(force=True) if hasattr(values, "numpy") else values


def _concatenate_outputs(parts: list[Any]) -> Outputs | None:
    """Concatenate a list of model outputs, or return None if its first item is None."""
    return None if parts[0] is None else Outputs.cat(parts)


class SetFunction(Protocol):
    """A function that gives a score to each set of picked players of one image."""

    @property
    def start(self) -> float | None:
        """The score of the empty set, or None if that score is not defined."""
        ...

    @property
    def tie(self) -> float:
        """The tolerance within which two scores count as equal."""
        ...

    def __call__(self, picked_CN: Tensor) -> Generator[Query, Any, SetValues]:
        """Compute the scores of several sets.

        Args:
            picked_CN: The boolean sets. True means that a player is picked.

        Yields:
            The queries that the scores need.

        Returns:
            The value of each set.
        """
        ...


class Score(Protocol):
    """Defines a set function for any image. It is a frozen dataclass whose fields are settings."""

    @property
    def objectives(self) -> tuple[Objective, ...]:
        """The objectives whose curves the set function evaluates along an order."""
        ...

    def forwards(self, n_players: int) -> tuple[int, int]:
        """Return the cost of the score.

        Args:
            n_players: The number of players of the image.

        Returns:
            The number of forward passes in `open`, and the number of forward passes for each set.
        """
        ...

    def open(self, game: Game) -> Generator[Query, Any, SetFunction]:
        """Build the set function of one image.

        Args:
            game: The image's game.

        Yields:
            Queries for data that all sets need, such as the features of the single players.

        Returns:
            The set function.
        """
        ...
