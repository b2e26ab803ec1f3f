"""Token drop: a Vision Transformer simply does not get the hidden patches' tokens (MoXI, Sec. 4).

The image is embedded once, position embeddings added; rows gather [prefix tokens, visible tokens],
so kept tokens keep their positions. Dropping a token equals hiding it from every layer's attention.
The empty coalition is the prefix alone (class, distillation, register tokens). How each library's
networks take tokens is told in `pipeline.models.tokens`.
"""

from collections.abc import Generator
from dataclasses import dataclass
from typing import Any, ClassVar, NamedTuple

import numpy as np
import torch
from torch import Tensor

from pipeline.engine import ForwardCounter, ObjectRows, PerRowProgram, Request
from pipeline.engine.device import to_device
from pipeline.errors import UsageError
from pipeline.masking import ImageCoalitions, count_image_tokens
from pipeline.models import Model
from pipeline.models.questions import get_network_class_name
from pipeline.models.tokens import PlainTransformer
from pipeline.models.tokens.timm import TimmVit


class ImageWithTokenPlayers(NamedTuple):
    """An image (C, H, W) and the player of each patch token (L,), on the host."""

    image_CHW: Tensor
    player_L: Tensor


class EmbeddedImage(NamedTuple):
    """One image's tokens with positions, (prefix + L, D), on the device; the player of each patch
    token there, and on the host; how many tokens each player holds (N,), float32, whose products
    are fast."""

    tokens_LD: Tensor
    player_L: Tensor
    host_player_L: np.ndarray
    token_counts_N: np.ndarray


@dataclass(frozen=True, kw_only=True)
class TokenDrop:
    """No settings. Needs a plain Vision Transformer: timm's VisionTransformer or Eva, torchvision's
    or transformers' (`pipeline.models.tokens`)."""

    component_id: ClassVar[str] = "pipeline.masking.token_drop.TokenDrop"

    def begin(self, model: Model, image_CHW: Tensor, regions_HW: Tensor) -> ImageWithTokenPlayers:
        """Raises UsageError for models of other kinds and players that cut patches."""
        require_plain_vit(model)
        return ImageWithTokenPlayers(
            image_CHW, assign_tokens_to_players(regions_HW, _transformer(model).patch_hw)
        )

    def prepare(
        self, model: Model, begun: ImageWithTokenPlayers
    ) -> Generator[Request, Any, EmbeddedImage]:
        """Embed the image, in one batch with others."""
        (tokens_LD,) = yield Request(EmbedProgram(), ObjectRows([begun.image_CHW]))
        held_N = begun.player_L.bincount().numpy().astype(np.float32)
        player_L = begun.player_L
        return EmbeddedImage(tokens_LD, to_device(player_L, model.device), player_L.numpy(), held_N)

    def lengths(
        self, model: Model, prepared: EmbeddedImage, coalitions_CN: Tensor
    ) -> int | np.ndarray:
        """Prefix and visible tokens of each row."""
        return count_row_tokens(
            prepared.token_counts_N, coalitions_CN, _transformer(model).n_prefix_tokens
        )

    def encode(self, model: Model, parts: list[ImageCoalitions]) -> Tensor:
        """Gather the tokens of rows of one length and run the blocks on them."""
        transformer, first = _transformer(model), parts[0]
        length = int(first.coalitions_CN[0].numpy() @ first.prepared.token_counts_N)
        kept = [_kept(*part, prefix=transformer.n_prefix_tokens, length=length) for part in parts]
        x_BLD = torch.cat(
            [part.prepared.tokens_LD[kept_CL] for part, kept_CL in zip(parts, kept, strict=True)]
        )
        rotary = transformer.network.has_rotary_positions
        patch_BL = (
            torch.cat(kept)[:, transformer.n_prefix_tokens :] - transformer.n_prefix_tokens
            if rotary
            else None
        )
        return transformer.compute_features(x_BLD, patch_BL)


