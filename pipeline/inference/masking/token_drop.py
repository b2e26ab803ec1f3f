"""Hide patches from a Vision Transformer by leaving out their tokens (MoXI, Sec. 4).

The image is embedded once, with its position embeddings. Each row of a batch then gathers the
prefix tokens (class, distillation and register tokens) and the visible patch tokens, which keep
their positions. Dropping a token is the same as hiding it from the attention of every layer. The
empty coalition consists of the prefix tokens alone.

`pixel_quorum.models.tokens` describes how the networks of each library take tokens.
"""

from collections.abc import Generator, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, NamedTuple

import numpy as np
import torch
from torch import Tensor

from ...core.system.devices import copy_array_to_device
from ...errors import UsageError
from ...models import Model
from ...models.questions import get_network_class_name
from ...models.tokens import PlainTransformer
from ...models.tokens.packing import RowPacking, compute_packed_features
from ...models.tokens.timm import TimmVit
from ..acceleration import get_acceleration, get_masked_parts
from ..engine import ForwardCounter, ObjectRows, Request
from ..players import Players, build_blank_view
from ..players.protocol import PlayersTraits
from .batch_budget import WholeImageProgram, stack_on_device
from .protocol import ImageCoalitions


class ImageWithTokenPlayers(NamedTuple):
    """An image that has not been embedded yet. Both tensors are on the host.

    Attributes:
        image_CHW: The normalised image.
        player_L: The player that each patch token belongs to.
    """

    image_CHW: Tensor
    player_L: Tensor


class EmbeddedImage(NamedTuple):
    """The tokens of one image and their assignment to players.

    Attributes:
        tokens_LD: The prefix tokens and the patch tokens with position embeddings, on the device.
        host_player_L: The player of each patch token.
        token_counts_N: The number of tokens of each player. It is float32, because matrix products
            of floats are faster than those of integers.
    """

    tokens_LD: Tensor
    host_player_L: np.ndarray
    token_counts_N: np.ndarray

    @property
    def player_L(self) -> Tensor:
        """The player of each patch token on the device, for the maskings of plugins."""
        return copy_array_to_device(self.host_player_L, self.tokens_LD.device)


@dataclass(frozen=True, kw_only=True)
class TokenDrop:
    """A masking that drops the tokens of hidden patches. It has no settings.

    It needs a plain Vision Transformer: timm's VisionTransformer or Eva, or a ViT of torchvision or
    transformers (see `pixel_quorum.models.tokens`).
    """

    component_id: ClassVar[str] = "pipeline.masking.token_drop.TokenDrop"

    def begin(self, model: Model, image_CHW: Tensor, regions_HW: Tensor) -> ImageWithTokenPlayers:
        """Return the image together with the player of each patch token, on the host."""
        require_plain_vit(model)
        player_L = assign_tokens_to_players(regions_HW, _get_transformer(model).patch_hw)
        return ImageWithTokenPlayers(image_CHW, player_L)

    def prepare(
        self, model: Model, begun: ImageWithTokenPlayers
    ) -> Generator[Request, Any, EmbeddedImage]:
        """Return the tokens of the image, on the model's device, and their players.

        The generator yields one request, so that the engine embeds several images in one batch.
        """
        (tokens_LD,) = yield Request(EmbedProgram(), ObjectRows([begun.image_CHW]))
        return EmbeddedImage(
            tokens_LD=tokens_LD,
            host_player_L=begun.player_L.numpy(),
            token_counts_N=begun.player_L.bincount().numpy().astype(np.float32),
        )

    def lengths(
        self, model: Model, prepared: EmbeddedImage, coalitions_CN: Tensor
    ) -> int | np.ndarray:
        """Count the prefix tokens and the visible patch tokens of each coalition.

        The result is a single number if the count is the same for all coalitions.
        """
        n_prefix = prepared.tokens_LD.shape[0] - len(prepared.host_player_L)
        n_visible_C = coalitions_CN.numpy().dot(prepared.token_counts_N)
        if len(set(n_visible_C.tolist())) == 1:
            return int(n_visible_C[0]) + n_prefix
        return n_visible_C.astype(int) + n_prefix

    def encode(self, model: Model, parts: list[ImageCoalitions]) -> Tensor:
        """Return the features (B, D) that the visible tokens give, on the model's device.

        The coalitions may differ in their number of tokens only if `can_pack_rows` holds.
        """
        body, transformer = get_masked_parts(model)
        assert transformer is not None
        images = [part.prepared for part in parts]
        visible = [sets_CN.numpy().take(image.host_player_L, 1) for image, sets_CN in parts]
        source_SD, index_T, lengths_B = locate_visible_tokens(images, visible)
        if lengths_B.min() < lengths_B.max():
            packing = RowPacking(lengths_B, source_SD, pads=model.uses_gpu_batching)
            x_TD = packing.gather(source_SD, index_T)
            with get_acceleration(model).autocast(model.device):
                return compute_packed_features(body, x_TD, packing)
        index_BL = copy_array_to_device(index_T.reshape(len(lengths_B), lengths_B[0]), model.device)
        patch_indices_BL = None
        if transformer.network.has_rotary_positions:
            n_prefix = transformer.n_prefix_tokens
            patch_indices_BL = index_BL[:, n_prefix:] % len(images[0].tokens_LD) - n_prefix
        with get_acceleration(model).autocast(model.device):
            return transformer.compute_features(source_SD[index_BL], patch_indices_BL)


