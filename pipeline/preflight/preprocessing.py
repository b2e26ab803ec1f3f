"""Detect a wrong channel order, normalisation or crop by trying the alternatives.

An alternative causes a warning if it raises the log-probability significantly, by a sign-flip test
over the images at the 5% level. docs/mistakes.md shows how often the test detects a fault.
"""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

import torch
from timm.data import (
    IMAGENET_DEFAULT_MEAN,
    IMAGENET_DEFAULT_STD,
    IMAGENET_INCEPTION_MEAN,
    IMAGENET_INCEPTION_STD,
    OPENAI_CLIP_MEAN,
    OPENAI_CLIP_STD,
)
from torch import Tensor

from ..models.questions import YES_CLASS
from ..report.tables import format_text_table
from .batch import CheckBatch, Normalisation
from .significance import SIGNIFICANCE_LEVEL, compute_sign_flip_p_value

NORMALISATIONS: dict[str, Normalisation] = {
    "mean 0.5, std 0.5": (IMAGENET_INCEPTION_MEAN, IMAGENET_INCEPTION_STD),
    "ImageNet mean and std": (IMAGENET_DEFAULT_MEAN, IMAGENET_DEFAULT_STD),
    "CLIP mean and std": (OPENAI_CLIP_MEAN, OPENAI_CLIP_STD),
    "no normalisation": ((0.0,) * 3, (1.0,) * 3),
}
"""The common normalisations, by the name that the table shows."""
CROP_ALTERNATIVES = (
    {"crop_pct": 1.0, "crop_mode": "center"},
    {"crop_pct": 1.0, "crop_mode": "squash"},
    {"crop_pct": 1.0, "crop_mode": "border"},
    {"crop_pct": 0.875, "crop_mode": "center"},
    {"interpolation": "bilinear"},
    {"interpolation": "bicubic"},
)
"""The common ways to resize and crop, as timm's settings."""


class ImageScores(NamedTuple):
    """The performance of the model on each image under one preprocessing.

    Attributes:
        log_p_B: The log-probability of the label, of the answer or, without labels, of the
            prediction.
        is_correct_B: Whether the prediction equals the label, or None if accuracy does not apply.
    """

    log_p_B: Tensor
    is_correct_B: Tensor | None

    def format_cells(self) -> list[str]:
        """Return the accuracy, or "-" if there is none, and the mean probability as table cells."""
        accuracy = "-"
        if self.is_correct_B is not None:
            accuracy = f"{float(self.is_correct_B.double().mean()):.3f}"
        return [accuracy, f"{float(self.log_p_B.exp().mean()):.3f}"]


def compare_preprocessing(batch: CheckBatch, logits_BK: Tensor) -> tuple[str, list[str]]:
    """Compare the configured preprocessing with other channel orders, normalisations and crops.

    The alternatives are compared by the probability of the label or of the labelled answer. Without
    labels, the probability of the prediction is used, and it can reveal only a wrong channel order.

    Args:
        batch: The images and the model.
        logits_BK: The logits under the configured preprocessing.

    Returns:
        A text table with one line for each preprocessing, and a warning for each alternative that
        is significantly better.
    """
    if batch.answer is None:
        has_labels = bool(_find_valid_labels(batch, logits_BK).any())
    else:
        has_labels = batch.target == "label"
    baseline = _score_images(batch, logits_BK, has_labels)
    rows = [["as configured", *baseline.format_cells(), "-"]]

    def evaluate_alternative(name: str, x_BCHW: Tensor) -> tuple[ImageScores, float]:
        """Add the table row of an alternative, and return its scores and its p-value."""
        scores = _score_images(batch, batch.compute_logits(x_BCHW), has_labels)
        p_value = compute_sign_flip_p_value(scores.log_p_B - baseline.log_p_B)
        rows.append([name, *scores.format_cells(), f"{p_value:.3f}"])
        return scores, p_value

    warnings = []
    for name, x_BCHW in _generate_colour_alternatives(batch, has_labels):
        _, p_value = evaluate_alternative(name, x_BCHW)
        if p_value < SIGNIFICANCE_LEVEL:
            warnings.append(_format_colour_warning(name))
    if baseline.is_correct_B is not None:
        crop_scores = {}
        for name, x_BCHW in _generate_crop_alternatives(batch):
            crop_scores[name], _ = evaluate_alternative(name, x_BCHW)
        warnings += _warn_about_better_crop(baseline, crop_scores)
    probability_header = f"probability of {'label' if has_labels else 'prediction'}"
    headers = ["preprocessing", "accuracy", probability_header, "p-value of gain"]
    return format_text_table(headers, rows), warnings


