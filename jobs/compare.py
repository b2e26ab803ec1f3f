"""Compare the orders, predictions and AUCs of two runs, image by image.

    pixel-quorum run experiment=quickstart out=runs/fp32
    pixel-quorum run experiment=quickstart out=runs/mixed engine.precision=mixed
    pixel-quorum compare out=runs/mixed against=runs/fp32

Only rows with the same model, regions, masking and metric are paired. Other rows are counted and
left out. A warning names any other setting in which paired rows differ, such as the target. Use
across=[model] to compare two models. The command writes drift.parquet, drift.csv,
drift.md and report/drift.html into `out`. The exit status is 3 if a threshold of `fail_if` is
exceeded.
"""

import sys
from dataclasses import asdict, dataclass, field
from typing import Any

from omegaconf import MISSING

from pixel_quorum.core.components.limits import (
    ROW_CHOICES,
    at_least,
    between,
    inside,
    one_of,
    setting,
)
from pixel_quorum.core.system.exit_statuses import REJECTED_STATUS
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.config import entry_point


@dataclass(frozen=True)
class FailIfConfig:
    """Thresholds for every game, method and objective. `conf/compare.yaml` explains each field."""

    same_order: float | None = setting(None, between(0, 1))
    same_picks: float | None = setting(None, between(0, 1))
    overlap: float | None = setting(None, between(0, 1))
    iou: float | None = setting(None, between(0, 1))
    spearman: float | None = setting(None, between(-1, 1))
    kendall: float | None = setting(None, between(-1, 1))
    flips: float | None = setting(None, between(0, 1))
    loss: float | None = setting(None, at_least(0))
    change: float | None = setting(None, at_least(0))


@dataclass(frozen=True)
class CompareConfig:
    """The settings of `pixel-quorum compare`. `conf/compare.yaml` explains each field."""

    out: str = MISSING
    against: str = MISSING
    across: list[str] = field(default_factory=list)
    where: dict[str, Any] = field(default_factory=dict)
    against_where: dict[str, Any] = field(default_factory=dict)
    top: float = setting(0.1, between(0, 1))
    confidence: float = setting(0.95, inside(0, 1))
    gallery: int = setting(12, at_least(0))
    fail_if: FailIfConfig = field(default_factory=FailIfConfig)
    shards: Any = None
    plugins: list[str] = field(default_factory=list)
    rows: str = setting("current", one_of(*ROW_CHOICES))


@entry_point("compare", CompareConfig)
def main(config: CompareConfig) -> None:
    """Compare two runs, write the files and the report, and print the agreement table.

    The exit status is 3 if a threshold of `fail_if` is exceeded.
    """
    from pixel_quorum.analysis.report import Section
    from pixel_quorum.analysis.report.method_styles import MethodStyles
    from pixel_quorum.analysis.report.page import write_report
    from pixel_quorum.analysis.report.templates import render_document
    from pixel_quorum.core.storage import open_rows
    from pixel_quorum.core.storage.selections import check_one_split, describe_pooled_selections
    from pixel_quorum.curves.comparison import agreement
    from pixel_quorum.curves.comparison.drift import compute_drift
    from pixel_quorum.curves.comparison.matching import match_rows
    from pixel_quorum.curves.comparison.names import DriftNames
    from pixel_quorum.curves.comparison.page import build_comparison_document
    from pixel_quorum.curves.comparison.reused_heatmaps import find_reused_heatmaps
    from pixel_quorum.curves.rows import CURVES

    run = open_rows(config.out, CURVES, config.rows)
    against_run = open_rows(config.against, CURVES, config.rows)
    check_one_split(run)
    check_one_split(against_run)
    filters = (config.where, config.against_where)
    pairs = match_rows(
        run, against_run, across=config.across, where=filters, plugins=config.plugins
    )
    is_reused_P, notes = find_reused_heatmaps(pairs, {})
    if is_reused_P.all():
        raise UsageError(" ".join(notes))
    pairs = pairs.select(~is_reused_P)
    run_names = (f"out={run.out}", f"against={against_run.out}")
    for name in ("loss", "change"):
        if getattr(config.fail_if, name) is not None:
            pairs.check_values_are_comparable(f"fail_if.{name}", run_names)
    drift = compute_drift(pairs, config.top)
    agreements = agreement.summarize_agreement(drift, confidence=config.confidence)
    names = DriftNames.from_pairs(pairs, drift, MethodStyles.load_for_runs([run, against_run]))
    notes += pairs.format_notes(run_names)
    outdated_notes = [run.describe_outdated_rows(), against_run.describe_outdated_rows()]
    pooled_notes = [*describe_pooled_selections(run), *describe_pooled_selections(against_run)]
    magnitudes_note = agreement.list_marked_differences(pairs, drift)
    notes += filter(None, dict.fromkeys([*outdated_notes, *pooled_notes, magnitudes_note]))

    agreement.save_comparison(run, drift, agreements, names, magnitudes_note)
    notes = list(map(names.name_metrics, notes))
    document = build_comparison_document(pairs, drift, agreements, names, notes, config.gallery)
    models = dict.fromkeys(str(x[name]) for x in agreements for name in ("model", "against_model"))
    datasets = dict.fromkeys(str(x["dataset"]) for x in agreements)
    section = Section(html=render_document(document), models=list(models), datasets=list(datasets))
    report_location = write_report(
        run, [section], confidence=config.confidence, title="Comparison of two runs", name="drift"
    )
    print(f"{document.to_text()}\nreport: {report_location}")
    violations = agreement.list_exceeded_thresholds(agreements, asdict(config.fail_if))
    if violations:
        print("\n".join(violations))
        sys.exit(REJECTED_STATUS)


if __name__ == "__main__":
    main()
