"""Measure how many players a search saves by choosing them as a group instead of one by one.

The saving of an image is the flip of its players when they are ranked by their own values, minus
the flip of the search's order. Both come from the search's masking, whatever metric has scored the
order. The finding is the trimmed mean of the savings, so a few failed searches cannot move it.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from ...analysis.statistics.groups import split_by_group
from ...analysis.statistics.trimmed_means import compute_trimmed_mean, estimate_trimmed_mean
from ...attribution.methods.base import MethodTraits
from ...core.storage.parts import to_float_array
from ..rows import NEEDED_COLUMNS
from .differences import Difference, GroupEstimate, judge_groups
from .image_groups import ImageGroups, divide_images
from .scored_rows import SETUP_LABELS, RowGroup, ScoredRows
from .scores import Scores
from .sufficiency import compute_median_steps

DEFAULT_BY = "confidence"
N_EXAMPLES = 4
N_REMOVED = 3
MAX_CHANGE = 0.2
"""A finding rests on a few images if removing `N_REMOVED` of them can change it by this share."""


class Uncounted(NamedTuple):
    """The numbers of images that have no saving, by their reason.

    Attributes:
        first_player: One player flips the decision in both orders, so no players interact.
        blank: The blank image already gives the target.
        other_class: The whole image does not give the target.
        missing: The order was stored without the `NEEDED_COLUMNS`.
    """

    first_player: int
    blank: int
    other_class: int
    missing: int


class Saving(NamedTuple):
    """The savings of some images.

    Attributes:
        difference: Their trimmed mean, which is NaN without images.
        as_group: The median number of players that the search's order needs. Unlike the saving, it
            includes the images that their first player decides.
        one_by_one: The same for the ranking by own values.
        n_fewer: The images on which the search needs fewer players. `n_more` is the opposite.
    """

    difference: Difference
    as_group: float
    one_by_one: float
    n_fewer: int
    n_same: int
    n_more: int
    uncounted: Uncounted


@dataclass(frozen=True, kw_only=True)
class SavingSummary:
    """The savings of one search for one objective.

    Attributes:
        n_players: The median number of players of an image.
        by: The column that divides the images into `groups`.
        saved_n: The saving of each counted image.
        fraction_2k: The fraction of their players that the images of the medians need, as a group
            and one by one.
        examples: The two numbers of players for the most typical images, by (dataset, shard, key).
    """

    group: RowGroup
    n_players: int
    overall: Saving
    by: str
    groups: Sequence[Saving]
    saved_n: np.ndarray
    fraction_2k: np.ndarray
    examples: Mapping[tuple[str, ...], Sequence[int]]

    @property
    def rests_on_few_images(self) -> bool:
        """Whether the saving is significant, but its size depends on a few images."""
        if not self.overall.difference.is_significant or len(self.saved_n) <= N_REMOVED:
            return False
        mean, sorted_n = self.overall.difference.mean, np.sort(self.saved_n)
        ends = map(compute_trimmed_mean, (sorted_n[N_REMOVED:], sorted_n[:-N_REMOVED]))
        return any(abs(end - mean) >= MAX_CHANGE * abs(mean) for end in ends)

    def compute_flipped_shares(self, fraction_G: np.ndarray) -> np.ndarray:
        """Return the share of the images (2, G) that need at most a fraction of their players."""
        counts_2G = [np.searchsorted(x_k, fraction_G + 1e-9) for x_k in np.sort(self.fraction_2k)]
        return np.divide(counts_2G, self.fraction_2k.shape[1])


class SavingResults(NamedTuple):
    """The summaries, those for insertion first, and the saving of each counted row or else NaN."""

    summaries: list[SavingSummary]
    saved_N: np.ndarray


def summarize_savings(
    scores: Scores, image_groups: ImageGroups | None, by: str | None, confidence: float
) -> SavingResults:
    """Summarise each search once, however many metrics and maskings have scored its orders."""
    scored_rows = scores.scored_rows
    rows = _NeededRows(scored_rows)
    groups = rows.choose_groups(scores)
    if (
        image_groups is None
        and groups
        and scores.row_columns[DEFAULT_BY].null_count < len(rows.saved_N)
    ):
        image_groups = divide_images(scores, DEFAULT_BY)
    parts = [rows.divide(group, image_groups) for group in groups]
    # The groups of all searches are one family of tests.
    savings = iter(rows.measure([part for own in parts for part in own], confidence))
    summaries = [
        rows.summarize(group, by or DEFAULT_BY, [next(savings) for _ in own], confidence)
        for group, own in zip(groups, parts, strict=True)
    ]
    return SavingResults(
        sorted(summaries, key=lambda x: x.group.objective != "insertion"), rows.saved_N
    )


_Part = tuple[str, np.ndarray]
"""The name and the rows of some images."""


def _may_be_search(group: RowGroup) -> bool:
    """Check for a search of the rows' own model, or for a method that cannot be built here."""
    method = group.settings.method
    is_search = method is None or MethodTraits(method).has_interactions
    return is_search and not group.key.get("order_model")


