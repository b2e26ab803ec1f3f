"""Compute many summary columns with bootstrap intervals from one set of resampled images."""

import numpy as np

from ...analysis.statistics.bootstrap import compute_interval_from_draws, draw_weight_blocks
from ..base import AggregationOptions

FRACTION_COLUMN_PREFIXES = (
    "undesirable",
    "area",
    "probability",
    "improved",
    "converged",
    "worse",
    "top",
    "iou",
)
"""A column that starts with one of these lies between 0 and 1, and so does its interval."""


class BootstrapColumns:
    """A collection of means, ratios and medians over the same images.

    Add the statistics first, and then call `compute`, which resamples the images once for all.
    Every array that is added must have `n_images` values.
    """

    def __init__(self, n_images: int, options: AggregationOptions):
        self._n_images = n_images
        self._options = options
        self._numerators: dict[str, np.ndarray] = {}
        self._denominators: dict[str, np.ndarray] = {}
        self._median_values: dict[str, np.ndarray] = {}

    def add_mean(
        self, name: str, values_n: np.ndarray, included_n: np.ndarray | None = None
    ) -> None:
        """Add the mean over the included images, by default those with a finite value."""
        self.add_ratio(name, values_n, np.ones(self._n_images), included_n)

    def add_ratio(
        self,
        name: str,
        numerator_n: np.ndarray,
        denominator_n: np.ndarray,
        included_n: np.ndarray | None = None,
    ) -> None:
        """Add the ratio of two sums over the images. It is NaN if no image counts.

        Without `included_n`, the images with a finite numerator count.
        """
        if included_n is None:
            included_n = np.isfinite(numerator_n)
        self._numerators[name] = np.where(included_n, numerator_n, 0.0)
        self._denominators[name] = np.where(included_n, denominator_n, 0.0)

    def add_median(self, name: str, values_n: np.ndarray) -> None:
        """Add the median over the images. NaN marks an image without a value."""
        self._median_values[name] = values_n

    def compute(self) -> dict[str, float]:
        """Return `<name>`, `<name>_low` and `<name>_high` of every statistic, with medians last."""
        numerators_nS = np.stack(list(self._numerators.values()), 1)
        denominators_nS = np.stack(list(self._denominators.values()), 1)
        median_values = list(self._median_values.values())
        blocks, resamples, seed = [], self._options.resamples, self._options.seed
        with np.errstate(invalid="ignore", divide="ignore"):
            ratios_S = numerators_nS.sum(0) / denominators_nS.sum(0)
            for weights_Rn in draw_weight_blocks(self._n_images, resamples, seed):
                ratios_RS = (weights_Rn @ numerators_nS) / (weights_Rn @ denominators_nS)
                medians = [_compute_medians(values_n, weights_Rn) for values_n in median_values]
                blocks.append(np.column_stack([ratios_RS, *medians]))
        names = [*self._numerators, *self._median_values]
        estimates = [*ratios_S, *(np.nanmedian(values_n) for values_n in median_values)]
        counts = [*(denominators_nS != 0).sum(0)]
        counts += [np.isfinite(values_n).sum() for values_n in median_values]
        draws_SR = np.concatenate(blocks).T
        columns: dict[str, float] = {}
        for name, estimate, draws_R, count in zip(names, estimates, draws_SR, counts, strict=True):
            low, high = self._compute_interval(name, float(estimate), draws_R, int(count))
            columns |= {name: float(estimate), f"{name}_low": low, f"{name}_high": high}
        return columns

    def _compute_interval(
        self, name: str, estimate: float, draws_R: np.ndarray, n_images: int
    ) -> tuple[float, float]:
        """Return a column's interval, clipped to its range, or NaN if no draw is finite."""
        draws_R = draws_R[np.isfinite(draws_R)]
        if not len(draws_R):
            return np.nan, np.nan
        low, high = compute_interval_from_draws(
            draws_R, np.array(estimate), n_images, self._options.confidence
        )
        lowest, highest = get_column_range(name)
        return float(max(low, lowest)), float(min(high, highest))


def get_column_range(column: str) -> tuple[float, float]:
    """Return the lower and upper limit of a summary column, which may be infinite."""
    if "_above_" in column or "_drift" in column:
        return -np.inf, np.inf
    if column.startswith("phi"):
        return -np.inf, 100.0
    return (0.0, 1.0) if column.startswith(FRACTION_COLUMN_PREFIXES) else (-np.inf, np.inf)


def _compute_medians(values_n: np.ndarray, weights_Rn: np.ndarray) -> np.ndarray:
    """Return the weighted median of the values for each resample. NaN sorts last."""
    ascending_n = values_n.argsort()
    is_past_half_Rn = weights_Rn[:, ascending_n].cumsum(1) >= 0.5 - 1e-9
    return values_n[ascending_n][is_past_half_Rn.argmax(1)]
