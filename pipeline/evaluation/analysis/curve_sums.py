"""All curves of a run, read off and summed up in one pass and in constant memory.

Curves of different x are read at common fractions of the pixels. Besides:

- average highest confidence, the highest probability of the target within a budget of area: of
  mistakes, explained for their true class, how far a region can bring the model back to it
  (submodular subset selection, ICLR 2024, Table 2; there, images without a step inside the budget
  are left out, here they count);
- the least share of an image whose removal changes the answer, and whether a tenth is enough: of a
  mistake, such as an object or a word that is not there, how little has to go to correct it (EAGLE,
  CVPR 2026, counts the images for which 10 % of the area are enough).
"""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from pipeline.components.limits import AUC_COLUMNS, NORMALISED_AUC
from pipeline.statistics.bootstrap import BootstrapSums, draw_unit_weights
from pipeline.statistics.stored_rows import StoredRows

ROUNDING = 1e-6
"""Fractions are float32; one pixel is more than that."""
AREA_BUDGETS_PERCENT = (25, 50, 75, 100)
"""Percent of the pixels."""
HOLDS = 0.5
"""An answer holds from this value on."""
SMALL_AREA_PERCENT = 10
"""Percent of the pixels."""
DEFAULT_MEASURE = "auc_probability"
"""What a judge measures that says nothing else."""
MEAN_COLUMNS = ("flip", "evaluations", "seconds")
CURVE_COLUMNS = ("probability", "top1", "log_odds")
HIGHEST_COLUMNS = tuple(f"highest_{budget}" for budget in AREA_BUDGETS_PERCENT)
SCALAR_COLUMNS = (*AUC_COLUMNS, "value", *HIGHEST_COLUMNS)
REMOVAL_COLUMNS = ("least_removed", f"changed_{SMALL_AREA_PERCENT}")
PARTIAL_COLUMNS = (NORMALISED_AUC, *REMOVAL_COLUMNS)
"""What some images have and others do not: means are over those that do."""
READ = ("fraction", *CURVE_COLUMNS, *AUC_COLUMNS, "value", *MEAN_COLUMNS)
ENDS = 0.01
"""Where the whole image is no more than this above the empty one, nothing is to be normalised."""
MEMORY = 2**30
"""Bytes of weighted sums held at once; more groups take more passes."""
CORRECTNESS_NAMES = ("wrong", "correct", "unlabelled")
"""By `Scan.right_N`, whose -1 is the last."""


def flatten_lists(column: pa.ChunkedArray) -> tuple[np.ndarray, np.ndarray]:
    """Of lists, none of them null: how long each is, (n,), and all values in a row, float64."""
    lists = column.combine_chunks() if isinstance(column, pa.ChunkedArray) else column
    lengths_n = np.asarray(lists.value_lengths(), dtype=np.int64)
    values = lists.flatten().to_numpy(zero_copy_only=False)
    return lengths_n, values.astype(np.float64)


class RaggedCurves:
    """Rows whose `fraction` is there, each ascending; any number of columns are read off them."""

    def __init__(self, fraction: pa.ChunkedArray):
        self.length_n, self.x_P = flatten_lists(fraction)
        self.end_n = self.length_n.cumsum()
        self.first_n = self.end_n - self.length_n

    def interpolate(self, grid_G: np.ndarray, columns: list[pa.ChunkedArray]) -> list[np.ndarray]:
        """Each column, (n, G), linear between its points as `np.interp`; NaN where it is null."""
        n = len(self.length_n)
        apart_n = 2.0 * np.arange(n)  # so that one search serves all rows
        x_P = self.x_P + np.repeat(apart_n, self.length_n)
        wanted_nG = grid_G + apart_n[:, None]
        left_nG = np.searchsorted(x_P, wanted_nG, side="right") - 1
        left_nG = left_nG.clip(self.first_n[:, None], self.end_n[:, None] - 1)
        right_nG = np.minimum(left_nG + 1, self.end_n[:, None] - 1)
        run_nG = self.x_P[right_nG] - self.x_P[left_nG]
        step_nG = np.clip(grid_G - self.x_P[left_nG], 0, run_nG)
        share_nG = np.divide(step_nG, run_nG, out=np.zeros_like(run_nG), where=run_nG > 0)
        read = []
        for column in columns:
            y_P, there_n = self.flatten(column)
            y_nG = y_P[left_nG] + share_nG * (y_P[right_nG] - y_P[left_nG])
            y_nG[~there_n] = np.nan
            read.append(y_nG)
        return read

    def flatten(self, column: pa.ChunkedArray) -> tuple[np.ndarray, np.ndarray]:
        """A column's values in a row, (P,), NaN where a row has none, and which rows have some."""
        lists = column.combine_chunks() if isinstance(column, pa.ChunkedArray) else column
        there_n = np.asarray(lists.is_valid())
        _, known = flatten_lists(lists.drop_null())
        if there_n.all():
            return known, there_n
        y_P = np.full(len(self.x_P), np.nan)
        y_P[np.repeat(there_n, self.length_n)] = known
        return y_P, there_n


