"""Networks that are no classifiers, asked a question that has a yes or no for an answer.

A detector, a segmenter or a language model gives another kind of output each. Asked whether one
answer of theirs still holds (this box, this region, these words), each gives a value of 0 to 1.
Its log-odds are the logits of two classes, no and yes, so whatever explains a classifier explains
them as well.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from typing import Any, ClassVar

import torch
from torch import Tensor, nn

from pipeline.models.layers import ImageTokenLayout, override_attribute

NO_CLASS, YES_CLASS = 0, 1
"""The two classes."""
LEAST = 1e-7
"""A value of 0 or 1 is this far from it as a probability: log-odds are finite."""


@dataclass(frozen=True, eq=False, kw_only=True)
class Question:
    """What a network is asked about one image. `columns`: what the image's rows say of it; see
    `docs/columns.yaml`. A subclass holds what `AskedNetwork.values` needs."""

    columns: Mapping[str, Any] = field(default_factory=dict)


class QuestionCountError(RuntimeError):
    """A batch has other rows than there are questions."""


class QuestionNetwork(nn.Module, ABC):
    """A network and the questions that it is asked now, one for each row of the next batches, or a
    single one for all rows. `answers`: what it can be asked for (`Answer.kind`); `trial_side`: of
    the images that tell whether a changed copy computes the same, None for those of its input."""

    answer_kind: ClassVar[str]
    max_trial_side: int | None = None

    def __init__(self, network: nn.Module):
        super().__init__()
        self.network = network
        self._asked = _Asked()
        self.training = network.training

    @abstractmethod
    def values(self, x_BCHW: Tensor, questions: Sequence[Any]) -> Tensor:
        """How far each answer holds, 0 to 1, fp32 (B,); one question a row."""

    @abstractmethod
    def compute_trial_values(self, x_BCHW: Tensor) -> Tensor:
        """For trials without a question: values (B,) of 0 to 1 that depend on all of an image."""

    def forward(self, x_BCHW: Tensor) -> Tensor:
        """Logits (B, 2) of no and yes. Raises MismatchError for questions of other rows."""
        asked = self._asked.questions
        if not asked:
            return convert_value_to_logits(self.compute_trial_values(x_BCHW))
        if len(asked) == 1:
            asked = [asked[0]] * len(x_BCHW)
        if len(asked) != len(x_BCHW):
            raise QuestionCountError(f"{len(asked)} questions for {len(x_BCHW)} rows")
        return convert_value_to_logits(self.values(x_BCHW, asked))

    def image_tokens(self, x_BCHW: Tensor) -> ImageTokenLayout | None:
        """Where a language model reads images like these."""
        return None

    @property
    def current_questions(self) -> Sequence[Any]:
        """Questions: one for each row, or a single one, or none."""
        return self._asked.questions

    def use_questions(self, questions: Sequence[Any]) -> AbstractContextManager[None]:
        """In the block it answers these."""
        return override_attribute([self._asked], "questions", questions)


class _Asked:
    """What is asked now, of a network and of all its copies: some methods run changed ones."""

    def __init__(self):
        self.questions: Sequence[Any] = ()

    def __deepcopy__(self, memo: Any) -> "_Asked":
        return self


def convert_value_to_logits(value_B: Tensor) -> Tensor:
    """Logits (B, 2) whose softmax is 1 - value and value; both have a gradient."""
    half_B = value_B.float().logit(LEAST) / 2
    return torch.stack([-half_B, half_B], 1)


OutputStep = Callable[[Any], Any]


class LogitsOf(nn.Module):
    """A network, and `steps` from what it gives to logits.

    `copies`: it is given images of its own, rows behind rows, since it changes them or reads them
    by `view`; `apart`: one at a time; `dtype`: in another one than that of its weights; `frozen`:
    without a gradient, which it would not pass on.
    """

    def __init__(
        self,
        network: nn.Module,
        steps: Sequence[OutputStep],
        *,
        copies: bool = False,
        apart: bool = False,
        frozen: bool = False,
        dtype: torch.dtype | None = None,
    ):
        super().__init__()
        self.network, self.steps = network, tuple(steps)
        self.copies, self.one_at_a_time, self.frozen, self.dtype = copies, apart, frozen, dtype
        self.training = getattr(network, "training", False)

    def forward(self, x_BCHW: Tensor) -> Tensor:
        """Logits (B, K), or maps."""
        if self.one_at_a_time and len(x_BCHW) > 1:
            return torch.cat([self(x_1CHW) for x_1CHW in x_BCHW.split(1)])
        found = x_BCHW.detach() if self.frozen else x_BCHW
        if self.copies:
            found = found.to(copy=True, memory_format=torch.contiguous_format)
        found = self.network(found if self.dtype is None else found.to(self.dtype))
        for step in self.steps:
            found = step(found)
        if found.ndim == 4 and min(found.shape[2:]) > 1:
            return found
        return found.reshape(len(x_BCHW), -1)  # (B, K, 1, 1), and (K,) of one image


def get_network_class_name(module: nn.Module) -> str:
    """The class of a network, for messages, whatever of ours is around it."""
    while isinstance(module, LogitsOf | QuestionNetwork):
        module = module.network
    return type(module).__name__
