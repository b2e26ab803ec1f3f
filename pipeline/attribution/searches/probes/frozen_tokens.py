"""Estimate a Vision Transformer's outputs for all single-player changes in one masked pass.

Each coalition is a common set with one player toggled, which means added or removed. The tokens of
the common set attend to each other and are frozen: the pass ignores how a candidate would change
them. Each candidate has a private group of tokens, which holds copies of the prefix tokens (class
and register tokens) and, for an added player, the player's patches. A group attends to itself and
to the set's patches, except for the patches of a removed player.

The tokens are frozen only in the first blocks. After them, each candidate continues with its own
copy of the tokens that it sees. If the common set is empty, nothing is ignored and the result is
exact.

In tensor names, C counts the candidates, S the tokens of the set, G the tokens of a group, P the
prefix tokens, L the patches, H the heads and d the width of a head.
"""

from collections import defaultdict
from dataclasses import dataclass
from functools import partial
from math import ceil
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor
from torch.nn.functional import scaled_dot_product_attention

from ....core.system.devices import copy_array_to_device
from ....errors import UsageError
from ....inference.acceleration import get_acceleration, get_masked_parts
from ....inference.engine import ForwardCounter, ObjectRows, Request
from ....inference.game import Coalitions, GameContext, Outputs
from ....inference.game.program import BatchReadout, CoalitionProgram, CoalitionRows
from ....inference.masking import ImageCoalitions
from ....inference.masking.token_drop import (
    EmbeddedImage,
    TokenDrop,
    can_pack_rows,
    supports_frozen_tokens,
)
from ....models import Model
from ....models.tokens.packing import RowPacking, compute_packed_features, finish_block
from ....models.tokens.timm import run_block_on_first_tokens


@dataclass(frozen=True)
class FrozenTokenQuery:
    """A query for estimated outputs of coalitions. It counts as one forward pass.

    The tokens of the common set are "frozen": they are computed once for all coalitions, which
    ignores how the added or removed player would change them. Each coalition differs from that set
    by one player. `share` is the fraction of the blocks, counted from the input, with frozen
    tokens.
    """

    coalitions: Coalitions
    share: float = 1.0
    sets = 1

    def at(self, context: GameContext) -> Request:
        """Build a request that holds all coalitions as one row of a `FrozenTokenProgram`."""
        request = context.request(self.coalitions)
        if not isinstance(request.program.masking, TokenDrop):  # pyright: ignore[reportAttributeAccessIssue]
            raise UsageError(
                "Frozen keys and values need masking=token_drop. Set that masking, or use a method "
                "for any masking, such as moxi_fast."
            )
        program = FrozenTokenProgram(FrozenTokenMasking(self.share))
        return Request(program, ObjectRows([request.rows]))


@dataclass(frozen=True)
class FrozenTokenProgram(CoalitionProgram):
    """An engine program in which all coalitions of an image are one row and one forward pass."""

    def lengths(self, model: Model, rows: ObjectRows) -> int:
        """Return the number of tokens of the pass over all coalitions of the image."""
        (row,) = rows
        masking: Any = self.masking
        return masking.count_tokens(model, row.prepared, row.coalitions_CN)

    def mixes_lengths(self, model: Model) -> bool:
        """Return whether images at any step of their searches can share a pass."""
        return can_pack_rows(model)

    def launch(
        self, model: Model, pieces: list[ObjectRows], count_forwards: ForwardCounter
    ) -> BatchReadout:
        """Evaluate the coalitions of all images, and count one forward pass per image."""
        return super().launch(
            model, _unwrap_rows(pieces), lambda n_rows: count_forwards(len(pieces))
        )

    def answer(self, outputs: BatchReadout, pieces: list[ObjectRows]) -> list[Outputs | UsageError]:
        """Split the batch's outputs into the outputs of each image's coalitions."""
        return super().answer(outputs, _unwrap_rows(pieces))


def _unwrap_rows(pieces: list[ObjectRows]) -> list[CoalitionRows]:
    """Return the `CoalitionRows` that each request holds as its only row."""
    return [coalition_rows for (coalition_rows,) in pieces]


class Toggles(NamedTuple):
    """Describes coalitions as a common set with one player added or removed in each coalition.

    Attributes:
        visible_L: True for the patches that are visible in the common set.
        toggled_CL: True for the patches of the player that each coalition toggles.
        added: True if the players are added, and False if they are removed.
    """

    visible_L: np.ndarray
    toggled_CL: np.ndarray
    added: bool


