"""Measure the mean curves that `curve_points` would give, from a run that has whole curves.

    python -m benchmarks.estimated_curves runs/whole --figure curves.png

The run's images stand for the population. Each draw takes images with replacement, keeps the points
of a random offset, and estimates the mean curve as the report does. The table gives, over the 101
points of that curve:

- the largest and the mean absolute bias, which is the mean difference from the whole curves of the
  same draw, with the standard error of that difference at its largest;
- the fraction of the points at which the 95% band covers the population's curve;
- the band's width, relative to a normal interval for whole curves of as many images;
- the largest error in the median draw and in the worst draw.

For comparison, it gives the largest bias of the mean of the interpolated curves, and the largest
error of the plain mean of each point in the median draw.

The manual's table has 400 draws of 500 images and 40 draws of 50,000 from this run:

    pixel-quorum run /data/imagenet-val model=mobilenetv3_small_100 'methods=[gradcam]' \\
        'metrics=[regions,rise]' out=runs/whole
"""

import argparse
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pyarrow.parquet as pq
from matplotlib.figure import Figure

from pixel_quorum.analysis.statistics.bootstrap import Band
from pixel_quorum.attribution.metrics.curve_sampling import CurveSample, choose_stride
from pixel_quorum.curves.analysis.curve_points import CurvePoints

GRID_G = np.linspace(0, 1, 101)
CONFIDENCE, NORMAL_QUANTILE = 0.95, 1.96


class Draw(NamedTuple):
    """The mean curves of one sample of images."""

    band: Band
    whole_G: np.ndarray
    interpolated_G: np.ndarray
    plain_G: np.ndarray


class Population:
    """The whole curves of N images, which have the same M points."""

    def __init__(self, x_M: np.ndarray, y_NM: np.ndarray, points: int):
        self.x_M, self.y_NM = x_M, y_NM
        n_steps = len(x_M) - 1
        self.stride = choose_stride(n_steps - 1, points)
        order = list(range(n_steps))
        samples = (CurveSample(order, n_steps, self.stride, x) for x in range(self.stride))
        self.kept_by_offset = [sample.kept for sample in samples]
        self.mean_G = np.interp(GRID_G, x_M, y_NM.mean(0))

    def draw(self, n_images: int, rng: np.random.Generator) -> Draw:
        """Draw images with their offsets, and compute their mean curve in each way."""
        image_n = rng.integers(len(self.y_NM), size=n_images)
        offset_n = rng.integers(self.stride, size=n_images)
        blocks = []
        interpolated_G, (total_M, count_M) = np.zeros(len(GRID_G)), np.zeros((2, len(self.x_M)))
        for offset, kept in enumerate(self.kept_by_offset):
            row_n = np.flatnonzero(offset_n == offset)
            y_nk = self.y_NM[np.ix_(image_n[row_n], kept)]
            block = CurvePoints(
                row_n=row_n,
                stride_n=np.full(len(row_n), self.stride),
                length_n=np.full(len(row_n), len(kept)),
                x_P=np.tile(self.x_M[kept], len(row_n)),
                y_QP=y_nk.reshape(1, -1),
            )
            blocks.append(block)
            interpolated_G += np.interp(GRID_G, self.x_M[kept], y_nk.sum(0)) / n_images
            total_M[kept] += y_nk.sum(0)
            count_M[kept] += len(row_n)
        points = CurvePoints.concatenate(blocks)
        (band,) = points.estimate_means(np.arange(n_images), n_images, GRID_G, CONFIDENCE)
        whole_M = np.bincount(image_n, minlength=len(self.y_NM)) @ self.y_NM / n_images
        seen_M = count_M > 0
        plain_G = np.interp(GRID_G, self.x_M[seen_M], total_M[seen_M] / count_M[seen_M])
        return Draw(band, np.interp(GRID_G, self.x_M, whole_M), interpolated_G, plain_G)


