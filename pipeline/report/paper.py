"""Mean curves as figures of a paper: a column or two wide, type of its size, no colour alone. They
are read again from <out>/curves.parquet.
"""

import io
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import matplotlib
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from matplotlib.artist import Artist
from matplotlib.axes import Axes
from matplotlib.figure import Figure

from pipeline.errors import UsageError
from pipeline.report import GroupName, MeanCurve, figures
from pipeline.report.tables import slugify
from pipeline.statistics import LABEL_COLUMNS, Band
from pipeline.storage import Storage

FILE = "curves.parquet"
POINT = ("fraction", "mean", "low", "high")
KEY = (*("title", *LABEL_COLUMNS, "objective", "fingerprint", "n", "seeds"), "subset", "quantity")
STYLE: dict[Any, Any] = {
    "font.size": 8,
    "axes.titlesize": 8,
    "axes.labelsize": 8,
    "legend.fontsize": 7,
    "xtick.labelsize": 7,
    "ytick.labelsize": 7,
    "axes.linewidth": 0.6,
    "pdf.fonttype": 42,  # conferences refuse Type 3
    "ps.fonttype": 42,
    "svg.fonttype": "none",
    "svg.hashsalt": "pixel-quorum",
}
SAID = {
    "probability": "probability of the target",
    "top1": "accuracy",
    "log_odds": "log-odds of the target",
}
MOVED = {"insertion": "inserted", "deletion": "deleted"}
CELL = ("dataset", "model", "curve_masking", "judge")
"""Labels of which each combination is a figure of its own."""
UNDATED = {"pdf": {"CreationDate": None}, "svg": {"Date": None}, "png": {}}


def load_mean_curves(run: Storage) -> list[MeanCurve]:
    """Those of seeds of one control together, not those of each. Raises UsageError where the file
    is not there."""
    try:
        content: Any = run.fs.cat_file(run.path(FILE))
    except FileNotFoundError:
        raise UsageError(
            f"out={run.out}: no {FILE} there; run pixel-quorum aggregate first"
        ) from None
    try:
        table = pq.read_table(io.BytesIO(content)).select([*KEY, *POINT])
    except (pa.ArrowException, KeyError) as error:
        raise UsageError(
            f"{run.path(FILE)} does not hold mean curves ({error}); run pixel-quorum aggregate anew"
        ) from None
    lines: dict[tuple[Any, ...], list[dict[str, Any]]] = {}
    for point in table.to_pylist():
        lines.setdefault(tuple(point[name] for name in KEY), []).append(point)
    every = [_curve(points) for points in lines.values() if points[0]["seeds"] != 1]
    return [curve for curve in every if curve.n and not np.isnan(curve.band.mean_G).any()]


def _curve(points: Sequence[dict[str, Any]]) -> MeanCurve:
    one = points[0]
    column = {c: np.array([p[c] for p in points], dtype=np.float64) for c in POINT}
    variant = one["title"].removeprefix(one["method"]).removeprefix(", ")
    return MeanCurve(
        name=GroupName(method=one["method"], variant=variant, model=one["model"]),
        labels={c: one[c] for c in LABEL_COLUMNS if c != "method" and one[c] is not None},
        x_G=column["fraction"],
        band=Band(mean_G=column["mean"], low_G=column["low"], high_G=column["high"]),
        **{c: one[c] for c in ("objective", "quantity", "subset", "n")},
    )


def draw_paper_figures(
    curves: Sequence[MeanCurve], single: float, double: float
) -> Iterator[tuple[str, Figure]]:
    """Figures with their names: each objective in a column `single` inches wide, both beside each
    other in `double`."""
    cells: dict[tuple[str, ...], list[MeanCurve]] = {}
    for curve in curves:
        cell = (*(curve.labels.get(c, "") for c in CELL), curve.quantity)
        cells.setdefault(cell, []).append(curve)
    several = len({cell[:-1] for cell in cells}) > 1
    names = list(dict.fromkeys(curve.name for curve in curves))
    looks = dict(zip(names, figures.assign_line_styles(names), strict=True))
    for (*cell, quantity), mine in cells.items():
        where = f"{slugify(' '.join(cell))}_" if several else ""
        by = {o: [c for c in mine if c.objective == o] for o in MOVED}
        there = {objective: found for objective, found in by.items() if found}
        for objective, found in there.items():
            one = {objective: found}
            yield f"{where}{objective}_{quantity}_single", _figure(one, looks, single)
        if len(there) > 1:
            yield f"{where}{quantity}_double", _figure(there, looks, double)


def render_figure_files(
    figure: Figure, formats: Sequence[str], dpi: int
) -> Iterator[tuple[str, bytes]]:
    """A figure by extension, the same bytes for the same figure."""
    for form in formats:
        buffer = io.BytesIO()
        with matplotlib.rc_context(STYLE):
            figure.savefig(buffer, format=form, dpi=dpi, metadata=UNDATED[form])
        yield form, buffer.getvalue()


def _figure(
    by_objective: Mapping[str, Sequence[MeanCurve]], looks: Mapping, width: float
) -> Figure:
    with matplotlib.rc_context(STYLE):
        columns = len(by_objective)
        figure = Figure(figsize=(width, 0.72 * width / columns), layout="constrained")
        axes = figure.subplots(1, columns, sharey=True, squeeze=False)[0]
        labels: dict[str, Artist] = {}
        for panel, (objective, curves) in zip(axes, by_objective.items(), strict=True):
            labels |= _panel(panel, objective, curves, looks)
        axes[0].set_ylabel(SAID[curves[0].quantity])
        across = max(1, min(len(labels), int(width * 14 / (max(map(len, labels)) + 6))))
        rows = -(-len(labels) // across)
        figure.set_figheight(figure.get_figheight() + 0.15 * rows)
        figure.legend(
            list(labels.values()),
            list(labels),
            loc="outside lower center",
            ncols=across,
            frameon=False,
        )
    return figure


def _panel(panel: Axes, objective: str, curves: Sequence[MeanCurve], looks: Mapping) -> dict:
    """Lines by title."""
    found = {}
    for curve in curves:
        look, band = looks[curve.name] | {"markersize": 2.5}, curve.band
        (line,) = panel.plot(curve.x_G, band.mean_G, lw=1.1, **look)
        panel.fill_between(
            curve.x_G, band.low_G, band.high_G, color=look["color"], alpha=0.15, lw=0
        )
        found[curve.name.title] = line
    panel.set(xlabel=f"fraction of pixels {MOVED[objective]}", xlim=(0, 1), title=objective)
    panel.grid(alpha=0.25, lw=0.4)
    return found