@dataclass(frozen=True)
class FrozenTokenMasking(TokenDrop):
    """Replaces `TokenDrop` in a probe's pass, and encodes all coalitions of an image together.

    The tokens that all coalitions have in common are "frozen": they are computed only once, which
    ignores how the added or removed player would change them. `share` is the fraction of the
    blocks, counted from the input, with frozen tokens.
    """

    share: float = 1.0

    def count_tokens(self, model: Model, prepared: EmbeddedImage, coalitions_CN: Tensor) -> int:
        """Return the mean number of tokens per block of one image. Shared tokens count once."""
        vit = require_timm_vit(model)
        n_prefix = vit.num_prefix_tokens
        toggles = find_toggles(prepared, coalitions_CN)
        n_toggled = int(toggles.toggled_CL[0].sum())
        n_visible = int(toggles.visible_L.sum())
        frozen_fraction = self._count_frozen_blocks(vit) / len(vit.blocks)
        group_size = n_prefix + n_toggled if toggles.added else n_prefix
        n_copied = n_visible if toggles.added else n_visible - n_toggled
        tokens_per_coalition = group_size + n_copied * (1 - frozen_fraction)
        shared_tokens = (n_prefix + n_visible) * frozen_fraction
        return ceil(len(coalitions_CN) * tokens_per_coalition + shared_tokens - 1e-9)

    def encode(self, model: Model, parts: list[ImageCoalitions]) -> Tensor:
        """Estimate the features of all coalitions. Images with similar shapes share a pass."""
        toggles = [find_toggles(*part) for part in parts]
        pads = model.uses_gpu_batching and can_pack_rows(model)
        indices_by_shape = defaultdict(list)
        for index, entry in enumerate(toggles):
            indices_by_shape[_classify_shape(entry, pads)].append(index)
        n_frozen = self._count_frozen_blocks(require_timm_vit(model))
        features: list[Any] = [None] * len(parts)
        for indices in indices_by_shape.values():
            images = [(parts[index].prepared, toggles[index]) for index in indices]
            sizes = [len(parts[index]) for index in indices]
            with get_acceleration(model).autocast(model.device):
                features_by_image = _run_frozen_pass(model, images, n_frozen).split(sizes)
            for index, features_CD in zip(indices, features_by_image, strict=True):
                features[index] = features_CD
        return torch.cat(features)

    def _count_frozen_blocks(self, vit: Any) -> int:
        """Return the number of leading blocks in which all coalitions share the common tokens."""
        return round(self.share * len(vit.blocks))


def require_timm_vit(model: Model) -> Any:
    """Return the timm `VisionTransformer`, or raise UsageError if probes cannot run its blocks."""
    if not supports_frozen_tokens(model):
        raise UsageError(
            "Frozen keys and values need timm's plain VisionTransformer with a head that reads the "
            "class token. For this model, use a method without such a probe, such as moxi_fast."
        )
    return model.body


def find_toggles(prepared: EmbeddedImage, coalitions_CN: Tensor) -> Toggles:
    """Find the common set from which each coalition differs by one player.

    A single coalition is its own common set, so nothing is toggled and its result is exact. The
    toggled players must all have the same number of patches.
    """
    visible_CN = coalitions_CN.numpy()
    player_L = prepared.host_player_L
    if len(visible_CN) == 1:
        visible_L = visible_CN[0, player_L]
        return Toggles(visible_L, np.zeros_like(visible_L)[None], added=True)
    sizes = set(visible_CN.sum(1).tolist())
    common_N = np.asarray(visible_CN.all(0))
    added = sizes == {np.count_nonzero(common_N) + 1}
    if not added:
        common_N = np.asarray(visible_CN.any(0))
    if not added and sizes != {np.count_nonzero(common_N) - 1}:
        raise ValueError(
            "Frozen keys and values need coalitions that each add, or each remove, one region of "
            "a common set. Use a score that evaluates one coalition per set, or change the "
            "search's setting `probe`: use the Stale probe "
            "(pixel_quorum.attribution.searches.probes.stale.Stale), or null in backward "
            "elimination."
        )
    toggled_CL = (visible_CN ^ common_N).take(player_L, 1)
    if len(set(toggled_CL.sum(1).tolist())) > 1:
        raise UsageError(
            "Frozen keys and values need regions with the same number of patches. Use a patch "
            "grid that divides the model's patches evenly, or use a method without this probe, "
            "such as moxi_insertion."
        )
    return Toggles(common_N[player_L], toggled_CL, added)


def _classify_shape(toggles: Toggles, pads: bool) -> tuple[int, ...]:
    """Return a key that is equal for the images that share a pass.

    With padding, their numbers of candidates differ by less than a factor of two.
    """
    n_candidates = len(toggles.toggled_CL)
    sizes = [n_candidates.bit_length()] if pads else [n_candidates, int(toggles.visible_L.sum())]
    return toggles.added, int(toggles.toggled_CL[0].sum()), *sizes


