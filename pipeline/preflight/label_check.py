"""The check of a model against its labels, with which every command begins its long work."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import torch

from ..core.components.metric_settings import read_metrics
from ..core.storage import RunDir
from ..core.system.error_messages import end_sentence
from ..core.system.failures import format_failure_reasons
from ..data.classes.labels import group_similar_names
from ..data.shards import Shards
from ..errors import UsageError
from ..models import Model
from ..models.prediction_table import TableModel
from ..studies.base import load_row_kinds
from .checks import check_batching, check_label_range, check_softmax
from .classified_sample import ClassifiedSample
from .known_people import describe_unknown_people
from .label_agreement import IMAGES_PER_STEP, Alternative, find_better_setup, is_at_chance
from .report import CheckReport

TIME_LIMIT_WARNING = (
    "The check of the class order and the preprocessing reached its time limit, so it may have "
    "missed a mistake."
)
TIME_LIMIT_S = 20.0
OVERRULING_ADVICE = "If the set-up is right and the model is wrong, add label_check=warn."


@dataclass(frozen=True, kw_only=True)
class LabelCheck:
    """The result of `check_labels`.

    Attributes:
        report: The accuracy, and the warnings about it.
        model_warnings: The warnings about the network and its outputs.
        alternative: A set-up that is far better than the configured one, if there is any.
        stops: Whether the command should stop because of it.
    """

    report: CheckReport = field(default_factory=CheckReport)
    model_warnings: list[str] = field(default_factory=list)
    alternative: Alternative | None = None
    stops: bool = False

    def build_error(self) -> UsageError:
        """Return the error that stops a command."""
        return UsageError(" ".join([*self.report.warnings, OVERRULING_ADVICE]))


def check_before_run(settings: Mapping[str, Any], model: Model, data: Shards) -> list[str]:
    """Check a model against its labels, and print and return the warnings.

    Raises:
        UsageError: If another set-up is far better, unless the run continues stored rows.
    """
    result = check_labels(settings, model, data)
    if result.stops and not has_stored_rows(settings["out"], model, data):
        raise result.build_error()
    warnings = [*result.model_warnings, *result.report.warnings]
    for warning in warnings:
        print(f"warning: {warning}", flush=True)
    return warnings


def check_labels(settings: Mapping[str, Any], model: Model, data: Shards) -> LabelCheck:
    """Classify a sample from all classes, and look for a set-up that explains it far better."""
    if settings["label_check"] == "skip" or settings.get("answer") or model.output == "scalar":
        return LabelCheck()
    if isinstance(model, TableModel):  # All its rows were compared with the labels on reading.
        return LabelCheck()
    sample = ClassifiedSample(model, data, TIME_LIMIT_S, settings.get("threshold"))
    if warning := _describe_misspelt_class(sample):
        stops = settings["label_check"] == "stop"
        return LabelCheck(report=CheckReport(warnings=[warning]), stops=stops)
    sample.grow(IMAGES_PER_STEP, [])
    alternative = None
    if settings["model"].get("weights") != "random":
        # A published release states its own preprocessing.
        is_release = model.has_imagenet_classes and not settings["model"].get("preprocessing")
        alternative = find_better_setup(sample, tries_preprocessing=not is_release)
    # A list of keys may select the model's mistakes, on which any change is an improvement.
    may_stop = settings["label_check"] == "stop" and data.keys is None
    # A general model may be explained on any faces, as long as their labels are not the target.
    needs_people = alternative is None and settings.get("target") == "label"
    is_untrained = settings["model"].get("weights") == "random" and len(sample) > 0
    if needs_people and not is_untrained and (warning := describe_unknown_people(sample, data)):
        return LabelCheck(report=CheckReport(warnings=[warning]), stops=may_stop)
    has_curves = any(node.get("read") != "log_odds" for node in read_metrics(settings).values())
    return LabelCheck(
        report=_report_agreement(sample, alternative),
        model_warnings=_list_model_warnings(sample, has_curves=has_curves),
        alternative=alternative,
        stops=may_stop and alternative is not None and alternative.is_conclusive,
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


def _report_agreement(sample: ClassifiedSample, alternative: Alternative | None) -> CheckReport:
    """Return the accuracy on the sample, with at most one warning."""
    report = CheckReport()
    if not len(sample):
        if sample.failures:
            reasons = end_sentence(format_failure_reasons(sample.failures))
            report.warnings.append(f"The model could not be checked against labels: {reasons}")
        return report
    is_correct_N = sample.mark_correct()
    counts = f"{is_correct_N.sum()} of {len(sample)} sampled images are correct"
    report.facts["accuracy"] = f"{is_correct_N.mean():.3f}; {counts}"
    if alternative is not None:
        report.warnings.append(f"{alternative.describe()} {alternative.fix}")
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
    outputs = [sample.get_outputs(label)[0] for label in sample.label_N.tolist()]
    check_label_range(report, torch.tensor(outputs), model.n_classes)
    check_batching(report, model)
    if model.output == "softmax":
        logits = list(sample.collect_logits()) if len(sample) else sample.classify_unlabelled()
        if logits:
            check_softmax(report, torch.stack(logits), has_curves=has_curves)
    return report.warnings


def has_stored_rows(out: str, model: Model, data: Shards) -> bool:
    """Return whether a run directory has rows of these weights, preprocessing and dataset."""
    preprocessing = json.loads(json.dumps(model.preprocessing))
    return any(
        stored.get("weights_hash") == model.weights_hash
        and stored.get("preprocessing") == preprocessing
        and stored["config"]["dataset"]["name"] == data.name
        and stored["config"]["dataset"].get("class_outputs") == data.class_outputs
        for kind in load_row_kinds()
        for stored in RunDir(out, kind).read_all_metadata()
    )
