"""Test the boxes of a dataset as a whole, since a wrong box looks valid on a single image."""

import json
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from ..attribution.metrics.boxes import Boxes
from ..data import Sample, SampleRef
from ..data.annotations.frames import SIZE_ADVICE, BoxFitError, turn_to_other_view
from ..data.decoding.images import read_image_size
from ..data.description import join_examples
from ..data.members import read_sample_members
from ..errors import UsageError
from ..inference.answers.box import Box
from ..inference.players.bounding_boxes import LabelledBox, find_model_classes, read_labelled_boxes
from ..studies.base.work import Work
from .box_readings import (
    CONFIRMING_ADVICE,
    EDGE_TOLERANCE,
    BoxJudge,
    Reading,
    decode_thumbnails,
    iter_copy_sizes,
    iter_format_readings,
    iter_readings,
    mark_fitting_boxes,
)
from .sampling import read_annotated_images

MAX_FAULTY_SHARE = 0.15
MIN_FAULTY_IMAGES = 3
"""A smaller share or number are slips of an annotator, which get failed rows."""
MIN_FORMAT_SHARE = 0.97
"""Another format is advised first if this share of all boxes then lie inside their images."""
MIN_OVERHANG_RATIO = 3
MIN_MARGIN_GAP = 0.12
"""Boxes are off centre if their free margins on both axes differ by this share of the image."""
MIN_FREE_STRIP = 0.2
"""On a single axis, the free margins must differ by this share."""
MIN_MARGIN_RATIO = 2.5
"""Boxes lie in a corner if the free margins also have this ratio."""
MIN_CORNER_IMAGES = 12
"""From this many different boxes on, filling only the top left is no longer chance."""


class BoxedImage(NamedTuple):
    """A sample with its boxes, and the width and height of the image that these refer to."""

    sample: Sample
    boxes: list[LabelledBox]
    size: tuple[int, int]

    @property
    def corners_B4(self) -> np.ndarray:
        """The corners of the boxes in pixels."""
        return np.array([box.corners for box in self.boxes], dtype=float)


def check_boxes(work: Work) -> None:
    """Refuse boxes that a metric or an answer would read in the wrong size, format or numbering."""
    readers: dict[tuple[str, str], list[Boxes | Box]] = {}
    for reader in (*work.metrics.values(), work.answer if work.target == "label" else None):
        if isinstance(reader, Boxes | Box):
            readers.setdefault((reader.field, reader.form), []).append(reader)
    for (field, form), users in readers.items():
        images = check_box_places(_read_boxed_images(work, field, form), work.data.box_size)
        rules = {reader.classes for reader in users if isinstance(reader, Boxes)} - {"all"}
        if rules and work.answer is None:
            _check_box_classes(images)


def read_boxed_image(
    sample: Sample, field: str = "boxes", form: str = "xyxy"
) -> BoxedImage | BoxFitError | None:
    """Return a sample with its boxes, or why they do not fit, or None if it has no valid boxes."""
    try:
        boxes = read_labelled_boxes(sample, field, form)
        height, width = read_image_size(sample.encoded, exif=sample.exif is True)
    except BoxFitError as error:
        return error
    except ValueError, KeyError, TypeError:  # The image's row reports the cause.
        return None
    image = BoxedImage(sample, boxes, (width, height))
    return image if np.isfinite(image.corners_B4).all() else None


def check_box_places(
    results: Sequence[BoxedImage | BoxFitError], box_size: float | Sequence[float] | None
) -> list[BoxedImage]:
    """Return the sampled images whose boxes fit, or raise UsageError if the boxes are misread."""
    misfits = [result for result in results if isinstance(result, BoxFitError)]
    if len(misfits) >= MIN_FAULTY_IMAGES and _are_many(len(misfits), len(results)):
        formats = _describe_fitting_formats(results)
        cause = f"{formats} Otherwise, consider the example" if formats else "For example,"
        raise UsageError(
            f"dataset.boxes: The boxes of {len(misfits)} of {len(results)} sampled images do not "
            f"fit their image. {cause} {misfits[0]}"
        )
    images = [result for result in results if isinstance(result, BoxedImage)]
    if images and (problem := describe_misplaced_boxes(images, box_size)):
        raise UsageError(f"dataset.boxes: {problem}")
    return images


