"""Find how many images resolve a difference between two methods, with whole or sampled curves."""

import math
from collections.abc import Iterator
from dataclasses import replace
from itertools import combinations
from typing import NamedTuple

import numpy as np

from ...analysis.statistics.intervals import (
    Estimate,
    estimate_difference,
    get_min_sample_size,
    has_too_few_samples,
)
from ...analysis.statistics.paired import estimate_needed_images
from ...errors import UsageError
from ..analysis.columns import ColumnBuilder, GridCell, GridColumn
from ..forecast import CurvesForecast
from .pilot import simulate_sampling

TRIED_CURVE_POINTS = (32, 16, 8, 4)


class RunSize(NamedTuple):
    """The images that a run needs with some `curve_points`.

    Attributes:
        curve_points: None keeps the setting of the pilot.
        comparison: The column and the two methods that need the most images.
    """

    n_images: int
    curve_points: int | None
    comparison: str


def list_run_sizes(
    forecast: CurvesForecast, pilot: ColumnBuilder, difference: float
) -> list[RunSize]:
    """Return a size for the pilot's own curves, and for each number of points that saves passes.

    Raises:
        UsageError: If the pilot has no two methods with enough images.
    """
    sizes = [_find_size(pilot, difference, None, None)]
    for points in TRIED_CURVE_POINTS:
        is_cheaper = forecast.with_curve_points(points).forwards.total() < forecast.forwards.total()
        error_ON = simulate_sampling(forecast.work, pilot, points) if is_cheaper else None
        if error_ON is not None:
            sizes.append(_find_size(pilot, difference, points, error_ON))
    return sizes


def _find_size(
    pilot: ColumnBuilder, difference: float, points: int | None, error_ON: np.ndarray | None
) -> RunSize:
    """Return the size that the hardest pair of methods needs in the hardest column."""
    sizes = [
        RunSize(n_images, points, comparison)
        for column in pilot.columns
        for n_images, comparison in _iter_pair_sizes(pilot, column, difference, error_ON)
    ]
    if not sizes:
        raise UsageError(
            "difference: The pilot run has no two methods that can be compared. List at least two "
            "methods, both in the pilot run and here."
        )
    return max(sizes, key=lambda size: size.n_images)


def _iter_pair_sizes(
    pilot: ColumnBuilder, column: GridColumn, difference: float, error_ON: np.ndarray | None
) -> Iterator[tuple[int, str]]:
    """Yield the images and a description for each pair of a column, if it differed by so much."""
    methods = [cell for cell in column.scored_cells if not cell.is_control]
    cells = methods if len(methods) > 1 else column.scored_cells
    errors = [] if error_ON is None else [pilot.arrange(cells, error_N) for error_N in error_ON]
    gaps: dict[str, Estimate] = {}
    for first, second in combinations(cells, 2):
        gap = estimate_difference(*column.ranking.scores.subtract(first.method, second.method))
        _check_enough_images(gap, first, second, column.ranking.confidence)
        squares = [np.mean(own.subtract(first.method, second.method)[0] ** 2) for own in errors]
        name = f"{column.heading} of {first.name.title} and {second.name.title}"
        gaps[name] = _add_noise(gap, float(np.mean(squares))) if squares else gap
    for name, gap in gaps.items():
        # Holm's correction multiplies a p value by the number of pairs that are no clearer.
        others = (other for other in gaps.values() if other is not gap)
        n_pairs = 1 + sum(
            abs(other.mean) * gap.error < difference * other.error for other in others
        )
        confidence = 1 - (1 - column.ranking.confidence) / n_pairs
        n_images = estimate_needed_images(gap, math.copysign(difference, gap.mean), confidence)
        if n_images is None:
            raise UsageError(f"difference={difference:g}: No run resolves so little. Raise it.")
        yield n_images, name


def _add_noise(gap: Estimate, variance: float) -> Estimate:
    """Widen a mean difference's standard error for zero-mean noise of `variance` per image."""
    error = math.sqrt(gap.error**2 + variance / gap.n)
    skewness = gap.skewness * (gap.error / error) ** 3 if error else 0.0
    return replace(gap, error=error, skewness=skewness)


def _check_enough_images(
    gap: Estimate, first: GridCell, second: GridCell, confidence: float
) -> None:
    if has_too_few_samples(gap, confidence):
        raise UsageError(
            f"difference: The pilot run has too few images of {first.name.title} and "
            f"{second.name.title}. It needs at least {get_min_sample_size(confidence)} independent "
            "images, and better 30. Raise its dataset.limit."
        )
