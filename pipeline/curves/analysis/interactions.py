"""Measure how much of an order's gain comes from interactions, over all images of a run.

The gain of an image is the change of the target's log-odds up to the flip of its curve, or over the
whole order if it has none. Later steps are left out, because the output has saturated by then and
every player looks redundant. The share of interactions is their total over the images, divided by
the total gain. It is 0 for an additive model, and negative if the players are mostly redundant.

Only rows whose curve follows their order under the masking of their search are used. The others
are counted.
"""

import logging
import math
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from scipy.special import expit

from ...analysis.report import GroupName
from ...analysis.statistics import Band
from ...analysis.statistics.bootstrap import BootstrapSums, draw_unit_weights
from ...analysis.statistics.intervals import estimate_mean, get_min_sample_size
from ...attribution.methods.interaction import split_step_gains
from ...core.storage.parts import to_float_array
from ...core.system.counts import format_count
from ...studies.base import AggregationOptions
from .comparison_groups import ScoredRows

logger = logging.getLogger(__name__)

NEEDED_COLUMNS = (
    "order",
    "own_value",
    "interaction",
    "fraction",
    "log_odds",
    "flip",
    "auc_top1",
    "stride",
)
CURVE_TOLERANCE = 1e-2
"""A curve that differs by more from the sum of the gains, in log-odds, follows another order."""
N_EXAMPLES = 4
MIN_GAIN_OF_EXAMPLES = 0.5
"""An example needs this fraction of the median gain, because the share of a tiny gain is noise."""


class InteractionShare(NamedTuple):
    """The share of interactions in the gain of `n` images.

    Attributes:
        share: The share, or NaN if the images gain nothing.
        low: The lower bound of its interval. Both bounds are NaN for too few images.
        gain: The mean gain in log-odds.
    """

    share: float
    low: float
    high: float
    gain: float
    n: int

    @property
    def text(self) -> str:
        """The share with its interval, such as `35% [28%, 42%]`."""
        return format_share(self.share, self.low, self.high)


def format_share(share: float, low: float, high: float) -> str:
    """Format a share as a percentage, with its interval if it has one. NaN gives a dash."""
    if math.isnan(share):
        return "-"
    interval = "" if math.isnan(low) else f" [{low:z.0%}, {high:z.0%}]"
    return f"{share:z.0%}{interval}"


@dataclass(frozen=True, kw_only=True)
class InteractionSummary:
    """The interactions of one method and objective.

    Attributes:
        row_n: The indices of the measured rows, to which `gain_n` and `interaction_n` belong.
        by_class: The share for each target class, the largest first.
        quantity: The y axis of the curves: `probability`, or `output` for a scalar output.
        real_curve: The mean curve of the images.
        own_curve: The mean curve that adding up the players' own values would give.
        examples: The share of the images in which it is largest, by (dataset, shard, key).
        n_left_out: The number of successful rows that have no interactions along their curve.
    """

    name: GroupName
    fingerprint: str
    objective: str
    overall: InteractionShare
    row_n: np.ndarray
    gain_n: np.ndarray
    interaction_n: np.ndarray
    by_class: Mapping[int, InteractionShare]
    quantity: str
    fraction_G: np.ndarray
    real_curve: Band
    own_curve: Band
    examples: Mapping[tuple[str, ...], float]
    n_left_out: int = 0

    @property
    def text(self) -> str:
        """The overall share as a phrase that follows the name of the method."""
        if not self.n_left_out:
            return self._share_text
        n_images = format_count(self.overall.n + self.n_left_out, "images")
        return (
            f"{self._share_text} (without {self.n_left_out:,} of {n_images}, whose interactions "
            "are missing or do not add up to their curve)"
        )

    @property
    def _share_text(self) -> str:
        if math.isnan(self.overall.share):
            return f"its {self.objective} order gains nothing that interactions could carry"
        change = "rise" if self.objective == "insertion" else "fall"
        quantity = "log-odds up to the flip" if self.quantity == "probability" else "output"
        share = self.overall.text
        return f"for {self.objective}, interactions carry {share} of the {change} in {quantity}"


class _RowGains(NamedTuple):
    """The gain of one row, its part from interactions, and its real and its additive curve."""

    gain: float
    interaction: float
    curves_K: np.ndarray


