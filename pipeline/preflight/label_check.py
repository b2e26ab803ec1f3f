"""The check of a model against its labels, with which every command begins its long work."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
import torch

from ..analysis.statistics.label_fit import MATCHING_ADVICE, OVERRULING_ADVICE
from ..core.storage import RunDir
from ..core.system.error_messages import end_sentence
from ..core.system.fact_lines import print_facts
from ..core.system.failures import format_failure_reasons
from ..data.classes.labels import group_similar_names
from ..data.shards import Shards
from ..errors import UsageError
from ..models import Model
from ..models.prediction_table import TableModel
from ..studies.base import load_row_kinds
from ..studies.base.work import match_dataset
from ..studies.base.work.class_matching import describe_match, read_dataset_names
from .checks import check_batching, check_label_range, check_softmax
from .classified_sample import ClassifiedSample
from .input_scale import describe_wrong_scale
from .known_people import describe_unknown_people
from .label_agreement import (
    IMAGES_PER_STEP,
    MIN_IMAGES,
    Alternative,
    are_labels_unrelated,
    find_better_setup,
    is_at_chance,
)
from .label_shift import find_shift
from .report import CheckReport

TIME_LIMIT_WARNING = (
    "The check of the class order and the preprocessing reached its time limit, so it may have "
    "missed a mistake."
)
TIME_LIMIT_S = 20.0
MAX_SURPLUS_SHARE = 0.05
"""A few labels beyond the last output are mistakes of single images, which get failed rows."""


@dataclass(frozen=True, kw_only=True)
class LabelCheck:
    """The result of `check_labels`.

    Attributes:
        report: How the labels were matched, the accuracy, and the warnings about it.
        model_warnings: The warnings about the network and its outputs.
        alternative: A set-up that is far better than the configured one, if there is any.
        stops: Whether the command should stop because of the warnings.
    """

    report: CheckReport = field(default_factory=CheckReport)
    model_warnings: list[str] = field(default_factory=list)
    alternative: Alternative | None = None
    stops: bool = False

    def build_error(self) -> UsageError:
        """Return the error that stops a command."""
        return UsageError(" ".join([*self.report.warnings, OVERRULING_ADVICE]))


def check_before_run(settings: Mapping[str, Any], model: Model, data: Shards) -> list[str]:
    """Say how the labels are matched and how well they fit, and print and return the warnings.

    Raises:
        UsageError: If another preprocessing is far better, or if the labels do not fit the outputs.
            A run that continues stored rows may have been allowed to go on before.
    """
    result = check_labels(settings, model, data)
    raise_if_run_stops(settings, model, data, result)
    if "labels" in (facts := result.report.facts):
        accuracy = f" The accuracy is {facts['accuracy']}." if "accuracy" in facts else ""
        print_facts(f"labels: {facts['labels']}{accuracy}")
    warnings = [*result.model_warnings, *result.report.warnings]
    for warning in warnings:
        print(f"warning: {warning}", flush=True)
    return warnings


def raise_if_run_stops(
    settings: Mapping[str, Any], model: Model, data: Shards, result: LabelCheck
) -> None:
    """Raise the UsageError of a failed check, unless the run directory's rows overrule it."""
    if result.stops and data.keys is not None:
        # A list of keys may select the model's mistakes, on which any change is an improvement.
        result = check_labels(settings, model, replace(data, keys=None))
    # An audit is a gate, so what an earlier command was allowed to do does not carry over.
    if result.stops and (_is_audit(settings) or not _was_overruled(settings["out"], model, data)):
        raise result.build_error()


