"""Write `report/reevaluation.html`: the verdict, the methods, the trend and the changed images."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ..analysis.report import Section, overlays, page
from ..analysis.report.document import Output
from ..analysis.report.image_reader import GalleryRow, RunImageReader
from ..analysis.report.metric_tables import build_metric_blocks
from ..analysis.report.tables import Table
from ..analysis.report.templates import render_document, render_template
from ..core.storage import Storage
from ..curves.analysis.magnitudes import MAGNITUDES_MARK
from ..curves.comparison.drift import DisplayedDrift, DriftedImage, find_most_drifted_images
from ..curves.report.image_figure import Panel, build_panels
from .causes import MIN_REPORTED_CHANGE, format_value, sort_by_severity
from .history import HistoryRecord
from .result import RegressionCheckResult
from .trend import plot_trend
from .verdicts import PASS, Quantity, QuantityVerdict

TINTED_SHARE = 0.3
"""The pictures show only this share of the players, because the end of an order is arbitrary."""
ARROWS = {1: "\N{NO-BREAK SPACE}↑", -1: "\N{NO-BREAK SPACE}↓", 0: ""}


@dataclass(frozen=True, kw_only=True)
class Explanations:
    """What only a baseline of curves adds. `images` come from `iter_image_comparisons`."""

    images: Sequence[Mapping[str, object]]
    tables: Sequence[Table]


class _Cell(NamedTuple):
    text: str
    word: str


def select_changed_images(
    drift: pa.Table, quantities: Sequence[Quantity], verdicts: Sequence[QuantityVerdict], limit: int
) -> list[DriftedImage]:
    """Choose the images that show the cause of a verdict, each with one row of the worst method."""
    drift = drift.select([*DisplayedDrift.__annotations__, "loss", "moved", "against_correct"])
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
    result: RegressionCheckResult,
    history: Sequence[HistoryRecord],
    explanations: Explanations | None = None,
) -> Section:
    """Render a result, with its details folded away."""
    html = render_template(
        Path(__file__).with_name("section.html"),
        verdict=result.verdict,
        summary=result.summarize(),
        changes=result.changes[1:],
        notes=result.format_notes(),
        suffixes={
            x.measure: ARROWS[x.sign] + MAGNITUDES_MARK * (x.measure in result.marked_measures)
            for x in sort_by_severity(result.verdicts)
            if x.method
        },
        magnitudes_note=result.magnitudes_note,
        methods=_tabulate_methods(result),
        quantities=result.build_table(result.styles.format_title),
        metrics=render_document(build_metric_blocks(result.metrics, Output.PAGE))
        if result.metrics
        else "",
        trend=plot_trend(history),
        explanations=explanations,
    )
    return Section(
        html=html, models=[result.checkpoint.model], datasets=[f"{result.images:,} images"]
    )


def _tabulate_methods(result: RegressionCheckResult) -> dict[str, dict[str, _Cell]]:
    """Return a cell for each method and measure. Of two objectives, it shows the worse."""
    table: dict[str, dict[str, _Cell]] = {}
    for verdict in sort_by_severity(x for x in result.verdicts if x.method):
        cells = table.setdefault(result.styles.format_title(verdict.method), {})
        cells.setdefault(verdict.measure, _build_cell(verdict))
    return table


def _build_cell(verdict: QuantityVerdict) -> _Cell:
    if not verdict.n:
        return _Cell("-", verdict.word)
    if verdict.before is not None and verdict.now is not None:
        values = (format_value(value, verdict) for value in (verdict.before, verdict.now))
        return _Cell(" → ".join(values), verdict.word)
    if verdict.kind == "moved":
        return _Cell(f"{verdict.mean:z.1%}", verdict.word)
    if not verdict.is_only_change:
        return _Cell(f"{verdict.mean:z.3f}", verdict.word)
    has_changed = verdict.word == PASS and verdict.mean > MIN_REPORTED_CHANGE
    return _Cell(f"{verdict.mean:.0%}", "changed" if has_changed else verdict.word)