class _NeededRows:
    """The `NEEDED_COLUMNS` of the searches' rows. All other rows have NaN."""

    def __init__(self, scored_rows: ScoredRows):
        self.scored_rows = scored_rows
        stored_rows = scored_rows.stored_rows
        self.needed_2N = np.full((2, len(stored_rows)), np.nan)
        self.n_players_N = np.full(len(stored_rows), np.nan)
        self.searches = list(filter(_may_be_search, scored_rows.groups))
        is_read_N = scored_rows.mark_counted_rows(self.searches)
        for row_n, table in stored_rows.read_batches((*NEEDED_COLUMNS, "n_players"), is_read_N):
            self.needed_2N[:, row_n] = [to_float_array(table[name]) for name in NEEDED_COLUMNS]
            self.n_players_N[row_n] = to_float_array(table["n_players"])
        self.saved_N = np.where(
            self.needed_2N.max(0) > 1, np.diff(self.needed_2N, axis=0)[0], np.nan
        )
        self.prediction_N, self.target_N = (
            to_float_array(stored_rows.rows[name]) for name in ("prediction", "target")
        )

    def choose_groups(self, scores: Scores) -> list[RowGroup]:
        """Return the group with the most measured rows, for each order and objective."""
        candidates: dict[tuple[str | None, ...], list[tuple[int, bool, int]]] = {}
        for group in self.searches:
            row_n = self.scored_rows.counted_rows[group]
            n_measured = int(np.isfinite(self.needed_2N[0, row_n]).sum())
            # A scalar output has no confidence, and no decision that its rows could lack.
            if n_measured or (
                group.settings.method is not None
                and scores.row_columns["confidence"].take(row_n).null_count < len(row_n)
            ):
                order = group.order_fingerprint if group.records_orders else group.name.method
                identity = order, *map(group.key.get, ("objective", "masking", *SETUP_LABELS))
                rating = -n_measured, not group.has_own_masking, group.index
                candidates.setdefault(identity, []).append(rating)
        return [self.scored_rows.groups[x] for x in sorted(min(y)[-1] for y in candidates.values())]

    def divide(self, group: RowGroup, image_groups: ImageGroups | None) -> list[_Part]:
        """Divide a group's rows by their images. Rows that all lack the columns are not divided."""
        row_n = self.scored_rows.counted_rows[group]
        if image_groups is None or np.isnan(self.needed_2N[0, row_n]).all():
            return []
        positions = split_by_group(image_groups.code_N[row_n], len(image_groups.names))
        parts = zip(image_groups.names, positions, strict=True)
        return [(name, row_n[own]) for name, own in parts if len(own)]

    def measure(self, parts: Sequence[_Part], confidence: float) -> list[Saving]:
        """Measure the saving of each part, with intervals that hold for all parts together."""
        counted = [(name, row_n[np.isfinite(self.saved_N[row_n])]) for name, row_n in parts]
        estimates = [
            GroupEstimate(
                name,
                estimate_trimmed_mean(self.saved_N[row_m], self.scored_rows.cluster_N[row_m]),
                int(np.count_nonzero(self.saved_N[row_m])),
                sign=1,
            )
            for name, row_m in counted
            if len(row_m)
        ]
        differences = judge_groups(estimates, confidence)
        savings = []
        for (name, row_n), (_, row_m) in zip(parts, counted, strict=True):
            difference = next(differences) if len(row_m) else Difference(name, 0, math.nan)
            n_fewer, n_same, n_more = (
                int((np.sign(self.saved_N[row_m]) == sign).sum()) for sign in (1, 0, -1)
            )
            as_group, one_by_one = map(compute_median_steps, self.needed_2N[:, row_n])
            uncounted = self._count_others(row_n)
            savings.append(
                Saving(difference, as_group, one_by_one, n_fewer, n_same, n_more, uncounted)
            )
        return savings

    def _count_others(self, row_n: np.ndarray) -> Uncounted:
        most_n = self.needed_2N[:, row_n].max(0)
        is_other_n = np.abs(self.target_N[row_n] - self.prediction_N[row_n]) > 0
        reasons = most_n == 1, (most_n == 0) & ~is_other_n, (most_n == 0) & is_other_n
        return Uncounted(*(int(marks.sum()) for marks in (*reasons, np.isnan(most_n))))

    def summarize(
        self, group: RowGroup, by: str, groups: Sequence[Saving], confidence: float
    ) -> SavingSummary:
        """Measure all images of one group of rows, and find the most typical ones."""
        row_n = self.scored_rows.counted_rows[group]
        (overall,) = self.measure([("", row_n)], confidence)
        row_m = row_n[np.isfinite(self.saved_N[row_n])]
        distance_m = np.abs(self.needed_2N[:, row_m].T - [overall.as_group, overall.one_by_one])
        typical = row_m[distance_m.sum(1).argsort(kind="stable")[:N_EXAMPLES]]
        stored_rows = self.scored_rows.stored_rows
        images = stored_rows.get_image_names(stored_rows.image_N[typical])
        row_k = row_n[self.needed_2N[0, row_n] > 0]
        return SavingSummary(
            group=group,
            n_players=int(np.median(np.nan_to_num(self.n_players_N[row_n]))),
            overall=overall,
            by=by,
            groups=groups,
            saved_n=self.saved_N[row_m].astype(int),
            fraction_2k=self.needed_2N[:, row_k] / self.n_players_N[row_k],
            examples=dict(
                zip(images, self.needed_2N[:, typical].T.astype(int).tolist(), strict=True)
            ),
        )
