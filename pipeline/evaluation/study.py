"""STUDY of curves: what other packages use."""

from collections.abc import Mapping
from functools import partial
from typing import Any

import pyarrow as pa

from pipeline.components import build_from_settings
from pipeline.components.limits import AUC_COLUMNS
from pipeline.evaluation.analysis.aggregate import (
    OBJECTIVE_SPECIFIC_COLUMNS,
    CurvesAggregate,
    aggregate_curves,
)
from pipeline.evaluation.analysis.curve_sums import DEFAULT_MEASURE
from pipeline.evaluation.analysis.paper_tables import PUBLISHED_COLUMNS
from pipeline.evaluation.report.image_figure import build_tracker_samples
from pipeline.evaluation.report.section import build_section
from pipeline.evaluation.report.tables import build_all_tables, format_terminal_text
from pipeline.evaluation.rows import CURVES
from pipeline.game import OBJECTIVES
from pipeline.metrics import direction as judged
from pipeline.statistics import LABEL_COLUMNS, build_typed_table
from pipeline.statistics.attributes import read_metric_directions
from pipeline.storage import RunDir
from pipeline.studies import CellScore, Chart, Study, StudySummary
from pipeline.studies.work import build_methods

TOLD = ("title", *LABEL_COLUMNS, "objective", "fingerprint", "measure", "n")
"""What mean curves say of their group."""
KINDS = {"n": pa.int64(), "seeds": pa.int64()}


def summarize_curves(run: RunDir, settings: Mapping[str, Any]) -> StudySummary:
    """Mean curves and areas of every method."""
    found = aggregate_curves(run, settings)
    declared = read_metric_directions(run.read_all_metadata(), settings.get("plugins", ()))
    numbers, aims, scores = dict[str, float](), dict[str, str](), list[CellScore]()
    for group in found.groups:
        summary, title = group.summary, group.name.title
        fingerprint, objective, measure = (
            summary[c] for c in ("fingerprint", "objective", "measure")
        )
        said = declared.get(fingerprint)
        for name, column in ({measure: "value"} | {auc: auc for auc in AUC_COLUMNS}).items():
            place = f"{objective}/{title}/{name}"
            numbers |= {f"{place}{end}": summary[f"{column}{end}"] for end in ("", "_low", "_high")}
            more = judged.get_direction_sign(measure, objective, said, column) > 0
            aims[place] = "max" if more else "min"
        scores.append(
            CellScore(
                fingerprint=fingerprint,
                name=f"{objective} {'AUC' if measure == DEFAULT_MEASURE else measure}",
                value=summary["value"],
                n=summary["n"],
                more_is_better=judged.get_direction_sign(measure, objective, said, "value") > 0,
            )
        )
    tables = build_all_tables(found)
    compared = {
        n: build_typed_table(rows) if rows else None for n, rows in vars(found.comparisons).items()
    }
    return StudySummary(
        run=run,
        name="summary",
        rows=[group.summary for group in found.groups],
        terminal_text=format_terminal_text(found, tables),
        tables=tables,
        build_section=partial(build_section, run, found, settings),
        build_samples=partial(build_tracker_samples, run, found.names, settings.get("plugins", ())),
        charts=build_charts(found),
        numbers=numbers,
        extra_files={"curves": build_curves_table(found)} | compared,
        directions=aims,
        cell_scores=scores,
        texts=({"answer": said} if (said := format_headline(found)) else {})
        | {f"verdict/{one.context}": one.text for one in found.verdicts},
        optional_columns=[*OBJECTIVE_SPECIFIC_COLUMNS, *PUBLISHED_COLUMNS],
    )


def format_headline(found: CurvesAggregate) -> str:
    """How few players decide, and how many each method needs; empty where no class is explained."""
    if not found.sufficiency:
        return ""
    first = found.sufficiency[0]
    needed = ", ".join(f"{one.name} {one.players_needed:.1f}" for one in first.methods)
    where = f"median of {first.n} images, in the order of {first.best.name}"
    return f"{first.text} ({where}); on average {needed}"


def is_more_better(
    settings: Mapping[str, Any], column: str, objective: str | None, method: str | None
) -> bool | None:
    """By the settings' judge; of seconds, which it does not judge, less is better."""
    if column != "value" and not column.startswith("auc_"):
        return False
    judge, known = build_from_settings(settings, "judge"), build_methods(settings)
    played = {o for name, one in known.items() if method in (None, name) for o in one.objectives}
    asked = played if objective is None else {str(objective)}
    signs = {
        judged.get_direction_sign(
            judged.get_measure_name(judge), o, judged.get_declared_directions(judge), column
        )
        for o in asked
    }
    return signs == {1} if len(signs) == 1 else None


def build_curves_table(found: CurvesAggregate) -> pa.Table:
    """A row for each group (those of pooled seeds too), subset, quantity and fraction; `seeds`: how
    many of one control, 1 for each of them."""
    tables = []
    pooled = {fingerprint for seeds in found.pools for fingerprint in seeds}
    for group in [*found.groups, *(group for pool in found.pools.values() for group in pool)]:
        summary = group.summary
        labels = {name: summary.get(name) for name in (*TOLD, "seeds")}
        if labels["seeds"] is None and summary["fingerprint"] in pooled:
            labels["seeds"] = 1
        subsets = {summary["subset"]: group.curves, **group.subsets}
        for subset, curves in subsets.items():
            for quantity, band in curves.items():
                said = labels | {"subset": subset, "quantity": quantity}
                constant = {
                    name: pa.repeat(
                        pa.scalar(value, KINDS.get(name, pa.string())), len(band.mean_G)
                    )
                    for name, value in said.items()
                }
                sides = {"mean": band.mean_G, "low": band.low_G, "high": band.high_G}
                tables.append(pa.table(constant | {"fraction": group.fraction_G} | sides))
    return pa.concat_tables(tables)


def build_charts(found: CurvesAggregate) -> list[Chart]:
    """Each objective's mean curves, of groups that have images."""
    return [
        Chart(
            name=objective,
            quantity=quantity,
            axis="fraction",
            x_G=found.groups[0].fraction_G,
            lines={group.name.title: group.curves[quantity] for group in chosen},
        )
        for objective in OBJECTIVES
        if (
            chosen := [
                group
                for group in found.groups
                if group.summary["objective"] == objective and group.summary["n"]
            ]
        )
        for quantity in ("probability", "top1")
    ]


STUDY = Study(kind=CURVES, aggregate=summarize_curves, is_more_better=is_more_better)
