"""Check that heatmap methods work for a model, by planting images at known positions.

There are two tests. In the first, a small image is pasted onto a grey background, and the heatmap
should prefer the image to the background. In the second, two images with different predictions are
pasted side by side, and the heatmap should prefer the image whose class is explained. The score is
an AUC: the probability that a pixel of the explained image outranks a pixel that it is compared
with.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from torch import Tensor

from ..analysis.report.tables import format_text_table
from ..attribution.methods.base import MethodTraits
from ..attribution.methods.planted import PlantedScenes, measure_localisation, plant_images
from ..models.questions import YES_CLASS, Question
from .batch import CheckBatch
from .report import CheckReport
from .significance import (
    MIN_IMAGES_FOR_SIGNIFICANCE,
    SIGNIFICANCE_LEVEL,
    compute_sign_flip_p_value,
)

CHANCE_AUC = 0.5
BACKGROUND_WARNING = (
    "Its heatmaps do not locate an image on a grey background (AUC {auc:.2f}, chance is 0.50). For "
    "this model they may be noise. Choose another method."
)
CLASS_WARNING = (
    "Of two images side by side, its heatmaps do not prefer the image whose class is explained "
    "(AUC {auc:.2f}, chance is 0.50). For this model they hardly depend on the class. Choose "
    "another method."
)
TABLE_HEADERS = ["heatmap method", "AUC against grey", "p-value", "AUC against image", "p-value"]


def check_localisation(report: CheckReport, batch: CheckBatch, methods: Mapping[str, Any]) -> None:
    """Test whether the heatmaps of each method find a planted image.

    Nothing is tested if there are too few images for a significant result.

    The report gets a table, and a warning for each method that fails a test or cannot explain the
    model. Methods that have no heatmap or are expensive are skipped, and so are the controls, which
    are meant to be noise.
    """
    methods = {name: x for name, x in methods.items() if not MethodTraits(x).is_control}
    scenes, targets, questions = _plant_on_grey(batch)
    if len(targets) < MIN_IMAGES_FOR_SIGNIFICANCE:
        return
    against_grey = dict(measure_localisation(batch.model, methods, scenes, targets, questions))
    against_image = _measure_against_other_class(batch, methods, targets)
    rows = []
    for name, result in against_grey.items():
        if isinstance(result, str):
            report.warnings.append(result)
            continue
        cells, warning = _assess_method(result, against_image.get(name))
        rows.append([name, *cells])
        if warning:
            report.warnings.append(f"{name}: {warning}")
    if rows:
        report.tables.append(format_text_table(TABLE_HEADERS, rows))


def _plant_on_grey(batch: CheckBatch) -> tuple[PlantedScenes, list[int], list[Question]]:
    """Plant each image on grey. Return the scenes with the model's predictions and questions."""
    scenes = plant_images(batch.x_BCHW)
    if batch.answer is None:
        return scenes, batch.compute_logits(scenes.image_BCHW).argmax(1).tolist(), []
    # A labelled box or mask does not match the planted image, so the model's own answer is used.
    candidates = replace(batch, x_BCHW=scenes.image_BCHW, target="prediction").questions
    questions = {i: item for i, item in enumerate(candidates) if isinstance(item, Question)}
    answered_scenes = PlantedScenes(*(tensor[list(questions)] for tensor in scenes))
    return answered_scenes, [YES_CLASS] * len(questions), list(questions.values())


def _measure_against_other_class(
    batch: CheckBatch, methods: Mapping[str, Any], targets: list[int]
) -> dict[str, Tensor | str]:
    """Return each method's AUCs on pairs of images, or nothing if there are too few pairs.

    There are no pairs if an answer is explained, because all images then have the same target.
    """
    partners = {}  # Each image gets the next image, cyclically, that has a different target.
    for i, target in enumerate(targets):
        if others := [j for j in (*range(i + 1, len(targets)), *range(i)) if targets[j] != target]:
            partners[i] = others[0]
    if len(partners) < MIN_IMAGES_FOR_SIGNIFICANCE:
        return {}
    scenes = plant_images(batch.x_BCHW[list(partners)], batch.x_BCHW[list(partners.values())])
    return dict(measure_localisation(batch.model, methods, scenes, [targets[i] for i in partners]))


def _assess_method(
    against_grey_B: Tensor, against_image_B: Tensor | str | None
) -> tuple[list[str], str | None]:
    """Return a method's four table cells, and a warning for its first failed test or None."""
    cells = []
    warning = None
    for auc_B, template in ((against_grey_B, BACKGROUND_WARNING), (against_image_B, CLASS_WARNING)):
        if warning or not isinstance(auc_B, Tensor):
            cells += ["-", "-"]
            continue
        mean_auc = float(auc_B.mean())
        p_value = compute_sign_flip_p_value(auc_B - CHANCE_AUC)
        cells += [f"{mean_auc:.3f}", f"{p_value:.3f}"]
        if p_value >= SIGNIFICANCE_LEVEL:
            warning = template.format(auc=mean_auc)
    return cells, warning
