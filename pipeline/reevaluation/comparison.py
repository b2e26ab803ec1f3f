"""Compare a checkpoint's rows with a baseline, and write the verdict, history and report."""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from markupsafe import Markup

from ..analysis.report import Section
from ..analysis.report.image_reader import RunImageReader
from ..analysis.report.method_styles import MethodStyles
from ..analysis.statistics.classifications import Classifications
from ..analysis.statistics.units import group_images, iter_image_names
from ..audits.repair.result import REPAIRS_DIRECTORY
from ..audits.repair.retests import Checkpoint, Reference, read_predictions
from ..core.storage import RowScope, RunDir, Storage
from ..core.system.counts import format_count
from ..core.system.credentials import redact_secrets
from ..curves.analysis.magnitudes import build_magnitudes_note
from ..curves.analysis.row_settings import read_row_settings
from ..curves.comparison.agreement import (
    list_marked_differences,
    save_comparison,
    summarize_agreement,
)
from ..curves.comparison.drift import compute_drift
from ..curves.comparison.matching import RunRows, match_rows
from ..curves.comparison.names import DriftNames
from ..curves.comparison.page import iter_image_comparisons
from ..curves.comparison.tables import build_report_tables
from ..curves.rows import CURVES
from ..data.content import HEATMAP_INPUT_PREFIX, list_heatmap_hashes
from ..data.identities import read_identities
from ..errors import UsageError
from .accuracy import PredictionCheck, PredictionTests
from .baselines import Baseline, build_baseline
from .box_overlap import add_box_overlap
from .collapse import check_confidence
from .history import HistoryRecord, add_to_history, build_history_record
from .image_groups import (
    ImageGroups,
    find_duplicates,
    load_image_groups,
    read_inherited_groups,
    save_image_groups,
)
from .magnitudes import iter_magnitude_columns
from .predictions import COLUMNS, Predictions, has_scores, pair_predictions
from .quantities import MetricRules, collect_quantities
from .report import (
    Explanations,
    build_verdict_section,
    draw_top_players,
    select_changed_images,
    write_page,
)
from .result import RegressionCheckResult, save_untested_verdict
from .reused_heatmaps import find_reused_heatmaps
from .series import average_top1_areas
from .shortcuts import check_shortcuts
from .verdicts import DecisionRule, Quantity, build_untested_quantity, decide_quantities

MAX_LISTED_IMAGES = 10
"""The number of most changed images that the verdict names."""
RUN_NAMES = ("now", "baseline")
"""The display names of the checkpoint's run and the baseline's run."""


