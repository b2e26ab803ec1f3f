"""Settle what the four numbers of a box mean, and convert them to corners."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

import numpy as np

from ....errors import UsageError
from ...description import LeftOutFile
from .records import BoxSet

BOX_FORMATS = {
    "xyxy": "left, top, right, bottom",
    "xywh": "left, top, width, height",
    "cxcywh": "centre, width, height",
    "yxyx": "top, left, bottom, right",
}
UNNAMED_FORMATS = ("xyxy", "xywh", "cxcywh")
"""The formats that are considered for four numbers without names."""
BOX_UNITS = ("pixels", "fractions", "percent")
MAX_FRACTION = 1.5
"""A box without a larger number is in fractions. Annotation tools let boxes overhang the image."""
MAX_MISFIT_SHARE = 0.02
"""The share of boxes that may contradict a format, because real annotations have a few errors."""
_EDGE_TOLERANCE = 0.02


class UnclearBoxesError(UsageError):
    """The data does not show what its boxes mean. The images can be used without boxes."""

    fitting_formats: Sequence[str] = ()


@dataclass(frozen=True)
class BoxConvention:
    """What the user has said about the boxes. None leaves a question to the data.

    Attributes:
        box_format: A key of `BOX_FORMATS`.
        box_units: One of `BOX_UNITS`.
        group: The group under which messages name these settings.
        box_class: The column of a list with the class of each box, or `none`.
    """

    box_format: str | None = None
    box_units: str | None = None
    group: str = "dataset"
    box_class: str | None = None

    def __post_init__(self):
        for name, choices in (("box_format", BOX_FORMATS), ("box_units", BOX_UNITS)):
            if (value := getattr(self, name)) not in (None, *choices):
                raise UsageError(
                    f"{self.group}.{name}={value}: Use {', '.join(choices)}, or null to decide "
                    "from the data."
                )


def convert_to_corners(
    box_set: BoxSet, formats: Sequence[str], convention: BoxConvention
) -> BoxConvention:
    """Convert all boxes of a set in place to left, top, right and bottom.

    Boxes without an area are moved to `left_out`. A negative width or height comes from dragging a
    box backwards. Reversed corners may also be a size, so they become the image's `problem`.

    `formats` are those that the kind of file allows. The boxes must rule out all but one, unless
    `convention` decides. The result is the convention that was applied. UnclearBoxesError is raised
    if the format or the units remain open, or if most boxes have no area.
    """
    numbers_N4 = np.array([box for image in box_set.images for box in image.boxes], dtype=float)
    if not len(numbers_N4):
        return convention
    units = convention.box_units or _detect_units(numbers_N4, box_set.source, convention.group)
    if units == "percent":
        numbers_N4 /= 100
    box_format = convention.box_format or formats[0]
    if convention.box_format is None and len(formats) > 1:
        sizes = [
            (image.size or (np.inf, np.inf)) if units == "pixels" else (1, 1)
            for image in box_set.images
            for _ in image.boxes
        ]
        fitting = [name for name in formats if _fits(read_corners(numbers_N4, name), sizes)]
        if len(fitting) != 1:
            raise _build_format_error(box_set.source, fitting, formats, convention.group)
        (box_format,) = fitting

    corners_N4 = read_corners(numbers_N4, box_format)
    if box_format.endswith("wh"):
        is_drawn_N = (corners_N4 > 0).any(axis=1)  # Some lists write -1 for a missing box.
        corners_N4[is_drawn_N] = np.sort(corners_N4[is_drawn_N].reshape(-1, 2, 2), 1).reshape(-1, 4)
    has_area_N = _has_area(corners_N4)
    if 2 * has_area_N.sum() < numbers_N4.any(axis=1).sum():
        raise _build_format_error(box_set.source, [], list(BOX_FORMATS), convention.group)
    # Four long lists, because a list per box would make the garbage collector scan all of them.
    rows = zip(zip(*corners_N4.T.tolist(), strict=True), has_area_N.tolist(), strict=True)
    for image in box_set.images:
        classes, image.boxes, image.classes = image.classes, [], []
        image.are_fractions = units != "pixels"
        for box_class, (corners, has_area) in zip(classes, rows, strict=False):
            if has_area:
                image.add_box(corners, box_class)
            elif max(corners) > 0 and (corners[2] < corners[0] or corners[3] < corners[1]):
                image.problem = (
                    f"The box {list(corners)} ends before it starts. Swap its corners, or set "
                    f"{convention.group}.box_format if the numbers are not corners."
                )
                box_set.left_out.append(LeftOutFile(image.names[0], "a box with reversed corners"))
            else:
                box_set.left_out.append(LeftOutFile(image.names[0], "a box without an area"))
    box_set.convention = f"{box_format} in {units}"
    return replace(convention, box_format=box_format, box_units=units)


def _detect_units(numbers_N4: np.ndarray, source: str, group: str) -> str:
    """Return "fractions" or "pixels", or raise UnclearBoxesError if both kinds of box occur."""
    finite_N4 = numbers_N4[np.isfinite(numbers_N4).all(axis=1)]
    is_small_N = (np.abs(finite_N4) <= MAX_FRACTION).all(axis=1)
    if is_small_N.all():
        return "fractions"
    if (finite_N4[is_small_N] % 1).any():
        raise UnclearBoxesError(
            f"{group}.box_units: In {source}, some boxes seem to be fractions of the image (0 to "
            f"1) and other boxes pixels. Use one unit throughout, or set {group}.box_units=pixels "
            "if all boxes are in pixels."
        )
    return "pixels"


def read_corners(numbers_N4: np.ndarray, box_format: str) -> np.ndarray:
    """Read boxes in one format, and return their left, top, right and bottom."""
    first_N2, second_N2 = numbers_N4[:, :2], numbers_N4[:, 2:]
    if box_format == "xywh":
        return np.hstack([first_N2, first_N2 + second_N2])
    if box_format == "cxcywh":
        return np.hstack([first_N2 - second_N2 / 2, first_N2 + second_N2 / 2])
    return numbers_N4[:, [1, 0, 3, 2]] if box_format == "yxyx" else numbers_N4


def _has_area(corners_N4: np.ndarray) -> np.ndarray:
    """Mark the finite boxes that have a positive width and height."""
    is_ordered_N = (corners_N4[:, 2:] > corners_N4[:, :2]).all(axis=1)
    return np.asarray(is_ordered_N & np.isfinite(corners_N4).all(axis=1))


def _fits(corners_N4: np.ndarray, sizes: Sequence[Sequence[float]]) -> bool:
    """Return whether nearly all boxes have an area and lie inside images of these sizes."""
    sizes_N2 = np.array(sizes)
    margin_N2 = _EDGE_TOLERANCE * np.where(np.isfinite(sizes_N2), sizes_N2, corners_N4[:, 2:])
    is_inside_N2 = (corners_N4[:, :2] >= -margin_N2) & (corners_N4[:, 2:] <= sizes_N2 + margin_N2)
    is_misfit_N = ~(_has_area(corners_N4) & is_inside_N2.all(axis=1))
    is_placeholder_N = ~corners_N4.any(axis=1)
    return bool((is_misfit_N & ~is_placeholder_N).mean() <= MAX_MISFIT_SHARE)


def _build_format_error(
    source: str, fitting: Sequence[str], formats: Sequence[str], group: str
) -> UnclearBoxesError:
    """Build the error for boxes that fit several formats or no format."""
    cause = "can be read in several ways" if fitting else "do not fit the expected format"
    choices = " or ".join(f"{name} ({BOX_FORMATS[name]})" for name in fitting or formats)
    error = UnclearBoxesError(
        f"{group}.box_format: The numbers of the boxes in {source} {cause}. Set "
        f"{group}.box_format to {choices}."
    )
    error.fitting_formats = fitting
    return error
