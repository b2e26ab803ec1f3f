"""Estimate all single-player removals of a Vision Transformer with one forward and backward pass.

When a player is removed, each attention query gives that player's weight to the other tokens. The
resulting change of a block's output is computed exactly. Its effect through the later blocks is
approximated to first order, as the product with the gradient of the target's log-odds, summed over
blocks, heads and queries. This is attribution patching (Nanda, 2023), except that the softmax of
each block is renormalised exactly.

The more tokens remain, the smaller the effect of one token, and the better the estimate. It is poor
for few tokens, so added players are estimated with frozen keys and values instead.

In tensor names, C counts the removals, S the tokens of the set, Q the attention queries, H the
heads and d the width of a head.
"""

from dataclasses import dataclass
from typing import Any, ClassVar, NamedTuple

import numpy as np
import torch
from torch import Tensor

from ....core.components.limits import at_least, setting
from ....errors import UsageError
from ....inference.engine import ForwardCounter, ObjectRows, Request
from ....inference.engine.device import to_device, to_host
from ....inference.game import Coalitions, GameContext, Outputs, Query
from ....inference.game.program import CoalitionRows, compute_readout
from ....inference.masking.token_drop import EmbeddedImage, TokenDrop
from ....models import Model
from .frozen_tokens import (
    FrozenTokenQuery,
    Toggles,
    find_toggles,
    gather_visible_tokens,
    group_indices_by_shape,
    require_timm_vit,
)
from .kv_frozen import KvFrozen

MIN_REMAINING_ATTENTION = 1e-3
"""The lower bound on a query's attention weight after a removal, which is used as a divisor."""


@dataclass(frozen=True, kw_only=True)
class FirstOrder(KvFrozen):
    """Estimates removals by attribution patching (Nanda, 2023), and additions as `KvFrozen` does.

    The inherited `share` setting applies only to the passes for added players.
    """

    component_id: ClassVar[str] = "pipeline.searches.probes.first_order.FirstOrder"

    # The number of initial steps that evaluate all candidates exactly, unless the prediction is
    # saturated. The estimate can miss a player whose removal changes the prediction completely.
    whole: int = setting(0, at_least(0), later=True)

    def verifies_all(self, step: int) -> bool:
        """Return whether a step must evaluate all candidates exactly: the first `whole` do."""
        return step < self.whole

    def forwards(self, n_players: int) -> int:
        """Return the largest number of forward passes. Each backward pass counts as one more."""
        return 2 * super().forwards(n_players)

    def ask(self, coalitions: Coalitions) -> Query:
        """Return a query for first-order estimates of the coalitions."""
        return FirstOrderQuery(coalitions, self.share)


@dataclass(frozen=True)
class FirstOrderQuery:
    """A query for estimated outputs of coalitions. It counts as a forward and a backward pass.

    Each coalition differs from one common set by one player. `share` applies only to added players,
    as in `FrozenTokenQuery`.
    """

    coalitions: Coalitions
    share: float
    sets = 2

    def at(self, context: GameContext) -> Request:
        """Build a request that estimates removals to first order, or additions by shared tokens.

        Coalitions that add a player are passed on to `FrozenTokenQuery`. The masking must be
        `token_drop`, and removals provide only log-odds.
        """
        request = context.request(self.coalitions)
        if not isinstance(request.program.masking, TokenDrop):
            raise UsageError(
                "First-order estimates need masking=token_drop. Set that masking, or use a method "
                "for any masking, such as moxi_fast."
            )
        rows: Any = request.rows
        toggles = find_toggles(rows.prepared, rows.coalitions_CN)
        if toggles.added:
            return FrozenTokenQuery(self.coalitions, self.share).at(context)
        if rows.readout.entropy or rows.readout.features:
            raise UsageError(
                "First-order estimates provide only log-odds, but the score needs the entropy or "
                "the features. Use another probe in the search's setting `probe`, such as "
                "pipeline.attribution.searches.probes.kv_frozen.KvFrozen, or a score that "
                "reads only the target's output."
            )
        return Request(RemovalProgram(), ObjectRows([RemovalRow(rows, toggles)]))


