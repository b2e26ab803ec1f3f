"""Refuse a baseline for which a check would blame the checkpoint for a correction of this package.

A corrected preprocessing alone is harmless, because the checkpoint gets that of the baseline.
"""

import shlex
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from ..attribution.methods.feature_layer import list_read_layers
from ..attribution.methods.function import FunctionMethod
from ..attribution.methods.function_outputs import ends_in_activation
from ..attribution.methods.stored_heatmaps import ENLARGED_SUFFIX
from ..attribution.metrics.function import FunctionMetric
from ..core.components import build_component
from ..core.storage import RunDir
from ..core.storage.provenance import StoredSettings
from ..core.storage.trials import read_trials
from ..core.system.counts import join_words
from ..curves.analysis.row_settings import read_row_settings
from ..curves.rows import CURVES
from ..errors import UsageError
from ..migrations.robust_search import EarlierRobust
from ..models import Model
from ..studies.base.description import Describer, ResultDescription, describe_results
from ..studies.base.differences import find_differences, format_differences
from ..studies.base.work.corrections import reads_logits
from .baseline_code import load_baseline_model
from .baseline_settings import list_baseline_evaluations
from .baselines import Baseline

if TYPE_CHECKING:
    from .findings import Findings

FIELDS_BESIDES_PREPROCESSING = ("images", "model", "input.decoding", "quantity", "method", "metric")
GIVEN_FIELD = "input.given_preprocessing"


def check_baseline_heatmaps(baseline: Baseline, plugins: Sequence[str]) -> None:
    """Raise UsageError if the baseline's metrics have read heatmaps by rules that have changed."""
    run, fingerprints = baseline.open_rows(CURVES), list(baseline.fingerprints.values())
    labels = dict.fromkeys(fingerprints)
    settings = read_row_settings(run.read_stored_settings(fingerprints), labels, plugins)
    methods = {
        own.description.method.name
        for fingerprint, own in settings.items()
        if own.name_outdated_rules(fingerprint) or fingerprint in own.stored.unusable_fingerprints
    }
    _refuse_other_rules(baseline, methods)


def check_baseline_ranking(baseline: Baseline, plugins: Sequence[str]) -> None:
    """Raise UsageError if today's searches may find other orders for the baseline's checkpoint.

    That happens if a search was replaced, or if a fast copy has ranked its candidates.
    """
    fingerprints = list(baseline.fingerprints.values())
    stored = baseline.open_rows(CURVES).read_stored_settings(fingerprints)
    descriptions = describe_results(stored, plugins)
    for result in (descriptions[fingerprint] for fingerprint in fingerprints):
        method = result.method
        if (
            method.component.identity.get("class") == EarlierRobust.component_id
            and not method.orders
        ):
            raise UsageError(
                f"baseline={baseline.name}: An earlier version has found the orders of "
                f"{method.name} with another search, so they cannot be compared. "
                f"{_advise_renewal(baseline)}"
            )
        if result.model.ranking == "fp32" or method.orders:
            continue
        if build_component(method.component.settings, allowed=plugins).searches:
            raise UsageError(
                f"baseline={baseline.name}: An earlier version has ranked the candidates of "
                f"{method.name} in {result.model.ranking}. Searches now run in fp32, so their "
                f"orders cannot be compared. {_advise_renewal(baseline)}"
            )


def check_baseline_logits(
    baseline: Baseline, check_settings: Mapping[str, Any], checkpoint: Model
) -> None:
    """Raise UsageError if the baseline's rows explain another output or network than a check's."""
    run, plugins = baseline.open_rows(CURVES), check_settings["plugins"]
    if not checkpoint.weights_hash.startswith(baseline.weights) and any(
        trial.ignores_model for trial in read_trials(run).values()
    ):
        raise UsageError(
            f"baseline={baseline.name}: One of its functions ignores its argument `model`, and "
            "runs a network of its own, so it would not explain this checkpoint. Build the "
            f"explainer from `model` inside the function. {_advise_renewal(baseline)}"
        )
    fingerprints = list(baseline.fingerprints.values())
    descriptions = describe_results(run.read_stored_settings(fingerprints), plugins)
    results = [descriptions[fingerprint] for fingerprint in fingerprints]
    if checkpoint.inner_zero and not all(map(_has_inner_zero, results)):
        raise UsageError(
            f"baseline={baseline.name}: The network normalises its images itself. The baseline's "
            "rows hide pixels with black, whereas masking=zero now uses the network's mean colour, "
            f"so they cannot be compared. {_advise_renewal(baseline)}"
        )
    built_in = {x.method.name for x in results if _is_wrong_behind_softmax(x, plugins)}
    functions = {x.method.name for x in results if _had_activated_outputs(x, plugins)}
    cams = {x.method.name for x in results if _has_untested_layer(x, plugins, checkpoint)}
    _refuse_other_rules(baseline, cams, "computed")
    if not (built_in or functions):
        return
    model = checkpoint
    # Another network may end differently.
    if results[0].model.name != check_settings["model"].get("name"):
        settings = list_baseline_evaluations(baseline, run, plugins)[0]
        model = load_baseline_model(baseline, settings, "cpu") or checkpoint
    methods = built_in if model.skips_softmax else set()
    if methods := methods | (functions if ends_in_activation(model) else set()):
        raise UsageError(
            f"baseline={baseline.name}: The network ends in a softmax or sigmoid. An earlier "
            f"version has computed the baseline's rows of {join_words(sorted(methods))} from its "
            "output, whereas they now follow the logits, so they cannot be compared. "
            f"{_advise_renewal(baseline)}"
        )


