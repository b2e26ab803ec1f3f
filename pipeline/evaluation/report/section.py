"""The report's section on curves: best method, means with intervals, tables, photographs."""

import math
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from pipeline.evaluation.analysis.aggregate import CurvesAggregate, GroupSummary
from pipeline.evaluation.report.gallery_tiles import build_tiles
from pipeline.evaluation.report.tables import (
    build_auc_table,
    build_changes_table,
    build_confidence_table,
    build_two_phase_table,
    format_published_sources,
)
from pipeline.game import OBJECTIVES
from pipeline.metrics.direction import Directions, get_direction_sign, is_most_important_first
from pipeline.report import MeanCurve, Section
from pipeline.report.gallery import Gallery
from pipeline.report.tables import render_template
from pipeline.statistics.attributes import read_metric_directions
from pipeline.storage import RunDir
from pipeline.studies.titles import LABEL_HEADINGS

QUANTITIES = ("probability", "top1", "log_odds")
"""Of which mean curves are drawn."""
MARKED = {"auc_probability": "AUC probability", "auc_top1": "AUC top-1"}
"""Heads of the column in which the best is bold, by quantity; of `value` it is its own, if any."""


def build_section(
    run: RunDir,
    found: CurvesAggregate,
    settings: Mapping[str, Any],
    gallery: int,
    linked: Sequence[tuple[str, ...]] = (),
) -> Section:
    """Verdict, curves, areas and so many photographs, given jobs.aggregate's settings; those that
    others link to besides."""
    groups, declared = (
        found.groups,
        read_metric_directions(run.read_all_metadata(), settings.get("plugins", ())),
    )
    summaries = sorted((group.summary for group in groups), key=partial(_place, declared))
    fixed = [
        c for c in LABEL_HEADINGS if len({s.get(c) for s in summaries}) == 1 and summaries[0].get(c)
    ]
    pictures = Gallery(run, found.names, settings.get("plugins", ()))
    images = list(dict.fromkeys([*found.stored_rows.get_first_images(gallery), *linked]))
    shown = found.stored_rows.read_full_rows(images).drop_columns(["heat"])
    said, table, n_images = (
        found.verdicts,
        build_auc_table(summaries),
        len(np.unique(found.stored_rows.image_N)),
    )
    marks = {(v.objective, f): mark for v in said for f, mark in v.marks.items()}
    quantity = settings.get("quantity", "value")
    of_value = "value" if "value" in table.heads else MARKED["auc_probability"]
    html = render_template(
        Path(__file__).with_name("section.html"),
        images=n_images,
        subset=summaries[0]["subset"],
        accuracy=_accuracy(groups),
        fixed=[f"{LABEL_HEADINGS[column]} {summaries[0][column]}" for column in fixed],
        enough=found.sufficiency,
        verdicts=said,
        area=of_value if quantity == "value" else MARKED.get(quantity, ""),
        areas=table,
        turned=_turned(summaries, declared),
        confident=100 * settings["confidence"],
        marks=[marks.get((s["objective"], s["fingerprint"]), "") for s in summaries],
        confidence=build_confidence_table(found),
        changes=build_changes_table(found),
        phases=build_two_phase_table(found),
        papers=found.paper_tables,
        published=format_published_sources(summaries),
    )
    return Section(
        html=html,
        models=list(dict.fromkeys(group.name.model for group in groups)),
        datasets=list(dict.fromkeys(str(summary["dataset"]) for summary in summaries)),
        run=run,
        curves=collect_mean_curves(found),
        roles=_roles(found),
        n_images=n_images,
        n_mistakes=len(np.unique(found.stored_rows.image_N[found.stored_rows.correct_N == 0])),
        gallery_entries=pictures.iter_entries(shown, build_tiles, len(images)),
    )


def _place(declared: Mapping[str, Directions], summary: Mapping[str, Any]) -> tuple[Any, ...]:
    """Insertion first, and of each measure the best first, what failed last."""
    measure, objective, value = (summary[name] for name in ("measure", "objective", "value"))
    better = get_direction_sign(measure, objective, declared.get(summary["fingerprint"]))
    return objective != "insertion", objective, measure, math.isnan(value), -better * value


def _roles(found: CurvesAggregate) -> dict[str, str]:
    """Titles of controls, each of their seeds among them, and of the best method."""
    controls = [finder for one in found.sufficiency for finder in one.methods if finder.is_control]
    seeds = [found.names[f].title for finder in controls for f in finder.fingerprints]
    roles = dict.fromkeys([*(finder.title for finder in controls), *seeds], "control")
    return roles | {one.best.title: "best" for one in found.sufficiency[:1]}


def _turned(summaries: list[dict[str, Any]], declared: Mapping[str, Directions]) -> list[str]:
    """Titles of groups whose curves take the least important players first."""
    found = [
        f"{s['title']} ({s['objective']})"
        for s in summaries
        if not is_most_important_first(s["measure"], s["objective"], declared.get(s["fingerprint"]))
    ]
    return list(dict.fromkeys(found))


def _accuracy(groups: list[GroupSummary]) -> list[str]:
    """Of each model on each data set, where labels are known."""
    found: dict[str, float] = {}
    several = len({(g.name.model, g.summary["dataset"]) for g in groups}) > 1
    for group in groups:
        if not math.isnan(group.summary["accuracy"]):
            where = f"{group.name.model} on {group.summary['dataset']}: " if several else ""
            found.setdefault(where, group.summary["accuracy"])
    return [f"{where}{100 * accuracy:.1f} %" for where, accuracy in found.items()]


def collect_mean_curves(found: CurvesAggregate) -> list[MeanCurve]:
    """Mean curves for every quantity and subset, of each group that has images and a curve of them;
    insertion first."""
    pooled = {fingerprint for seeds in found.pools for fingerprint in seeds}
    alone = [g for g in found.groups if g.summary["fingerprint"] not in pooled]
    drawn = []
    for group in [*alone, *(group for pool in found.pools.values() for group in pool)]:
        summary = group.summary
        n = {summary["subset"]: summary["n"], **group.counts}
        more = group.subsets if len(group.subsets) > 1 else {}  # else all are right, or none is
        labels = {c: str(summary[c]) for c in LABEL_HEADINGS if summary.get(c) is not None}
        for subset, bands in ({summary["subset"]: group.curves} | dict(more)).items():
            for quantity in QUANTITIES:
                band = bands.get(quantity)
                if n[subset] and band is not None and not np.isnan(band.mean_G).any():
                    curve = MeanCurve(
                        name=group.name,
                        labels=labels | {"model": group.name.model},
                        objective=summary["objective"],
                        quantity=quantity,
                        subset=subset,
                        n=n[subset],
                        x_G=group.fraction_G,
                        band=band,
                    )
                    drawn.append(curve)
    return [curve for objective in OBJECTIVES for curve in drawn if curve.objective == objective]
