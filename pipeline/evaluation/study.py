"""STUDY of curves: what other packages use."""

from collections.abc import Mapping
from functools import partial
from typing import Any

import pyarrow as pa

from pipeline.components import part
from pipeline.evaluation.analysis.aggregate import SOMETIMES, Aggregate, aggregate
from pipeline.evaluation.analysis.paper_tables import PUBLISHED
from pipeline.evaluation.analysis.sums import AUCS, OF_CURVE
from pipeline.evaluation.report.image_figure import samples
from pipeline.evaluation.report.section import section
from pipeline.evaluation.report.tables import every, text
from pipeline.evaluation.rows import CURVES
from pipeline.game import OBJECTIVES
from pipeline.metrics import direction as judged
from pipeline.statistics import LABELS, typed
from pipeline.statistics.attributes import judges
from pipeline.storage import RunDir
from pipeline.studies import CellScore, Chart, Findings, Study
from pipeline.studies.work import methods

TOLD = ("title", *LABELS, "objective", "fingerprint", "measure", "n")
"""What mean curves say of their group."""
KINDS = {"n": pa.int64(), "seeds": pa.int64()}


def findings(run: RunDir, settings: Mapping[str, Any]) -> Findings:
    """Mean curves and areas of every method."""
    found = aggregate(run, settings)
    declared = judges(run.metadata(), settings.get("plugins", ()))
    numbers, aims, scores = dict[str, float](), dict[str, str](), list[CellScore]()
    for group in found.groups:
        summary, title = group.summary, group.name.title
        fingerprint, objective, measure = (
            summary[c] for c in ("fingerprint", "objective", "measure")
        )
        said = declared.get(fingerprint)
        for name, column in ({measure: "value"} | {auc: auc for auc in AUCS}).items():
            place = f"{objective}/{title}/{name}"
            numbers |= {f"{place}{end}": summary[f"{column}{end}"] for end in ("", "_low", "_high")}
            more = judged.sign(measure, objective, said, column) > 0
            aims[place] = "max" if more else "min"
        scores.append(
            CellScore(
                fingerprint=fingerprint,
                name=f"{objective} {'AUC' if measure == OF_CURVE else measure}",
                value=summary["value"],
                n=summary["n"],
                larger=judged.sign(measure, objective, said, "value") > 0,
            )
        )
    tables = every(found)
    compared = {n: typed(rows) if rows else None for n, rows in vars(found.compared).items()}
    return Findings(
        run=run,
        name="summary",
        summary=[group.summary for group in found.groups],
        table=text(found, tables),
        tables=tables,
        section=partial(section, run, found, settings),
        samples=partial(samples, run, found.names, settings.get("plugins", ())),
        charts=charts(found),
        numbers=numbers,
        files={"curves": curves_table(found)} | compared,
        aims=aims,
        scores=scores,
        words=({"answer": said} if (said := answer(found)) else {})
        | {f"verdict/{one.place}": one.text for one in found.verdicts},
        others=[*SOMETIMES, *PUBLISHED],
    )


def answer(found: Aggregate) -> str:
    """How few players decide, and how many each method needs; empty where no class is explained."""
    if not found.enough:
        return ""
    first = found.enough[0]
    needed = ", ".join(f"{one.name} {one.needed:.1f}" for one in first.finders)
    where = f"median of {first.n} images, in the order of {first.best.name}"
    return f"{first.text} ({where}); on average {needed}"


def larger(
    settings: Mapping[str, Any], column: str, objective: str | None, method: str | None
) -> bool | None:
    """By the settings' judge; of seconds, which it does not judge, less is better."""
    if column != "value" and not column.startswith("auc_"):
        return False
    judge, known = part(settings, "judge"), methods(settings)
    played = {o for name, one in known.items() if method in (None, name) for o in one.objectives}
    asked = played if objective is None else {str(objective)}
    signs = {
        judged.sign(judged.measure_of(judge), o, judged.declared(judge), column) for o in asked
    }
    return signs == {1} if len(signs) == 1 else None


def curves_table(found: Aggregate) -> pa.Table:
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


def charts(found: Aggregate) -> list[Chart]:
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


STUDY = Study(kind=CURVES, aggregate=findings, larger=larger)
