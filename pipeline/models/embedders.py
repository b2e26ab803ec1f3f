"""Encoders of images and of texts: how near is an image to a text, or to another image?"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any, ClassVar

import torch
from torch import Tensor, nn
from torch.nn.functional import normalize
from tqdm import tqdm

from pipeline.models import Device
from pipeline.models.questions import Question, QuestionNetwork

TextEmbedder = Callable[[str], Tensor]
"""The embedding (D,) of a text, on the CPU."""


@dataclass(frozen=True, eq=False, kw_only=True)
class SimilarityQuestion(Question):
    """How near is the image to an embedding `near_D`, of length 1?"""

    reference_D: Tensor


class Embedder(QuestionNetwork):
    """v = (1 + cosine) / 2 of two embeddings. `text`: the encoder that was trained with this one;
    None where there is none; `method`: of the network, which encodes images."""

    answer_kind: ClassVar[str] = "similarity"

    def __init__(
        self, network: nn.Module, text: TextEmbedder | None = None, method: str = "__call__"
    ):
        super().__init__(network)
        self.text, self.method = text, method

    def embed_images(self, x_BCHW: Tensor) -> Tensor:
        """Embeddings (B, D) of length 1."""
        found = getattr(self.network, self.method)(x_BCHW)
        return normalize(getattr(found, "pooler_output", found).float())

    def values(self, x_BCHW: Tensor, questions: Sequence[SimilarityQuestion]) -> Tensor:
        """See the class."""
        near_BD = torch.stack([one.reference_D for one in questions])
        return (1 + (self.embed_images(x_BCHW) * near_BD).sum(1)) / 2

    def compute_trial_values(self, x_BCHW: Tensor) -> Tensor:
        """How near it is to some direction."""
        found_BD = self.embed_images(x_BCHW)
        way_D = torch.linspace(-1, 1, found_BD.shape[1], device=found_BD.device)
        return (1 + found_BD @ normalize(way_D, dim=0)) / 2


BATCH = 256
"""Texts encoded at a time, those of one class at least."""


@dataclass(frozen=True, kw_only=True)
class TextEncoder:
    """`module`: its weights; `tokens`: texts to token numbers (T, L); `encode`: those to embeddings
    (T, D); `activation`: what weights do not tell. An image's logits are `scale` times the cosines
    to its embedding, plus `bias`, which only encoders trained with a sigmoid have."""

    module: nn.Module
    tokens: Callable[[list[str]], Tensor]
    encode: Callable[[Tensor], Tensor]
    activation: str = ""
    scale: float = 1.0
    bias: float | None = None

    @torch.no_grad()
    def directions(self, tokens_TL: Tensor, device: Device, templates: int = 1) -> Tensor:
        """Of each class, which has so many texts, one after the other: unit vectors (K, D) on the
        CPU."""
        self.module.eval().to(device)
        step = max(1, BATCH // templates) * templates
        parts = tqdm(tokens_TL.split(step), "texts of classes", disable=None, leave=False)
        rows = [
            normalize(self.encode(part_TL.to(device)).float())
            .unflatten(0, (-1, templates))
            .mean(1)
            .cpu()
            for part_TL in parts
        ]
        return normalize(torch.cat(rows))


def build_text_embedder(encoder: TextEncoder, device: Device) -> Callable[[str], Tensor]:
    """The embedding (D,) of a text, which is encoded once."""
    return cache(lambda text: encoder.directions(encoder.tokens([text]), device)[0])


def build_transformers_text_encoder(model: Any, tokenizer: Any) -> TextEncoder:
    """The text side of one of its modules."""
    config, siglip = model.config.text_config, hasattr(model, "logit_bias")

    def tokens(texts: list[str]) -> Tensor:
        return tokenizer(
            [text.lower() for text in texts] if siglip else texts,  # as it was trained
            padding="max_length" if siglip else True,  # to which it attends
            truncation=True,
            max_length=config.max_position_embeddings,
            return_tensors="pt",
        )["input_ids"]

    return TextEncoder(
        module=model.eval(),
        tokens=tokens,
        encode=lambda tokens_TL: model.get_text_features(input_ids=tokens_TL).pooler_output,
        activation=config.hidden_act,
        scale=model.logit_scale.exp().item() if hasattr(model, "logit_scale") else 1.0,
        bias=model.logit_bias.item() if siglip else None,
    )


@dataclass(frozen=True, kw_only=True)
class EncoderPair:
    """An image encoder, and how to load the text encoder that was trained with it.

    `siglip`: whether they were trained with a sigmoid; `source`: what tells the text encoder from
    others before it is loaded, JSON-like; `architecture`: what computes the images' embeddings.
    """

    image: nn.Module
    preprocessing: dict[str, Any]
    siglip: bool
    source: Any
    architecture: str
    text: Callable[[], TextEncoder]
