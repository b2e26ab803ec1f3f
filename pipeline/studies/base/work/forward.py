"""The engine program that passes whole images through the model."""

from dataclasses import dataclass

import torch
from torch import Tensor

from ....core.system.counts import format_count
from ....errors import UsageError
from ....inference.engine import ForwardCounter, ObjectRows, Request
from ....inference.engine.device import to_device, to_host
from ....inference.game.session import EngineCoroutine
from ....inference.masking import WholeImageProgram, count_image_tokens
from ....inference.masking.batch_budget import stack_on_device
from ....models import Model

CPU_BUDGET_FACTOR = 3
"""On a CPU, an image counts this many times against the engine's batch budget."""


class SmallBatchProgram(WholeImageProgram):
    """The base class of the steps' programs, which take small batches on a CPU.

    The activations of a batch share the memory with the many images that a step keeps.
    """

    def lengths(self, model: Model, rows: ObjectRows) -> int:
        """Return the tokens of the batch budget that each image takes."""
        factor = CPU_BUDGET_FACTOR if model.device.type == "cpu" else 1
        return factor * self.count_tokens(model)

    def count_tokens(self, model: Model) -> int:
        """Count the tokens of one row. A program that runs another network counts those instead."""
        return count_image_tokens(model)


@dataclass(frozen=True)
class ForwardProgram(SmallBatchProgram):
    """An engine program that runs a plain forward pass. Each row is an image (C, H, W).

    Attributes:
        features: Whether to return the features before the classifier instead of the logits.
        clips: Whether to clip the pixels to the range between black and white.
    """

    features: bool = False
    clips: bool = True

    def launch(self, model: Model, pieces: list[ObjectRows], spent: ForwardCounter) -> Tensor:
        """Return the logits or the flattened features of each image, in float32 on the CPU."""
        images_BCHW = stack_on_device(model, pieces)
        if self.clips:
            bounds = (to_device(model.normalise(level), model.device) for level in (0, 1))
            images_BCHW.clamp_(*bounds)
        forward = model.encode if self.features else model.logits
        with torch.inference_mode():
            outputs_BD = forward(images_BCHW.to(model.dtype))
        spent(len(images_BCHW))
        return to_host(outputs_BD.flatten(1).float())


def find_class_of_rank(image_CHW: Tensor, rank: int) -> EngineCoroutine[int]:
    """Return the class with an image's `rank`-th highest logit. The lowest index wins a tie."""
    (logits_K,), *_ = yield Request(ForwardProgram(clips=False), ObjectRows([image_CHW]))
    return int(logits_K.argsort(descending=True, stable=True)[rank - 1])


def check_rank(rank: int, model: Model, *, has_answer: bool) -> None:
    """Raise UsageError unless every image has a class of a rank."""
    if has_answer:
        raise UsageError(
            f"target=rank{rank}: Only the classes of a classifier have ranks. Use "
            "target=prediction, and choose among boxes with answer.rank."
        )
    n_classes = 1 if model.output == "scalar" else model.n_classes
    if rank > n_classes:
        raise UsageError(
            f"target=rank{rank}: The model has only {format_count(n_classes, 'outputs')}. Choose "
            "a lower rank."
        )
