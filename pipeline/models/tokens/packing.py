"""Run a Vision Transformer on rows of different lengths in one call.

The tokens of all rows are packed into one tensor (T, D), with the longest rows first. Norms and
linear layers treat each token alone, so they take that tensor as it is. Only attention needs rows,
and it runs once for each group of rows. On a CPU, the rows of a group have one length. On a GPU,
where every operation costs a launch, a group holds similar lengths, and its padding is masked.

In tensor names, b counts the rows of a group, Q the queries, h the heads and d a head's width.

The images of a cheap search do not stay in step, so one call for each length would hold only a few
rows. `Model.imitates_gpu` runs the path of a GPU on a CPU.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor
from torch.nn.functional import scaled_dot_product_attention

from ...core.system.devices import copy_array_to_device

MAX_PADDING_FACTOR = 2
SHORT_ROW_TOKENS = 16
"""All rows up to this length may share a group, because their attention costs next to nothing."""


class RowGroup(NamedTuple):
    """Rows whose attention is computed together.

    Attributes:
        rows: The indices of the rows, in the caller's numbering.
        length: The length of the longest row.
        bias_b11L: The bias of the attention logits, which is -inf for padding. None without any.
    """

    rows: np.ndarray
    length: int
    bias_b11L: Tensor | None


Attend = Callable[[Tensor, Tensor, Tensor, Tensor | None], Tensor]
"""Maps a group's queries (b, h, Q, d), keys, values and bias to the outputs (b, h, Q, d)."""


class RowPacking:
    """The positions of some rows' tokens in a packed tensor. They are computed on the host.

    Args:
        lengths_B: The number of tokens of each row.
        like: A tensor with the device and the dtype of the tokens.
        pads: Whether a group may hold different lengths.
    """

    def __init__(self, lengths_B: np.ndarray, like: Tensor, *, pads: bool):
        self._device = like.device
        self._order_B = np.argsort(-lengths_B, kind="stable")
        sorted_B = lengths_B[self._order_B]
        self.has_one_length = bool(sorted_B[0] == sorted_B[-1])
        self._start_B = sorted_B.cumsum() - sorted_B
        shift_B = (lengths_B.cumsum() - lengths_B)[self._order_B] - self._start_B
        self._unsorted_position_T = shift_B.repeat(sorted_B) + np.arange(sorted_B.sum())

        self.groups: list[RowGroup] = []
        slots, is_token = [], []
        for rows in _split_by_length(sorted_B, pads):
            position_L = np.arange(sorted_B[rows].max())
            is_token_bL = position_L < sorted_B[rows, None]
            bias_b11L = None
            if not is_token_bL.all():
                bias_bL = np.where(is_token_bL, np.float32(0), np.float32(-np.inf))
                bias_b11L = self._upload(bias_bL).to(like.dtype)[:, None, None]
            self.groups.append(RowGroup(self._order_B[rows], len(position_L), bias_b11L))
            # The padding repeats the row's first token, so that no NaN reaches another row.
            slots.append((self._start_B[rows, None] + position_L * is_token_bL).ravel())
            is_token.append(is_token_bL.ravel())
        self._group_sizes = list(map(len, slots))
        self._token_of_slot = self._slot_of_token = None
        if any(group.bias_b11L is not None for group in self.groups):
            self._token_of_slot = self._upload(np.concatenate(slots))
            self._slot_of_token = self._upload(np.flatnonzero(np.concatenate(is_token)))

    def gather(self, source_SD: Tensor, index_T: np.ndarray) -> Tensor:
        """Build the packed tokens (T, D). `index_T` lists the source's tokens row after row."""
        return source_SD.index_select(0, self._upload(index_T[self._unsorted_position_T]))

    def split_into_groups(self, x_TD: Tensor) -> Sequence[Tensor]:
        """Return the tokens (b * L, D) of each group, with their padding."""
        if self._token_of_slot is not None:
            x_TD = x_TD.index_select(0, self._token_of_slot)
        return x_TD.split(self._group_sizes)

    def remove_padding(self, x_SD: Tensor) -> Tensor:
        """Turn the concatenated groups into packed tokens (T, D)."""
        return x_SD if self._slot_of_token is None else x_SD.index_select(0, self._slot_of_token)

    def select_first_tokens(self, x_TD: Tensor, count: int) -> Tensor:
        """Return the first tokens of each row (B, count, D), in the packed order."""
        index_BQ = self._start_B[:, None] + np.arange(count)
        return x_TD.index_select(0, self._upload(index_BQ.ravel())).unflatten(0, (-1, count))

    def restore_row_order(self, x_B: Tensor) -> Tensor:
        """Sort one result per row from the packed order into the caller's order."""
        return x_B.index_select(0, self._upload(self._order_B.argsort()))

    def _upload(self, array: np.ndarray) -> Tensor:
        return copy_array_to_device(array, self._device)