class RemovalRow(NamedTuple):
    """All removals of one image, which form a single row for the engine.

    Attributes:
        coalition_rows: The embedded image, its coalitions, and the classes to read.
        toggles: The common set, and the patches that each coalition removes from it.
    """

    coalition_rows: CoalitionRows
    toggles: Toggles


class RemovalValues(NamedTuple):
    """The estimates for one image, or for a batch with a leading dimension B. They are on the host.

    Attributes:
        value_C: The estimated log-odds of the target after each removal.
        prediction: The model's prediction for the common set.
        n_classes: The number of classes of the model.
    """

    value_C: Tensor
    prediction: Tensor
    n_classes: int


@dataclass(frozen=True)
class RemovalProgram:
    """An engine program that answers a `RemovalRow` with the estimated outputs of its removals.

    Only the target's log-odds are estimated. Every removal gets the prediction of the common set,
    and all other outputs are NaN.
    """

    def lengths(self, model: Model, rows: ObjectRows) -> int:
        """Return the row's size: twice the common set's tokens, to include the backward pass."""
        n_prefix = require_timm_vit(model).num_prefix_tokens
        return 2 * (n_prefix + int(rows[0].toggles.visible_L.sum()))

    def launch(
        self, model: Model, pieces: list[ObjectRows], count_forwards: ForwardCounter
    ) -> list[RemovalValues]:
        """Return each image's estimates on the host, from one forward and one backward pass."""
        rows: list[RemovalRow] = [row for piece in pieces for row in piece]
        results: list[Any] = [None] * len(rows)
        for indices in group_indices_by_shape([_get_shape(row.toggles) for row in rows]):
            value_BC, prediction_B, n_classes = estimate_removals(model, [rows[i] for i in indices])
            for position, index in enumerate(indices):
                results[index] = RemovalValues(
                    value_BC[position], prediction_B[position], n_classes
                )
        count_forwards(2 * len(rows))
        return results

    def answer(self, outputs: list[RemovalValues], pieces: list[ObjectRows]) -> list[Outputs]:
        """Put each image's estimates into the column layout of `Outputs`."""
        answers = []
        for (value_C, prediction, n_classes), piece in zip(outputs, pieces, strict=True):
            classes = piece[0].coalition_rows.readout.classes
            read_CR = np.full((len(value_C), 2 * len(classes) + 2), np.nan, dtype=np.float32)
            read_CR[:, len(classes)] = value_C.numpy()  # The column of the target's log-odds.
            read_CR[:, -2] = float(prediction)
            answers.append(Outputs(classes, read_CR, n_classes))
        return answers

    def join(self, answers: list[Outputs], order: np.ndarray) -> Outputs:
        """Return the only partial result, because a request with a single row is never split."""
        (outputs,) = answers
        return outputs


class _AttentionRecord(NamedTuple):
    """One block's attention output, which retains its gradient, and its weights and values."""

    output_BHQd: Tensor
    weight_BHQS: Tensor
    value_BHSd: Tensor


def _get_shape(toggles: Toggles) -> tuple[int, int]:
    """Return the numbers of removals and visible patches, which must be equal within a batch."""
    return len(toggles.toggled_CL), int(toggles.visible_L.sum())


def estimate_removals(model: Model, rows: list[RemovalRow]) -> RemovalValues:
    """Estimate the target's log-odds (B, C) after each removal, for a batch of images.

    All images must have the same numbers of removals and visible patches.
    """
    vit = require_timm_vit(model)
    targets_B1 = torch.tensor([row.coalition_rows.readout.classes[:1] for row in rows])
    with torch.inference_mode(False), torch.enable_grad():
        x_BSD, removed_BCS = _gather_tokens(vit, rows)
        records: list[_AttentionRecord] = []
        for block in vit.blocks[:-1]:
            x_BSD = _run_block(block, x_BSD, records)
        prefix_BPD = _run_block(vit.blocks[-1], x_BSD, records, n_queries=vit.num_prefix_tokens)
        logits_BK = model.classify(vit.forward_head(vit.norm(prefix_BPD))).float()
        _, value_B, prediction_B, _ = compute_readout(logits_BK, targets_B1, output=model.output).T
        value_B.sum().backward()
        change_BC = sum(_estimate_block_effect(record, removed_BCS) for record in records)
        value_BC = value_B[:, None] + change_BC
    return RemovalValues(
        to_host(value_BC.detach()), to_host(prediction_B.detach()), logits_BK.shape[1]
    )


