"""Evaluate the model on many modified copies of an image.

A request names its copies only by index, such as the index of a mask, a window or a step. The
program builds the copies on the device, and the copies of many images share a batch.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterator
from typing import Any, Literal, NamedTuple

import numpy as np
import torch
from torch import Tensor

from ...inference.engine import ForwardCounter
from ...inference.engine.device import to_device, to_host
from ...inference.masking import WholeImageProgram
from ...models import Model

ROWS_PER_REQUEST = 64
"""Small enough to keep little data in flight, and large enough to fill the batches."""

TargetOutput = Literal["logit", "probability"]
"""The output of the target class that a heatmap method explains."""


class ImageCopies(NamedTuple):
    """The rows of a request: modified copies of one image, identified by their indices.

    Attributes:
        image_CHW: The normalised, unmodified image.
        indices: One index for each copy. The method defines how an index modifies the image.
    """

    image_CHW: Tensor
    target: int
    indices: np.ndarray

    def __len__(self) -> int:
        return len(self.indices)

    def take(self, indices: np.ndarray) -> ImageCopies:
        """Select some of the rows, so that the engine can split a request across batches."""
        return ImageCopies(self.image_CHW, self.target, self.indices[indices])


def split_into_requests(image_CHW: Tensor, target: int, n_copies: int) -> Iterator[ImageCopies]:
    """Split the copies of an image into groups of at most `ROWS_PER_REQUEST` rows."""
    for start in range(0, n_copies, ROWS_PER_REQUEST):
        stop = min(n_copies, start + ROWS_PER_REQUEST)
        yield ImageCopies(image_CHW, target, np.arange(start, stop))


def move_image_to_device(model: Model, rows: ImageCopies) -> Tensor:
    """Return the unmodified image (C, H, W) of a request in fp32, on the model's device.

    On a CPU it may be `rows.image_CHW` itself, so do not write to it.
    """
    return to_device(rows.image_CHW, model.device).float()


def select_target_outputs(
    model: Model, logits_BK: Tensor, targets: list[int], read: TargetOutput
) -> Tensor:
    """Return the logit or probability (B,) of each row's target class, in fp32."""
    outputs_BK = logits_BK.float()
    if read != "logit":
        outputs_BK = model.probabilities(outputs_BK)
    targets_B1 = to_device(torch.tensor(targets), logits_BK.device)[:, None]
    return outputs_BK.gather(1, targets_B1)[:, 0]


class TargetOutputProgram(WholeImageProgram, ABC):
    """The base class of engine programs that answer each image copy with the target's output.

    A subclass is a frozen dataclass that implements `build_images`.
    """

    read: TargetOutput

    @abstractmethod
    def build_images(self, model: Model, piece: Any) -> Tensor:
        """Build the normalised, modified copies (B, C, H, W) of one image on the model's device."""

    def launch(self, model: Model, pieces: list[Any], count_forwards: ForwardCounter) -> Tensor:
        """Run one forward pass per row, and return the target's outputs (B,) on the host."""
        targets = [piece.target for piece in pieces for _ in range(len(piece))]
        with torch.inference_mode():
            images_BCHW = torch.cat([self.build_images(model, piece) for piece in pieces])
            logits_BK = model.classify(model.encode_masked(images_BCHW.to(model.dtype)))
            outputs_B = to_host(select_target_outputs(model, logits_BK, targets, self.read))
        count_forwards(len(targets))
        return outputs_B

    def answer(self, outputs: Tensor, pieces: list[Any]) -> list[Tensor]:
        """Split the outputs of a batch into one view per request."""
        return list(outputs.split([len(piece) for piece in pieces]))

    def join(self, answers: list[Tensor], order: np.ndarray) -> Tensor:
        """Concatenate the partial results of a split request in the order of its rows."""
        return torch.cat(answers)[torch.from_numpy(order)]


class SummingProgram(WholeImageProgram):
    """The base class of engine programs that answer a request with one sum over all its rows."""

    def answer(self, outputs: list[Tensor], pieces: list[ImageCopies]) -> list[Tensor]:
        """Return the result of `launch`, which already holds one sum per request."""
        return outputs

    def join(self, answers: list[Tensor], order: np.ndarray) -> Tensor:
        """Add up the partial sums of a request that was split across batches."""
        return torch.stack(answers).sum(0)