def compute_packed_features(
    vit: Any,
    x_TD: Tensor,
    packing: RowPacking,
    *,
    first_block: int = 0,
    attend: Attend = scaled_dot_product_attention,
) -> Tensor:
    """Return the features (B, D) of packed rows, in the caller's order.

    `vit` is a `VisionTransformer` of timm with plain blocks, whose head reads only prefix tokens.
    `attend` is called for each block and, within a block, for each group.
    """
    *blocks, last_block = list(vit.blocks)[first_block:]
    if packing.has_one_length:  # A hook on a layer then sees the usual shape.
        x_TD = x_TD.unflatten(0, (-1, packing.groups[0].length))
    for block in blocks:
        attended_TD = packing.remove_padding(_attend_in_groups(block, x_TD, packing, attend))
        x_TD = finish_block(block, x_TD, attended_TD.unflatten(0, x_TD.shape[:-1]))
    n_prefix = vit.num_prefix_tokens
    attended_SD = _attend_in_groups(last_block, x_TD, packing, attend, n_queries=n_prefix)
    prefix_BPD = packing.select_first_tokens(x_TD.flatten(0, -2), n_prefix)
    prefix_BPD = finish_block(last_block, prefix_BPD, attended_SD.unflatten(0, (-1, n_prefix)))
    return vit.forward_head(vit.norm(packing.restore_row_order(prefix_BPD)))


def finish_block(block: Any, tokens: Tensor, attended: Tensor) -> Tensor:
    """Compute a plain timm block's output from its input and its concatenated attention heads."""
    tokens = tokens + block.ls1(block.attn.proj(block.attn.norm(attended)))
    return tokens + block.ls2(block.mlp(block.norm2(tokens)))


def _attend_in_groups(
    block: Any, x_TD: Tensor, packing: RowPacking, attend: Attend, n_queries: int | None = None
) -> Tensor:
    """Return the concatenated heads for all tokens with padding, or for each row's first tokens."""
    attention = block.attn
    q_norm, k_norm = attention.q_norm, attention.k_norm
    qkv_by_group = packing.split_into_groups(attention.qkv(block.norm1(x_TD)).flatten(0, -2))
    outputs = []
    for group, qkv in zip(packing.groups, qkv_by_group, strict=True):
        qkv_bL3hd = qkv.view(len(group.rows), group.length, 3, attention.num_heads, -1)
        query_bhQd, key_bhLd, value_bhLd = qkv_bL3hd.permute(2, 0, 3, 1, 4).unbind()
        if n_queries is not None:
            query_bhQd = query_bhQd[:, :, :n_queries]
        output_bhQd = attend(q_norm(query_bhQd), k_norm(key_bhLd), value_bhLd, group.bias_b11L)
        outputs.append(output_bhQd.transpose(1, 2).reshape(-1, qkv.shape[1] // 3))
    return outputs[0] if len(outputs) == 1 else torch.cat(outputs)


def _split_by_length(descending_B: np.ndarray, pads: bool) -> Iterator[slice]:
    """Yield the rows of each group, for lengths in descending order."""
    start = 0
    while start < len(descending_B):
        longest = shortest = descending_B[start]
        if pads:
            shortest = longest / MAX_PADDING_FACTOR if longest > SHORT_ROW_TOKENS else 0
        stop = int(np.count_nonzero(descending_B >= shortest))
        yield slice(start, stop)
        start = stop
