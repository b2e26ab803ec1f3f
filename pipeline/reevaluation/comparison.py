"""Compare a checkpoint's rows with a baseline of either job, and decide the verdict."""

import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import compress
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ..analysis.report.document import Document, Output
from ..analysis.report.image_reader import RunImageReader
from ..analysis.report.method_styles import MethodStyles
from ..analysis.statistics.classifications import Classifications
from ..analysis.statistics.units import group_images, iter_image_names
from ..core.storage import RowScope, RunDir, Storage
from ..core.system.counts import format_count
from ..curves.analysis.magnitudes import build_magnitudes_note
from ..curves.analysis.row_settings import read_row_settings
from ..curves.comparison.agreement import (
    build_agreement_blocks,
    list_marked_differences,
    remove_comparison,
    save_comparison,
    summarize_agreement,
)
from ..curves.comparison.drift import DriftScores, average_sides, compute_drift
from ..curves.comparison.matching import RunRows, match_rows
from ..curves.comparison.names import DriftNames
from ..curves.comparison.page import draw_changed_images
from ..curves.comparison.reused_heatmaps import find_reused_heatmaps
from ..curves.rows import CURVES
from ..data.content import HEATMAP_INPUT_PREFIX, list_heatmap_hashes
from ..data.identities import read_identities
from ..errors import UsageError
from ..runtime import tracking
from ..runtime.config.job_schemas import ReevaluateConfig
from .accuracy import PredictionCheck, PredictionTests
from .baselines import Baseline, build_baseline
from .box_overlap import add_box_overlap
from .collapse import check_confidence
from .image_groups import (
    ImageGroups,
    find_duplicates,
    read_inherited_groups,
    save_image_groups,
)
from .predictions import COLUMNS, Predictions, has_scores, pair_predictions
from .quantities import (
    MAX_QUANTITIES_PER_RESULT,
    MetricRules,
    collect_quantities,
    iter_magnitude_columns,
)
from .report import (
    draw_top_players,
    select_changed_images,
)
from .result import RegressionCheckResult
from .series import TYPE_COLUMNS, average_top1_areas
from .tolerances import resolve_tolerances
from .verdicts import REGRESSION, DecisionRule, Quantity, build_untested_quantity, decide_quantities

if TYPE_CHECKING:
    from .findings import Findings

MAX_LISTED_IMAGES = 10
"""The number of most changed images that the verdict names."""
HEATMAP_OWNERS_FILE = "heatmap_owners.json"
"""It maps the fingerprint of each heatmap that a check has read to the weights that it explains."""
RUN_NAMES = ("now", "baseline")
"""The display names of the checkpoint's run and the baseline's run."""


class Check(NamedTuple):
    """A finished comparison.

    Attributes:
        inputs: What identifies its rows in the history.
        document: The blocks that only a baseline of curves adds to the report.
    """

    result: RegressionCheckResult
    inputs: dict[str, Any]
    document: Document


@dataclass(frozen=True, kw_only=True)
class CheckInputs:
    """What the tests of the predictions and of the shortcuts need, with any kind of baseline.

    Attributes:
        before: The baseline's predictions.
        dataset: The settings below `dataset`, with the present location of the images.
        findings: The baseline's findings if it was searched or audited, with any retest.
        notes: Messages about how the checkpoint and the baseline were loaded.
    """

    before: Predictions
    dataset: Mapping[str, Any]
    findings: Findings | None
    notes: Sequence[str]


def find_certain_regression(
    config: ReevaluateConfig, baseline: Baseline, rows: pa.Table, check_inputs: CheckInputs
) -> Check | None:
    """Test the predictions of a first pass as `compare_with_baseline` would test them.

    The result is None unless they show a regression, whatever the other tests would find. If they
    do, the drift of an earlier checkpoint is removed.
    """
    pairs = pair_predictions(check_inputs.before.rows, rows)
    if not (n_images := int(pairs.is_compared_n.sum())):
        return None
    checkpoint = Baseline(
        name="checkpoint",
        run=config.out,
        fingerprints={},
        model=config.model.get("label") or rows["model"][0].as_py(),
        weights=rows["weights"][0].as_py(),
        images=n_images,
    )
    tests = _build_prediction_tests(config, baseline, check_inputs)
    sides = (baseline, checkpoint)
    check = _check_classifier(config, tests, sides, check_inputs, rows)
    n_pending = _count_pending_quantities(baseline, check_inputs.findings)
    result = _build_result(config, sides, check, check.quantities, n_images, n_pending)
    if result.verdict != REGRESSION:
        return None
    remove_comparison(Storage(config.out))
    is_lost_n = (pairs.now_n != pairs.before_n) & (pairs.was_right_n | ~pairs.is_labelled_n)
    lost = list(compress(pairs.names, is_lost_n & pairs.is_compared_n))
    result = replace(
        result,
        stopped_early=True,
        changed=["/".join(image) for image in lost[:MAX_LISTED_IMAGES]],
        notes=[*check_inputs.notes, *check.notes],
    )
    inputs = {"sides": [rows["fingerprint"][0].as_py(), baseline.fingerprints], "images": n_images}
    return Check(result, inputs | _identify_outcomes(check), Document())


