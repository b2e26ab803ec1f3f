"""Turn the rows of a Set-Sum run into the table and the figure of insertion accuracy.

The accuracy at k visible tiles is the fraction of composites that get the label of the whole
composite when only the first k tiles of the order are visible. As in the paper, only composites
that are classified correctly as a whole count. Intervals are percentile bootstraps over composites.
"""

import itertools
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import numpy as np
import pyarrow as pa

from pixel_quorum.analysis.report import figures
from pixel_quorum.analysis.report.grid import Grid, Plot, Series
from pixel_quorum.analysis.statistics.bootstrap import Band, compute_bootstrap_intervals
from pixel_quorum.core.storage import RunDir
from pixel_quorum.errors import UsageError

from .digits import N_TILES, compute_set_sum


@dataclass(frozen=True, kw_only=True)
class MethodAccuracy:
    """The accuracy of each method with 0 to 4 visible tiles.

    Attributes:
        accuracy: The accuracy of each method, with its interval.
        lead: The paired difference between the first method and each other method.
        reference_curves: The result of `compute_reference_curves`.
    """

    n_composites: int
    accuracy: dict[str, Band]
    lead: dict[str, Band]
    reference_curves: dict[str, np.ndarray]


def collect_top1_curves(
    rows: pa.Table, fingerprints: Mapping[str, str]
) -> tuple[list[str], dict[str, np.ndarray]]:
    """Collect each method's top-1 insertion curves for the correctly classified composites.

    Returns:
        The sorted keys of the composites that all methods have explained, and for each method an
        array (n, 5) that is 1 where the prediction is correct and 0 elsewhere.

    Raises:
        UsageError: If there is no such composite.
    """
    columns = ["key", "method", "fingerprint", "objective", "status", "label", "prediction", "top1"]
    curves: dict[str, dict[str, list[bool]]] = {method: {} for method in fingerprints}
    for row in rows.select(columns).to_pylist():
        is_correct = row["status"] == "ok" and row["label"] == row["prediction"]
        is_current = fingerprints.get(row["method"]) == row["fingerprint"]
        if is_correct and is_current and row["objective"] == "insertion":
            curves[row["method"]][row["key"]] = row["top1"]
    keys = sorted(set.intersection(*(set(curve_by_key) for curve_by_key in curves.values())))
    if not keys:
        raise UsageError(
            "No composite is both classified correctly and explained by every method. If rows have "
            "failed, fix their errors and run again with retry=failed. Otherwise raise "
            "training.steps or composites.test, and choose a new directory with out=<path>."
        )
    return keys, {
        method: np.array([curve_by_key[key] for key in keys], dtype=np.float64)
        for method, curve_by_key in curves.items()
    }


def summarise_accuracy(
    curves: Mapping[str, np.ndarray], digits_n4: np.ndarray, *, resamples: int, confidence: float
) -> MethodAccuracy:
    """Average each method's curves, and compare the first method with the other methods.

    Each method has top-1 curves (n, G) for the same n composites.
    """

    def compute_band(values_nG: np.ndarray) -> Band:
        """Return the mean over the composites with its bootstrap interval."""
        low_G, high_G = compute_bootstrap_intervals(
            values_nG, resamples=resamples, seed=0, confidence=confidence
        )
        return Band(mean_G=values_nG.mean(0), low_G=low_G, high_G=high_G)

    first_method, *other_methods = curves
    return MethodAccuracy(
        n_composites=len(digits_n4),
        accuracy={method: compute_band(values_nG) for method, values_nG in curves.items()},
        lead={
            method: compute_band(curves[first_method] - curves[method]) for method in other_methods
        },
        reference_curves=compute_reference_curves(digits_n4),
    )


def compute_reference_curves(digits_n4: np.ndarray) -> dict[str, np.ndarray]:
    """Compute the accuracy that three ideal strategies would reach with a perfect model.

    Returns:
        The accuracy with 0 to 4 visible tiles, (5,), for each strategy:

        - `oracle` shows the best set of k tiles.
        - `largest digits first` sorts the tiles by digit, including duplicates. Scoring tiles
          separately gives this order if the game is the sum itself.
        - `any order` is the mean over all sets of k tiles.
    """
    coalitions_C4 = np.array(list(itertools.product([False, True], repeat=N_TILES)))
    size_C = coalitions_C4.sum(1)
    label_n = compute_set_sum(digits_n4)
    is_correct_nC = compute_set_sum(digits_n4[:, None], coalitions_C4[None]) == label_n[:, None]
    rank_n4 = np.argsort(np.argsort(-digits_n4, axis=1, kind="stable"), axis=1)
    sizes = range(N_TILES + 1)
    return {
        "oracle": np.array([is_correct_nC[:, size_C == k].any(1).mean() for k in sizes]),
        "largest digits first": np.array(
            [(compute_set_sum(digits_n4, rank_n4 < k) == label_n).mean() for k in sizes]
        ),
        "any order": np.array([is_correct_nC[:, size_C == k].mean() for k in sizes]),
    }


def format_accuracy_table(result: MethodAccuracy) -> str:
    """Format the accuracies in percent for the terminal."""
    headings = [f"{100 * k // N_TILES} %" for k in range(N_TILES + 1)]
    lines = [_format_line("accuracy (%) at tiles visible", headings)]
    for method, band in result.accuracy.items():
        lines.append(_format_line(method, _format_band(band)))
    first_method = next(iter(result.accuracy))
    for method, band in result.lead.items():
        lines.append(_format_line(f"{first_method} - {method}", _format_band(band)))
    for name, accuracy_G in result.reference_curves.items():
        cells = [f"{100 * accuracy:.1f}" for accuracy in accuracy_G]
        lines.append(_format_line(f"{name}, perfect model", cells))
    return "\n".join(lines)


def write_figure(run: RunDir, result: MethodAccuracy) -> str:
    """Plot the accuracies and the reference curves into `<out>/setsum.png`, and return its path."""
    x_G = 100 * np.arange(N_TILES + 1) / N_TILES
    series = [
        Series(method, x_G, 100 * x.mean_G, 100 * x.low_G, 100 * x.high_G, kind="points")
        for method, x in result.accuracy.items()
    ]
    for dashes, (name, y_G) in zip((":", "--", "-."), result.reference_curves.items(), strict=True):
        style = {"color": "grey", "linestyle": dashes}
        series.append(Series(f"{name}, perfect model", x_G, 100 * y_G, style=style))
    title = f"Visual Set-Sum: insertion, {result.n_composites} composites"
    plot = Plot(title, series, "tiles visible (%)", "accuracy (%)", y_range=(-2, 102))
    path = run.path("setsum.png")
    run.write(path, figures.render_figure(figures.draw_figure([Grid([[plot]])], 4), "png", dpi=240))
    return path


def _format_line(name: str, cells: Sequence[str]) -> str:
    """Return one line of the table, with columns of a fixed width."""
    return name.ljust(34) + "".join(cell.rjust(22) for cell in cells)


def _format_band(band: Band) -> list[str]:
    """Return each point of a curve in percent, with its interval."""
    points = zip(band.mean_G, band.low_G, band.high_G, strict=True)
    return [f"{100 * mean:.1f} [{100 * low:.1f}, {100 * high:.1f}]" for mean, low, high in points]
