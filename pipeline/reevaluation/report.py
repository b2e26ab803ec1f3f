"""Write `report/reevaluation.html`: the verdict, the methods, the trend and the changed images."""

import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from markupsafe import Markup

from ..analysis.report import Section, overlays, page
from ..analysis.report.document import Document, Output, TableBlock, Text
from ..analysis.report.grid import Grid, Plot, Series
from ..analysis.report.image_reader import GalleryRow, RunImageReader
from ..analysis.report.method_styles import COLOURS, MARKERS
from ..analysis.report.metric_tables import build_metric_blocks
from ..analysis.report.tables import Table
from ..analysis.report.templates import render_grid, render_template
from ..core.storage import Storage
from ..curves.analysis.magnitudes import MAGNITUDES_MARK
from ..curves.comparison.drift import DriftedImage, find_most_drifted_images
from ..curves.report.image_figure import Panel, build_panels
from ..curves.report.marks import ARROWS
from .accuracy import ACCURACY, CLASS_ACCURACY, GROUP_ACCURACY, METRIC
from .causes import MIN_REPORTED_CHANGE, format_value, sort_by_severity
from .history import HistoryRecord
from .result import RegressionCheckResult
from .verdicts import PASS, Quantity, QuantityVerdict

TINTED_SHARE = 0.3
"""The pictures show only this share of the players, because the end of an order is arbitrary."""
METHODS_LEGEND = (
    "The worst methods and metrics come first. ↑ means that higher is better, and ↓ that lower is "
    "better. Of a search's two orders, a cell shows the one that has lost more. “Inconclusive” "
    "means that these images cannot decide. With the default tolerances, a loss does not count as "
    "far as a change of the model's confidence explains it. The controls are not tested."
)
MAX_RECORDS = 30
MAX_TICKS = 4
MAX_LINES = 5
MAX_LABEL_LENGTH = 10
TOLERANCE_STYLE = {"color": "#a3262a", "linestyle": ":"}


def select_changed_images(
    drift: pa.Table, quantities: Sequence[Quantity], verdicts: Sequence[QuantityVerdict], limit: int
) -> list[DriftedImage]:
    """Choose the images that show the cause of a verdict, each with one row of the worst method."""
    ranked = sort_by_severity(
        x for x in verdicts if x.n and not (x.is_only_change and x.word == PASS)
    )
    cause = next((verdict for verdict in ranked if verdict.word != PASS), None)
    # The differences of several metrics are not comparable, so only the worst ranks the images.
    worst = next((quantities[verdicts.index(x)] for x in ranked if x.method), None)
    filters = [pc.field("against_fingerprint") == worst.fingerprint] if worst else []
    if cause and cause.kind == "moved":
        filters.append(pc.field("moved") > max(0.0, cause.mean))
    elif cause and cause.method:
        filters.append(pc.field("loss") > 0)
    elif cause:
        filters.append(pc.field("flipped") & pc.coalesce(pc.field("against_correct"), True))
    for row_filter in filters:
        drift = selected if len(selected := drift.filter(row_filter)) else drift
    return [(image, rows[:1]) for image, rows in find_most_drifted_images(drift, limit)]


def draw_top_players(rows: Sequence[GalleryRow], reader: RunImageReader) -> Iterator[Panel]:
    """Yield the panels of `build_panels`, with each order's first players in bright colours."""
    for panel in build_panels(rows, reader):
        if not (row := panel.get("row")):
            yield panel
            continue
        share_N, ranks = np.zeros(row["n_players"]), np.arange(len(row["order"]))
        share_N[row["order"]] = (1 - ranks / (TINTED_SHARE * len(share_N))).clip(0)
        share_HW = share_N[reader.compute_regions(row)]
        yield {**panel, "picture_HWC": overlays.tint_image(reader.pixels_HWC, share_HW)}


def write_page(out: str, section: Section, title: str, confidence: float) -> None:
    """Write a section as `report/reevaluation.html`."""
    page.write_report(
        Storage(out), [section], confidence=confidence, title=title, name="reevaluation"
    )


def build_verdict_section(
    result: RegressionCheckResult, history: Sequence[HistoryRecord], further: Document | None = None
) -> Section:
    """Render a result with its details folded away. `further` has images, drift and facts."""
    headline, *lines = (line.removeprefix("- ") for line in result.format_summary())
    warnings = [note for note in result.notes if note.startswith("warning")]
    document = Document(
        {
            "result/headline": Text(headline, Output.PAGE, style="quiet"),
            "result/summary": Text("\n".join(lines), Output.PAGE),
            "result/warnings": Text("\n".join(warnings), Output.PAGE, style="error"),
            "result/methods": TableBlock(
                _tabulate_methods(result), Output.PAGE, heading="Methods: baseline → now"
            ),
            "tests": TableBlock(result.build_table(), Output.PAGE),
            "metrics/changes": Text("\n".join(result.changes[1:]), Output.PAGE),
            **build_metric_blocks(result.metrics, Output.PAGE),
            "notes": Text("\n".join(result.format_notes()), Output.PAGE),
            **(further or {}),
        }
    )
    template = Path(__file__).with_name("section.html")
    html = render_template(
        template, verdict=result.verdict, document=document, trend=plot_trend(history)
    )
    return Section(
        html=html, models=[result.checkpoint.model], datasets=[f"{result.images:,} images"]
    )