def _count_pending_quantities(baseline: Baseline, findings: Findings | None) -> int:
    """Return the most quantities that the methods, the shortcuts and the confidence can add."""
    n_shortcut_tests = findings.count_tests() if findings else 0
    return MAX_QUANTITIES_PER_RESULT * len(baseline.fingerprints) + n_shortcut_tests + 1


def compare_with_baseline(
    config: ReevaluateConfig, baseline: Baseline, scope: RowScope, check_inputs: CheckInputs
) -> Check:
    """Test the checkpoint's rows in `scope`, and write the files of their drift."""
    tolerance, defaults = resolve_tolerances(config.tolerance)
    run = scope.open(config.out, CURVES)
    runs = (run, baseline.open_rows(CURVES))
    fingerprints = [x for entry in scope.entries for x in entry.settings.fingerprints.values()]
    checkpoint_filter = {"fingerprint": fingerprints}
    baseline_filter = {"fingerprint": list(baseline.fingerprints.values())}
    pairs = match_rows(
        *runs,
        across=["model", "order_model"],
        where=(checkpoint_filter, baseline_filter),
        plugins=config.plugins,
    )
    drift = compute_drift(pairs, config.top)
    box_notes: list[str] = []
    if config.boxes.field is not None and tolerance["moved"] is not None:
        drift, box_notes = add_box_overlap(
            drift, runs, field=config.boxes.field, form=config.boxes.form, plugins=config.plugins
        )
    images = sorted(iter_image_names(drift.group_by(["shard", "key"]).aggregate([])))
    checkpoint = build_baseline(run, checkpoint_filter, "checkpoint")
    check, units = PredictionCheck([], [], [], {}), None
    if check_inputs.before.are_classes:
        tolerance = {**tolerance, "flips": None}  # The check of the classifier counts them.
        tests = _build_prediction_tests(config, baseline, check_inputs)
        units = tests.groups.units
        now = Predictions.read(run, fingerprints)
        check = _check_classifier(config, tests, (baseline, checkpoint), check_inputs, now.rows)
        # The baseline may not know this number.
        n_classes = check_inputs.before.stored.n_classes or now.stored.n_classes
        if "auc" in defaults and n_classes:
            check.quantities.extend(check_confidence(drift, runs, n_classes, units))
    rules = _build_metric_rules(config, defaults, baseline, pairs.sides[1])
    owners = run.read_optional_json(HEATMAP_OWNERS_FILE, dict)
    is_reused_P, untested = find_reused_heatmaps(pairs, owners)
    if owners:
        run.write(run.path(HEATMAP_OWNERS_FILE), json.dumps(owners).encode())
    tested = pairs.select(~is_reused_P)
    tested_drift = drift.filter(~is_reused_P) if untested else drift
    quantities = collect_quantities(tested_drift, tolerance, units, tested.count_left_out(), rules)
    quantities += check.quantities
    result = _build_result(config, (baseline, checkpoint), check, quantities, len(images))
    n_shown = max(MAX_LISTED_IMAGES, config.gallery)
    most_changed = select_changed_images(drift, quantities, result.verdicts, n_shown)
    styles = MethodStyles.load_for_runs(runs[::-1])  # The baseline's display names take priority.
    marked = list(iter_magnitude_columns(quantities, rules.settings))
    result = replace(
        result,
        styles=styles,
        untested=untested,
        marked_measures={measure for measure, _ in marked},
        magnitudes_note=build_magnitudes_note(styles, marked),
        changed=["/".join(image) for image, _ in most_changed[:MAX_LISTED_IMAGES]],
        notes=[*check_inputs.notes, *tested.format_notes(RUN_NAMES), *box_notes, *check.notes],
        means=_list_means(tested_drift, rules.names),
    )

    inputs = {"sides": [checkpoint_filter, baseline_filter], "images": images}
    contents = pairs.sides[0].rows["content"].take(pairs.indices_P).cast(pa.string())
    contents = contents.filter(pc.match_substring(contents, HEATMAP_INPUT_PREFIX)).to_pylist()
    if heatmaps := [value for content in contents for value in list_heatmap_hashes(content)]:
        inputs["heatmaps"] = heatmaps  # Renewed files keep the fingerprints of their rows.
    inputs["tolerances"] = [[x.tolerance, x.has_margin, x.doubt] for x in quantities]
    agreements = summarize_agreement(drift, confidence=config.confidence)
    names = DriftNames.from_pairs(pairs, drift, styles)
    save_comparison(run, drift, agreements, names, list_marked_differences(pairs, drift))
    shown = most_changed[: config.gallery]
    document = draw_changed_images(pairs, shown, names, RUN_NAMES, draw_top_players)
    document |= build_agreement_blocks(agreements, names, RUN_NAMES, Output.PAGE)
    return Check(result, inputs | _identify_outcomes(check), document)


