"""Make detectors, segmenters, encoders and language models look like binary classifiers.

These networks all return different kinds of output. A question reduces the output to one value
from 0 to 1: how far does a chosen answer (this box, this region, these words) still hold? The
log-odds of that value become the logits of two classes, no and yes. Every method that explains a
classifier can therefore explain these networks too.
"""

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from typing import Any, ClassVar

import torch
from torch import Tensor, nn

from .layers import override_attribute
from .logits_adapter import LogitsOf
from .map_layouts import ImageTokenLayout

NO_CLASS = 0
YES_CLASS = 1
PROBABILITY_EPSILON = 1e-7
"""Values are kept this far from 0 and 1, so that their log-odds are finite."""


@dataclass(frozen=True, eq=False, kw_only=True)
class Question:
    """A question about one image. Subclasses add the fields that their network needs.

    `columns` describes the question in the image's rows; see `docs/columns.yaml`.
    """

    columns: Mapping[str, Any] = field(default_factory=dict)


class QuestionCountError(RuntimeError):
    """The current questions do not fit the batch, usually because their number differs."""


class QuestionNetwork(nn.Module, ABC):
    """Wraps a network so that it returns the logits of no and yes for the current questions.

    `answer_kind` is the `Answer.kind` that it supports. `max_trial_side` limits the side, in
    pixels, of the images that verify an optimised copy. None means the model's input size.
    """

    answer_kind: ClassVar[str]
    max_trial_side: int | None = None

    def __init__(self, network: nn.Module):
        super().__init__()
        self.network = network
        self._shared_questions = _SharedQuestions()
        self.training = network.training

    @abstractmethod
    def compute_values(self, x_BCHW: Tensor, questions: Sequence[Any]) -> Tensor:
        """Score how well each image still gives the answer (box, region, words) in its question.

        It returns values (B,) from 0 to 1, in float32.
        """

    @abstractmethod
    def compute_trial_values(self, x_BCHW: Tensor) -> Tensor:
        """Compute stand-in values for trial forward passes, which have no question.

        It returns values (B,) from 0 to 1 that depend on every part of the image.
        """

    def forward(self, x_BCHW: Tensor) -> Tensor:
        """Answer the current questions, or compute trial values if there are none.

        It returns the logits (B, 2) of no and yes.
        """
        questions = self._shared_questions.questions
        if not questions:
            return convert_value_to_logits(self.compute_trial_values(x_BCHW))
        if len(questions) == 1:
            questions = [questions[0]] * len(x_BCHW)
        if len(questions) != len(x_BCHW):
            raise QuestionCountError(
                f"There are {len(questions)} questions for {len(x_BCHW)} images. Pass one question "
                "per image, or a single question for all images."
            )
        return convert_value_to_logits(self.compute_values(x_BCHW, questions))

    def locate_image_tokens(self, x_BCHW: Tensor) -> ImageTokenLayout | None:
        """Find the image's tokens in the sequence that a language model reads.

        It returns the layout of the tokens, or None if the network is not a language model.
        """
        return None

    @property
    def current_questions(self) -> Sequence[Any]:
        """The questions that `use_questions` has set. Empty outside its block.

        A question specifies what to explain in one image, such as a box or some words.
        """
        return self._shared_questions.questions

    def use_questions(self, questions: Sequence[Any]) -> AbstractContextManager[None]:
        """Set the questions that forward passes answer inside a `with` block.

        Give one question for each image of the batch, or a single question for all images.
        """
        return override_attribute([self._shared_questions], "questions", questions)


class _SharedQuestions:
    """Holds the current questions of a network and of its deep copies, which some methods run."""

    def __init__(self):
        self.questions: Sequence[Any] = ()

    def __deepcopy__(self, memo: Any) -> _SharedQuestions:
        return self


def convert_value_to_logits(value_B: Tensor) -> Tensor:
    """Convert values to the logits of the classes no and yes.

    It returns logits (B, 2) whose softmax is (1 - value, value). Each logit holds half of the
    log-odds, so that both have a gradient.
    """
    half_log_odds_B = value_B.float().logit(PROBABILITY_EPSILON) / 2
    return torch.stack([-half_log_odds_B, half_log_odds_B], 1)


def get_network_class_name(module: nn.Module) -> str:
    """Return the class name of the user's network, for error messages."""
    while isinstance(module, LogitsOf | QuestionNetwork):
        module = module.network
    return type(module).__name__


def get_layer_name(module: nn.Module, path: str) -> str:
    """Return the name that the layer at a path has in the user's network."""
    while isinstance(module, LogitsOf | QuestionNetwork):
        module, path = module.network, path.removeprefix("network.")
    return path