def summarize_interactions(
    scored_rows: ScoredRows, options: AggregationOptions
) -> list[InteractionSummary]:
    """Summarise every group of rows that has interactions, those for insertion first."""
    stored_rows = scored_rows.stored_rows
    grid_G = np.linspace(0, 1, options.grid)
    own_masking = [key["masking"] == key["curve_masking"] for key in scored_rows.keys]
    is_candidate_N = stored_rows.ok_N & np.array(own_masking, bool)[scored_rows.group_N]
    candidates = np.flatnonzero(is_candidate_N)
    gain_N, interaction_N = np.full((2, len(stored_rows)), np.nan)
    sums: dict[int, BootstrapSums] = {}
    quantities: dict[int, str] = {}
    groups_with_player_steps: set[int] = set()
    for indices, table in stored_rows.select(is_candidate_N).read_batches(NEEDED_COLUMNS):
        is_usable_n = np.asarray(
            pc.and_(table["own_value"].is_valid(), table["log_odds"].is_valid())
        )
        row_n, table = candidates[indices[is_usable_n]], table.filter(pa.array(is_usable_n))
        curves_by_group: dict[int, dict[int, np.ndarray]] = {}
        for index, row in zip(row_n.tolist(), table.to_pylist(), strict=True):
            group = int(scored_rows.group_N[index])
            if not _has_player_steps(row):
                continue
            groups_with_player_steps.add(group)
            if gains := _measure_row(row, scored_rows.keys[group]["objective"], grid_G):
                gain_N[index], interaction_N[index] = gains.gain, gains.interaction
                curves_by_group.setdefault(group, {})[index] = gains.curves_K
                quantities[group] = "output" if row["auc_top1"] is None else "probability"
        for group, curves in curves_by_group.items():
            unit_n = scored_rows.unit_N[list(curves)]
            weights_Rn = draw_unit_weights(unit_n, options.resamples, options.seed)
            sums.setdefault(group, BootstrapSums.build_empty(options.resamples, 2 * options.grid))
            sums[group].add(np.stack(list(curves.values())), weights_Rn)

    for key in (
        scored_rows.keys[group] for group in sorted(groups_with_player_steps - sums.keys())
    ):
        logger.warning(
            "%s has no share of interactions for %s, because its curves do not have the values "
            "that it measured along its orders.",
            scored_rows.names[key["fingerprint"]].title,
            key["objective"],
        )
    measured = _MeasuredRows(scored_rows, gain_N, interaction_N, options.confidence)
    summaries = [
        measured.summarize(group, sums[group], quantities[group]) for group in sorted(sums)
    ]
    return sorted(summaries, key=lambda summary: summary.objective != "insertion")


def _has_player_steps(row: Mapping[str, Any]) -> bool:
    """Return whether a row's curve has a step for each player of its order."""
    n_steps = len(row["order"])
    return row["stride"] is None and len(row["log_odds"]) == 1 + n_steps + (
        n_steps < len(row["own_value"])
    )


def _measure_row(row: Mapping[str, Any], objective: str, grid_G: np.ndarray) -> _RowGains | None:
    """Split the gain of one row, or return None if its curve does not follow its order."""
    steps = split_step_gains(row["order"], objective, row["own_value"], row["interaction"])
    real_P = np.array(row["log_odds"])
    n_steps = len(steps.own)
    sign = 1 if objective == "insertion" else -1
    gain_S = sign * np.diff(real_P)[:n_steps]
    if n_steps == len(row["own_value"]):
        # A search evaluates the end point again, in a batch that may round differently.
        last_interaction = gain_S[-1] - steps.own[-1]
        steps = steps._replace(interaction=np.append(steps.interaction[:-1], last_interaction))
    if not np.allclose(gain_S, steps.gain, atol=CURVE_TOLERANCE):
        return None
    # After an incomplete order, the curve's last step takes all remaining players.
    own_totals = [0.0, *steps.own.cumsum(), sum(row["own_value"])][: len(real_P)]
    curves_2P = np.stack([real_P, real_P[0] + sign * np.array(own_totals)])
    if row["auc_top1"] is not None:
        curves_2P = expit(curves_2P)
    curves_K = np.concatenate([np.interp(grid_G, row["fraction"], y_P) for y_P in curves_2P])
    counted = slice(row["flip"])
    return _RowGains(steps.gain[counted].sum(), steps.interaction[counted].sum(), curves_K)


