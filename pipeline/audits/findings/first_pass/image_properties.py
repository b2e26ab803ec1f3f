"""Describe an image for the verdict: by its scores, and by its light, blur, size and columns."""

import json
from typing import Any

import numpy as np
from scipy import ndimage
from torch import Tensor
from torch.nn.functional import adaptive_avg_pool1d

from ....analysis.duplicates import make_thumbnail
from ....analysis.statistics.classifications import UNKNOWN, convert_to_log_odds
from ....data.decoding.dicom_columns import read_dicom_columns
from ....data.decoding.images import open_image, read_image_size
from ....data.packers.list_labels import UNKNOWN_LABELS_FIELD
from ....data.sample_columns import parse_columns
from ....inference.players import View
from ....studies.base.work import Row, Work

MAX_EMBEDDING_SIZE = 2048

MAX_SCORED_CLASSES = 1024
"""The scores of a softmax over more classes would outweigh the rest of a row, so they are lost."""


def describe_image(view: View) -> Row:
    """Return an image's file properties, thumbnail, brightness, sharpness, size and metadata.

    Brightness and sharpness are those of the model's input. Sharpness is the contrast of the finest
    details relative to that of the whole image, so that it does not fall with the light.
    """
    assert view.sample is not None
    pixels_HWC = view.pixels_HWC
    grey_HW = pixels_HWC.mean(2, dtype=np.float32) / 255
    height, width = read_image_size(view.sample.encoded, channels=len(view.image_CHW))
    columns = read_dicom_columns(view.sample.encoded) | parse_columns(
        view.sample.members.get("json", b"{}")
    )
    size = {"width": width, "height": height, "bytes": len(view.sample.encoded)}
    return {
        "header": json.dumps(size | _read_header(view.sample.encoded)),
        "thumbnail": make_thumbnail(pixels_HWC),
        "brightness": float(grey_HW.mean()),
        "sharpness": float(np.std(ndimage.laplace(grey_HW)) / max(float(grey_HW.std()), 1e-3)),
        "pixels": height * width,
        "attributes": json.dumps(columns, ensure_ascii=False),
    }


def reduce_features(features_D: Tensor) -> Tensor:
    """Shorten a feature vector to at most `MAX_EMBEDDING_SIZE` by linear average pooling."""
    size = min(len(features_D), MAX_EMBEDDING_SIZE)
    return adaptive_avg_pool1d(features_D[None].float(), size)[0]


def _read_header(encoded: bytes) -> dict[str, Any]:
    """Return a file's format and colour mode, and for a JPEG its mean step of quantisation."""
    try:
        image = open_image(encoded)
    except ValueError:  # The image has been decoded, so it is in a format that Pillow lacks.
        return {"format": "array"}
    tables = getattr(image, "quantization", None)
    step = round(float(np.mean(next(iter(tables.values())))), 1) if tables else None
    return {"format": image.format, "mode": image.mode, "quantisation": step}


def describe_scores(work: Work, image: View, logits_K: Tensor) -> Row:
    """Return an image's log-odds for every class, and its true labels for a multi-label model.

    The result is empty for a softmax over more than `MAX_SCORED_CLASSES` classes.
    """
    values_K = logits_K.float().numpy()
    if work.model.output == "sigmoid":
        return {"class_log_odds": values_K, "truth": _read_truth(work, image, len(values_K))}
    if len(values_K) > MAX_SCORED_CLASSES:
        return {}
    return {"class_log_odds": convert_to_log_odds(values_K[None])[0].astype(np.float32)}


def _read_truth(work: Work, image: View, n_outputs: int) -> np.ndarray:
    """Return an image's multi-label ground truth: 1, 0 or `UNKNOWN` for each model output."""
    sample = image.sample
    assert sample is not None
    truth_K = np.full(n_outputs, UNKNOWN, np.int8)
    if sample.label is None and work.data.get_folder_layout():
        return truth_K  # Only a list can say that an image has none of the labels.
    record = json.loads(sample.members.get("json", b"{}"))
    unknown = record.get(UNKNOWN_LABELS_FIELD, ()) if isinstance(record, dict) else ()
    to_outputs = work.classes.model_indices
    for label in work.data.list_annotated_classes(unknown, len(to_outputs or truth_K)):
        outputs = (label,) if to_outputs is None else to_outputs.get(label, ())
        truth_K[[output for output in outputs if output < n_outputs]] = 0
    if sample.label is not None:
        truth_K[np.isin(np.arange(n_outputs), [sample.label, *sample.other_labels])] = 1
    return truth_K
