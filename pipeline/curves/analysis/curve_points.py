"""Keep the points of the curves that `curve_points` has sampled, and estimate their mean curves.

Shape suffixes: n counts rows, P the points of all their curves, Q the quantities, and G the points
of a mean curve.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Self

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...analysis.statistics.bootstrap import Band
from ...analysis.statistics.sparse_curves import SparseCurves
from .curve_readout import RaggedCurves

POINTS_PER_SHOWN_STEP = 8
"""A mean curve is drawn with fewer steps if the images together have fewer points for each."""
MAX_EVEN_SPREAD = 0.05
"""Steps are even if the width of a stride varies between the images by less than this fraction."""


@dataclass(frozen=True, kw_only=True)
class CurvePoints:
    """The stored points of some rows. A whole curve has a stride of 1."""

    row_n: np.ndarray
    stride_n: np.ndarray
    length_n: np.ndarray
    x_P: np.ndarray
    y_QP: np.ndarray

    @classmethod
    def read(cls, row_n: np.ndarray, rows: pa.Table, quantities: Sequence[str]) -> Self:
        """Take the points from rows that all have a curve."""
        curves = RaggedCurves(rows["fraction"])
        return cls(
            row_n=row_n,
            stride_n=np.asarray(pc.fill_null(rows["stride"], 1)),
            length_n=curves.length_n,
            x_P=curves.x_P.astype(np.float32),
            y_QP=np.stack([curves.flatten(rows[name])[0] for name in quantities], dtype=np.float32),
        )

    @classmethod
    def concatenate(cls, blocks: Sequence[Self]) -> Self:
        """Unite the points of different rows."""
        return cls(**{x: np.concatenate([vars(b)[x] for b in blocks], -1) for x in vars(blocks[0])})

    def estimate_means(
        self, unit_index_N: np.ndarray, n_images: int, grid_G: np.ndarray, confidence: float
    ) -> list[Band]:
        """Estimate the mean curve of each quantity, given the unit of each row of the run."""
        unit_index_n, step = unit_index_N[self.row_n], self._find_uneven_step()
        curves = SparseCurves(self.x_P, self.length_n, unit_index_n, n_images, step)
        return [curves.estimate_mean(y_P, grid_G, confidence) for y_P in self.y_QP]

    def choose_coarse_points(self, n_images: int, n_grid_points: int) -> np.ndarray | None:
        """Return the indices of the grid points to draw, or None if the images suffice for all.

        The seeds of a pool have the same points in an image, so images count instead of rows.
        """
        n_inner_n = self.length_n - 2
        n_supported = int(n_images * n_inner_n.mean() / POINTS_PER_SHOWN_STEP)
        n_steps = round((n_inner_n * self.stride_n).mean()) + 1
        if n_supported >= min(n_steps, n_grid_points - 1):
            return None
        n_shown = min(max(n_supported, round(n_inner_n.mean()) + 1), n_grid_points - 1)
        return np.linspace(0, n_grid_points - 1, n_shown + 1).round().astype(int)

    def _find_uneven_step(self) -> float | None:
        """Return the mean width of a step if the widths differ much, as those of superpixels do."""
        # The second and the third point are a stride apart, unless the curve or its order ends.
        is_long_n = self.length_n > 4
        second_n = (self.length_n.cumsum() - self.length_n + 1)[is_long_n]
        step_n = (self.x_P[second_n + 1] - self.x_P[second_n]) / self.stride_n[is_long_n]
        is_uneven = len(step_n) and step_n.std() > MAX_EVEN_SPREAD * step_n.mean()
        return float(step_n.mean()) if is_uneven else None
