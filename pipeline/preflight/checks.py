"""Check a model and a dataset for common mistakes, on a few images.

This module reads the images, describes the model, and checks the labels, the features and the
softmax. It then runs the checks in `end_points` and `localisation`. The accuracy is judged in
`label_check`.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import Any

import torch
from torch import Tensor

from ..analysis.report.tables import format_text_table
from ..core.components import get_component_name
from ..core.system.error_messages import end_sentence, format_one_line
from ..core.system.failures import format_failure_reasons
from ..data import Sample, SampleRef
from ..data.classes.class_matching import remap_sample_label
from ..data.shards import Shards
from ..errors import UsageError
from ..inference.answers import Answer
from ..inference.masking import Masking
from ..inference.masking.donors import Donors
from ..models import Model
from ..models.questions import YES_CLASS
from ..studies.base.work import match_classes, preprocess_sample, resolve_target
from .batch import CheckBatch
from .end_points import check_end_points
from .label_agreement import MAX_RELATIVE_ENTROPY, measure_relative_entropy
from .localisation import check_localisation
from .preprocessing import list_variants
from .report import CheckReport
from .significance import SIGNIFICANCE_LEVEL, compute_sign_flip_p_value

MAX_TOP_PROBABILITY = 0.99
"""Above this mean probability of the prediction, the softmax is saturated on most images."""


def check_model_and_data(
    model: Model,
    data: Shards,
    refs: Iterable[SampleRef],
    *,
    maskings: Sequence[Masking],
    images: int,
    methods: Mapping[str, Any] = MappingProxyType({}),
    answer: Answer | None = None,
    target: str = "prediction",
) -> CheckReport:
    """Run the checks on the first readable images of `refs`.

    The checks of the softmax, the maskings, the preprocessing and the heatmaps are skipped unless
    the model's output is a softmax.

    A `UsageError` is raised if no image can be read, or if a masking does not fit the model.
    """
    # Fail here if the preprocessing is invalid. Otherwise every image would seem to be unreadable.
    _ = model.transform
    classes = match_classes(data, model, explains_classes=answer is None)
    members = getattr(answer, "members", ()) if target == "label" else ()
    samples, x_BCHW = _read_first_images(model, data, refs, images, members)
    if classes.model_indices is not None:
        samples = [remap_sample_label(sample, classes.model_indices) for sample in samples]
    batch = CheckBatch(
        x_BCHW=x_BCHW,
        labels_B=torch.tensor([-1 if sample.label is None else sample.label for sample in samples]),
        samples=samples,
        model=model,
        answer=answer,
        target=resolve_target(target, classes.names),
    )
    logits_BK = batch.compute_logits(batch.x_BCHW)

    report = CheckReport()
    report.facts["model"] = f"{model.name}, weights {model.weights_hash[:8]}"
    report.facts["images"] = f"{len(samples)}, {int((batch.labels_B >= 0).sum())} of them labelled"
    if answer is not None:
        _check_answers(report, batch)
    elif model.output != "scalar":
        _check_label_range(report, batch.labels_B, n_classes=logits_BK.shape[1])
        if classes.warning:
            report.warnings.append(classes.warning)
    _check_network(report, model)
    if model.output != "softmax":  # The remaining checks need classes that exclude each other.
        report.facts["output"] = model.output
        return report
    if answer is None:
        _check_softmax(report, logits_BK)
    # The images of a check have no donors, because these are drawn for a whole run.
    if own_fills := [masking for masking in maskings if not isinstance(masking, Donors)]:
        check_end_points(report, batch, own_fills, logits_BK)
    _tabulate_variants(report, batch, logits_BK)
    check_localisation(report, batch, methods)
    return report


def _read_first_images(
    model: Model, data: Shards, refs: Iterable[SampleRef], n_images: int, members: Sequence[str]
) -> tuple[list[Sample], Tensor]:
    """Return the first readable samples and their preprocessed images, or raise UsageError."""
    failures: Counter[str] = Counter()
    samples: list[Sample] = []
    tensors: list[Tensor] = []
    for ref in refs:
        try:
            sample = data.read(ref, members)
            tensors.append(preprocess_sample(model, sample))
            samples.append(sample)
        except ValueError as error:
            failures[format_one_line(error)] += 1
        if len(samples) == n_images:
            break
    if not samples:
        reasons = format_failure_reasons(failures) or "the dataset is empty"
        raise UsageError(
            f"dataset.shards: None of the images can be read: {reasons}. Fix these samples, or "
            "choose other data."
        )
    return samples, torch.stack(tensors)


def _check_answers(report: CheckReport, batch: CheckBatch) -> None:
    """Add to `report` how many images have an answer to explain, and a warning about the rest."""
    failures = Counter(str(item) for item in batch.questions if isinstance(item, ValueError))
    n_images = len(batch.questions)
    n_answered = n_images - failures.total()
    name = get_component_name(batch.answer)
    report.facts["answer"] = f"{name}; {n_answered} of {n_images} images have an answer"
    if failures:
        report.warnings.append(
            f"answer: There is no answer to explain in {failures.total()} of {n_images} images: "
            f"{end_sentence(format_failure_reasons(failures))}"
        )


def _check_label_range(report: CheckReport, labels_B: Tensor, n_classes: int) -> None:
    """Report the range of the labels, and warn if the model does not have the largest label."""
    labels = labels_B[labels_B >= 0].tolist()
    if not labels:
        report.facts["classes"] = f"{n_classes}; no labels"
        return
    report.facts["classes"] = f"{n_classes}; labels from {min(labels)} to {max(labels)}"
    if max(labels) >= n_classes:
        report.warnings.append(
            f"The label {max(labels)} is not one of the model's {n_classes} classes. Check "
            "dataset.label, and the model's num_classes or the number of its prototypes."
        )


def _check_network(report: CheckReport, model: Model) -> None:
    """Report the model's features, and warn if it cannot process batches."""
    if model.has_features:
        report.facts["features"] = f"{model.n_features} features, followed by a linear classifier"
    else:
        report.facts["features"] = "none, because the network does not end in a linear classifier"
    if getattr(model.module, "one_at_a_time", False):
        report.warnings.append(
            "Images are processed one at a time, which is slow. The network either does not accept "
            "batches, or its output for an image depends on the other images in the batch."
        )