def _tabulate_methods(result: RegressionCheckResult) -> Table:
    """Return a cell for each method and measure. Of two objectives, it shows the worse."""
    worst: dict[str, dict[str, QuantityVerdict]] = {}
    heads: dict[str, str] = {}
    for x in sort_by_severity(verdict for verdict in result.verdicts if verdict.method):
        worst.setdefault(x.method, {}).setdefault(x.measure, x)
        mark = MAGNITUDES_MARK * (x.measure in result.marked_measures)
        heads[x.measure] = f"{x.measure}{ARROWS[x.sign]}{mark}"
    rows = [
        [result.styles.format_title(method), *(_format_cell(own.get(measure)) for measure in heads)]
        for method, own in worst.items()
    ]
    failed = [
        (row, column)
        for row, own in enumerate(worst.values())
        for column, measure in enumerate(heads, start=1)
        if measure in own and own[measure].word != PASS
    ]
    note = result.magnitudes_note and f"{MAGNITUDES_MARK} {result.magnitudes_note}"
    return Table(["method", *heads.values()], rows, METHODS_LEGEND, bold_cells=failed, note=note)


def _format_cell(verdict: QuantityVerdict | None) -> str:
    """Format the values of a method's quantity, with its verdict in a second line."""
    if verdict is None:
        return "-"
    text, word = f"{verdict.mean:z.3f}", verdict.word
    if not verdict.n:
        text = "-"
    elif verdict.before is not None and verdict.now is not None:
        text = " → ".join(format_value(value, verdict) for value in (verdict.before, verdict.now))
    elif verdict.kind == "moved":
        text = f"{verdict.mean:z.1%}"
    elif verdict.is_only_change:
        text = f"{verdict.mean:.0%}"
        word = "changed" if word == PASS and verdict.mean > MIN_REPORTED_CHANGE else word
    return f"{text}\n{word}"


def plot_trend(records: Sequence[HistoryRecord]) -> Markup:
    """Return the plots of records that start with the oldest, or "" for fewer than two."""
    records = records[-MAX_RECORDS:]
    if len(records) < 2:
        return Markup("")
    positions = range(len(records) - 1, -1, -math.ceil(len(records) / MAX_TICKS))
    names = {position: _label_record(records[position]) for position in positions}
    all_series = {
        "Accuracy in %": _trace_accuracy(records),
        "Largest loss, in multiples of the tolerance": _trace_losses(records),
    }
    plots = [Plot(title, series, x_names=names) for title, series in all_series.items() if series]
    return render_grid(Grid([plots])) if plots else Markup("")


def _trace_accuracy(records: Sequence[HistoryRecord]) -> list[Series]:
    points: list[dict[str, Any]] = [
        next((x for x in record["quantities"] if x["kind"] == ACCURACY), {}) for record in records
    ]
    if not any(points):
        return []
    now_T, before_T = (np.array([x.get(key) for x in points], float) for key in ("now", "before"))
    dots = {"color": COLOURS[0], "marker": "o"}
    steps = {"color": "grey", "linestyle": "--", "drawstyle": "steps-mid"}
    return [
        Series("checkpoint", range(len(records)), 100 * now_T, style=dots),
        Series("baseline", range(len(records)), 100 * before_T, style=steps),
    ]


def _trace_losses(records: Sequence[HistoryRecord]) -> list[Series]:
    """Follow the worst subject of each kind, for the kinds that are worst in the latest record."""
    losses = defaultdict[str, np.ndarray](lambda: np.full(len(records), np.nan))
    for position, record in enumerate(records):
        for quantity in record["quantities"]:
            kind, mean = quantity["kind"], quantity["mean"]
            if kind in (ACCURACY, METRIC) or mean is None or quantity.get("is_only_change"):
                continue
            loss_T = losses["class or group" if kind in (CLASS_ACCURACY, GROUP_ACCURACY) else kind]
            loss_T[position] = np.fmax(loss_T[position], mean / quantity["tolerance"])
    kinds = sorted(losses, key=lambda kind: -np.nan_to_num(losses[kind][-1]))[:MAX_LINES]
    series = [
        Series(kind, range(len(records)), losses[kind], style={"color": colour, "marker": marker})
        for kind, colour, marker in zip(kinds, COLOURS, MARKERS, strict=False)
    ]
    tolerance = Series("tolerance", [0, len(records) - 1], [1, 1], style=TOLERANCE_STYLE)
    return [*series, tolerance] if series else []


def _label_record(record: HistoryRecord) -> str:
    checkpoint = record.get("checkpoint", {})
    name = checkpoint.get("model", "")
    if len(name) > MAX_LABEL_LENGTH:
        name = checkpoint.get("weights", "")
    return f"{name}\n{datetime.fromisoformat(record['first']):%d %b}"
