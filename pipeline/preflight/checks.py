"""Check a model and a dataset for common mistakes, on a few images.

This module reads the images, describes the model, and checks the labels, the features and the
softmax. It then runs the checks in `end_points`, `preprocessing` and `localisation`.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import Any

import torch
from torch import Tensor

from ..answers import Answer
from ..components import get_component_name
from ..data import Sample, SampleRef
from ..data.class_matching import remap_sample_label
from ..data.shards import Shards
from ..errors import UsageError
from ..masking import Masking
from ..models import Model
from ..studies.work import match_classes, preprocess_sample, resolve_target
from ..system.error_messages import end_sentence, format_one_line
from ..system.failures import format_failure_reasons
from .batch import CheckBatch
from .end_points import check_end_points
from .localisation import check_localisation
from .preprocessing import compare_preprocessing
from .report import CheckReport

MAX_RELATIVE_ENTROPY = 0.95
"""Above this mean entropy, as a fraction of log K, the softmax hardly prefers any class."""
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
    quick: bool = False,
    has_curves: bool = True,
) -> CheckReport:
    """Run the checks on the first readable images of a dataset.

    The checks of the softmax, the maskings, the preprocessing and the heatmaps are skipped unless
    the model's output is a softmax.

    Args:
        model: The model to check.
        data: The dataset.
        refs: The samples to try, in order. Unreadable samples are skipped.
        maskings: The maskings to check.
        images: The number of images to use.
        methods: The methods whose heatmaps are checked, by name.
        answer: The part of the output to explain, or None if a class is explained.
        target: The value of the setting `target`.
        quick: Whether to run only the checks that need a single forward pass for each image.
        has_curves: Whether the command measures curves, which a saturated softmax spoils.

    Returns:
        The facts, tables and warnings of all checks.

    Raises:
        UsageError: If no image can be read, or if a masking does not work with the model.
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
    _describe_model_and_images(report, batch)
    if answer is not None:
        _check_answers(report, batch)
    elif model.output != "scalar":
        _check_labels(report, batch.labels_B, n_classes=logits_BK.shape[1])
        # A quick check is part of a run, and the run prints this warning itself.
        if classes.warning and not quick:
            report.warnings.append(classes.warning)
    _check_network(report, model)
    if model.output != "softmax":  # The remaining checks need classes that exclude each other.
        report.facts["output"] = model.output
        return report
    if answer is None:
        _check_softmax(report, logits_BK, has_curves=has_curves)
    if quick:
        return report
    check_end_points(report, batch, maskings, logits_BK)
    table, warnings = compare_preprocessing(batch, logits_BK)
    report.tables.append(table)
    report.warnings += warnings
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


def _describe_model_and_images(report: CheckReport, batch: CheckBatch) -> None:
    """Add the model's name, the number of images and the preprocessing to the facts."""
    preprocessing = batch.model.preprocessing
    size = " x ".join(map(str, preprocessing["input_size"]))
    crop = f"crop {preprocessing['crop_pct']:g} {preprocessing['crop_mode']}"
    mean, std = (" ".join(f"{value:.3f}" for value in values) for values in batch.normalisation)
    report.facts |= {
        "model": f"{batch.model.name}, weights {batch.model.weights_hash[:8]}",
        "images": f"{len(batch.x_BCHW)}, {int((batch.labels_B >= 0).sum())} of them labelled",
        "input": f"{size}, {preprocessing['interpolation']}, {crop}",
        "mean, std": f"{mean}; {std}",
    }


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


def _check_labels(report: CheckReport, labels_B: Tensor, n_classes: int) -> None:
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
    """Report the model's features and CAM layer, and warn if it cannot process batches."""
    if model.has_features:
        report.facts["features"] = f"{model.n_features} features, followed by a linear classifier"
    else:
        report.facts["features"] = "none, because the network does not end in a linear classifier"
    if getattr(model.module, "one_at_a_time", False):
        report.warnings.append(
            "Images are processed one at a time, which is slow. The network either does not accept "
            "batches, or its output for an image depends on the other images in the batch."
        )
    try:
        report.facts["CAM layer"] = model.feature_layer
    except UsageError as error:
        report.facts["CAM layer"] = f"none: {error}"


def _check_softmax(report: CheckReport, logits_BK: Tensor, *, has_curves: bool) -> None:
    """Report how confident the softmax is, and warn if it is nearly uniform or saturated."""
    probability_BK = logits_BK.softmax(1)
    top_probability = float(probability_BK.amax(1).mean())
    entropy_B = torch.special.entr(probability_BK).sum(1)
    relative_entropy = float(entropy_B.mean() / torch.tensor(logits_BK.shape[1]).log())
    entropy_text = f"entropy {relative_entropy:.3f} of the maximum"
    report.facts["softmax"] = f"largest probability {top_probability:.3f}, {entropy_text}"
    if relative_entropy > MAX_RELATIVE_ENTROPY:
        report.warnings.append(
            f"The softmax is nearly uniform ({entropy_text}). Check that the weights are trained. "
            "For a model with prototypes, raise model.scale, which is 100 for CLIP."
        )
    elif has_curves and top_probability > MAX_TOP_PROBABILITY:
        report.warnings.append(
            f"The softmax is saturated (largest probability {top_probability:.4f}), so probability "
            "curves are step functions. When you compare methods with `run` or `evaluate`, use "
            "log-odds instead (judge=regions judge.read=log_odds). For a model with prototypes, "
            "lower model.scale. `audit` measures no curves."
        )