@dataclass(frozen=True)
class EmbedProgram(WholeImageProgram):
    """An engine program that turns images (C, H, W) into tokens with position embeddings."""

    def launch(self, model: Model, pieces: list[ObjectRows], spent: ForwardCounter) -> Tensor:
        """Return the tokens (B, L, D) of the images, on the model's device.

        No transformer block runs, so no forward pass is counted.
        """
        with torch.inference_mode():
            return _get_transformer(model).embed(stack_on_device(model, pieces).to(model.dtype))


def assign_tokens_to_players(regions_HW: Tensor, patch_hw: tuple[int, int]) -> Tensor:
    """Return each patch's player (L,) on the CPU. A patch of several players raises UsageError."""
    height, width = patch_hw
    patches = regions_HW.cpu().unfold(0, height, height).unfold(1, width, width)
    players_LP = patches.reshape(-1, height * width)
    if not torch.equal(players_LP.amin(1), players_LP.amax(1)):
        input_height, input_width = regions_HW.shape
        valid_grids = [
            grid
            for grid in range(1, min(input_height // height, input_width // width) + 1)
            if input_height % (grid * height) == 0 and input_width % (grid * width) == 0
        ]
        grid_advice = f"Set players.grid to one of {valid_grids}, or use" if valid_grids else "Use"
        raise UsageError(
            f"token_drop: The regions cut through the model's {height}x{width} patches. "
            f"{grid_advice} masking=zero, mean, blur or black."
        )
    return players_LP[:, 0]


def can_drop_tokens(model: Model, players: Players) -> bool:
    """Return whether the model can drop the tokens of each player, in every image."""
    if not PlayersTraits(players).alike:
        return False
    view = build_blank_view(model.preprocessing)
    regions_HW = players(view)
    try:
        TokenDrop().begin(model, view.image_CHW, regions_HW)
    except UsageError:
        return False
    return True


def supports_frozen_tokens(model: Model) -> bool:
    """Check whether the attention keys and values of visible tokens can be cached and reused.

    With `TokenDrop`, a search can then estimate the effect of adding a player without computing the
    visible tokens again. This needs timm's plain blocks and a head that reads only prefix tokens.
    """
    transformer = model.transformer
    if not transformer or not transformer.is_whole_body:
        return False
    return isinstance(transformer.network, TimmVit) and transformer.network.can_freeze_tokens


def can_pack_rows(model: Model) -> bool:
    """Check whether rows of different lengths can share a pass.

    Such a pass calls the layers of a block itself, and gives them no batch dimension. A network
    with hooks, a replaced `forward` or the user's own layers in its blocks is therefore not packed.
    """
    network = model.transformer and model.transformer.network
    is_packable = isinstance(network, TimmVit) and network.can_pack_rows
    return (
        is_packable
        and supports_frozen_tokens(model)
        and not any(
            layer._forward_hooks or layer._forward_pre_hooks or "forward" in vars(layer)
            for layer in model.body.get_submodule("blocks").modules()
        )
    )


def require_plain_vit(model: Model) -> Any:
    """Return the model's Vision Transformer, after checking that its tokens can be dropped."""
    transformer = model.transformer
    if transformer is None or not transformer.can_drop_tokens:
        raise UsageError(
            f"token_drop: {get_network_class_name(model.module)} is not a supported plain Vision "
            "Transformer. Tokens cannot be dropped if windows, convolutions or relative positions "
            "connect them, or if a hook or a patched layer needs all tokens or the image itself. "
            "Use masking=zero, mean, blur or black."
        )
    return transformer.network.module


def locate_visible_tokens(
    images: Sequence[EmbeddedImage], visible: Sequence[np.ndarray]
) -> tuple[Tensor, np.ndarray, np.ndarray]:
    """Find the prefix tokens and the visible patch tokens of each row of a batch.

    Args:
        images: The images of the batch.
        visible: For each image, the visible patches (C, L) of its rows.

    Returns:
        All tokens of all images (S, D), the indices into them row after row, and each row's length.
    """
    n_tokens = len(images[0].tokens_LD)
    image_B = np.arange(len(images)).repeat(list(map(len, visible)))
    is_kept_BL = np.ones((len(image_B), n_tokens), dtype=bool)
    is_kept_BL[:, -visible[0].shape[1] :] = np.concatenate(visible)
    index_BL = n_tokens * image_B[:, None] + np.arange(n_tokens)
    source_SD = torch.cat([image.tokens_LD for image in images])
    return source_SD, index_BL[is_kept_BL], is_kept_BL.sum(1)


def _get_transformer(model: Model) -> PlainTransformer:
    """Return the transformer of a model that `require_plain_vit` has accepted."""
    assert model.transformer is not None
    return model.transformer