def describe_misplaced_boxes(
    images: Sequence[BoxedImage], box_size: float | Sequence[float] | None = None
) -> str:
    """Say why boxes seem to miss their objects, and what to set, or return an empty string."""
    fractions = [image.corners_B4 / np.tile(image.size, 2) for image in images]
    bounds_N4 = np.array([[*x[:, :2].min(0), *x[:, 2:].max(0)] for x in fractions])
    n_reversed = sum(bool((x[:, 2:] < x[:, :2]).any()) for x in fractions)
    if _are_many(n_reversed, len(images)):
        return (
            f"In {n_reversed} of {len(images)} sampled images, a box ends before it starts, so its "
            "numbers are not corners. Set dataset.box_format to xywh (left, top, width, height) or "
            "cxcywh (centre, width, height)."
        )
    doubt = _describe_overhang(bounds_N4)
    if box_size is not None and doubt and images[0].sample.box_fit != "clip":
        return (
            f"{doubt} Check dataset.box_size. If the objects extend so far, set "
            "dataset.box_fit=clip."
        )
    if box_size == 1:
        return ""
    is_shifted, corner = _judge_margins(bounds_N4)
    doubt = doubt or _describe_ignored_sizes(images) or corner
    is_suspect = bool(doubt) or is_shifted
    better, is_confirmed = _compare_readings(images, is_suspect)
    confirmation = CONFIRMING_ADVICE
    if box_size is not None:
        confirmation = (
            f"The boxes were read with dataset.box_size={box_size}. If you have made sure that "
            "this is right, scale them to their images, and set dataset.box_size=1."
        )
    if better:
        cause = f"The boxes fit their images far better if they {better.description}."
        return " ".join(filter(None, [doubt, cause, better.advice, confirmation]))
    if doubt and not is_confirmed and box_size is None:
        other_cause = "The boxes may also have another dataset.box_format."
        return f"{doubt} {SIZE_ADVICE} {other_cause} {confirmation}"
    return ""


def _read_boxed_images(work: Work, field: str, form: str) -> list[BoxedImage | BoxFitError]:
    """Read images with boxes from all classes."""

    def read(ref: SampleRef) -> BoxedImage | BoxFitError | None:
        try:
            # In an archive, only the dataset can locate a member.
            if not ref.source and not json.loads(read_sample_members(ref, ["json"])["json"])[field]:
                return None
            return read_boxed_image(work.read_sample(ref), field, form)
        except ValueError, KeyError, TypeError:  # The image's row reports the cause.
            return None

    return read_annotated_images(work, read)


def _describe_fitting_formats(results: Sequence[BoxedImage | BoxFitError]) -> str:
    """Name the other formats in which nearly all boxes lie inside their images, if any."""
    if not all(len(result.corners_B4) for result in results):
        return ""
    corners_N4 = np.vstack([result.corners_B4 for result in results])
    size_N4 = np.vstack([np.tile(x.size, (len(x.corners_B4), 2)) for x in results])
    shares = [
        (mark_fitting_boxes(reading.corners_N4 / size_N4).mean(), reading)
        for reading in iter_format_readings(corners_N4)
    ]
    shares.sort(key=lambda pair: -pair[0])
    fitting = {x.description: x for share, x in shares if share >= MIN_FORMAT_SHARE}
    return " ".join(
        f"They {'also ' * bool(rank)}fit if they {reading.description}. {reading.advice}"
        for rank, reading in enumerate(fitting.values())
    )


def _are_many(n_faulty: int, n_images: int) -> bool:
    """Return whether faults are systematic. In a tiny dataset, they must concern all images."""
    return n_faulty >= min(MIN_FAULTY_IMAGES, n_images) and n_faulty > MAX_FAULTY_SHARE * n_images


def _describe_overhang(bounds_N4: np.ndarray) -> str:
    """Describe boxes that leave their images on one side. Truncated objects do so on both sides."""
    counts = {
        "left or top": int((bounds_N4[:, :2] < -EDGE_TOLERANCE).any(1).sum()),
        "right or bottom": int((bounds_N4[:, 2:] > 1 + EDGE_TOLERANCE).any(1).sum()),
    }
    (_, fewer), (edge, more) = sorted(counts.items(), key=lambda item: item[1])
    if not _are_many(more, len(bounds_N4)) or more < MIN_OVERHANG_RATIO * fewer:
        return ""
    return f"In {more} of {len(bounds_N4)} sampled images, a box reaches beyond the {edge} edge."


