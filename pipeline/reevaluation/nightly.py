"""A checkpoint's rows held against the baseline's, and everything written down that follows."""

import json
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from pipeline.comparison.agreement import save_comparison, summarize_agreement
from pipeline.comparison.drift import compute_drift, find_most_drifted_images
from pipeline.comparison.matching import match_rows
from pipeline.comparison.page import build_comparison_section as changes
from pipeline.errors import UsageError
from pipeline.reevaluation import baselines, result
from pipeline.reevaluation.baselines import Baseline
from pipeline.reevaluation.box_overlap import add_box_overlap
from pipeline.reevaluation.result import NightlyResult, Record, plot_trend
from pipeline.reevaluation.verdicts import DecisionRule, collect_quantities, decide_quantities
from pipeline.report import Section, page
from pipeline.report.gallery import DrawItems
from pipeline.report.tables import render_template
from pipeline.storage import RowKind, RunDir

NAMED = 10
"""Images that changed most, by name."""
NAMES = ("now", "baseline")


def compare_with_baseline(
    settings: Mapping[str, Any],
    base: Baseline,
    prints: Mapping[str, str],
    kind: RowKind,
    draw: DrawItems,
) -> tuple[NightlyResult, bool]:
    """Compare `settings["out"]`, its rows of the fingerprints `prints` by method, with a baseline;
    decide; write files, history and page. Returns also whether the night is a new one."""
    runs = (RunDir(settings["out"], kind), RunDir(base.run, kind))
    mine, theirs = ({"fingerprint": list(side.values())} for side in (prints, base.fingerprints))
    pairs = match_rows(*runs, across=["model", "order_model"], where=(mine, theirs))
    rows, boxes, notes = compute_drift(pairs, settings["top"]), settings["boxes"], list[str]()
    if boxes["field"] is not None and settings["tolerance"]["moved"] is not None:
        rows, notes = add_box_overlap(rows, runs, **boxes, plugins=settings["plugins"])
    rule = DecisionRule(**{k: settings[k] for k in ("confidence", "resamples", "seed", "power")})
    images = sorted(set(zip(*(rows[c].to_pylist() for c in ("shard", "key")), strict=True)))
    night = NightlyResult(
        baseline=base,
        checkpoint=baselines.build_baseline(runs[0], mine, "checkpoint"),
        verdicts=decide_quantities(collect_quantities(rows, settings["tolerance"]), rule),
        images=len(images),
        strict=settings["strict"],
        changed=["/".join(place) for place, _ in find_most_drifted_images(rows, NAMED)],
        notes=[*pairs.format_notes(NAMES), *notes],
    )
    address = {
        "sides": [mine, theirs],
        "images": images,
        "tolerance": settings["tolerance"],
        "rule": vars(rule),
    }
    now = datetime.now(UTC).isoformat(timespec="seconds")
    nights, new = result.add_to_history(
        settings["history"], result.build_history_record(address, night.to_dict(), now)
    )
    lines = summarize_agreement(rows, confidence=settings["confidence"])
    save_comparison(runs[0], rows, lines)
    night.save(runs[0])
    shown = changes(
        runs,
        rows,
        lines,
        names=NAMES,
        draw=draw,
        gallery=settings["gallery"],
        plugins=settings["plugins"],
    )
    page.write_report(
        runs[0],
        [build_verdict_section(night, nights), shown],
        confidence=settings["confidence"],
        title=f"Is it as good as {base.name}?",
        name="reevaluation",
    )
    return night, new


def select_latest_checkpoint(run: RunDir) -> dict[str, Any]:
    """Which rows of a directory of re-evaluations are those of the checkpoint that came last; none
    in particular of other directories. Raises UsageError for a damaged verdict."""
    path = run.path("verdict.json")
    if not run.fs.exists(path):
        return {}
    content: Any = run.fs.cat_file(path)
    try:
        return {"fingerprint": list(json.loads(content)["checkpoint"]["fingerprints"].values())}
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise UsageError(f"{path} is no verdict ({error}); give +where.model=<name>") from None


def build_verdict_section(night: NightlyResult, nights: Sequence[Record]) -> Section:
    """What was decided, and the trend of `nights`."""
    html = render_template(
        Path(__file__).with_name("section.html"),
        word=night.verdict,
        lines=night.format_summary(),
        notes=night.notes,
        table_of=night.build_table(),
        nights=len(nights),
        trend=plot_trend(nights),
    )
    return Section(html=html, models=[night.checkpoint.model], datasets=[])