def _list_means(drift: pa.Table, metrics: Mapping[str, str]) -> list[dict[str, Any]]:
    """Return the mean of each result in both runs. `metrics` names the baseline's fingerprints."""
    scores = DriftScores(drift, [*TYPE_COLUMNS, "measure"])
    means = []
    for group in scores.pairs:
        method, objective, fingerprint, measure = group
        if sides := average_sides(scores["against_value"][group], scores["value"][group]):
            labels = {"method": method, "metric": metrics[fingerprint], "objective": objective}
            means.append(labels | {"measure": measure, "before": sides[0], "now": sides[1]})
    return means


def _build_result(
    config: ReevaluateConfig,
    sides: tuple[Baseline, Baseline],
    check: PredictionCheck,
    quantities: Sequence[Quantity],
    n_images: int,
    n_pending: int = 0,
) -> RegressionCheckResult:
    """Decide the quantities, and collect what a check has with any kind of baseline."""
    return RegressionCheckResult(
        baseline=sides[0],
        checkpoint=sides[1],
        verdicts=decide_quantities(quantities, build_rule(config), n_pending),
        images=n_images,
        strict=config.strict,
        details=check.details,
        changes=check.changes,
        metrics=check.metrics,
        flips=check.flips,
        file=tracking.name_weights_file(config.model),
    )


def build_rule(config: ReevaluateConfig) -> DecisionRule:
    """Select the statistical settings of a check."""
    return DecisionRule(confidence=config.confidence, power=config.power)


def _identify_outcomes(check: PredictionCheck) -> dict[str, Any]:
    """Return the inputs of the history's address that depend on more than the rows."""
    return {"quantities": [[x.subject, x.values_n.tolist()] for x in check.quantities]}


def _build_metric_rules(
    config: ReevaluateConfig, defaults: Collection[str], baseline: Baseline, side: RunRows
) -> MetricRules:
    by_metric = baseline.group_by_metric()
    names = {value: metric for metric in by_metric for value in by_metric[metric].values()}
    return MetricRules(
        names=names,
        settings=read_row_settings(
            side.run.read_stored_settings(), dict.fromkeys(names), config.plugins
        ),
        top1_areas=average_top1_areas(side.rows),
        tolerances=config.tolerance.metrics,
        defaults=defaults,
        top=config.top,
    )


def compare_with_findings_baseline(
    config: ReevaluateConfig, baseline: Baseline, check_inputs: CheckInputs
) -> Check:
    """Do the same as `compare_with_baseline`, for a baseline without curves, such as an audit."""
    findings = check_inputs.findings
    assert findings is not None and findings.retest is not None
    retest, rows = findings.retest, findings.read_retest_predictions(config.out)
    n_images = int(pair_predictions(check_inputs.before.rows, rows).is_compared_n.sum())
    if not n_images:
        raise UsageError(
            f"baseline={baseline.name}: The bytes or the labels of all its images have changed, so "
            "nothing can be compared. Restore the images, or make a new baseline."
        )
    checkpoint = Baseline(
        name="checkpoint",
        run=config.out,
        fingerprints={},
        model=retest.model,
        weights=retest.weights,
        images=n_images,
    )
    tests = _build_prediction_tests(config, baseline, check_inputs)
    check = _check_classifier(config, tests, (baseline, checkpoint), check_inputs, rows)
    result = _build_result(config, (baseline, checkpoint), check, check.quantities, n_images)
    result = replace(result, notes=[*check_inputs.notes, *check.notes])
    inputs = {"sides": [retest.predictions, baseline.weights], "images": n_images}
    return Check(result, inputs | _identify_outcomes(check), Document())