def _tabulate_variants(report: CheckReport, batch: CheckBatch, logits_BK: Tensor) -> None:
    """Add a table of the usual ways to preprocess the images.

    Without class labels, `label_check` cannot judge them. The probability of the prediction or of
    the answer then decides about a warning. Without any labels, it can reveal only BGR.
    """
    is_labelled_B = (batch.labels_B >= 0) & (batch.labels_B < logits_BK.shape[1])
    has_classes = batch.answer is None and bool(is_labelled_B.any())
    has_labels = has_classes or (batch.answer is not None and batch.target == "label")

    def score(logits_BK: Tensor) -> tuple[Tensor, list[str]]:
        """Return the log-probabilities, and the cells of the accuracy and the mean probability."""
        log_p_BK, accuracy = logits_BK.log_softmax(1), "-"
        if has_classes:
            log_p_BK, labels_B = log_p_BK[is_labelled_B], batch.labels_B[is_labelled_B]
            log_p_B = log_p_BK.gather(1, labels_B[:, None])[:, 0]
            accuracy = f"{(log_p_BK.argmax(1) == labels_B).double().mean():.3f}"
        else:
            log_p_B = log_p_BK.amax(1) if batch.answer is None else log_p_BK[:, YES_CLASS]
        return log_p_B, [accuracy, f"{log_p_B.exp().mean():.3f}"]

    configured_B, cells = score(logits_BK)
    rows = [["as configured", *cells, "-"]]
    for variant in list_variants(batch.model.preprocessing):
        if (variant.is_crop and not has_classes) or not (variant.swaps_colours or has_labels):
            continue
        x_BCHW = torch.stack(list(map(variant.apply, batch.samples, batch.x_BCHW, strict=True)))
        log_p_B, cells = score(batch.compute_logits(x_BCHW))
        p_value = compute_sign_flip_p_value(log_p_B - configured_B)
        rows.append([variant.name, *cells, f"{p_value:.3f}"])
        if not has_classes and p_value < SIGNIFICANCE_LEVEL:
            report.warnings.append(
                f"The model does better with other preprocessing ({variant.name}). "
                f"{variant.format_fix()}"
            )
    probability = f"probability of {'label' if has_labels else 'prediction'}"
    headers = ["preprocessing", "accuracy", probability, "p-value of gain"]
    report.tables.append(format_text_table(headers, rows))


def _check_softmax(report: CheckReport, logits_BK: Tensor) -> None:
    """Report how confident the softmax is, and warn if it is nearly uniform or saturated."""
    probability_BK = logits_BK.softmax(1)
    top_probability = float(probability_BK.amax(1).mean())
    relative_entropy = measure_relative_entropy(logits_BK)
    entropy_text = f"entropy {relative_entropy:.3f} of the maximum"
    report.facts["softmax"] = f"mean top probability {top_probability:.3f}, {entropy_text}"
    if relative_entropy > MAX_RELATIVE_ENTROPY:
        report.warnings.append(
            f"The softmax is nearly uniform ({entropy_text}). Check that the weights are trained. "
            "For a model with prototypes, raise model.scale, which is 100 for CLIP."
        )
    elif top_probability > MAX_TOP_PROBABILITY:
        report.warnings.append(
            f"The softmax is saturated (mean top probability {top_probability:.4f}), so curves of "
            "probabilities are nearly step functions. Let each metric read log-odds instead, as "
            "with metrics.regions.read=log_odds metrics.imputed.read=log_odds. For a model with "
            "prototypes, lower model.scale."
        )
