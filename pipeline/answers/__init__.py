"""What of a model's answer is explained, where it is not a class: a box, a region, words.

An answer poses a question about each image once, before its game begins: which box, which words.
Whatever is asked of the network for that image then goes to the engine with the question, so that
images with different questions share batches, and methods know nothing of it.
"""

from collections.abc import Generator
from dataclasses import dataclass
from typing import Any, ClassVar, Literal, NamedTuple, Protocol, TypeVar

import numpy as np
import torch
from torch import Tensor

from pipeline.data import Sample
from pipeline.engine import (
    ForwardCounter,
    ObjectRows,
    PerRowProgram,
    ProgramWrapper,
    Reply,
    Request,
    map_requests,
)
from pipeline.engine.device import to_device
from pipeline.errors import UsageError
from pipeline.masking import count_image_tokens
from pipeline.models import Model
from pipeline.models.questions import Question, QuestionCountError, QuestionNetwork

T = TypeVar("T")
AnswerTarget = Literal["prediction", "label"] | int


class AnswerInput(NamedTuple):
    """An image (C, H, W) as the model reads it, on its device; what the data set says of it, None
    outside one; and what is to be explained: the model's own answer, the labelled one, or that for
    a class."""

    image_CHW: Tensor
    sample: Sample | None
    target: AnswerTarget


class Answer(Protocol):
    """A frozen dataclass. `kind`: what a network has to give (`AskedNetwork.answers`); `members`:
    of a sample, by extension, that hold what `target=label` explains."""

    version: ClassVar[int]
    kind: ClassVar[str]
    members: ClassVar[tuple[str, ...]]

    def question(self, model: Model, whole: AnswerInput) -> Question:
        """What to ask about this image; the network may be asked first. Raises ValueError where it
        answers nothing that could be explained."""
        ...


def check_answer_fits_model(answer: Answer | None, model: Model) -> None:
    """Raise UsageError where a model gives no such answers; `answer`: None for classes."""
    gives = model.module.answer_kind if isinstance(model.module, QuestionNetwork) else None
    wanted = None if answer is None else answer.kind
    if gives == wanted:
        if fits := getattr(answer, "fits", None):  # optional: what else it needs of a model
            fits(model)
        return
    if gives is None:
        raise UsageError(f"answer={wanted}: {model.name} is a classifier; leave answer out")
    raise UsageError(f"{model.name} gives no classes: add answer={gives}")


def request_question(
    answer: Answer, image_CHW: Tensor, sample: Sample | None, target: AnswerTarget
) -> Generator[Request, Reply, Question]:
    """Coroutine: the question about an image. Raises as `Answer.question`."""
    whole = AnswerInput(image_CHW, sample, target)
    (found,) = (yield Request(_Pose(answer), ObjectRows([whole]))).answer
    if isinstance(found, Exception):
        raise found
    return found


def attach_question(
    question: Question, play: Generator[Request, Reply, T]
) -> Generator[Request, Reply, T]:
    """Coroutine: the same, but all its requests are about this question."""

    def posing(one: Request) -> Request:
        return Request(_About(one.program), _Asked(one.rows, question))

    return (yield from map_requests(play, posing))


@dataclass(frozen=True)
class _Pose(PerRowProgram):
    """The question about each `Whole`, or why there is none."""

    asks: Answer

    def lengths(self, model: Model, rows: ObjectRows) -> int:
        return count_image_tokens(model)

    def launch(
        self, model: Model, pieces: list[ObjectRows], spent: ForwardCounter
    ) -> list[Question | Exception]:
        rows = [row for piece in pieces for row in piece]
        spent(len(rows))
        with torch.no_grad():  # gradient methods go through a question's tensors as well
            return [self._question(model, row) for row in rows]

    def _question(self, model: Model, row: AnswerInput) -> Question | Exception:
        image_CHW = to_device(row.image_CHW, model.device).to(model.dtype)
        try:
            return self.asks.question(model, row._replace(image_CHW=image_CHW))
        except ValueError as error:  # of one image, not of those that share its batch
            return error


class _Asked(NamedTuple):
    """Rows of any program, and the question about their image."""

    rows: Any
    question: Question

    def __len__(self) -> int:
        return len(self.rows)

    def take(self, places: np.ndarray) -> "_Asked":
        return _Asked(self.rows.take(places), self.question)


@dataclass(frozen=True)
class _About(ProgramWrapper):
    """A program whose rows are each about a question."""

    def lengths(self, model: Model, rows: _Asked) -> int | np.ndarray:
        return self.program.lengths(model, rows.rows)

    def launch(
        self, model: Model, pieces: list[_Asked], spent: ForwardCounter
    ) -> list[tuple[Any, list]]:
        """What has landed, of all pieces, or where the program shows the network other images than
        one a row, of each piece."""
        network: Any = model.module
        questions = [piece.question for piece in pieces for _ in range(len(piece))]
        rows = [piece.rows for piece in pieces]
        try:
            with network.use_questions(questions if len(pieces) > 1 else questions[:1]):
                return [(self.program.launch(model, rows, spent), rows)]
        except QuestionCountError:
            found = []
            for piece in pieces:
                with network.use_questions([piece.question]):
                    landed = self.program.launch(model, [piece.rows], spent)
                found.append((landed, [piece.rows]))
            return found

    def answer(self, landed: list[tuple[Any, list]], pieces: list[_Asked]) -> list[Any]:
        return [one for part, rows in landed for one in self.program.answer(part, rows)]
