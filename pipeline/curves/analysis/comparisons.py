"""Compare methods image by image. docs/files.md explains the columns of the results."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np

from ...analysis.statistics.groups import split_by_group
from ...analysis.statistics.intervals import (
    Conclusion,
    Estimate,
    compute_probability_above,
    estimate_mean,
)
from ...analysis.statistics.paired import compare_paired, estimate_needed_images
from ...analysis.statistics.pooled_ratios import linearise_ratios
from ...analysis.statistics.standings import compute_performance_profile, compute_standings
from ...attribution.methods.base import MethodTraits
from ...attribution.metrics.direction import MORE_IS_BETTER
from ...core.components import suggest_names
from ...errors import UsageError
from ...studies.base import AggregationOptions
from .columns import GridCell, GridColumn
from .image_groups import ImageGroups
from .scored_rows import ScoredRows

Row = dict[str, Any]

PROFILE_THRESHOLDS = 41
NOT_TOLD_APART = "not told apart"
TOO_FEW_IMAGES = "too few images"


@dataclass(frozen=True, kw_only=True)
class Comparisons:
    """The results of comparing methods. Each field holds the rows of `<out>/<field>.parquet`.

    Attributes:
        comparisons: Each method against the best method, and against the option `against`.
        standings: Each method's mean, expected rank and probability of being the best.
        ranks: The probability of each rank for each method.
        profiles: The fraction of images above each threshold for each method.
    """

    comparisons: list[Row] = field(default_factory=list)
    standings: list[Row] = field(default_factory=list)
    ranks: list[Row] = field(default_factory=list)
    profiles: list[Row] = field(default_factory=list)


def check_reference(columns: Sequence[GridColumn], against: str | None) -> None:
    """Raise `UsageError` if the option `against` names no method of the run."""
    if against is not None and not any(column.find_cell(against) for column in columns):
        labels = [cell.label for column in columns for cell in column.scored_cells]
        raise UsageError(
            f"against={against}: The run has no such method. {suggest_names(against, labels)}"
        )


def compare_methods(
    columns: Sequence[GridColumn], unit_C: np.ndarray, options: AggregationOptions
) -> Comparisons:
    """Compare the methods within each column. `unit_C` has the bootstrap's ID of each cluster."""
    results = Comparisons()
    for column in columns:
        labels = column.labels._asdict() | {"subset": options.subset, "quantity": options.quantity}
        best = None if column.ranking.best is None else column.cells[column.ranking.best]
        if best:
            _add_standings(results, labels, column, unit_C, options)
        for reference, is_best in ((best, True), (column.find_cell(options.against), False)):
            results.comparisons.extend(
                labels | _compare_with_reference(column, cell, reference, options, is_best=is_best)
                for cell in column.scored_cells
                if reference and (cell.method, reference.method) in column.ranking.conclusions
            )
        results.profiles.extend(labels | row for row in _iter_profile_rows(column))
    return results


def _compare_with_reference(
    column: GridColumn,
    cell: GridCell,
    reference: GridCell,
    options: AggregationOptions,
    *,
    is_best: bool,
) -> Row:
    """Return the columns of comparisons.parquet for one method and one reference.

    `is_best` is True if the data chose the reference, and False if the option `against` did.
    Under a metric without a direction, the columns that depend on it are null.
    """
    conclusion = column.ranking.conclusions[cell.method, reference.method]
    differences = column.ranking.scores.subtract(cell.method, reference.method)
    paired = compare_paired(*differences, confidence=options.confidence)
    factor = conclusion.correction_factor
    p_higher = compute_probability_above(paired.mean, 0.0, factor)
    p_above_margin = compute_probability_above(paired.mean, options.margin, factor)
    p_below_margin = 1 - compute_probability_above(paired.mean, -options.margin, factor)

    def choose(if_more_is_better: float, if_less_is_better: float) -> float | None:
        return {1: if_more_is_better, -1: if_less_is_better}.get(column.sign)

    return {
        **_name_method(cell),
        "fingerprint": cell.fingerprints[0],
        "seeds": len(cell.fingerprints),
        "against": reference.name.title,
        "against_fingerprint": reference.fingerprints[0],
        "chosen": is_best,
        "own_masking": _searches_own_masking(cell),
        "against_own_masking": _searches_own_masking(reference),
        "more_is_better": MORE_IS_BETTER[column.sign],
        "n": paired.mean.n,
        "clusters": paired.mean.clusters,
        "design_effect": paired.mean.design_effect,
        "verdict": format_verdict(conclusion, get_verdict_sign(column, cell, reference)),
        "difference": paired.mean.mean,
        "difference_low": conclusion.low,
        "difference_high": conclusion.high,
        "better": choose(paired.above, paired.below),
        "worse": choose(paired.below, paired.above),
        "equal": paired.equal,
        "improvement": choose(paired.improvement.mean, 1 - paired.improvement.mean),
        "p": paired.p,
        "rank_biserial": paired.rank_biserial,
        "cohens_dz": paired.cohens_dz,
        "probability_better": choose(p_higher, 1 - p_higher),
        "margin": options.margin,
        "probability_better_by_margin": choose(p_above_margin, p_below_margin),
        "probability_worse_by_margin": choose(p_below_margin, p_above_margin),
        "detectable": paired.detectable,
        "more_images": _estimate_images_to_decide(paired.mean, conclusion, options.confidence),
        "p_holm": conclusion.p,
    }


