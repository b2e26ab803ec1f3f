"""The work that embeds whole images with a general encoder."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any, ClassVar, NamedTuple

import torch
from timm.data import IMAGENET_DEFAULT_MEAN, IMAGENET_DEFAULT_STD
from torch import Tensor, nn
from torchvision.transforms.functional import normalize, to_tensor

from ...analysis.copies.pictures import read_whole_image
from ...core.storage import RowKind
from ...data import Sample, SampleRef
from ...inference.engine import ForwardCounter, ObjectRows, Request
from ...inference.engine.device import to_host
from ...inference.game.session import EngineCoroutine
from ...inference.masking.batch_budget import stack_on_device
from ...models import Model
from ...studies.base.work import Row, Work
from ...studies.base.work.forward import SmallBatchProgram
from ..findings.networks.features import DEFAULT_ENCODER, count_input_tokens, load_encoder
from .rows import SIMILARITY

EMBEDDING_SIDE_PIXELS = 112
"""At this size, the encoder costs about as much as a ResNet-18."""


class _Input(NamedTuple):
    sample: Sample
    image_CHW: Tensor


@dataclass(frozen=True)
class _EmbeddingProgram(SmallBatchProgram):
    encoder: nn.Module

    def count_tokens(self, model: Model) -> int:
        """Count the encoder's input, whatever the size of the audited model's is."""
        return count_input_tokens(EMBEDDING_SIDE_PIXELS)

    def launch(self, model: Model, pieces: list[ObjectRows], spent: ForwardCounter) -> Tensor:
        """Return the class token of each image, on the CPU."""
        images_BCHW = stack_on_device(model, pieces)
        spent(len(images_BCHW))
        with torch.inference_mode():
            return to_host(self.encoder(images_BCHW))


@dataclass(frozen=True, kw_only=True)
class EmbeddingWork(Work):
    """The work that stores the embedding of each audited image."""

    kind: ClassVar[RowKind] = SIMILARITY

    def prepare_image(self, ref: SampleRef, requested: Any, known: Any) -> _Input:
        """Squeeze the whole image into the encoder's square."""
        sample = self.read_sample(ref)
        image = read_whole_image(sample, self.model.transform.channels)
        pixels_CHW = to_tensor(image.resize((EMBEDDING_SIDE_PIXELS, EMBEDDING_SIDE_PIXELS)))
        return _Input(
            sample, normalize(pixels_CHW, [*IMAGENET_DEFAULT_MEAN], [*IMAGENET_DEFAULT_STD])
        )

    def compute_columns(self, image: _Input, facets: Sequence[str]) -> EngineCoroutine[list[Row]]:
        """Return the image's only row."""
        (embedding_D,), *_ = yield Request(self._program, ObjectRows([image.image_CHW]))
        return [{"embedding": embedding_D.half().numpy()}]

    @cached_property
    def _program(self) -> _EmbeddingProgram:
        return _EmbeddingProgram(
            load_encoder(DEFAULT_ENCODER, self.model.device, EMBEDDING_SIDE_PIXELS)
        )
