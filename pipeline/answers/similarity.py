"""How near an image is to a text, or to another image, by their embeddings."""

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any, ClassVar

import fsspec

from pipeline.answers import AnswerInput
from pipeline.data.images import read_image
from pipeline.errors import UsageError
from pipeline.models import Model
from pipeline.models.embedders import SimilarityQuestion
from pipeline.system.error_messages import format_one_line


@dataclass(frozen=True, kw_only=True)
class Similarity:
    """Near what: a text, an image, or the text in each sample's txt."""

    component_id: ClassVar[str] = "pipeline.answers.similarity.Similarity"

    text: str = ""  # with neither and target=label: the txt member of each sample
    image: str = ""  # a path or fsspec URL

    version: ClassVar[int] = 1
    kind: ClassVar[str] = "similarity"
    members: ClassVar[tuple[str, ...]] = ("txt",)

    def __post_init__(self):
        if self.text and self.image:
            raise UsageError("answer: give answer.text or answer.image, not both")

    @property
    def identity(self) -> Mapping[str, Any]:
        """Rows stand on what the image holds, wherever it lies."""
        held = hashlib.sha256(self._encoded).hexdigest() if self.image else ""
        return {"text": self.text, "image": held}

    def fits(self, model: Model) -> None:
        """Raise UsageError for a model without texts, and an image that cannot be read."""
        network: Any = model.module
        if network.text is None and not self.image:
            raise UsageError(f"answer=similarity: {model.name} reads no texts; give answer.image")
        if self.image:
            self._near(model)

    def question(self, model: Model, whole: AnswerInput) -> SimilarityQuestion:
        """Raises ValueError for a sample without a text."""
        network: Any = model.module
        said = {"answer": self.kind}
        if self.image:
            near_D = network.embed_images(self._near(model)[None].to(model.device, model.dtype))[0]
            return SimilarityQuestion(reference_D=near_D, columns=said | {"prompt": self.image})
        text = self.text or self._written(whole)
        near_D = network.text(text).to(model.device)
        return SimilarityQuestion(reference_D=near_D, columns=said | {"prompt": text})

    def _written(self, whole: AnswerInput) -> str:
        if whole.sample is None or whole.target != "label":
            raise UsageError(
                "answer=similarity: near what? Give answer.text (in Python, prompt=) or "
                "answer.image, or target=label for the txt of each sample"
            )
        found = whole.sample.members.get("txt", b"").decode().strip()
        if not found:
            raise ValueError(f"{whole.sample.key} has no text in a member txt")
        return found

    def _near(self, model: Model) -> Any:
        """The other image (C, H, W) as the model reads it."""
        try:
            image = read_image(
                self._encoded, channels=model.preprocessing["input_size"][0], exif=None
            )
            return model.transform(image)
        except ValueError as error:
            raise UsageError(f"answer.image={self.image!r}: {format_one_line(error)}") from None

    @cached_property
    def _encoded(self) -> bytes:
        try:
            with fsspec.open(self.image, "rb") as file:
                return file.read()  # type: ignore[union-attr]
        except Exception as error:
            raise UsageError(f"answer.image={self.image!r}: {format_one_line(error)}") from None