def _find_valid_labels(batch: CheckBatch, logits_BK: Tensor) -> Tensor:
    """Return a mask (B,) of the images whose label is one of the model's classes."""
    return (batch.labels_B >= 0) & (batch.labels_B < logits_BK.shape[1])


def _score_images(batch: CheckBatch, logits_BK: Tensor, has_labels: bool) -> ImageScores:
    """Score logits by the answer, by the labels of the labelled images, or by the prediction."""
    log_p_BK = logits_BK.log_softmax(1)
    if batch.answer is not None:
        return ImageScores(log_p_BK[:, YES_CLASS], None)
    if not has_labels:
        return ImageScores(log_p_BK.amax(1), None)
    is_labelled_B = _find_valid_labels(batch, logits_BK)
    log_p_BK = log_p_BK[is_labelled_B]
    labels_B = batch.labels_B[is_labelled_B]
    return ImageScores(log_p_BK.gather(1, labels_B[:, None])[:, 0], log_p_BK.argmax(1) == labels_B)


def _generate_colour_alternatives(
    batch: CheckBatch, has_labels: bool
) -> Iterator[tuple[str, Tensor]]:
    """Yield the name and the images for BGR order and, with labels, each other normalisation."""
    if batch.x_BCHW.shape[1] != 3:
        return
    yield "BGR", batch.renormalise(batch.normalisation, bgr=True)
    for name, normalisation in NORMALISATIONS.items():
        if has_labels and normalisation != batch.normalisation:
            yield name, batch.renormalise(normalisation)


def _generate_crop_alternatives(batch: CheckBatch) -> Iterator[tuple[str, Tensor]]:
    """Yield the changed settings, as `key=value` words, and the images for each other crop."""
    configured = batch.model.preprocessing
    for alternative in CROP_ALTERNATIVES:
        overrides = {key: value for key, value in alternative.items() if configured[key] != value}
        if overrides:
            name = " ".join(f"{key}={value}" for key, value in overrides.items())
            yield name, batch.preprocess_with(overrides)


def _format_colour_warning(name: str) -> str:
    """Return the warning for a channel order or normalisation that beats the configured one."""
    if name == "BGR":
        fix = "The weights may expect BGR. Reverse the input channels of their first convolution."
    else:
        fix = "Check model.preprocessing.mean and model.preprocessing.std."
    return f"The model does better with other preprocessing ({name}). {fix}"


def _warn_about_better_crop(
    baseline: ImageScores, crop_scores: Mapping[str, ImageScores]
) -> list[str]:
    """Return one warning if another crop is significantly better, or else an empty list."""
    gains_AB = torch.stack([scores.log_p_B - baseline.log_p_B for scores in crop_scores.values()])
    best_name = list(crop_scores)[int(gains_AB.mean(1).argmax())]
    n_correct_before = int(baseline.is_correct_B.sum())  # type: ignore[union-attr]
    n_correct_after = int(crop_scores[best_name].is_correct_B.sum())  # type: ignore[union-attr]
    if n_correct_after <= n_correct_before:
        return []
    # All crops are tested together, which corrects for having picked the best crop.
    if compute_sign_flip_p_value(gains_AB) >= SIGNIFICANCE_LEVEL:
        return []
    overrides = " ".join(f"model.preprocessing.{override}" for override in best_name.split())
    return [
        f"With another crop, the model classifies {n_correct_after} instead of {n_correct_before} "
        f"of {gains_AB.shape[1]} images correctly. Try `{overrides}`."
    ]
