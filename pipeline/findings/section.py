"""Build the findings section of the HTML report, and the sample images for experiment trackers."""

import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import quote

import numpy as np

from ..report import Section, encoding, figures
from ..report.image_reader import RunImageReader
from ..report.tables import Table
from ..report.templates import render_template
from ..storage import RunDir
from .cells import upsample_cells_to_mask
from .cues import CUE_TYPES
from .verdicts import Finding

MAX_IMAGES_PER_FINDING = 8
MAX_REPORTED_FINDINGS = 12
N_EXPANDED_FINDINGS = 3
"""The report shows this many findings at once. The reader has to unfold the rest."""

_RowWithRegion = tuple[Mapping[str, Any], Any]
"""The row of an image, and the cells to highlight in it."""


def build_section(
    run: RunDir,
    verdict: str,
    findings: Sequence[Finding],
    outside_table: Table | None,
    image_reader: RunImageReader | None,
    gallery_size: int,
    linked_images: object = (),
) -> Section:
    """Render each finding with its example images and the results of its trial.

    Args:
        run: The run directory.
        verdict: The text to show if there are no findings.
        findings: The findings to show, the most severe first.
        outside_table: The table of the decisive pixels outside the objects' boxes, or None.
        image_reader: The reader of the run's images. It may be None only without findings.
        gallery_size: The setting `gallery`. If it is 0, the section contains no images.
        linked_images: Unused, because this section has no gallery of its own.

    Returns:
        The section. If there are findings, it comes first in the report.
    """
    sheets: list[dict[str, Any]] = []
    image_groups: dict[str, list[str]] = {}
    for number, finding in enumerate(findings, start=1):
        assert image_reader is not None
        class_name = image_reader.format_class(finding.group["predicted"])
        filter_name = f"{number}. {class_name}: {finding.description}"
        image_groups[filter_name] = ["/".join(_get_image_id(row)) for row in finding.images]
        sheet = finding.summary | {
            "class_name": _quote_class_name(class_name),
            "control_description": CUE_TYPES[finding.cue_kind].control_description,
            "confidence": finding.confidence,
            "gallery_link": f"#/images?finding={quote(filter_name)}",
        }
        if gallery_size:
            sheet |= _build_sheet_images(finding, image_reader)
        else:
            sheet |= {"cue_image": "", "cue_tiles": [], "flipped_examples": [], "cure_tiles": []}
        sheets.append(sheet)
    html = render_template(
        Path(__file__).with_name("section.html"),
        findings=sheets,
        n_expanded=N_EXPANDED_FINDINGS,
        max_tiles=MAX_IMAGES_PER_FINDING,
        outside_table=outside_table,
        verdict=verdict,
    )
    return Section(
        html=html,
        models=list(dict.fromkeys(finding.row["model"] for finding in findings)),
        datasets=list(dict.fromkeys(finding.row["dataset"] for finding in findings)),
        run=run,
        image_groups=image_groups,
        show_first=bool(sheets),
    )


def list_linked_images(finding: Finding) -> list[tuple[str, str, str]]:
    """List the images that the report links to for a finding, which its gallery must contain.

    Args:
        finding: A finding with its images.

    Returns:
        The dataset, shard and key of each image, without duplicates.
    """
    rows = [row for row, _ in (*_select_cue_images(finding), *_select_cured_images(finding))]
    return list(dict.fromkeys(map(_get_image_id, rows)))


def build_tracker_samples(
    findings: Sequence[Finding], image_reader: RunImageReader | None, limit: int
) -> Iterator[dict[str, Any]]:
    """Build the rows of the table of findings that is sent to an experiment tracker.

    Args:
        findings: The findings, the most severe first.
        image_reader: The reader of the run's images. It may be None only without findings.
        limit: The largest number of findings to include.

    Yields:
        The summary of each finding. If any of its images can be read, the key `cut-outs` holds them
        side by side in one uint8 array (H, W, 3).
    """
    for finding in findings[:limit]:
        assert image_reader is not None
        highlighted = _highlight_regions(_select_cue_images(finding), image_reader)
        images = [pixels_HWC for _, pixels_HWC in highlighted]
        sample: dict[str, Any] = {
            "key": finding.group["name"],
            "class": image_reader.format_class(finding.group["predicted"]),
        }
        if images:
            sample["cut-outs"] = np.hstack(images)
        yield sample | finding.summary


def _build_sheet_images(finding: Finding, image_reader: RunImageReader) -> dict[str, Any]:
    """Return the encoded images that the report shows for a finding, by their template names."""
    trial = finding.row
    classes_before = [
        _quote_class_name(image_reader.format_class(prediction))
        for prediction in trial["said_before"]
    ]
    flipped = zip(classes_before, trial["shown_before"], trial["shown"], strict=True)
    return {
        "cue_image": trial["alone"],
        "cue_tiles": _build_tiles(_select_cue_images(finding), finding, image_reader),
        "flipped_examples": list(flipped),
        "cure_tiles": _build_tiles(_select_cured_images(finding), finding, image_reader),
    }


def _select_cue_images(finding: Finding) -> list[_RowWithRegion]:
    """Return the first images that have the cue, each with the cue's region."""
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
            label = _quote_class_name(image_reader.format_class(row["label"]))
        tiles.append(
            {
                "link": f"#/image/{quote('/'.join(_get_image_id(row)))}",
                "key": row["key"],
                "image": encoding.encode_rgb_image(pixels_HWC / 255),
                "label": label,
            }
        )
    return tiles


def _highlight_regions(
    images: Sequence[_RowWithRegion], image_reader: RunImageReader
) -> Iterator[tuple[Mapping[str, Any], np.ndarray]]:
    """Yield each readable image's row and its uint8 pixels, dimmed outside its region."""
    for row, cells_P in images[:MAX_IMAGES_PER_FINDING]:
        try:
            image_reader.read(row["shard"], row["key"])
        except (ValueError, OSError):
            continue
        pixels_HWC = image_reader.pixels_HWC
        region_HW = upsample_cells_to_mask(cells_P, pixels_HWC.shape[:2])
        yield row, (255 * figures.highlight_image(pixels_HWC, region_HW)).round().astype(np.uint8)


def _get_image_id(row: Mapping[str, Any]) -> tuple[str, str, str]:
    """Return the dataset, shard and key of a row's image."""
    return row["dataset"], row["shard"], row["key"]


def _quote_class_name(name: str) -> str:
    """Put a class name in quotes and drop its index, which a reader would take for a count."""
    return "“" + re.sub(r" \(\d+\)$", "", name) + "”"