class _TokenLayout(NamedTuple):
    """The tokens of a pass, as indices into the images' concatenated tokens, with padding.

    Attributes:
        shared_BS: The prefix tokens and the patches of each common set.
        groups_BCG: Each candidate's private tokens: the prefix tokens and any added patches.
        is_shared_BS: False for the padding of the sets.
        is_candidate_BC: False for the padding of the candidates.
        is_seen_BCS: Whether a candidate sees each patch of the set. It has no prefix tokens.
    """

    shared_BS: np.ndarray
    groups_BCG: np.ndarray
    is_shared_BS: np.ndarray
    is_candidate_BC: np.ndarray
    is_seen_BCS: np.ndarray


def _lay_out_tokens(toggles: list[Toggles], n_prefix: int) -> _TokenLayout:
    """Pad the sets and the candidates of several images to equal sizes."""
    visible_BL = np.stack([entry.visible_L for entry in toggles])
    n_images, n_patches = visible_BL.shape
    n_shared_B = n_prefix + visible_BL.sum(1)
    n_candidates_B = np.array([len(entry.toggled_CL) for entry in toggles])
    is_shared_BS = np.arange(n_shared_B.max()) < n_shared_B[:, None]
    is_candidate_BC = np.arange(n_candidates_B.max()) < n_candidates_B[:, None]
    toggled_BCL = np.zeros((*is_candidate_BC.shape, n_patches), dtype=bool)
    toggled_BCL[is_candidate_BC] = np.concatenate([entry.toggled_CL for entry in toggles])

    # Sorting lists the marked patches first. Any patches after them serve as padding.
    patches_BS = (~visible_BL).argsort(kind="stable")[:, : n_shared_B.max() - n_prefix]
    n_added = toggles[0].toggled_CL[0].sum() if toggles[0].added else 0
    added_BCG = (~toggled_BCL).argsort(kind="stable")[:, :, :n_added]
    is_removed_BCS = np.take_along_axis(toggled_BCL, patches_BS[:, None], 2)
    first_token_B1 = (n_prefix + n_patches) * np.arange(n_images)[:, None]
    return _TokenLayout(
        shared_BS=first_token_B1 + _prepend_prefix_tokens(patches_BS, n_prefix),
        groups_BCG=first_token_B1[:, None] + _prepend_prefix_tokens(added_BCG, n_prefix),
        is_shared_BS=is_shared_BS,
        is_candidate_BC=is_candidate_BC,
        is_seen_BCS=is_shared_BS[:, None, n_prefix:] & ~is_removed_BCS,
    )


def _prepend_prefix_tokens(patches: np.ndarray, n_prefix: int) -> np.ndarray:
    """Turn the patch indices along the last axis into token indices that start with the prefix."""
    prefix = np.broadcast_to(np.arange(n_prefix), (*patches.shape[:-1], n_prefix))
    return np.concatenate([prefix, n_prefix + patches], -1)


def _run_frozen_pass(
    model: Model, images: list[tuple[EmbeddedImage, Toggles]], n_frozen: int
) -> Tensor:
    """Estimate the features of all coalitions, with one row each, image after image.

    In the first `n_frozen` blocks, the coalitions of an image share the tokens of their common set.
    """
    vit: Any = get_masked_parts(model).body
    n_prefix = vit.num_prefix_tokens
    layout = _lay_out_tokens([toggles for _, toggles in images], n_prefix)
    upload = partial(copy_array_to_device, device=model.device)
    source_SD = torch.cat([image.tokens_LD for image, _ in images])
    shared_BSD = source_SD[upload(layout.shared_BS)]
    groups_BCGD = source_SD[upload(layout.groups_BCG)]
    unseen_BCS = None if layout.is_seen_BCS.all() else upload(~layout.is_seen_BCS)
    mask_B11S = None if layout.is_shared_BS.all() else upload(layout.is_shared_BS)[:, None, None]

    for index, block in enumerate(vit.blocks[:n_frozen]):
        is_last = index == len(vit.blocks) - 1
        shared_BSD, groups_BCGD = _run_frozen_block(
            block, shared_BSD, groups_BCGD, unseen_BCS, mask_B11S, n_prefix, is_last=is_last
        )
    # From here on, each pair of an image and a candidate is one row.
    if n_frozen == len(vit.blocks):
        candidates = upload(np.flatnonzero(layout.is_candidate_BC))
        return vit.forward_head(vit.norm(groups_BCGD.flatten(0, 1)[candidates, :n_prefix]))
    source_SD = torch.cat([groups_BCGD.flatten(0, 2), shared_BSD[:, n_prefix:].flatten(0, 1)])
    index_T, lengths_R = _locate_private_tokens(layout)
    packing = RowPacking(lengths_R, source_SD, pads=model.uses_gpu_batching)
    x_TD = packing.gather(source_SD, index_T)
    if not packing.has_one_length:
        return compute_packed_features(vit, x_TD, packing, first_block=n_frozen)
    # Calling the blocks themselves also runs their hooks.
    x_RLD = vit.blocks[n_frozen:-1](x_TD.unflatten(0, (len(lengths_R), -1)))
    return vit.forward_head(vit.norm(run_block_on_first_tokens(vit.blocks[-1], x_RLD, n_prefix)))