@dataclass(frozen=True, kw_only=True)
class RegressionCheckOptions:
    """The settings of the comparison between a checkpoint and its baseline.

    Attributes:
        out: The run directory of the checkpoint, which also receives the results.
        tolerance: The settings below `tolerance`. None skips a kind.
        metric_tolerances: The setting `tolerance.metrics`.
        defaults: The settings below `tolerance` that are `auto`, and so have rules of their own.
        strict: Whether an inconclusive verdict counts as a failure.
        top: The fraction of the regions that the overlap of two orders considers.
        box_field: The field of a sample's JSON that holds its boxes, or None to ignore boxes.
        box_form: The format of a box, "xyxy" or "xywh".
        gallery: The maximum number of images in the report.
        plugins: Other packages whose classes the runs' provenance may name.
        threshold: The checkpoint's decision threshold. None takes that of the baseline.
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
    threshold: float | None = None
    metric_tolerances: Mapping[str, float | None] = field(default_factory=dict)
    defaults: Collection[str] = ()


@dataclass(frozen=True, kw_only=True)
class CheckInputs:
    """What the tests of the predictions and of the shortcuts need, with any kind of baseline.

    Attributes:
        before: The baseline's predictions.
        dataset: The settings below `dataset`, with the present location of the images.
        reference: The baseline's findings, if it was searched or audited.
        retest: The checkpoint's outcomes, if the tests of the findings were repeated.
        notes: Messages about how the checkpoint and the baseline were loaded.
    """

    before: Predictions
    dataset: Mapping[str, Any]
    reference: Reference | None
    retest: Checkpoint | None
    notes: Sequence[str]


def compare_with_baseline(
    options: RegressionCheckOptions, baseline: Baseline, scope: RowScope, check_inputs: CheckInputs
) -> tuple[RegressionCheckResult, bool]:
    """Test the checkpoint's rows in `scope`, and write all result files and the report.

    It returns the result, and whether this check is new to the history.
    """
    run = scope.open(options.out, CURVES)
    runs = (run, baseline.open_rows(CURVES))
    fingerprints = [x for entry in scope.entries for x in entry.settings.fingerprints.values()]
    checkpoint_filter = {"fingerprint": fingerprints}
    baseline_filter = {"fingerprint": list(baseline.fingerprints.values())}
    pairs = match_rows(
        *runs,
        across=["model", "order_model"],
        where=(checkpoint_filter, baseline_filter),
        plugins=options.plugins,
    )
    drift = compute_drift(pairs, options.top)
    box_notes: list[str] = []
    if options.box_field is not None and options.tolerance["moved"] is not None:
        drift, box_notes = add_box_overlap(
            drift, runs, field=options.box_field, form=options.box_form, plugins=options.plugins
        )
    images = sorted(iter_image_names(drift.group_by(["shard", "key"]).aggregate([])))
    checkpoint = build_baseline(run, checkpoint_filter, "checkpoint")
    tolerance, check = options.tolerance, PredictionCheck([], [], [], {})
    units = None
    if check_inputs.before.are_classes:
        tolerance = {**tolerance, "flips": None}  # The check of the classifier counts them.
        tests = _build_prediction_tests(options, baseline, check_inputs)
        units = tests.groups.units
        now = Predictions.read(run, fingerprints)
        check = _check_classifier(
            options,
            tests,
            (baseline, checkpoint),
            check_inputs,
            now.rows,
            lambda earlier: RunDir(options.out, CURVES).read(COLUMNS, weights=earlier.weights),
        )
        # The baseline may not know this number.
        n_classes = check_inputs.before.stored.n_classes or now.stored.n_classes
        if "auc" in options.defaults and n_classes:
            check.quantities.extend(check_confidence(drift, runs, n_classes, units))
    rules = _build_metric_rules(options, baseline, pairs.sides[1])
    is_reused_P, untested = find_reused_heatmaps(pairs, run)
    tested = replace(
        pairs,
        indices_P=pairs.indices_P[~is_reused_P],
        against_indices_P=pairs.against_indices_P[~is_reused_P],
    )
    tested_drift = drift.filter(~is_reused_P) if untested else drift
    quantities = collect_quantities(tested_drift, tolerance, units, tested.count_left_out(), rules)
    quantities += check.quantities
    verdicts = decide_quantities(quantities, options.rule)
    n_shown = max(MAX_LISTED_IMAGES, options.gallery)
    most_changed = select_changed_images(drift, quantities, verdicts, n_shown)
    notes = [*check_inputs.notes, *tested.format_notes(RUN_NAMES), *box_notes]
    styles = MethodStyles.load_for_runs(runs[::-1])  # The baseline's display names take priority.
    marked = list(iter_magnitude_columns(quantities, rules.settings))
    result = RegressionCheckResult(
        baseline=baseline,
        checkpoint=checkpoint,
        verdicts=verdicts,
        styles=styles,
        untested=untested,
        marked_measures={measure for measure, _ in marked},
        magnitudes_note=build_magnitudes_note(styles, marked),
        images=len(images),
        strict=options.strict,
        changed=["/".join(image) for image, _ in most_changed[:MAX_LISTED_IMAGES]],
        notes=[*notes, *check.notes],
        changes=check.changes,
        metrics=check.metrics,
    )

    inputs = {"sides": [checkpoint_filter, baseline_filter], "images": images}
    contents = pairs.sides[0].rows["content"].take(pairs.indices_P).cast(pa.string())
    contents = contents.filter(pc.match_substring(contents, HEATMAP_INPUT_PREFIX)).to_pylist()
    if heatmaps := [value for content in contents for value in list_heatmap_hashes(content)]:
        inputs["heatmaps"] = heatmaps  # Renewed files keep the fingerprints of their rows.
    inputs["tolerances"] = [[x.tolerance, x.has_margin, x.doubt] for x in quantities]
    history, is_new = _record_result(options, result, inputs, check.quantities)
    agreements = summarize_agreement(drift, confidence=options.rule.confidence)
    drift_names = DriftNames.from_pairs(pairs, drift, styles)
    save_comparison(run, drift, agreements, list_marked_differences(pairs, drift))
    result.save(run)
    shown = most_changed[: options.gallery]
    comparisons = iter_image_comparisons(
        runs, shown, drift_names, RUN_NAMES, draw_top_players, options.plugins
    )
    explanations = Explanations(
        images=list(comparisons), tables=build_report_tables(agreements, drift_names)
    )
    _write_report(options, result, history, explanations)
    return result, is_new


def _build_metric_rules(
    options: RegressionCheckOptions, baseline: Baseline, side: RunRows
) -> MetricRules:
    by_metric = baseline.group_by_metric()
    names = {value: metric for metric in by_metric for value in by_metric[metric].values()}
    return MetricRules(
        names=names,
        settings=read_row_settings(
            side.run.read_stored_settings(), dict.fromkeys(names), options.plugins
        ),
        top1_areas=average_top1_areas(side.rows),
        tolerances=options.metric_tolerances,
        defaults=options.defaults,
        top=options.top,
    )


def compare_with_findings_baseline(
    options: RegressionCheckOptions, baseline: Baseline, check_inputs: CheckInputs
) -> tuple[RegressionCheckResult, bool]:
    """Do the same as `compare_with_baseline`, for a baseline without curves, such as an audit."""
    retest = check_inputs.retest
    assert retest is not None
    rows = read_predictions(options.out, retest)
    n_images = int(pair_predictions(check_inputs.before.rows, rows).is_compared_n.sum())
    if not n_images:
        raise UsageError(
            f"baseline={baseline.name}: The bytes or the labels of all its images have changed, so "
            "nothing can be compared. Restore the images, or make a new baseline."
        )
    checkpoint = Baseline(
        name="checkpoint",
        run=options.out,
        fingerprints={},
        model=retest.model,
        weights=retest.weights,
        images=n_images,
    )
    check = _check_classifier(
        options,
        _build_prediction_tests(options, baseline, check_inputs),
        (baseline, checkpoint),
        check_inputs,
        rows,
        lambda earlier: read_predictions(options.out, earlier),
    )
    result = RegressionCheckResult(
        baseline=baseline,
        checkpoint=checkpoint,
        verdicts=decide_quantities(check.quantities, options.rule),
        images=n_images,
        strict=options.strict,
        notes=[*check_inputs.notes, *check.notes],
        changes=check.changes,
        metrics=check.metrics,
    )
    inputs = {"sides": [retest.predictions, baseline.weights], "images": n_images}
    history, is_new = _record_result(options, result, inputs, check.quantities)
    result.save(Storage(options.out))
    _write_report(options, result, history)
    return result, is_new


def _check_classifier(
    options: RegressionCheckOptions,
    tests: PredictionTests,
    sides: tuple[Baseline, Baseline],
    check_inputs: CheckInputs,
    rows: pa.Table,
    read_earlier: Callable[[Checkpoint], pa.Table],
) -> PredictionCheck:
    """Compare the shortcuts, the predictions and the accuracy of a baseline and a checkpoint.

    `rows` has the checkpoint's predictions, and `read_earlier` reads those of an earlier check.
    """
    baseline, checkpoint = sides
    save_image_groups(tests.groups, baseline, checkpoint, tests.thresholds[1])
    baseline_rows, audit_notes, untested = _apply_audit(check_inputs.before.rows, tests.groups)
    has_same_weights = checkpoint.weights == baseline.weights
    if options.threshold and not has_scores(rows):
        raise UsageError(
            f"threshold={options.threshold}: The checkpoint's predictions have no probabilities. "
            "Remove this setting, or check a network or a table of scores against an audit."
        )
    check = tests.check(
        pair_predictions(baseline_rows, rows, tests.thresholds),
        has_same_weights=has_same_weights and len(set(tests.thresholds)) == 1,
    )
    check = check._replace(quantities=check.quantities + untested, notes=check.notes + audit_notes)
    tolerance = options.tolerance["shortcuts"]
    if check_inputs.reference is None or check_inputs.retest is None or tolerance is None:
        return check

    def is_healthy(earlier: Checkpoint, target: int) -> bool:
        """Return whether the checkpoint of an earlier check has kept the baseline's accuracy."""
        thresholds = (
            tests.thresholds[0],
            read_inherited_groups(options.out, earlier.weights).threshold,
        )
        pairs = pair_predictions(baseline_rows, read_earlier(earlier), thresholds)
        return tests.is_healthy(pairs, target, options.rule)

    shortcuts = check_shortcuts(
        options.out,
        check_inputs.reference,
        check_inputs.retest,
        tolerance,
        options.rule.confidence,
        is_healthy,
    )
    return check._replace(
        quantities=shortcuts.quantities + check.quantities, notes=shortcuts.notes + check.notes
    )


