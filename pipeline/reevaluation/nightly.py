"""Compare a checkpoint's rows with a baseline, and write the verdict, history and report."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pyarrow as pa

from ..comparison.agreement import Agreement, save_comparison, summarize_agreement
from ..comparison.drift import compute_drift, find_most_drifted_images
from ..comparison.matching import match_rows
from ..comparison.page import build_comparison_section
from ..errors import UsageError
from ..repair.retests import Checkpoint, Reference
from ..report import Section, page
from ..report.gallery import DrawItems
from ..report.templates import render_template
from ..storage import RowKind, RowScope, RunDir, Storage
from .baselines import Baseline, build_baseline
from .box_overlap import add_box_overlap
from .history import (
    HistoryRecord,
    add_to_history,
    build_history_record,
    plot_trend,
)
from .quantities import collect_quantities
from .result import NightlyResult
from .shortcuts import ShortcutCheck, build_flip_quantity
from .verdicts import DecisionRule, decide_quantities

MAX_LISTED_IMAGES = 10
"""The number of most changed images that the verdict names."""
RUN_NAMES = ("now", "baseline")
"""The display names of the checkpoint's run and the baseline's run."""


@dataclass(frozen=True, kw_only=True)
class NightlyOptions:
    """The settings of the comparison between a checkpoint and its baseline.

    Attributes:
        out: The run directory of the checkpoint, which also receives the results.
        history: The directory of history records.
        tolerance: The tolerances for "auc", "orders", "flips" and "moved". None skips a kind.
        rule: The confidence level and the power of the tests.
        strict: Whether an inconclusive verdict counts as a failure.
        top: The fraction of the players that the overlap of two orders considers.
        box_field: The field of a sample's JSON that holds its boxes, or None to ignore boxes.
        box_form: The format of a box, "xyxy" or "xywh".
        gallery: The maximum number of images in the report.
        plugins: Other packages whose classes the runs' provenance may name.
    """

    out: str
    history: str
    tolerance: Mapping[str, float | None]
    rule: DecisionRule
    strict: bool
    top: float
    box_field: str | None
    box_form: str
    gallery: int
    plugins: Sequence[str]


def compare_with_baseline(
    options: NightlyOptions,
    baseline: Baseline,
    fingerprints: Mapping[str, str],
    kind: RowKind,
    draw: DrawItems,
    scope: RowScope | None = None,
    shortcuts: ShortcutCheck | None = None,
) -> tuple[NightlyResult, bool]:
    """Test a checkpoint's rows against a baseline, and write all result files and the report.

    Args:
        options: The settings of the comparison.
        baseline: The reference rows.
        fingerprints: The fingerprint of each method's rows of the checkpoint in `options.out`.
        kind: The kind of rows to compare.
        draw: The function that draws orders, as `build_comparison_section` takes it.
        scope: The rows that the checkpoint's evaluation has requested. None uses all stored rows
            with these fingerprints.
        shortcuts: The repeated tests of the baseline's findings, if it has any.

    Returns:
        The result, and whether the history did not contain this re-evaluation before.

    Raises:
        UsageError: If the two runs have no rows in common, or the history directory contains a
            JSON file that is not a record.
    """
    run = scope.open(options.out, kind) if scope else RunDir(options.out, kind)
    runs = (run, RunDir(baseline.run, kind))
    checkpoint_filter = {"fingerprint": list(fingerprints.values())}
    baseline_filter = {"fingerprint": list(baseline.fingerprints.values())}
    pairs = match_rows(
        *runs, across=["model", "order_model"], where=(checkpoint_filter, baseline_filter)
    )
    drift = compute_drift(pairs, options.top)
    box_notes: list[str] = []
    if options.box_field is not None and options.tolerance["moved"] is not None:
        drift, box_notes = add_box_overlap(
            drift, runs, field=options.box_field, form=options.box_form, plugins=options.plugins
        )
    images = sorted(set(zip(drift["shard"].to_pylist(), drift["key"].to_pylist(), strict=True)))
    most_changed = find_most_drifted_images(drift, MAX_LISTED_IMAGES)
    shortcuts = shortcuts or ShortcutCheck()
    quantities = [*collect_quantities(drift, options.tolerance), *shortcuts.quantities]
    result = NightlyResult(
        baseline=baseline,
        checkpoint=build_baseline(run, checkpoint_filter, "checkpoint"),
        verdicts=decide_quantities(quantities, options.rule),
        images=len(images),
        strict=options.strict,
        changed=["/".join(image) for image, _ in most_changed],
        notes=[*pairs.format_notes(RUN_NAMES), *box_notes, *shortcuts.notes],
    )

    inputs = {"sides": [checkpoint_filter, baseline_filter], "images": images}
    history, is_new = _record_result(options, result, inputs, shortcuts)
    agreements = summarize_agreement(drift, confidence=options.rule.confidence)
    save_comparison(run, drift, agreements)
    result.save(run)
    _write_report(options, runs, result, history, drift, agreements, draw)
    return result, is_new


def compare_with_findings_baseline(
    options: NightlyOptions,
    baseline: Baseline,
    reference: Reference,
    checkpoint: Checkpoint,
    shortcuts: ShortcutCheck,
) -> tuple[NightlyResult, bool]:
    """Do the same as `compare_with_baseline`, for a baseline that has findings but no curves.

    Args:
        options: The settings of the comparison.
        baseline: The baseline.
        reference: Its findings and predictions.
        checkpoint: The checkpoint, which was retested with predictions.
        shortcuts: The repeated tests of the findings.

    Returns:
        The result, and whether the history did not contain this re-evaluation before.

    Raises:
        UsageError: If the history directory contains a JSON file that is not a record.
    """
    tolerance = options.tolerance["flips"]
    flips = build_flip_quantity(options.out, reference, checkpoint, tolerance or 0.0)
    quantities = [*shortcuts.quantities, *([] if tolerance is None else [flips])]
    n_images = len(flips.values_n)
    result = NightlyResult(
        baseline=baseline,
        checkpoint=Baseline(
            name="checkpoint",
            run=options.out,
            fingerprints={},
            model=checkpoint.model,
            weights=checkpoint.weights,
            images=n_images,
        ),
        verdicts=decide_quantities(quantities, options.rule),
        images=n_images,
        strict=options.strict,
        notes=shortcuts.notes,
    )
    inputs = {"sides": [checkpoint.predictions, baseline.weights], "images": n_images}
    history, is_new = _record_result(options, result, inputs, shortcuts)
    run = Storage(options.out)
    result.save(run)
    _write_page(options, result, [build_verdict_section(result, history)])
    return result, is_new


def _record_result(
    options: NightlyOptions,
    result: NightlyResult,
    inputs: Mapping[str, Any],
    shortcuts: ShortcutCheck,
) -> tuple[list[HistoryRecord], bool]:
    """Add a result to the history, as `add_to_history` does. `inputs` identify its rows."""
    inputs = {**inputs, "tolerance": options.tolerance, "rule": vars(options.rule)}
    if shortcuts.quantities:
        inputs["shortcuts"] = [
            [quantity.subject, quantity.tolerance, quantity.values_n.tolist()]
            for quantity in shortcuts.quantities
        ]
    now = datetime.now(UTC).isoformat(timespec="seconds")
    return add_to_history(options.history, build_history_record(inputs, result.to_dict(), now))


def _write_report(
    options: NightlyOptions,
    runs: tuple[RunDir, RunDir],
    result: NightlyResult,
    history: Sequence[HistoryRecord],
    drift: pa.Table,
    agreements: Sequence[Agreement],
    draw: DrawItems,
) -> None:
    """Write `report/reevaluation.html` with the verdict, the trend and the most changed images."""
    comparison_section = build_comparison_section(
        runs,
        drift,
        agreements,
        names=RUN_NAMES,
        draw=draw,
        gallery=options.gallery,
        plugins=options.plugins,
    )
    _write_page(options, result, [build_verdict_section(result, history), comparison_section])


def _write_page(options: NightlyOptions, result: NightlyResult, sections: list[Section]) -> None:
    """Write some sections as `report/reevaluation.html`."""
    page.write_report(
        Storage(options.out),
        sections,
        confidence=options.rule.confidence,
        title=f"Re-evaluation against {result.baseline.name}",
        name="reevaluation",
    )


def select_latest_checkpoint(run: RunDir) -> dict[str, Any]:
    """Return a row filter for the checkpoint that was re-evaluated last in a directory.

    Args:
        run: A run directory.

    Returns:
        A filter on the fingerprints in `verdict.json`, or an empty filter if that file is missing.

    Raises:
        UsageError: If `verdict.json` is damaged.
    """
    path = run.path("verdict.json")
    if not run.fs.exists(path):
        return {}
    content: Any = run.fs.cat_file(path)
    try:
        return {"fingerprint": list(json.loads(content)["checkpoint"]["fingerprints"].values())}
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise UsageError(
            f"The file {path} is not a valid verdict ({error}). Choose the checkpoint with "
            "+where.model=<name>."
        ) from None


def build_verdict_section(result: NightlyResult, history: Sequence[HistoryRecord]) -> Section:
    """Render the verdict and the trend over time as a report section.

    Args:
        result: The result of the current re-evaluation.
        history: All history records, the oldest first.

    Returns:
        The section, for `write_report`.
    """
    html = render_template(
        Path(__file__).with_name("section.html"),
        verdict=result.verdict,
        summary=result.format_summary(),
        notes=result.notes,
        quantities=result.build_table(),
        n_records=len(history),
        trend=plot_trend(history),
    )
    return Section(html=html, models=[result.checkpoint.model], datasets=[])