def check_labels(settings: Mapping[str, Any], model: Model, data: Shards) -> LabelCheck:
    """Classify a sample from all classes, and look for a set-up that explains it far better."""
    if settings.get("answer") or model.output == "scalar":
        return LabelCheck()
    if isinstance(model, TableModel):  # All its rows were compared with the labels on reading.
        return LabelCheck()
    data, model, classes = match_dataset(settings, data, model)
    match = {"labels": describe_match(data, model, classes)}
    if settings["label_check"] == "skip":
        return LabelCheck(report=CheckReport(facts=match if data.has_own_names else {}))
    sample = ClassifiedSample(model, data, TIME_LIMIT_S, settings.get("threshold"))
    may_stop = settings["label_check"] == "stop"
    doubts = (_describe_misspelt_class, _describe_open_numbers, _describe_unread_classes)
    if warning := next(filter(None, (describe(sample) for describe in doubts)), ""):
        report = CheckReport(facts=match, warnings=[warning])
        return LabelCheck(report=report, stops=may_stop)
    sample.grow(IMAGES_PER_STEP, [])
    alternative, misfit, inputs = None, "", sample.list_inputs()
    is_untrained = settings["model"].get("weights") == "random"
    if not is_untrained:
        # A published release states its own preprocessing.
        is_release = model.has_imagenet_classes and not settings["model"].get("preprocessing")
        alternative, may_have_gaps = find_shift(sample)
        if alternative is None or may_have_gaps:
            other = find_better_setup(sample, tries_preprocessing=not is_release)
            if alternative is None or (other and other.is_conclusive):
                alternative = other
    is_conclusive = alternative is not None and alternative.is_conclusive
    is_explained = is_conclusive or is_untrained or _is_audit(settings) or _is_accurate(sample)
    if not is_explained and (warning := describe_wrong_scale(model, inputs)):
        return LabelCheck(report=CheckReport(warnings=[warning]), stops=may_stop)
    # A general model may be explained on any faces, as long as their labels are not the target.
    if alternative is None and settings.get("target") == "label":
        misfit = "" if is_untrained and len(sample) else describe_unknown_people(sample, data)
    # The verdict of an audit says that a model is poor.
    if not (misfit or is_conclusive or is_untrained or _is_audit(settings)):
        misfit = _describe_misfit(sample)
    # Even a run that explains predictions reports an accuracy, and names the predicted classes.
    stops = may_stop and bool(is_conclusive or misfit)
    report = _report_agreement(sample, alternative, misfit)
    has_labels = bool(len(sample) or sample.size_by_label)
    has_curves = any(x.get("read") != "log_odds" for x in settings.get("metrics", {}).values())
    return LabelCheck(
        report=replace(report, facts=(match if has_labels else {}) | report.facts),
        model_warnings=_list_model_warnings(sample, has_curves=has_curves),
        alternative=alternative,
        stops=stops,
    )


def _is_audit(settings: Mapping[str, Any]) -> bool:
    return "findings" in settings


def _is_accurate(sample: ClassifiedSample) -> bool:
    """Check whether most images are right, and not all by the same answer."""
    is_correct_N = sample.mark_correct()
    return len(set(sample.label_N[is_correct_N])) > 1 and bool(is_correct_N.mean() > 0.5)


def _describe_open_numbers(sample: ClassifiedSample) -> str:
    """Ask what bare numbers stand for, if the settings leave that open."""
    data, model, labels = sample.data, sample.model, sample.size_by_label.keys()
    if data.has_own_names or not labels:
        return ""
    if data.class_outputs is not None:
        outputs = data.listed_outputs
        if outputs is None or max(labels) - data.counts_labels_from_one < len(outputs):
            return ""
        return (
            f"dataset.class_outputs has {len(outputs)} entries, but the labels go up to "
            f"{max(labels)}. Give the output of each label in turn, or -1 if it has none."
        )
    names_outputs = len(read_dataset_names(data)) in (0, model.n_classes)
    if model.output == "sigmoid" and model.n_classes > 2 and labels == {0, 1} and names_outputs:
        return (
            "The labels 0 and 1 may be the no and yes of one attribute, or the first two of the "
            f"model's {model.n_classes:,} outputs. Set 'dataset.class_outputs=[-1,<its output>]' "
            "for one attribute, or 'dataset.class_outputs=[0,1]'."
        )
    return ""


def _describe_unread_classes(sample: ClassifiedSample) -> str:
    """Ask for the model's classes if its checkpoint records them, but their order is a guess."""
    data, unread = sample.data, sample.model.unread_classes
    if not unread or not data.has_own_names or data.class_names or data.class_outputs is not None:
        return ""
    return (
        f"The checkpoint records {unread[0]}, so the order of its classes is unknown. Set "
        "dataset.class_names=<file> to a file with the name of each output, one per line."
    )


