"""Draw the mean curves of `<out>/curves.parquet` as figures for a paper.

The figures are one or two columns wide, use a paper's font size, and do not rely on colour alone.
"""

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
from matplotlib.figure import Figure

from ...core.components.metric_settings import DEFAULT_METRIC
from ...core.storage import Storage
from ...errors import UsageError
from ..statistics.bootstrap import Band
from ..statistics.groups import LABEL_COLUMNS
from ..statistics.summary_files import load_table
from . import figures
from .content import ChartLine, CurveChart, GroupName, MeanCurve, mark_estimates, shorten_title
from .file_names import slugify_distinctly
from .grid import Grid, Plot, Series
from .method_styles import MethodStyles

POINT_COLUMNS = ("fraction", "mean", "low", "high")
CURVE_COLUMNS = (
    *("title", *LABEL_COLUMNS, "objective", "fingerprint"),
    *("n", "seeds", "subset", "quantity"),
)
"""Points with equal values in these columns belong to the same curve."""
FLAG_COLUMNS = ("is_estimate", "is_coarse")
"""Older files lack these columns, and have no values for estimated curves."""
Y_LABELS = {
    "probability": "probability of the target",
    "top1": "accuracy",
    "log_odds": "log-odds of the target",
}
PIXEL_ACTIONS = {"insertion": "inserted", "deletion": "deleted"}


class FigureLabels(NamedTuple):
    """The labels that all curves of a figure share."""

    dataset: str
    model: str
    metric: str
    curve_masking: str


def parse_mean_curves(table: pa.Table) -> list[MeanCurve]:
    """Convert the rows of curves.parquet to the curves that have images and contain no NaN.

    For a method with several seeds, only the pooled curve is returned.
    """
    points_by_curve: dict[tuple[Any, ...], list[dict[str, Any]]] = {}
    for point in table.to_pylist():
        curve_key = tuple(point[column] for column in CURVE_COLUMNS)
        points_by_curve.setdefault(curve_key, []).append(point)
    curves = [
        _build_curve(points) for points in points_by_curve.values() if points[0]["seeds"] != 1
    ]
    return [curve for curve in curves if curve.n and not np.isnan(curve.band.mean_G).any()]


def read_points(run: Storage) -> pa.Table:
    """Read the file of mean curves, which has one row for each point."""
    try:
        points = load_table(run, "curves")
        optional = [x for x in ("metric", "measure", *FLAG_COLUMNS) if x in points.column_names]
        return points.select([*CURVE_COLUMNS, *POINT_COLUMNS, *optional])
    except FileNotFoundError:
        raise UsageError(
            f"out={run.out}: The directory has no curves.parquet. Run pixel-quorum aggregate first."
        ) from None
    except (pa.ArrowException, KeyError) as error:
        raise UsageError(
            f"The file {run.path('curves.parquet')} does not contain mean curves ({error}). Run "
            "pixel-quorum aggregate again."
        ) from None


def _build_curve(points: Sequence[dict[str, Any]]) -> MeanCurve:
    """Combine the rows of one curve's points into a `MeanCurve`."""
    first = points[0]
    arrays = {
        column: np.array([point[column] for point in points], dtype=np.float64)
        for column in POINT_COLUMNS
    }
    variant = first["title"].removeprefix(first["method"]).removeprefix(", ")
    metric = first.get("metric") or first["judge"] or ""  # Older files have only the label.
    labels = {
        column: first[column]
        for column in LABEL_COLUMNS
        if column != "method" and first[column] is not None
    }
    return MeanCurve(
        name=GroupName(
            method=first["method"], variant=variant, model=first["model"], metric=metric
        ),
        labels=labels,
        objective=first["objective"],
        quantity=first["quantity"],
        subset=first["subset"],
        n=first["n"],
        x_G=arrays["fraction"],
        band=Band(mean_G=arrays["mean"], low_G=arrays["low"], high_G=arrays["high"]),
        **{flag: first.get(flag, False) for flag in FLAG_COLUMNS},
    )


def draw_paper_figures(
    curves: Sequence[MeanCurve],
    single: float,
    double: float,
    method_styles: MethodStyles | None = None,
) -> Iterator[tuple[str, Figure]]:
    """Yield the file stem and the figure for each quantity and combination of `FigureLabels`.

    `single` is the width in inches of a figure of one objective. `double` is that of a figure of
    both objectives, which is drawn only if both have curves.
    """
    groups: dict[tuple[FigureLabels, str], list[MeanCurve]] = {}
    for curve in curves:
        labels = FigureLabels(
            dataset=curve.labels.get("dataset", ""),
            model=curve.labels.get("model", ""),
            metric=curve.name.metric,
            curve_masking=curve.labels.get("curve_masking", ""),
        )
        groups.setdefault((labels, curve.quantity), []).append(curve)
    prefixes = _build_file_prefixes(list(dict.fromkeys(labels for labels, _ in groups)))
    method_styles = method_styles or MethodStyles()
    for (labels, quantity), group in groups.items():
        prefix = prefixes[labels]
        charts = []
        for objective in PIXEL_ACTIONS:
            own = (curve for curve in group if curve.objective == objective)
            titled = ((shorten_title(curve.name.title, labels), curve) for curve in own)
            if lines := [ChartLine(method_styles.format_title(x), [curve]) for x, curve in titled]:
                names = {"heading": objective, "objective": objective, "quantity": quantity}
                charts.append(CurveChart(**names, lines=lines))
        for chart in charts:
            figure = draw_charts([chart], single, method_styles, charts)
            yield f"{prefix}{chart.objective}_{quantity}_single", figure
        if len(charts) > 1:
            yield f"{prefix}{quantity}_double", draw_charts(charts, double, method_styles)


def _build_file_prefixes(all_labels: Sequence[FigureLabels]) -> dict[FigureLabels, str]:
    """Begin the file names with the labels that tell figures apart, but not the default metric."""
    texts = {}
    for labels in all_labels:
        maskings = {x.curve_masking for x in all_labels if x.metric == labels.metric}
        words = [
            labels.dataset * any(x.dataset != labels.dataset for x in all_labels),
            labels.model * any(x.model != labels.model for x in all_labels),
            labels.metric * any(x.metric != labels.metric != DEFAULT_METRIC for x in all_labels),
            labels.curve_masking * (len(maskings) > 1),
        ]
        texts[labels] = " ".join(filter(None, words))
    slugs = iter(slugify_distinctly(filter(None, texts.values())))
    return {labels: f"{next(slugs)}_" if text else "" for labels, text in texts.items()}


def draw_charts(
    charts: Sequence[CurveChart],
    width_inches: float,
    method_styles: MethodStyles,
    related_charts: Sequence[CurveChart] = (),
) -> Figure:
    """Draw a panel for each chart, whose lines have one curve each, above a shared legend.

    A method has the same line style in all figures that share their `related_charts`.
    """
    names = [curve.name for chart in related_charts or charts for curve in chart.curves]
    styles = dict(zip(names, method_styles.assign_line_styles(names), strict=True))
    plots = []
    for chart in charts:
        series = [
            Series(name, x.x_G, x.band.mean_G, x.band.low_G, x.band.high_G, style=styles[x.name])
            for name, (x,), _ in chart.lines
        ]
        title = mark_estimates(chart.heading, chart.curves)
        x_label = f"fraction of pixels {PIXEL_ACTIONS[chart.objective]}"
        y_label = "" if plots else Y_LABELS[chart.quantity]
        plots.append(Plot(title, series, x_label, y_label, x_range=(0, 1)))
    return figures.draw_figure([Grid([plots], shares_y=True)], width_inches)