def _describe_ignored_sizes(images: Sequence[BoxedImage]) -> str:
    """Describe stated sizes that `box_fit=clip` ignores, although the images may be resized."""
    if images[0].sample.box_fit != "clip":
        return ""
    frames = (json.loads(x.sample.members["json"]).get("box_frame") or {} for x in images)
    n_other = sum(
        frame.get("units") == "pixels" and sorted(frame.get("size", x.size)) != sorted(x.size)
        for frame, x in zip(frames, images, strict=True)
    )
    if not _are_many(n_other, len(images)):
        return ""
    return (
        f"The annotations of {n_other} of {len(images)} sampled images state another size, which "
        "dataset.box_fit=clip ignores. If the images were resized, set dataset.box_fit=stretch."
    )


def _judge_margins(bounds_N4: np.ndarray) -> tuple[bool, str]:
    """Return whether the boxes seem shifted, and describe many different boxes in the top left.

    Another scale moves boxes along the diagonal, and another aspect ratio leaves a strip free.
    """
    # These are the free shares of the width and the height, before and after nearly all boxes.
    before_2 = np.quantile(bounds_N4[:, :2], 0.05, 0)
    after_2 = 1 - np.quantile(bounds_N4[:, 2:], 0.95, 0)
    is_off_centre = max((after_2 - before_2).min(), (before_2 - after_2).min()) >= MIN_MARGIN_GAP
    is_varied = len(np.unique(bounds_N4, axis=0)) >= MIN_CORNER_IMAGES
    if not (is_varied and is_off_centre and (after_2 > MIN_MARGIN_RATIO * before_2).all()):
        return bool(is_off_centre or (after_2 - before_2).max() >= MIN_FREE_STRIP), ""
    return True, (
        f"Nearly all boxes of {len(bounds_N4)} sampled images lie in the left {1 - after_2[0]:.0%} "
        f"and the top {1 - after_2[1]:.0%}, as if they were drawn on smaller copies."
    )


def _compare_readings(
    images: Sequence[BoxedImage], is_suspect: bool
) -> tuple[Reading | None, bool]:
    """Return a far better reading of each image's largest box, and whether the present one fits."""
    thumbnails = decode_thumbnails([image.sample for image in images])
    if not (images := [images[position] for position in thumbnails]):
        return None, False
    corners = [max(x.corners_B4, key=lambda box_4: np.prod(box_4[2:] - box_4[:2])) for x in images]
    turned = [turn_to_other_view(box_4, x.sample) for box_4, x in zip(corners, images, strict=True)]
    corners_N4, size_N2 = np.array(corners), np.array([image.size for image in images])
    view, exif = ("stored", "null") if images[0].sample.exif else ("upright", "true")
    other_view = Reading(
        np.vstack(turned),
        f"refer to the {view} view of the photographs that have an EXIF rotation",
        f'Add "dataset.exif={exif}" to the settings.',
    )
    judge = BoxJudge(list(thumbnails.values()), corners_N4, size_N2)
    rivals = [other_view, *iter_readings(corners_N4, size_N2)]
    better = judge.find_better_reading([*rivals, *iter_copy_sizes(corners_N4, size_N2)], is_suspect)
    return better, judge.confirms_present_reading(rivals)


def _check_box_classes(images: Sequence[BoxedImage]) -> None:
    """Refuse classes of boxes that are not the model's, or whose numbers contradict the labels."""
    n_labelled = n_contradicting = 0
    is_known_by_category: dict[object, bool] = {}
    for sample, boxes, _ in images:
        categories = {box.category for box in boxes} - {None}
        is_known_by_category |= {
            category: bool(find_model_classes(category, sample.class_names))
            for category in categories
        }
        if sample.label is not None and categories and all(isinstance(x, int) for x in categories):
            n_labelled += 1
            n_contradicting += categories.isdisjoint(sample.known_classes)
    if is_known_by_category and not any(is_known_by_category.values()):
        names = join_examples(sorted(map(str, is_known_by_category)))
        problem = f"The classes of the boxes ({names}) are no classes of the model."
    elif n_contradicting and _are_many(n_contradicting, n_labelled):
        problem = (
            f"In {n_contradicting} of {n_labelled} sampled images, no box has the number of the "
            "image's class."
        )
    else:
        return
    raise UsageError(
        f"dataset.boxes: {problem} Give the boxes the names of the model's classes, which "
        "dataset.class_names lists, or number them like the labels. To score all boxes of an "
        "image, give the metric the setting classes=all."
    )