def _apply_audit(rows: pa.Table, groups: ImageGroups) -> tuple[pa.Table, list[str], list[Quantity]]:
    """Drop the baseline's rows that its audit has ruled out, and return notes on that audit.

    If no row is left, all are kept, with a quantity that lets them show a regression but no pass.
    """
    notes = []
    if groups.problems:
        notes.append(
            f"The baseline's audit says that {', and that '.join(groups.problems)}. A pass does "
            "not show that this has changed."
        )
    unfit = set(map(tuple, groups.unfit_images))
    fit_rows = (
        rows.filter([name not in unfit for name in iter_image_names(rows)]) if unfit else rows
    )
    if not len(fit_rows):
        reason = "the audit has ruled out all images, so make a baseline from other images"
        return rows, notes, [build_untested_quantity("accuracy on new images", reason)]
    if n_dropped := len(set(iter_image_names(rows)) & unfit) if unfit else 0:
        notes.append(
            f"The accuracy leaves out {format_count(n_dropped, 'images')} that the audit has ruled "
            "out, such as training images and their copies."
        )
    return fit_rows, notes, []


def _choose_threshold(
    options: RegressionCheckOptions, groups: ImageGroups, check_inputs: CheckInputs
) -> float | None:
    """Return the checkpoint's threshold. The biases of a repair for two classes replace any."""
    if (
        options.threshold
        or not groups.threshold
        or not check_inputs.retest
        or not check_inputs.reference
    ):
        return options.threshold or groups.threshold
    weights = Storage(str(check_inputs.retest.settings.get("weights"))).location()
    repairs = tuple(
        source.run.location(REPAIRS_DIRECTORY) for source in check_inputs.reference.sources
    )
    rows = check_inputs.before.rows
    is_multi_label = Classifications.from_rows(rows, np.arange(len(rows))).is_multi_label
    return None if weights.startswith(repairs) and not is_multi_label else groups.threshold