def compute_highest_confidence(rows: pa.Table) -> tuple[np.ndarray, np.ndarray]:
    """Highest probability of insertion curves within each budget, (n, B), and whether an image
    takes no step inside it, (n, B).

    The curve counts where 0 < fraction <= budget; an image without a step there is not left out
    but counts with the empty image, the only point inside. Of a scalar output it is NaN.
    """
    curves = RaggedCurves(rows["fraction"])
    y_P, there_n = curves.flatten(rows["probability"])
    first_n = curves.first_n
    highest_nB = np.empty((len(rows), len(AREA_BUDGETS_PERCENT)))
    missed_nB = np.empty((len(rows), len(AREA_BUDGETS_PERCENT)), dtype=bool)
    for j, budget in enumerate(AREA_BUDGETS_PERCENT):
        inside_P = curves.x_P <= budget / 100 + ROUNDING
        inside_P[first_n] = False
        best_n = np.maximum.reduceat(np.where(inside_P, y_P, -np.inf), first_n)
        missed_nB[:, j] = np.isneginf(best_n) & there_n
        highest_nB[:, j] = np.where(missed_nB[:, j], y_P[first_n], best_n)
    highest_nB[~there_n] = np.nan
    return highest_nB, missed_nB


def compute_least_removed(rows: pa.Table, deletion_n: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """Of each row the least fraction removed, 1 where nothing changes the answer, and whether
    LITTLE is enough, as 0 or 1; (n,) each.

    NaN for curves of insertion and where the answer does not hold on the whole image.
    """
    curves = RaggedCurves(rows["fraction"])
    y_P, _ = curves.flatten(rows["probability"])
    changed_P = np.where(y_P < HOLDS, curves.x_P, 1.0)
    least_n = np.minimum.reduceat(changed_P, curves.first_n)
    least_n[~(deletion_n & (y_P[curves.first_n] >= HOLDS))] = np.nan
    enough_n = np.where(np.isnan(least_n), np.nan, least_n <= SMALL_AREA_PERCENT / 100 + ROUNDING)
    return least_n, enough_n


@dataclass
class GroupSums:
    """Of one group: `parts` by PARTS, columns SCALARS and then CURVES at each fraction; `partial`
    by PARTIAL; `whole`: whether every row has a curve; sums and counts of `means`."""

    parts: dict[int, BootstrapSums] = field(default_factory=dict)
    partial: dict[str, BootstrapSums] = field(default_factory=dict)
    whole: bool = True
    missed: np.ndarray = field(
        default_factory=lambda: np.zeros(len(AREA_BUDGETS_PERCENT), dtype=int)
    )
    sums: Counter[str] = field(default_factory=Counter)
    counts: Counter[str] = field(default_factory=Counter)

    def mean(self, column: str) -> float:
        """Of MEANS, over rows that have it."""
        return self.sums[column] / self.counts[column] if self.counts[column] else float("nan")


def accumulate_sums(
    scan: StoredRows,
    group_N: np.ndarray,
    unit_N: np.ndarray,
    objective_of: Mapping[int, str],
    settings: Mapping[str, Any],
) -> tuple[dict[int, GroupSums], np.ndarray]:
    """A tally of each group, and settings["quantity"] of each row (NaN where there is none).

    `group_N`: the group of each row; `unit_N`: its image or cluster, as `bootstrap` has them;
    `objective_of` groups.
    """
    grid_G = np.linspace(0, 1, settings["grid"])
    columns = len(SCALAR_COLUMNS) + len(CURVE_COLUMNS) * len(grid_G)
    at_once = max(1, MEMORY // (8 * settings["resamples"] * columns * 2))
    every, values_N = sorted(set(group_N.tolist())), np.full(len(scan), np.nan)
    tallies: dict[int, GroupSums] = {}
    deletion_N = np.array([objective_of[group] == "deletion" for group in group_N.tolist()])
    for start in range(0, len(every), at_once):
        some = every[start : start + at_once]
        tallies |= {group: GroupSums() for group in some}
        mine_N = np.isin(group_N, some) & scan.ok_N
        mine = np.flatnonzero(mine_N)
        for rows, table in scan.select(mine_N).read_batches(READ):
            numbers = mine[rows]
            batch = _CurveBatch(table, deletion_N[numbers], grid_G)
            values_N[numbers] = batch.of[settings["quantity"]]
            one_u, place_n = np.unique(unit_N[numbers], return_inverse=True)
            drawn_uR = draw_unit_weights(one_u, settings["resamples"], settings["seed"]).T
            drawn_uR = np.ascontiguousarray(drawn_uR, np.float32)  # as curves are
            for group in np.unique(group_N[numbers]).tolist():
                chosen = np.flatnonzero(group_N[numbers] == group)
                weights_nR = drawn_uR[place_n[chosen]]
                batch.add_to(tallies[group], chosen, scan.correct_N[numbers[chosen]], weights_nR)
    return tallies, values_N


class _CurveBatch:
    """Rows of any groups, read off: `values_nK` as of a `Tally`; `of`: QUANTITIES and MEANS."""

    def __init__(self, table: pa.Table, deletion_n: np.ndarray, grid_G: np.ndarray):
        self.there_n = np.asarray(table["fraction"].is_valid())
        of = {name: to_float_array(table[name]) for name in (*AUC_COLUMNS, *MEAN_COLUMNS)}
        of["value"] = to_float_array(pc.coalesce(table["value"], table[DEFAULT_MEASURE]))
        of |= {name: np.full(len(table), np.nan) for name in PARTIAL_COLUMNS}
        columns = len(SCALAR_COLUMNS) + len(CURVE_COLUMNS) * len(grid_G)
        self.values_nK = np.full((len(table), columns), np.nan, np.float32)
        self.missed_nB = np.zeros((len(table), len(AREA_BUDGETS_PERCENT)), dtype=bool)
        for j, name in enumerate((*AUC_COLUMNS, "value")):
            self.values_nK[:, j] = of[name]
        if self.there_n.any():
            curved = table if self.there_n.all() else table.filter(pa.array(self.there_n))
            curves, there_n = RaggedCurves(curved["fraction"]), self.there_n
            read = curves.interpolate(grid_G, [curved[name] for name in CURVE_COLUMNS])
            self.values_nK[there_n, len(SCALAR_COLUMNS) :] = np.hstack(read)
            highest_nB, self.missed_nB[there_n] = compute_highest_confidence(curved)
            self.values_nK[there_n, len(AUC_COLUMNS) + 1 : len(SCALAR_COLUMNS)] = highest_nB
            y_P, _ = curves.flatten(curved["probability"])
            first_n, last_n = y_P[curves.first_n], y_P[curves.end_n - 1]
            empty_n = np.where(deletion_n[there_n], last_n, first_n)
            whole_n = np.where(deletion_n[there_n], first_n, last_n)
            # (AUC - p of the empty image) / (p of the whole one - p of the empty)
            between_n = np.where(whole_n - empty_n > ENDS, whole_n - empty_n, np.nan)
            of[NORMALISED_AUC][there_n] = (
                to_float_array(curved[DEFAULT_MEASURE]) - empty_n
            ) / between_n
            removed = compute_least_removed(curved, deletion_n[there_n])
            for name, found_n in zip(REMOVAL_COLUMNS, removed, strict=True):
                of[name][there_n] = found_n
        self.of = of

    def add_to(
        self, tally: GroupSums, chosen: np.ndarray, right_n: np.ndarray, weights_nR: np.ndarray
    ) -> None:
        """Some rows to their group's tally."""
        tally.whole &= bool(self.there_n[chosen].all())
        tally.missed += self.missed_nB[chosen].sum(0)
        for name in MEAN_COLUMNS:
            known = self.of[name][chosen]
            known = known[np.isfinite(known)]
            tally.sums[name] += known.sum()
            tally.counts[name] += len(known)
        values_nK, resamples = self.values_nK[chosen], weights_nR.shape[1]
        for part in np.unique(right_n).tolist():
            if part not in tally.parts:
                tally.parts[part] = BootstrapSums.build_empty(resamples, values_nK.shape[1])
            mine_n = right_n == part
            tally.parts[part].add(values_nK[mine_n], weights_nR[mine_n].T)
        for name in PARTIAL_COLUMNS:
            values_n = self.of[name][chosen]
            known_n = np.isfinite(values_n)
            held = tally.partial.setdefault(name, BootstrapSums.build_empty(resamples, 1))
            held.add(values_n[known_n, None], weights_nR[known_n].T)


def to_float_array(values: pa.ChunkedArray) -> np.ndarray:
    """NaN for null."""
    return pc.cast(values, pa.float64()).to_numpy(zero_copy_only=False).astype(np.float64)
