"""What a function of an image says of it, a number of 0 to 1."""

from dataclasses import dataclass
from typing import ClassVar

from pipeline.answers import AnswerInput
from pipeline.models import Model
from pipeline.models.questions import Question


@dataclass(frozen=True, kw_only=True)
class Score:
    """There is nothing to choose."""

    component_id: ClassVar[str] = "pipeline.answers.score.Score"

    version: ClassVar[int] = 1
    kind: ClassVar[str] = "score"
    members: ClassVar[tuple[str, ...]] = ()

    def question(self, model: Model, whole: AnswerInput) -> Question:
        """The same for every image."""
        return Question(columns={"answer": self.kind})