def _locate_private_tokens(layout: _TokenLayout) -> tuple[np.ndarray, np.ndarray]:
    """Return each candidate's group and the patches that it sees, and the lengths of these R rows.

    The indices count the tokens of all groups first, and then the patches of all sets.
    """
    groups_BCG, is_candidate_BC = layout.groups_BCG, layout.is_candidate_BC
    n_patches = layout.is_seen_BCS.shape[2]
    image_R, _ = is_candidate_BC.nonzero()
    own_RG = np.arange(groups_BCG.size).reshape(groups_BCG.shape)[is_candidate_BC]
    patches_RS = groups_BCG.size + n_patches * image_R[:, None] + np.arange(n_patches)
    is_kept_RL = np.hstack([np.ones(own_RG.shape, bool), layout.is_seen_BCS[is_candidate_BC]])
    return np.hstack([own_RG, patches_RS])[is_kept_RL], is_kept_RL.sum(1)


def _run_frozen_block(
    block: Any,
    shared_BSD: Tensor,
    groups_BCGD: Tensor,
    unseen_BCS: Tensor | None,
    shared_mask_B11S: Tensor | None,
    n_prefix: int,
    *,
    is_last: bool,
) -> tuple[Tensor, Tensor]:
    """Run a timm block in eval mode, and return the new shared tokens and the new groups.

    The last block does not update the shared tokens, because nothing reads them afterwards.
    """
    attention = block.attn
    n_shared = shared_BSD.shape[1]
    group_shape = groups_BCGD.shape[1:3]
    tokens = torch.cat([shared_BSD, groups_BCGD.flatten(1, 2)], 1)
    qkv = attention.qkv(block.norm1(tokens)).unflatten(2, (3, attention.num_heads, -1))
    queries, keys, values = qkv.permute(2, 0, 3, 1, 4)  # Each is (B, H, S + C * G, d).
    heads = (attention.q_norm(queries), attention.k_norm(keys), values)
    attended = _attend_from_groups(
        [tensor[:, :, n_shared:].unflatten(2, group_shape) for tensor in heads],
        [tensor[:, :, None, n_prefix:n_shared] for tensor in heads[1:]],
        unseen_BCS,
    )
    if is_last:
        tokens = tokens[:, n_shared:]
    else:
        queries, keys, values = (tensor[:, :, :n_shared] for tensor in heads)
        shared_BHSd = scaled_dot_product_attention(queries, keys, values, shared_mask_B11S)
        attended = torch.cat([shared_BHSd.transpose(1, 2).flatten(2), attended], 1)
    tokens = finish_block(block, tokens, attended)
    if is_last:
        return shared_BSD, tokens.unflatten(1, group_shape)
    return tokens[:, :n_shared], tokens[:, n_shared:].unflatten(1, group_shape)


def _attend_from_groups(
    group_qkv: list[Tensor], patch_kv: list[Tensor], unseen_BCS: Tensor | None
) -> Tensor:
    """Let each group attend to the set's patches and to itself.

    Args:
        group_qkv: The queries, keys and values of the groups, each (B, H, C, G, d).
        patch_kv: The keys and values of the set's patches, each (B, H, 1, S, d).
        unseen_BCS: True for the patches that a candidate must not attend to.

    Returns:
        The attention output of the group tokens, with the heads concatenated (B, C * G, D).
    """
    group_queries, group_keys, group_values = group_qkv
    patch_keys, patch_values = patch_kv
    scale = group_queries.shape[-1] ** -0.5
    to_patches_BHCGS = group_queries @ patch_keys.transpose(-1, -2) * scale
    if unseen_BCS is not None:
        to_patches_BHCGS = to_patches_BHCGS.masked_fill(unseen_BCS[:, None, :, None], -torch.inf)
    within_group_BHCGG = group_queries @ group_keys.transpose(-1, -2) * scale
    weights = torch.cat([to_patches_BHCGS, within_group_BHCGG], -1).softmax(-1)
    n_patches = to_patches_BHCGS.shape[-1]
    output_BHCGd = weights[..., :n_patches] @ patch_values + weights[..., n_patches:] @ group_values
    return output_BHCGd.permute(0, 2, 3, 1, 4).flatten(3).flatten(1, 2)