def _describe_misfit(sample: ClassifiedSample) -> str:
    """Say that the labels cannot be the model's outputs, although no better order was found."""
    if sample.classes.basis == "name" and sample.data.has_own_names:
        return ""  # The labels are beyond doubt, so the model is poor.
    n_outputs = sample.model.n_classes
    largest_N = np.array([max(sample.get_outputs(x), default=0) for x in sample.label_N.tolist()])
    is_judged = len(sample) >= MIN_IMAGES
    if (
        is_judged
        and np.average(largest_N >= n_outputs, weights=sample.weight_N) > MAX_SURPLUS_SHARE
    ):
        problem = f"They go up to {largest_N.max()}, but its last output is {n_outputs - 1}."
    elif are_labels_unrelated(sample):
        problem = f"Only {sample.mark_correct().sum()} of {len(sample)} sampled images are correct."
    else:
        return ""
    return (
        f"The labels do not seem to be the model's outputs. {problem} They may be a subset of its "
        "classes that is numbered from 0, or follow another list of classes. "
        f"{MATCHING_ADVICE} If the labels are right, check model.weights."
    )


def _describe_misspelt_class(sample: ClassifiedSample) -> str:
    """Name two spellings of one class, if such spellings account for all surplus classes."""
    names, n_outputs = sample.classes.names, sample.model.n_classes
    if len(names) <= n_outputs or not (groups := group_similar_names(list(filter(None, names)))):
        return ""
    if len(names) - sum(len(group) - 1 for group in groups) != n_outputs:
        return ""
    return (
        f"{' and '.join(map(repr, groups[0]))} count as different classes, so {len(names):,} "
        f"classes are matched with {n_outputs:,} outputs. Spell them the same way."
    )


def _report_agreement(
    sample: ClassifiedSample, alternative: Alternative | None, misfit: str
) -> CheckReport:
    """Return the accuracy on the sample, with at most one warning."""
    report = CheckReport()
    if not len(sample):
        if misfit:
            report.warnings.append(misfit)
        elif sample.failures:
            reasons = end_sentence(format_failure_reasons(sample.failures))
            report.warnings.append(f"The model could not be checked against labels: {reasons}")
        return report
    n_correct = sample.count_predicted_labels()
    counts = f"{n_correct} of {len(sample)} sampled images are correct"
    report.facts["accuracy"] = f"{n_correct / len(sample):.3f}; {counts}"
    if alternative is not None:
        report.warnings.append(f"{alternative.describe()} {alternative.fix}")
    elif misfit:
        report.warnings.append(misfit)
    elif is_at_chance(sample):
        report.warnings.append(
            f"The model may be no better than chance: {counts}. Check model.weights, "
            "model.preprocessing, and that the labels are those of the training."
        )
    elif sample.is_out_of_time:
        report.warnings.append(f"{TIME_LIMIT_WARNING} So far, {counts}.")
    return report


def _list_model_warnings(sample: ClassifiedSample, *, has_curves: bool) -> list[str]:
    """Run those checks of `pixel-quorum check` for which the logits of the sample are enough."""
    report, model = CheckReport(), sample.model
    outputs = [x for label in sample.label_N.tolist() for x in sample.get_outputs(label)[:1]]
    check_label_range(report, torch.tensor(outputs), model.n_classes)
    check_batching(report, model)
    if model.output == "softmax":
        logits = list(sample.collect_logits()) if len(sample) else sample.classify_unlabelled()
        if logits:
            check_softmax(report, torch.stack(logits), has_curves=has_curves)
    return report.warnings


def _was_overruled(out: str, model: Model, data: Shards) -> bool:
    """Return whether the user has overruled the check for stored rows of the same set-up."""
    preprocessing = json.loads(json.dumps(model.preprocessing))
    return any(
        stored.weights_hash == model.weights_hash
        and stored.preprocessing == preprocessing
        and stored.dataset.get("name") == data.name
        and stored.dataset.get("class_outputs") == data.class_outputs
        and stored.label_check != "stop"
        for kind in load_row_kinds()
        for stored in RunDir(out, kind).read_stored_settings()
    )