@dataclass(frozen=True)
class _MeasuredRows:
    """The gain of each row and its part from interactions. They are NaN for unused rows."""

    scored_rows: ScoredRows
    gain_N: np.ndarray
    interaction_N: np.ndarray
    confidence: float

    def summarize(self, group: int, sums: BootstrapSums, quantity: str) -> InteractionSummary:
        """Estimate the shares and the two mean curves of one group of rows."""
        scored_rows = self.scored_rows
        key = scored_rows.keys[group]
        is_member_N = (scored_rows.group_N == group) & scored_rows.stored_rows.ok_N
        row_n = np.flatnonzero(is_member_N & np.isfinite(self.gain_N))
        band = sums.compute_band(len(np.unique(scored_rows.unit_N[row_n])), self.confidence)
        if quantity == "probability":
            band = replace(band, low_G=band.low_G.clip(0, 1), high_G=band.high_G.clip(0, 1))
        real_curve, own_curve = (
            Band(**{name: np.split(values_K, 2)[half] for name, values_K in vars(band).items()})
            for half in (0, 1)
        )
        return InteractionSummary(
            name=scored_rows.names[key["fingerprint"]],
            fingerprint=key["fingerprint"],
            objective=key["objective"],
            overall=self._estimate_share(row_n),
            row_n=row_n,
            gain_n=self.gain_N[row_n],
            interaction_n=self.interaction_N[row_n],
            by_class=self._estimate_class_shares(row_n),
            quantity=quantity,
            fraction_G=np.linspace(0, 1, len(real_curve.mean_G)),
            real_curve=real_curve,
            own_curve=own_curve,
            examples=self._find_examples(row_n),
            n_left_out=int(is_member_N.sum()) - len(row_n),
        )

    def _estimate_share(self, row_n: np.ndarray) -> InteractionShare:
        """Estimate the ratio of the two totals, with the delta method's interval."""
        gain_n, interaction_n = self.gain_N[row_n], self.interaction_N[row_n]
        mean_gain = float(gain_n.mean())
        if mean_gain <= 0:
            return InteractionShare(math.nan, math.nan, math.nan, mean_gain, len(row_n))
        share = float(interaction_n.mean()) / mean_gain
        cluster_n = self.scored_rows.cluster_N[row_n]
        if len(np.unique(cluster_n)) < get_min_sample_size(self.confidence):
            return InteractionShare(share, math.nan, math.nan, mean_gain, len(row_n))
        pseudo_values_n = share + (interaction_n - share * gain_n) / mean_gain
        estimate = estimate_mean(pseudo_values_n, cluster_n, confidence=self.confidence)
        return InteractionShare(share, estimate.low, estimate.high, mean_gain, len(row_n))

    def _estimate_class_shares(self, row_n: np.ndarray) -> dict[int, InteractionShare]:
        """Estimate the share for each target class, the largest first."""
        target_n = to_float_array(self.scored_rows.stored_rows.rows["target"].take(row_n))
        shares = {
            int(target): self._estimate_share(row_n[target_n == target])
            for target in np.unique(target_n[np.isfinite(target_n)])
        }
        return dict(
            sorted(shares.items(), key=lambda item: -np.nan_to_num(item[1].share, nan=-np.inf))
        )

    def _find_examples(self, row_n: np.ndarray) -> dict[tuple[str, ...], float]:
        """Return the largest shares of single images whose gain is not tiny."""
        row_n = row_n[self.gain_N[row_n] > 0]
        if not len(row_n):
            return {}
        row_n = row_n[self.gain_N[row_n] >= MIN_GAIN_OF_EXAMPLES * np.median(self.gain_N[row_n])]
        share_n = self.interaction_N[row_n] / self.gain_N[row_n]
        largest = np.argsort(-share_n, kind="stable")[:N_EXAMPLES]
        stored_rows = self.scored_rows.stored_rows
        images = stored_rows.get_image_names(stored_rows.image_N[row_n[largest]])
        return dict(zip(images, share_n[largest].tolist(), strict=True))
