"""Build the question about an image in the engine, and send it along with later requests."""

from collections.abc import Generator
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor

from ...data import Sample
from ...models import Model
from ...models.questions import Question, QuestionCountError
from ..engine import (
    ForwardCounter,
    ObjectRows,
    ProgramWrapper,
    Reply,
    Request,
    map_requests,
)
from ..engine.device import to_device
from ..masking import WholeImageProgram
from .base import Answer, AnswerInput, AnswerTarget


def request_question(
    answer: Answer, image_CHW: Tensor, sample: Sample | None, target: AnswerTarget
) -> Generator[Request, Reply, Question]:
    """Have the engine call `answer.question` for one image. This is a coroutine.

    Raises:
        ValueError: If there is nothing to explain for this image.
    """
    rows = ObjectRows([AnswerInput(image_CHW, sample, target)])
    reply = yield Request(_BuildQuestionProgram(answer), rows)
    (question_or_error,) = reply.answer
    if isinstance(question_or_error, Exception):
        raise question_or_error
    return question_or_error


def attach_question[Result](
    question: Question, coroutine: Generator[Request, Reply, Result]
) -> Generator[Request, Reply, Result]:
    """Run a coroutine so that the network answers `question` in all of its requests."""

    def attach(request: Request) -> Request:
        """Wrap the request's program and rows so that they carry the question."""
        rows = _RowsWithQuestion(request.rows, question)
        return Request(_ProgramWithQuestions(request.program), rows)

    return (yield from map_requests(coroutine, attach))


@dataclass(frozen=True)
class _BuildQuestionProgram(WholeImageProgram):
    """An engine program that builds the question for each `AnswerInput`."""

    question_builder: Answer

    def launch(
        self, model: Model, pieces: list[ObjectRows], count_forwards: ForwardCounter
    ) -> list[Question | Exception]:
        """Return each row's question, or the error that prevents it.

        A question specifies what to explain in one image, such as a box. Only a ValueError is
        returned. Other exceptions are raised.
        """
        sources = [source for piece in pieces for source in piece]
        count_forwards(len(sources))
        # Inference mode is not an option, because gradient methods use the question's tensors.
        with torch.no_grad():
            return [self._build_question(model, source) for source in sources]

    def _build_question(self, model: Model, source: AnswerInput) -> Question | Exception:
        """Build one question. A ValueError is returned, so that it fails only its own image."""
        image_CHW = to_device(source.image_CHW, model.device).to(model.dtype)
        try:
            return self.question_builder.question(model, source._replace(image_CHW=image_CHW))
        except ValueError as error:
            return error


class _RowsWithQuestion(NamedTuple):
    """The rows of any program, together with the question about their image."""

    rows: Any
    question: Question

    def __len__(self) -> int:
        return len(self.rows)

    def take(self, indices: np.ndarray) -> _RowsWithQuestion:
        """Return the rows at these indices, with the same question."""
        return _RowsWithQuestion(self.rows.take(indices), self.question)


@dataclass(frozen=True)
class _ProgramWithQuestions(ProgramWrapper):
    """Runs another program while the network answers the question of each row."""

    def lengths(self, model: Model, rows: _RowsWithQuestion) -> int | np.ndarray:
        """Return the cost of the rows in tokens, as the wrapped program counts it."""
        return self.program.lengths(model, rows.rows)

    def launch(
        self, model: Model, pieces: list[_RowsWithQuestion], count_forwards: ForwardCounter
    ) -> list[tuple[Any, list]]:
        """Run the wrapped program, and return the result and the unwrapped rows of each launch.

        Each of `pieces` holds the rows of one request. They all share one launch if possible. That
        fails if the program does not pass exactly one image per row to the network, and the rows of
        each request are then launched separately.
        """
        if len(pieces) == 1:
            questions = [pieces[0].question]
        else:
            questions = [piece.question for piece in pieces for _ in range(len(piece))]
        try:
            return [self._launch_inner(model, pieces, questions, count_forwards)]
        except QuestionCountError:
            return [
                self._launch_inner(model, [piece], [piece.question], count_forwards)
                for piece in pieces
            ]

    def answer(
        self, launches: list[tuple[Any, list]], pieces: list[_RowsWithQuestion]
    ) -> list[Any]:
        """Return the inner program's results for the requests of all launches, as one list."""
        answers = []
        for result, inner_pieces in launches:
            answers += self.program.answer(result, inner_pieces)
        return answers

    def _launch_inner(
        self,
        model: Model,
        pieces: list[_RowsWithQuestion],
        questions: list[Question],
        count_forwards: ForwardCounter,
    ) -> tuple[Any, list]:
        """Launch the inner program once with the questions set on the network."""
        network: Any = model.module
        inner_pieces = [piece.rows for piece in pieces]
        with network.use_questions(questions):
            return self.program.launch(model, inner_pieces, count_forwards), inner_pieces