@dataclass(frozen=True)
class EmbedProgram(PerRowProgram):
    """Tokens with positions (prefix + L, D), on the device, of rows of images (C, H, W)."""

    def lengths(self, model: Model, rows: ObjectRows) -> int:
        """Those of the image."""
        return count_image_tokens(model)

    def launch(self, model: Model, pieces: list[ObjectRows], spent: ForwardCounter) -> Tensor:
        """No forward: the blocks are left out."""
        images = [to_device(image_CHW, model.device) for piece in pieces for image_CHW in piece]
        with torch.inference_mode():
            x_BCHW = torch.stack(images).to(model.dtype)
            return _transformer(model).embed(x_BCHW)


def count_row_tokens(held_N: np.ndarray, coalitions_CN: Tensor, prefix: int) -> int | np.ndarray:
    """Tokens of each row, or of all where they are as many; players hold `held_N`."""
    visible_C = coalitions_CN.numpy() @ held_N
    same = (visible_C == visible_C[0]).all()
    return int(visible_C[0]) + prefix if same else visible_C.astype(int) + prefix


def assign_tokens_to_players(regions_HW: Tensor, patch_hw: tuple[int, int]) -> Tensor:
    """Player of each patch token, int64 (L,), CPU. Raises UsageError where players cut one."""
    height, width = patch_hw
    regions_HW = regions_HW.cpu()
    tiles_LP = (
        regions_HW.unfold(0, height, height).unfold(1, width, width).reshape(-1, height * width)
    )
    if not torch.equal(tiles_LP.amin(1), tiles_LP.amax(1)):
        rows = regions_HW.shape[0] // height
        fits = [g for g in range(1, rows + 1) if rows % g == 0]
        raise UsageError(
            f"token_drop: players cut through the model's {height}x{width} patches; "
            f"use players.grid from {fits}, or a pixel masking (zero, mean, blur, black)"
        )
    return tiles_LP[:, 0]


def _kept(prepared: EmbeddedImage, coalitions_CN: Tensor, *, prefix: int, length: int) -> Tensor:
    """Places of the tokens that each row keeps, (C, prefix + length), on the device."""
    tokens_LD = prepared.tokens_LD
    visible_CL = to_device(coalitions_CN, tokens_LD.device)[:, prepared.player_L]
    if tokens_LD.device.type == "cpu":
        kept_CL = visible_CL.nonzero()[:, 1].view(len(visible_CL), length)
    else:  # the same without asking the device how many there are
        every_CL = torch.arange(visible_CL.shape[1], device=tokens_LD.device).expand_as(visible_CL)
        slot_CL = torch.where(visible_CL, visible_CL.cumsum(1) - 1, length)
        kept_CL = every_CL.new_empty(len(visible_CL), length + 1)
        kept_CL = kept_CL.scatter_(1, slot_CL, every_CL)[:, :length]
    first_CL = torch.arange(prefix, device=tokens_LD.device).expand(len(visible_CL), -1)
    return torch.cat([first_CL, kept_CL + prefix], 1)


def supports_frozen_tokens(model: Model) -> bool:
    """Whether probes can freeze tokens of a model under token drop: timm's plain blocks, and
    nothing but prefix tokens read at the end."""
    transformer = model.transformer
    network = transformer.network if transformer and transformer.is_whole_body else None
    return isinstance(network, TimmVit) and network.can_freeze_tokens


def require_plain_vit(model: Model) -> Any:
    """The network. Raises UsageError for one that mixes tokens by other means than attention."""
    transformer = model.transformer
    if transformer is None or not transformer.can_drop_tokens:
        raise UsageError(
            f"token_drop: {get_network_class_name(model.module)} is no plain Vision Transformer that is known, so "
            "tokens cannot be dropped (windows, convolutions, relative positions tie them "
            "together); use masking=zero, mean, blur or black"
        )
    return transformer.network.module


def _transformer(model: Model) -> PlainTransformer:
    """Of a model that `plain_vit` has let pass."""
    assert model.transformer is not None
    return model.transformer
