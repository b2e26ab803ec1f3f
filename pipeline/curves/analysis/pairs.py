"""Average the results of `banzhaf_pairs` over the images of a run."""

import math
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from ...analysis.report import GroupName
from ...analysis.statistics.intervals import (
    UNBOUNDED,
    Interval,
    Range,
    estimate_mean,
    has_too_few_samples,
)
from ...attribution.methods.banzhaf_pairs import BanzhafPairs
from ...attribution.methods.pairs.details import DISTANCE_BANDS, SHARES, PairDetails
from .scored_rows import RowGroup, ScoredRows

READ_OBJECTIVE = "insertion"
"""The rows of both objectives hold the same pairs, so only one of them is read."""
SHARE_RANGES = dict.fromkeys(SHARES, (0.0, 1.0)) | {"pairs_share": (-1.0, 1.0)}
N_EXAMPLES = 8


@dataclass(frozen=True, kw_only=True)
class PairSummary:
    """The pairs that one method has found in the `n` images of one model and masking.

    Attributes:
        n_confirmed: The number of images with a confirmed pair.
        n_constant: The number of images that have no shares, because their output is constant.
        shares: The mean of each of `SHARES`.
        strengths: The root mean square of the interactions in each band of distances.
        examples: The (dataset, shard, key) of the images with the most confirmed pairs.
    """

    name: GroupName
    fingerprint: str
    n: int
    n_confirmed: int
    n_constant: int
    shares: Mapping[str, Interval]
    strengths: Mapping[str, Interval]
    examples: Sequence[tuple[str, ...]]


class PairResults(NamedTuple):
    """The summaries, and each of `SHARES` for every row of the run, with NaN for gaps."""

    summaries: list[PairSummary]
    row_shares: dict[str, np.ndarray]


def summarize_pairs(scored_rows: ScoredRows, confidence: float) -> PairResults:
    """Summarise each set of pairs once, however many metrics and maskings scored its orders."""
    stored_rows = scored_rows.stored_rows
    is_read_N = scored_rows.mark_counted_rows(
        group
        for group in scored_rows.groups
        if group.objective == READ_OBJECTIVE and isinstance(group.settings.method, BanzhafPairs)
    )
    if not is_read_N.any():
        return PairResults([], {})
    names = ("n_confirmed", *SHARES, *DISTANCE_BANDS)
    columns = {name: np.full(len(stored_rows), np.nan) for name in names}
    rows_by_order: dict[str, list[int]] = defaultdict(list)
    needed_columns = ("details", "order_model", "order_fingerprint")
    for indices, table in stored_rows.read_batches(needed_columns, is_read_N):
        for index, row in zip(indices, table.to_pylist(), strict=True):
            if details := PairDetails.from_row(row):
                rows_by_order[row["order_fingerprint"]].append(index)
                columns["n_confirmed"][index] = len(details.confirmed_pairs)
                for name, value in {**details.shares, **details.mean_squares}.items():
                    columns[name][index] = value
    groups = [_choose_group(scored_rows, rows) for rows in rows_by_order.values()]
    groups.sort(key=lambda group: group.index)
    summaries = [_summarize_group(scored_rows, group, columns, confidence) for group in groups]
    return PairResults(summaries, {name: columns[name] for name in SHARES})


def _choose_group(scored_rows: ScoredRows, rows: list[int]) -> RowGroup:
    """Return the group that has the most of these rows, preferably under its own masking."""
    counts = np.bincount(scored_rows.group_N[rows], minlength=len(scored_rows.groups))
    return max(scored_rows.groups, key=lambda group: (counts[group.index], group.has_own_masking))


def _summarize_group(
    scored_rows: ScoredRows, group: RowGroup, columns: Mapping[str, np.ndarray], confidence: float
) -> PairSummary:
    stored_rows = scored_rows.stored_rows
    row_n = scored_rows.counted_rows[group]

    def estimate_column(name: str, within: Range = UNBOUNDED) -> Interval:
        known = row_n[np.isfinite(columns[name][row_n])]
        estimate = estimate_mean(
            columns[name][known], scored_rows.cluster_N[known], confidence=confidence, within=within
        )
        if has_too_few_samples(estimate, confidence):
            return Interval(estimate.mean, math.nan, math.nan)
        return Interval(estimate.mean, estimate.low, estimate.high)

    confirmed_n = columns["n_confirmed"][row_n]
    n_confirmed = int(np.count_nonzero(confirmed_n))
    example_rows = row_n[np.argsort(-confirmed_n, kind="stable")[:N_EXAMPLES]]
    return PairSummary(
        name=group.name,
        fingerprint=group.fingerprint,
        n=len(row_n),
        n_confirmed=n_confirmed,
        n_constant=int(np.isnan(columns["singles_share"][row_n]).sum()),
        shares={name: estimate_column(name, SHARE_RANGES[name]) for name in SHARES},
        # The noise has been subtracted from the squares, so their mean can be negative.
        strengths={
            band: Interval(*np.sqrt(np.maximum(estimate_column(band), 0)).tolist())
            for band in DISTANCE_BANDS
        },
        examples=stored_rows.get_image_names(stored_rows.image_N[example_rows]),
    )