def _estimate_images_to_decide(
    difference: Estimate, conclusion: Conclusion, confidence: float
) -> int | None:
    """Return how many more images would make a difference significant after the correction.

    The correction is for multiple comparisons. The result is 0 if the difference is already
    significant, and None if the number cannot be estimated.
    """
    if conclusion.is_significant:
        return 0
    corrected = 1 - (1 - confidence) / conclusion.correction_factor
    n_images = estimate_needed_images(difference, difference.mean, corrected)
    return n_images and max(1, n_images - difference.n)


def get_verdict_sign(column: GridColumn, cell: GridCell, reference: GridCell) -> int:
    """Return the direction by which one of two methods may be called better, or 0 if neither may.

    A search is not better because it is ahead on a curve that it alone has optimised.
    """
    leader = cell if column.sign * (cell.mean - reference.mean) > 0 else reference
    is_favoured = leader.is_optimised and cell.is_optimised != reference.is_optimised
    return 0 if is_favoured else column.sign


def name_difference(difference: float, sign: int) -> str:
    """Call a significant difference better or worse, or else higher or lower if `sign` is 0."""
    if not sign:
        return "higher" if difference > 0 else "lower"
    return "better" if sign * difference > 0 else "worse"


def format_verdict(conclusion: Conclusion, sign: int) -> str:
    """Return the value of the column `verdict` for a method minus its reference."""
    if not conclusion.is_significant:
        return TOO_FEW_IMAGES if conclusion.outcome == "few" else NOT_TOLD_APART
    return name_difference(1 if conclusion.outcome == "above" else -1, sign)


def _name_method(cell: GridCell) -> Row:
    """Return the columns that name a method in all result files."""
    return {"method": cell.name.title, "label": cell.label}


def _searches_own_masking(cell: GridCell) -> bool:
    searches = (x.has_own_masking and MethodTraits(x.settings.method).searches for x in cell.groups)
    return cell.is_optimised or any(searches)


def _add_standings(
    results: Comparisons,
    labels: Row,
    column: GridColumn,
    unit_C: np.ndarray,
    options: AggregationOptions,
) -> None:
    """Append the rows of standings.parquet and ranks.parquet, which rank the displayed means."""
    scores, n_methods = column.ranking.scores.keep_common_images(), len(column.scored_cells)
    if not len(scores.image_n):
        return
    standings = compute_standings(
        column.sign * scores.value_Rn.T,
        unit_C[scores.cluster_n],
        resamples=options.resamples,
        seed=options.seed,
    )
    for index, cell in enumerate(column.scored_cells):
        ranks_P, names = standings.ranks_MP[index], labels | _name_method(cell)
        standing = {
            "fingerprint": cell.fingerprints[0],
            "seeds": len(cell.fingerprints),
            "own_masking": _searches_own_masking(cell),
            "more_is_better": column.sign > 0,
            "n": len(scores.image_n),
            "mean": float(column.sign * standings.mean_M[index]),
            "probability_best": float(standings.best_M[index]),
            "rank": float(ranks_P @ np.arange(1, n_methods + 1)),
            "rank_low": int(np.searchsorted(ranks_P.cumsum(), 0.025)) + 1,
            "rank_high": min(int(np.searchsorted(ranks_P.cumsum(), 0.975)) + 1, n_methods),
            "seeds_sd": cell.seeds_sd,
        }
        results.standings.append(names | standing)
        for rank, probability in enumerate(ranks_P.tolist(), start=1):
            results.ranks.append(names | {"rank": rank, "probability": probability})


def _iter_profile_rows(column: GridColumn) -> Iterator[Row]:
    """Yield each method's performance profile, on thresholds that span all values of the column.

    A profile is the fraction of images whose value is above each threshold.
    """
    scores = column.ranking.scores
    for cell in column.scored_cells:
        bounds = np.nanmin(scores.value_Rn), np.nanmax(scores.value_Rn)
        thresholds_T, value_n = np.linspace(*bounds, PROFILE_THRESHOLDS), scores[cell.method]
        fractions_T = compute_performance_profile(value_n[np.isfinite(value_n)], thresholds_T)
        for threshold, fraction in zip(thresholds_T.tolist(), fractions_T.tolist(), strict=True):
            yield _name_method(cell) | {"threshold": threshold, "share_above": fraction}


def iter_attribute_rows(
    scored_rows: ScoredRows, image_groups: ImageGroups, options: AggregationOptions
) -> Iterator[Row]:
    """Yield the mean and interval of each group of rows for each value of an image attribute."""
    counts = scored_rows.stored_rows.rows["counts"]
    names, code_N = image_groups.values, image_groups.code_N
    for group, rows in scored_rows.counted_rows.items():
        rows = rows[np.isfinite(scored_rows.value_N[rows])]
        for attribute_value, own in zip(
            names, split_by_group(code_N[rows], len(names)), strict=True
        ):
            if not len(row_n := rows[own]):
                continue
            is_pooled = counts[int(row_n[0])].is_valid
            estimate = estimate_mean(
                linearise_ratios(counts.take(row_n)) if is_pooled else scored_rows.value_N[row_n],
                scored_rows.cluster_N[row_n],
                confidence=options.confidence,
                within=group.get_value_range(scored_rows.quantity),
            )
            yield {
                **group.key,
                "title": group.name.title,
                "attribute": options.by,
                "is": attribute_value,
                "n": estimate.n,
                "value": estimate.mean,
                "value_low": estimate.low,
                "value_high": estimate.high,
            }
