"""Test that masks lie on their objects. `MaskSurvey` has already judged their values."""

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

import numpy as np

from ..attribution.metrics.masks import MaskReader
from ..data import Sample, SampleRef
from ..data.annotations.frames import read_sample_orientation
from ..data.decoding.exif import UPRIGHT
from ..data.decoding.images import read_image_size
from ..errors import UsageError
from ..inference.players.object_masks import read_mask_files
from ..models.preprocessing import locate_input_pixels
from ..studies.base.work import Work
from .box_readings import CONFIRMING_ADVICE, BoxJudge, Reading, decode_thumbnails
from .sampling import read_annotated_images


class MaskedImage(NamedTuple):
    """A sample with the box around its mask, in fractions of the image.

    Attributes:
        sample: The sample.
        present_4: The box as the run would place it.
        whole_4: The box if the mask shows the whole image.
    """

    sample: Sample
    present_4: np.ndarray
    whole_4: np.ndarray


def check_masks(work: Work) -> None:
    """Refuse masks whose outlines fit the images far better in another place."""
    if work.data.box_size == 1:
        return
    readers = {
        (metric.folder, metric.member, metric.fixed_values): metric
        for metric in work.metrics.values()
        if isinstance(metric, MaskReader) and metric.reads_masks
    }
    for metric in readers.values():
        images = read_annotated_images(work, partial(_read_masked_image, work, metric))
        thumbnails = decode_thumbnails([image.sample for image in images])
        if not thumbnails:
            continue
        present_N4 = np.array([images[position].present_4 for position in thumbnails])
        whole_N4 = np.array([images[position].whole_4 for position in thumbnails])
        judge = BoxJudge(list(thumbnails.values()), present_N4, np.ones((len(thumbnails), 2)))
        uncropped = Reading(
            whole_N4,
            "show the whole images, and not the model's crop that their size suggests",
            "Resize each mask to the size of its image.",
            changes_size=True,
        )
        flipped_N4 = present_N4[:, [0, 3, 2, 1]] * [1, -1, 1, -1] + [0, 1, 0, 1]
        turned = [
            Reading(present_N4[:, [1, 0, 3, 2]], "are transposed", "Exchange their two axes."),
            Reading(flipped_N4, "are upside down", "Reverse the order of their rows."),
        ]
        better = judge.find_better_reading([uncropped], is_suspect=True)
        if better := better or judge.find_better_reading(turned, is_suspect=False):
            raise UsageError(
                f"masks: The masks fit their images far better if they {better.description}. "
                f"{better.advice} {CONFIRMING_ADVICE}"
            )


def _read_masked_image(work: Work, metric: MaskReader, ref: SampleRef) -> MaskedImage | None:
    """Locate the object of an image's first mask. Images with an EXIF rotation are left out."""
    try:
        sample = work.read_sample(ref)
        mask, *_ = read_mask_files(metric.mask_folder or metric.member or "", sample).values()
        image_hw = read_image_size(sample.encoded)
        if read_sample_orientation(sample) != UPRIGHT:
            return None
    except ValueError:  # The image's row reports the cause.
        return None
    object_HW = metric.fixed_values.split(mask)[0]
    if not object_HW.any():
        return None
    row_P, column_P = object_HW.nonzero()
    whole_4 = present_4 = _bound(row_P, column_P, object_HW.shape)
    if object_HW.shape == tuple(work.model.input_hw) != image_hw:
        resized_hw, index_HW = locate_input_pixels(image_hw, work.model.preprocessing)
        if not len(index_P := index_HW[object_HW & (index_HW >= 0)]):
            return None
        present_4 = _bound(*np.divmod(index_P, resized_hw[1]), resized_hw)
    return MaskedImage(sample, present_4, whole_4)


def _bound(row_P: np.ndarray, column_P: np.ndarray, shape: Sequence[int]) -> np.ndarray:
    """Return the box around some pixels, in fractions of an array's shape."""
    corners_4 = np.array([column_P.min(), row_P.min(), column_P.max() + 1, row_P.max() + 1])
    return corners_4 / np.tile(shape[::-1], 2)