def check_baseline_cells(baseline: Baseline, checked: RunDir) -> None:
    """Raise UsageError if a check's rows show that the baseline has read coarse cells as blocks."""
    stored = baseline.open_rows(CURVES).read_stored_settings(baseline.fingerprints.values())
    doubtful = {
        method
        for settings in stored
        for method, fingerprint in settings.fingerprints.items()
        if fingerprint in baseline.fingerprints.values()
        if settings.metric_traits.get("is_over_players", True) and not settings.treats_methods_alike
    }
    if doubtful:
        enlarged = (
            row["method"]
            for row in checked.read(["method", "smoothed", "content"]).to_pylist()
            if row["smoothed"] or ENLARGED_SUFFIX in (row["content"] or "")
        )
        _refuse_other_rules(baseline, doubtful.intersection(enlarged))


def check_findings_preprocessing(
    baseline: Baseline, stored: StoredSettings, findings: Findings
) -> None:
    """Raise UsageError if only the findings or only the `stored` rows have a corrected input.

    A promotion does not copy the findings, and another command than `run` renews them.
    """
    for run, searched in findings.iter_original_searches():
        first, second = (Describer().describe(side, method="") for side in (searched, stored))
        differences = find_differences(first, second, FIELDS_BESIDES_PREPROCESSING)
        given = [x for x in differences if x.field.startswith(GIVEN_FIELD)]
        resulting = [x for x in differences if x not in given]
        # A check's settings also give the values that it has inherited, which no user has chosen.
        is_chosen = any(x.first is not None or not findings.is_promoted_check for x in given)
        if resulting and not is_chosen:
            out = shlex.quote(run)
            raise UsageError(
                f"baseline={baseline.name}: Its findings and its rows have different inputs, as "
                "after an upgrade that has corrected the preprocessing: "
                f"{format_differences(resulting, 'for the findings', 'for the rows')}. Repeat all "
                f"commands of {out} (`pixel-quorum audit`, or `run` and `findings`), and then run "
                f"{_format_promotion(baseline, out)}."
            )


def _has_inner_zero(result: ResultDescription) -> bool:
    mean = result.stored.read_model_facts().get("mean")
    return mean is not None and any(mean.value)


def _is_wrong_behind_softmax(result: ResultDescription, plugins: Sequence[str]) -> bool:
    if not result.stored.may_read_behind_softmax:
        return False
    components = [result.metric.component]
    if not result.method.orders:  # A check does not compute the orders of another run again.
        components += [result.method.component, result.method.players, result.method.masking]
    return reads_logits(
        [build_component(x.settings, allowed=plugins) for x in components if x.settings]
    )


def _had_activated_outputs(result: ResultDescription, plugins: Sequence[str]) -> bool:
    """Check whether a function behind a result may have got the network with its activation."""
    if result.stored.treats_methods_alike:
        return False
    method, metric = (
        build_component(x.component.settings, allowed=plugins)
        for x in (result.method, result.metric)
    )
    runs_function = isinstance(method, FunctionMethod) and not result.method.orders
    return runs_function or (isinstance(metric, FunctionMetric) and metric.reads_model)


def _has_untested_layer(result: ResultDescription, plugins: Sequence[str], model: Model) -> bool:
    """Check whether an earlier release has read one call of a layer that does not suffice."""
    if result.stored.read_layers or result.method.orders:
        return False
    with suppress(UsageError):  # The check itself refuses such a method.
        method = build_component(result.method.component.settings, allowed=plugins)
        return bool(list_read_layers(method, model)) and model.cam_layers.layout is None
    return False


def _refuse_other_rules(baseline: Baseline, methods: Collection[str], verb: str = "scored") -> None:
    if methods:
        raise UsageError(
            f"baseline={baseline.name}: An earlier version has {verb} the heatmaps of "
            f"{join_words(sorted(methods))} by other rules, so the values cannot be compared. "
            f"{_advise_renewal(baseline)}"
        )


def _advise_renewal(baseline: Baseline) -> str:
    return (
        "Repeat the baseline's `pixel-quorum run` with the checkpoint that you trust, and then run "
        f"{_format_promotion(baseline, '<its directory>')}."
    )


def _format_promotion(baseline: Baseline, out: str) -> str:
    name = baseline.name if baseline.promoted else "<name>"
    return f"`pixel-quorum reevaluate promote=true baseline={name} out={out}`"