def read_populations(run: Path, quantity: str, points: int) -> Iterator[tuple[str, Population]]:
    """Yield the curves of each metric, method and objective. Their steps must be equal."""
    labels = ["judge", "method", "objective"]
    columns = [*labels, "key", "fraction", quantity, "stride"]
    rows = pq.read_table(run / "results", columns=columns, filters=[("status", "=", "ok")])
    frame = rows.sort_by("key").to_pandas().dropna(subset=quantity)
    for names, group in frame[frame["stride"].isna()].groupby(labels):
        x_NM = np.stack(group["fraction"])
        np.testing.assert_allclose(x_NM - x_NM[0], 0, atol=1e-6)
        y_NM = np.stack(group[quantity]).astype(float)
        name = ", ".join(name.partition("(")[0] for name in names)
        yield name, Population(x_NM[0].astype(float), y_NM, points)


def measure_draws(population: Population, n_images: int, n_draws: int) -> list[str]:
    """Return the cells of one line of the table."""
    rng = np.random.default_rng(n_images)
    bands, *curves = zip(*(population.draw(n_images, rng) for _ in range(n_draws)), strict=True)
    whole_RG, interpolated_RG, plain_RG = map(np.array, curves)
    mean_RG, low_RG, high_RG = np.stack([[x.mean_G, x.low_G, x.high_G] for x in bands], 1)
    truth_G = population.mean_G
    bias_G, noise_G = abs((mean_RG - whole_RG).mean(0)), (mean_RG - whole_RG).std(0) / n_draws**0.5
    # A point that is the same for all images has a band without any width.
    is_covered_RG = (low_RG - 1e-9 <= truth_G) & (truth_G <= high_RG + 1e-9)
    deviation = np.interp(GRID_G, population.x_M, population.y_NM.std(0)).mean()
    largest_R = abs(mean_RG - truth_G).max(1)
    return [
        f"{bias_G.max():.4f} ±{noise_G[bias_G.argmax()]:.4f}, {bias_G.mean():.4f}",
        f"{is_covered_RG.mean():.1%}",
        f"{(high_RG - low_RG).mean() / (2 * NORMAL_QUANTILE * deviation / n_images**0.5):.2f}",
        f"{np.median(largest_R):.4f}, {largest_R.max():.4f}",
        f"{abs((interpolated_RG - whole_RG).mean(0)).max():.4f}",
        f"{np.median(abs(plain_RG - truth_G).max(1)):.4f}",
    ]


def draw_figure(populations: dict[str, Population], sizes: list[int]) -> Figure:
    """Draw one estimate for each number of images, over the population's curve."""
    figure = Figure(figsize=(3.4 * len(populations), 2.6 * len(sizes)), layout="constrained")
    panels = figure.subplots(len(sizes), len(populations), squeeze=False, sharex=True)
    for row, n_images in zip(panels, sizes, strict=True):
        for panel, (name, population) in zip(row, populations.items(), strict=True):
            draw = population.draw(n_images, np.random.default_rng(0))
            panel.plot(GRID_G, draw.plain_G, color="silver", lw=0.7, label="mean of each point")
            panel.fill_between(GRID_G, draw.band.low_G, draw.band.high_G, alpha=0.3, lw=0)
            panel.plot(GRID_G, draw.band.mean_G, label="estimate")
            panel.plot(GRID_G, population.mean_G, "k--", lw=1, label="whole curves")
            panel.set_title(f"{name}\n{n_images:,} images", fontsize=9)
    panels[0, 0].legend()
    return figure


def main() -> None:
    """Print a line for each curve and number of images, and save the figure."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("run", type=Path, help="A run directory with whole curves.")
    parser.add_argument("--points", type=int, default=8)
    parser.add_argument("--quantity", default="probability", help="Or top1, or log_odds.")
    parser.add_argument("--images", type=int, nargs="+", default=[500, 50_000])
    parser.add_argument("--draws", type=int, nargs="+", default=[400, 40], help="For each size.")
    parser.add_argument("--figure", type=Path, help="The file of the figure.")
    options = parser.parse_args()
    populations = dict(read_populations(options.run, options.quantity, options.points))
    print(
        "| curve | images | bias: largest, mean | coverage | width | largest error: median, worst "
        "| bias of interpolation | error of plain means |\n" + "|---" * 8 + "|"
    )
    for n_images, n_draws in zip(options.images, options.draws, strict=True):
        for name, population in populations.items():
            cells = " | ".join(measure_draws(population, n_images, n_draws))
            print(f"| {name} | {n_images:,} of {len(population.y_NM)} | {cells} |", flush=True)
    if options.figure:
        draw_figure(populations, options.images).savefig(options.figure, dpi=110)


if __name__ == "__main__":
    main()
