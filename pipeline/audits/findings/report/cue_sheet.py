"""Render the sheet of a cue for the report."""

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import quote

import numpy as np

from ....analysis.report import encoding, overlays
from ....analysis.report.image_reader import RunImageReader
from ....analysis.report.templates import render_template
from ..cues.result import Finding
from ..editing.cells import upsample_cells_to_mask
from ..effects.wording import quote_class_name
from ..shortcut import Row
from .sheet import Sheet

MAX_IMAGES_PER_FINDING = 8

_RowWithRegion = tuple[Mapping[str, Any], Any]
"""The row of an image, and the cells to highlight in it."""


class CueSheet(Sheet[Finding]):
    """Shows a mark, tint, position or pattern, with its images, its test and corrected errors."""

    @property
    def gallery_images(self) -> Sequence[Row]:
        """The rows of the images that have this mark, tint or other cue, as a gallery filter."""
        return self.finding.images

    @property
    def linked_images(self) -> Sequence[Row]:
        """The rows of the example images that this shortcut's part of the report links to."""
        shown = (*_select_cue_images(self.finding), *_select_cured_images(self.finding))
        return [row for row, _ in shown]

    def draw_examples(self) -> list[np.ndarray]:
        """Return example images with the shortcut, such as a mark, dimmed outside its region."""
        assert self.stored.image_reader is not None
        shown = _highlight_regions(_select_cue_images(self.finding), self.stored.image_reader)
        return [pixels_HWC for _, pixels_HWC in shown]

    def render(self, gallery_link: str, *, has_images: bool) -> str:
        """Render the test results and example images of a mark, tint or other cue as HTML."""
        finding, image_reader = self.finding, self.stored.image_reader
        sheet = finding.summary | {
            "class_name": self.class_name,
            "gallery_link": gallery_link,
            "impact_statement": finding.describe_cost(self.class_name),
            "control_description": finding.wording.controls["added"],
        }
        if image_reader is None or not has_images:
            sheet |= {"cue_image": "", "cue_tiles": [], "flipped_examples": [], "cure_tiles": []}
        else:
            sheet |= _build_sheet_images(finding, image_reader)
        template = Path(__file__).with_suffix(".html")
        return render_template(template, finding=sheet, max_tiles=MAX_IMAGES_PER_FINDING)


def _build_sheet_images(finding: Finding, image_reader: RunImageReader) -> dict[str, Any]:
    """Return the encoded example images that the report shows for a shortcut, by template name."""
    trial = finding.trial
    classes_before = [
        quote_class_name(image_reader.format_class(prediction))
        for prediction in trial.original_predictions
    ]
    flipped = zip(classes_before, trial.original_pictures, trial.pictures, strict=True)
    return {
        "cue_image": trial.cue_picture,
        "cue_tiles": _build_tiles(_select_cue_images(finding), finding, image_reader),
        "flipped_examples": list(flipped),
        "cure_tiles": _build_tiles(_select_cured_images(finding), finding, image_reader),
    }


def _select_cue_images(finding: Finding) -> list[_RowWithRegion]:
    """Return the first few images that have a shortcut, such as a mark, each with its region."""
    return [(row, row["cells"]) for row in finding.images[:MAX_IMAGES_PER_FINDING]]


def _select_cured_images(finding: Finding) -> list[_RowWithRegion]:
    """Return the misclassified images that hiding a region corrects, with the visible region."""
    return [(row, 1 - np.float32(row["cure"])) for row in finding.cures if row["cure"]]


def _build_tiles(
    images: Sequence[_RowWithRegion], finding: Finding, image_reader: RunImageReader
) -> list[dict[str, str]]:
    """Return a thumbnail and a link for each image, and its label if it is misclassified."""
    tiles = []
    for row, pixels_HWC in _highlight_regions(images, image_reader):
        label = ""
        if row["label"] not in (None, finding.group["predicted"]):
            label = quote_class_name(image_reader.format_class(row["label"]))
        tiles.append(
            {
                "link": f"#/image/{quote('/'.join(get_image_id(row)))}",
                "key": row["key"],
                "image": encoding.encode_rgb_image(pixels_HWC / 255),
                "label": label,
            }
        )
    return tiles


def _highlight_regions(
    images: Sequence[_RowWithRegion], image_reader: RunImageReader
) -> Iterator[tuple[Mapping[str, Any], np.ndarray]]:
    """Load images, and yield each one's row and its uint8 pixels, dimmed outside its region.

    Images that cannot be read are skipped.
    """
    for row, cells_P in images[:MAX_IMAGES_PER_FINDING]:
        if not image_reader.try_read(row["shard"], row["key"]):
            continue
        pixels_HWC = image_reader.pixels_HWC
        region_HW = upsample_cells_to_mask(cells_P, pixels_HWC.shape[:2])
        yield row, (255 * overlays.highlight_image(pixels_HWC, region_HW)).round().astype(np.uint8)


def get_image_id(row: Mapping[str, Any]) -> tuple[str, str, str]:
    """Return the dataset, shard and key of a row's image."""
    return row["dataset"], row["shard"], row["key"]