def _build_prediction_tests(
    options: RegressionCheckOptions, baseline: Baseline, check_inputs: CheckInputs
) -> PredictionTests:
    """Collect the baseline's groups and class names. The units are sought if necessary."""
    stored = replace(check_inputs.before.stored, dataset=check_inputs.dataset)
    reader = RunImageReader(RunDir(baseline.run, CURVES), stored, options.plugins)
    groups = load_image_groups(
        baseline, check_inputs.reference.sources if check_inputs.reference else ()
    )
    if groups.duplicates is None:
        is_wanted = stored.command_settings.get("findings", {}).get("duplicates", True)
        out = Storage(options.out)
        groups.duplicates = find_duplicates(out, check_inputs.before, reader) if is_wanted else []
    if groups.subjects is None and not reader.open_error:
        selections = reader.images.locate(dict.fromkeys(iter_image_names(check_inputs.before.rows)))
        groups.subjects = group_images(read_identities(reader.data, selections).values)
    return PredictionTests(
        groups=groups,
        thresholds=(groups.threshold, _choose_threshold(options, groups, check_inputs)),
        format_class=reader.format_class,
        tolerance=options.tolerance,
        confidence=options.rule.confidence,
        counts_labelled_flips="flips" not in options.defaults,
        excuses_flips="flips" in options.defaults and bool(baseline.fingerprints),
    )


@contextmanager
def withdraw_previous_verdict(options: RegressionCheckOptions) -> Iterator[None]:
    """Keep the previous check's verdict from standing for a check that fails or is killed."""
    run = Storage(options.out)

    def withdraw(reason: str) -> None:
        """Replace the verdict and the report, if there are any."""
        if not run.fs.exists(run.path("verdict.json")):
            return
        save_untested_verdict(run, reason)
        html = Markup('<h2>Not tested</h2><p class="error">{}</p>').format(reason)
        section = Section(html=html, models=[], datasets=[])
        write_page(options.out, section, "Regression check", options.rule.confidence)

    withdraw("The latest check has not finished.")
    try:
        yield
    except Exception as error:
        with suppress(OSError):  # The first error is the one to report.
            withdraw(redact_secrets(str(error) or repr(error)))
        raise


def _record_result(
    options: RegressionCheckOptions,
    result: RegressionCheckResult,
    inputs: Mapping[str, Any],
    quantities: Sequence[Quantity],
) -> tuple[list[HistoryRecord], bool]:
    """Add a result to the history, as `add_to_history` does.

    `inputs` identify its rows, and `quantities` are those that depend on more than these rows.
    """
    # The two constants are part of every stored address, so a repeated check still finds its own.
    rule = vars(options.rule) | {"resamples": 2000, "seed": 0}
    inputs = {**inputs, "tolerance": options.tolerance, "rule": rule}
    inputs["quantities"] = [[entry.subject, entry.values_n.tolist()] for entry in quantities]
    now = datetime.now(UTC).isoformat(timespec="seconds")
    return add_to_history(options.history, build_history_record(inputs, result.to_dict(), now))


def _write_report(
    options: RegressionCheckOptions,
    result: RegressionCheckResult,
    history: Sequence[HistoryRecord],
    explanations: Explanations | None = None,
) -> None:
    section = build_verdict_section(result, history, explanations)
    title = f"Regression check against {result.baseline.name}"
    write_page(options.out, section, title, options.rule.confidence)
