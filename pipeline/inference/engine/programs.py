"""Programs: the batched computations that the engine runs.

In this package a row is one sample of a device batch, such as one masked copy of an image. A piece
is the part of one request's rows that goes into one batch.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

import numpy as np

from ...models import Model

ForwardCounter = Callable[[int], None]
"""A callback that a program calls with the number of forward passes that it has just run."""


class BatchRows(Protocol):
    """The rows that one image requests. The engine may split them over several batches."""

    def __len__(self) -> int: ...

    def take(self, indices: np.ndarray, /) -> BatchRows:
        """Select some of the rows."""
        ...


class Program(Protocol):
    """A batched computation on the model, such as scoring coalitions or computing heatmaps.

    Requests share a batch only if their programs are equal. A program should therefore be a frozen
    dataclass whose fields are everything that determines its result.

    A program whose `launch` takes rows of different sizes says so with the optional method
    `mixes_lengths(model)`. With `pads_batches(model)`, a program says that it pads each batch to
    one of a few sizes, so that the engine prefers batches of these sizes.
    """

    def lengths(self, model: Model, rows: Any, /) -> int | np.ndarray:
        """Return the size of each row in tokens, without using the device.

        The size counts against the token budget of a batch. Only rows of equal size share a batch,
        unless the program mixes lengths.

        A single size may stand for all rows.
        """
        ...

    def launch(self, model: Model, pieces: list[Any], count_forwards: ForwardCounter, /) -> Any:
        """Start computing one batch. On a GPU this must not wait for the device.

        `pieces` holds the rows by request. Call `count_forwards` with the number of passes. The
        outputs must be on the host once the device has finished the batch; see `to_host`.
        """
        ...

    def answer(self, outputs: Any, pieces: list[Any], /) -> list[Any]:
        """Split the outputs of a finished batch into one answer per request, on the host.

        An exception in place of an answer fails only that request.
        """
        ...

    def join(self, answers: list[Any], order: np.ndarray, /) -> Any:
        """Merge the answers to a request that was split over several batches.

        `order` sorts the concatenated rows of `answers` back into the request's order.
        """
        ...


@dataclass(frozen=True)
class ProgramWrapper:
    """Base class for a program that runs another program under changed conditions.

    A subclass implements `launch`, for example to lower the precision. The other methods delegate.
    """

    program: Program

    def lengths(self, model: Model, rows: Any, /) -> int | np.ndarray:
        """Return the size of each row in tokens, as the wrapped program counts it."""
        return self.program.lengths(model, rows)

    def pads_batches(self, model: Model, /) -> bool:
        """Return whether the wrapped program pads its batches."""
        pads_batches = getattr(self.program, "pads_batches", None)
        return pads_batches is not None and pads_batches(model)

    def answer(self, outputs: Any, pieces: list[Any], /) -> list[Any]:
        """Let the wrapped program split the outputs of a batch."""
        return self.program.answer(outputs, pieces)

    def join(self, answers: list[Any], order: np.ndarray, /) -> Any:
        """Let the wrapped program merge the partial results of a split request."""
        return self.program.join(answers, order)


class ObjectRows(tuple):
    """Batch rows that are arbitrary Python objects."""

    def take(self, indices: np.ndarray, /) -> ObjectRows:
        """Return the objects at these indices."""
        return ObjectRows(self[i] for i in indices.tolist())


class PerRowProgram:
    """Base class for a program that takes `ObjectRows` and answers with one list item per row.

    A subclass implements `lengths` and `launch`. Its `launch` returns one item per row of the
    batch.
    """

    def answer(self, outputs: Sequence[Any], pieces: list[ObjectRows], /) -> list[list[Any]]:
        """Split the items of a batch into one list per request."""
        items = iter(outputs)
        return [[next(items) for _ in piece] for piece in pieces]

    def join(self, answers: list[list[Any]], order: np.ndarray, /) -> list[Any]:
        """Concatenate the lists of items and restore the order of the request's rows."""
        items = [item for answer in answers for item in answer]
        return [items[i] for i in order.tolist()]