def _gather_tokens(vit: Any, rows: list[RemovalRow]) -> tuple[Tensor, Tensor]:
    """Return the tokens (B, S, D) of each common set, and masks (B, C, S) of the removed tokens."""
    n_prefix = vit.num_prefix_tokens
    tokens = []
    masks = []
    for coalition_rows, (visible_L, toggled_CL, _) in rows:
        image: EmbeddedImage = coalition_rows.prepared
        tokens.append(gather_visible_tokens(image, visible_L, n_prefix))
        masks.append(np.pad(toggled_CL[:, visible_L], ((0, 0), (n_prefix, 0))))
    x_BSD = torch.stack(tokens).requires_grad_(True)
    removed_BCS = to_device(torch.from_numpy(np.stack(masks)), x_BSD.device)
    return x_BSD, removed_BCS.to(x_BSD.dtype)


def _run_block(
    block: Any, x_BSD: Tensor, records: list[_AttentionRecord], n_queries: int | None = None
) -> Tensor:
    """Run a timm block in eval mode, and append its attention to `records`.

    With `n_queries`, only that many leading tokens are computed, which suffices for the last block.
    """
    attention = block.attn
    qkv = attention.qkv(block.norm1(x_BSD)).unflatten(2, (3, attention.num_heads, -1))
    query_BHSd, key_BHSd, value_BHSd = qkv.permute(2, 0, 3, 1, 4)
    query_BHQd = attention.q_norm(query_BHSd[:, :, :n_queries])
    key_BHSd = attention.k_norm(key_BHSd)
    scale = query_BHQd.shape[-1] ** -0.5
    weight_BHQS = (query_BHQd @ key_BHSd.transpose(-1, -2) * scale).softmax(-1)
    output_BHQd = weight_BHQS @ value_BHSd
    output_BHQd.retain_grad()
    records.append(_AttentionRecord(output_BHQd, weight_BHQS.detach(), value_BHSd.detach()))
    x_BQD = x_BSD[:, :n_queries]
    x_BQD = x_BQD + block.ls1(
        attention.proj(attention.norm(output_BHQd.transpose(1, 2).flatten(2)))
    )
    return x_BQD + block.ls2(block.mlp(block.norm2(x_BQD)))


def _estimate_block_effect(record: _AttentionRecord, removed_BCS: Tensor) -> Tensor:
    """Estimate how each removal changes the log-odds through one block's attention (B, C).

    Suppose that a query has the output m and gives the weight w to a player with the value v.
    Without the player, its output is m - w / (1 - w) (v - m).
    """
    output_BHQd, weight_BHQS, value_BHSd = record
    gradient_BHQd = output_BHQd.grad
    assert gradient_BHQd is not None
    value_effect_BHQS = gradient_BHQd @ value_BHSd.transpose(-1, -2)
    output_effect_BHQ1 = (gradient_BHQd * output_BHQd.detach()).sum(-1, keepdim=True)
    token_effect_BHQS = weight_BHQS * (value_effect_BHQS - output_effect_BHQ1)
    removed_B1SC = removed_BCS.transpose(1, 2)[:, None]
    remaining_weight_BHQC = (1 - weight_BHQS @ removed_B1SC).clamp_min(MIN_REMAINING_ATTENTION)
    change_BHQC = -(token_effect_BHQS @ removed_B1SC) / remaining_weight_BHQC
    # The queries of the removed player's tokens disappear together with the player.
    is_remaining_B1QC = 1 - removed_B1SC[:, :, : change_BHQC.shape[2]]
    return (change_BHQC * is_remaining_B1QC).sum((1, 2)).float()