def _check_classifier(
    config: ReevaluateConfig,
    tests: PredictionTests,
    sides: tuple[Baseline, Baseline],
    check_inputs: CheckInputs,
    rows: pa.Table,
) -> PredictionCheck:
    """Compare the shortcuts, the predictions and the accuracy of a baseline and a checkpoint.

    `rows` has the checkpoint's predictions.
    """
    baseline, checkpoint = sides
    is_same_run = Storage(checkpoint.run).location() == Storage(baseline.run).location()
    has_same_weights = checkpoint.weights == baseline.weights
    if not (is_same_run and has_same_weights):
        save_image_groups(tests.groups, checkpoint.run, checkpoint.weights, tests.thresholds[1])
    baseline_rows, audit_notes, untested = _apply_audit(check_inputs.before.rows, tests.groups)
    if config.threshold and not has_scores(rows):
        raise UsageError(
            f"threshold={config.threshold}: The checkpoint's predictions have no probabilities. "
            "Remove this setting, or check a network or a table of scores against an audit."
        )
    check = tests.check(
        pair_predictions(baseline_rows, rows, tests.thresholds),
        has_same_weights=has_same_weights and len(set(tests.thresholds)) == 1,
    )
    check = check._replace(quantities=check.quantities + untested, notes=check.notes + audit_notes)
    findings = check_inputs.findings
    if findings is None:
        return check

    def is_healthy(weights: str, target: int) -> bool:
        """Return whether the checkpoint of an earlier check has kept the baseline's accuracy."""
        thresholds = (tests.thresholds[0], read_inherited_groups(config.out, weights).threshold)
        if baseline.fingerprints:
            earlier_rows = RunDir(config.out, CURVES).read(COLUMNS, weights=weights)
        else:
            earlier_rows = findings.read_earlier_predictions(config.out, weights)
        pairs = pair_predictions(baseline_rows, earlier_rows, thresholds)
        return tests.is_healthy(pairs, target, build_rule(config))

    shortcuts = findings.check_shortcuts(config, is_healthy)
    return check._replace(
        quantities=shortcuts.quantities + check.quantities,
        notes=shortcuts.warnings + check.notes,
        details=[*shortcuts.notes, *check.details],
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
    config: ReevaluateConfig, groups: ImageGroups, check_inputs: CheckInputs
) -> float | None:
    """Return the checkpoint's threshold. The biases of a repair for two classes replace any."""
    findings = check_inputs.findings
    if config.threshold or not groups.threshold or not (findings and findings.is_retest_of_repair):
        return config.threshold or groups.threshold
    rows = check_inputs.before.rows
    is_multi_label = Classifications.from_rows(rows, np.arange(len(rows))).is_multi_label
    return groups.threshold if is_multi_label else None


def _build_prediction_tests(
    config: ReevaluateConfig, baseline: Baseline, check_inputs: CheckInputs
) -> PredictionTests:
    """Collect the baseline's groups and class names. The units are sought if necessary."""
    stored = replace(check_inputs.before.stored, dataset=check_inputs.dataset)
    reader = RunImageReader(RunDir(baseline.run, CURVES), stored, config.plugins)
    groups = read_inherited_groups(baseline.run, baseline.weights)
    if check_inputs.findings:
        check_inputs.findings.add_groups(groups, baseline.weights)
    if groups.duplicates is None:
        is_wanted = stored.command_settings.get("findings", {}).get("duplicates", True)
        out = Storage(config.out)
        groups.duplicates = find_duplicates(out, check_inputs.before, reader) if is_wanted else []
    if groups.subjects is None and not reader.open_error:
        selections = reader.images.locate(dict.fromkeys(iter_image_names(check_inputs.before.rows)))
        groups.subjects = group_images(read_identities(reader.data, selections).values)
    tolerance, defaults = resolve_tolerances(config.tolerance)
    return PredictionTests(
        groups=groups,
        thresholds=(groups.threshold, _choose_threshold(config, groups, check_inputs)),
        format_class=reader.format_class,
        tolerance=tolerance,
        confidence=config.confidence,
        counts_labelled_flips="flips" not in defaults,
        excuses_flips="flips" in defaults and bool(baseline.fingerprints),
    )
