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
from functools import partial
from typing import Any, ClassVar, NamedTuple

import numpy as np
import torch
from torch import Tensor
from torch.nn.functional import pad

from ....core.components.limits import at_least, setting
from ....core.system.devices import copy_array_to_device
from ....errors import UsageError
from ....inference.engine import ForwardCounter, ObjectRows, Request
from ....inference.engine.device import to_device, to_host
from ....inference.game import Coalitions, GameContext, Outputs, Query
from ....inference.game.program import CoalitionRows
from ....inference.game.readout import compute_readout
from ....inference.masking.token_drop import TokenDrop, can_pack_rows, locate_visible_tokens
from ....models import Model
from ....models.tokens.packing import RowGroup, RowPacking, compute_packed_features
from .frozen_tokens import FrozenTokenQuery, Toggles, find_toggles, require_timm_vit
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
        if not isinstance(request.program.masking, TokenDrop):  # pyright: ignore[reportAttributeAccessIssue]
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
                "pixel_quorum.attribution.searches.probes.kv_frozen.KvFrozen, or a score that "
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
    """The estimates for a batch of images. They are on the host.

    Attributes:
        value_BC: The estimated log-odds of the target after each removal, followed by padding.
        prediction_B: The model's prediction for the common set.
        is_multi_label: Whether each class has a sigmoid of its own.
    """

    value_BC: Tensor
    prediction_B: Tensor
    n_classes: int
    is_multi_label: bool


@dataclass(frozen=True)
class RemovalProgram:
    """An engine program that answers a `RemovalRow` with the estimated outputs of its removals.

    Only the target's log-odds are estimated. Every removal gets the prediction of the common set,
    and all other outputs are NaN.
    """

    def lengths(self, model: Model, rows: ObjectRows) -> int:
        """Return the row's size: twice the common set's tokens, to include the backward pass."""
        n_prefix = require_timm_vit(model).num_prefix_tokens
        return 2 * (n_prefix + int(np.count_nonzero(rows[0].toggles.visible_L)))

    def mixes_lengths(self, model: Model) -> bool:
        """Return whether sets of any sizes can share a pass."""
        return can_pack_rows(model)

    def launch(
        self, model: Model, pieces: list[ObjectRows], count_forwards: ForwardCounter
    ) -> RemovalValues:
        """Return the estimates on the host, from one forward and one backward pass per image."""
        estimates = estimate_removals(model, [row for (row,) in pieces])
        count_forwards(2 * len(pieces))
        return estimates

    def answer(self, outputs: RemovalValues, pieces: list[ObjectRows]) -> list[Outputs]:
        """Put each image's estimates into the column layout of `Outputs`."""
        value_BC, prediction_B = outputs.value_BC.numpy(), outputs.prediction_B.numpy()
        answers = []
        for value_C, prediction, (row,) in zip(value_BC, prediction_B, pieces, strict=True):
            classes = row.coalition_rows.readout.classes
            n_removals = len(row.toggles.toggled_CL)
            read_CR = np.full((n_removals, 2 * len(classes) + 2), np.nan, dtype=np.float32)
            read_CR[:, len(classes)] = value_C[:n_removals]  # The column of the target's log-odds.
            read_CR[:, -2] = prediction
            answers.append(
                Outputs(classes, read_CR, outputs.n_classes, is_multi_label=outputs.is_multi_label)
            )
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


def estimate_removals(model: Model, rows: list[RemovalRow]) -> RemovalValues:
    """Estimate the target's log-odds (B, C) after each removal, for a batch of images."""
    vit = require_timm_vit(model)
    targets = [row.coalition_rows.readout.classes[:1] for row in rows]
    targets_B1 = to_device(torch.tensor(targets), model.device)
    records: list[_AttentionRecord] = []
    with torch.inference_mode(False), torch.enable_grad():
        source_SD, index_T, lengths_B = locate_visible_tokens(
            [row.coalition_rows.prepared for row in rows],
            [row.toggles.visible_L[None] for row in rows],
        )
        packing = RowPacking(lengths_B, source_SD, pads=model.uses_gpu_batching)
        x_TD = packing.gather(source_SD, index_T).requires_grad_(True)
        attend = partial(_attend_and_record, records)
        features_BD = compute_packed_features(vit, x_TD, packing, attend=attend)
        logits_BK = model.classify(features_BD).float()
        _, value_B, prediction_B, _ = compute_readout(logits_BK, targets_B1, output=model.output).T
        value_B.sum().backward()

    max_removals = max(len(row.toggles.toggled_CL) for row in rows)
    changes = []
    for index, group in enumerate(packing.groups):
        is_removed_BCS = _mark_removed_tokens(rows, group, vit.num_prefix_tokens)
        removed_BCS = copy_array_to_device(is_removed_BCS, model.device).to(x_TD.dtype)
        own_records = records[index :: len(packing.groups)]
        change_BC: Any = sum(_estimate_block_effect(record, removed_BCS) for record in own_records)
        changes.append(pad(change_BC, (0, max_removals - change_BC.shape[1])))
    value_BC = value_B.detach()[:, None] + packing.restore_row_order(torch.cat(changes))
    return RemovalValues(
        to_host(value_BC), to_host(prediction_B.detach()), logits_BK.shape[1], model.is_multi_label
    )


def _mark_removed_tokens(rows: list[RemovalRow], group: RowGroup, n_prefix: int) -> np.ndarray:
    """Return the tokens (B, C, S) that each removal of a group's rows takes from its set."""
    toggles = [rows[index].toggles for index in group.rows.tolist()]
    max_removals = max(len(entry.toggled_CL) for entry in toggles)
    is_removed_BCS = np.zeros((len(toggles), max_removals, group.length), dtype=bool)
    for is_removed_CS, (visible_L, toggled_CL, _) in zip(is_removed_BCS, toggles, strict=True):
        toggled_CS = toggled_CL.compress(visible_L, 1)
        is_removed_CS[: len(toggled_CS), n_prefix : n_prefix + toggled_CS.shape[1]] = toggled_CS
    return is_removed_BCS


def _attend_and_record(
    records: list[_AttentionRecord],
    query_BHQd: Tensor,
    key_BHSd: Tensor,
    value_BHSd: Tensor,
    bias_B11S: Tensor | None,
) -> Tensor:
    """Compute attention, and append it to `records`. Queries that are padding get no gradient."""
    logit_BHQS = query_BHQd @ key_BHSd.transpose(-1, -2) * query_BHQd.shape[-1] ** -0.5
    weight_BHQS = (logit_BHQS if bias_B11S is None else logit_BHQS + bias_B11S).softmax(-1)
    output_BHQd = weight_BHQS @ value_BHSd
    output_BHQd.retain_grad()
    records.append(_AttentionRecord(output_BHQd, weight_BHQS.detach(), value_BHSd.detach()))
    return output_BHQd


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
