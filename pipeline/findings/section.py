"""The report's section of findings: a sheet of pictures for each, and what its trial says."""

import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import quote

import numpy as np

from pipeline.findings.cues import CUE_TYPES
from pipeline.findings.evidence import upsample_cells_to_mask
from pipeline.findings.verdicts import Finding
from pipeline.report import Section, encoding, figures
from pipeline.report.gallery import RunImageReader
from pipeline.report.tables import Table, render_template
from pipeline.storage import RunDir

SHOWN = 8
"""Images of a finding, at most."""
MAX_REPORTED_FINDINGS = 12
"""Findings that the report has."""
FIRST = 3
"""Findings that are not folded."""


def list_linked_images(one: Finding) -> list[tuple[str, str, str]]:
    """Data set, shard and key of the images that are shown of a finding."""
    shown = [*one.images[:SHOWN], *(row for row in one.cures if row["cure"])]
    return list(dict.fromkeys(map(_place, shown)))


def _place(image: Mapping[str, Any]) -> tuple[str, str, str]:
    return image["dataset"], image["shard"], image["key"]


def build_section(
    run: RunDir,
    verdict: str,
    found: Sequence[Finding],
    outside: Table | None,
    photographs: RunImageReader | None,
    gallery: int,
    _: object = (),
) -> Section:
    """Findings as people take them in at a glance; `outside`: how much evidence lies beside the
    objects; `photographs`: theirs, where there are any."""
    sheets, groups = list[dict[str, Any]](), dict[str, list[str]]()
    for one in found:
        assert photographs is not None
        name = photographs.format_class(one.group["predicted"])
        title = f"{len(sheets) + 1}. {name}: {one.description}"
        groups[title] = ["/".join(_place(image)) for image in one.images]
        before = (_quoted(photographs.format_class(said)) for said in one.row["said_before"])
        turned = zip(before, one.row["shown_before"], one.row["shown"], strict=True)
        said = {
            "called": _quoted(name),
            "title": f"The model takes {one.description} for {_quoted(name)}",
            "control": CUE_TYPES[one.cue_kind].control_description,
            "confidence": one.confidence,
            "address": f"#/images?finding={quote(title)}",
            "pictures": _tiles(photographs, one) if gallery else [],
            "alone": one.row["alone"] if gallery else "",
            "turned": list(turned) if gallery else [],
            "cures": _tiles(photographs, one, cured=True) if gallery else [],
        }
        sheets.append(one.summary | said)
    html = render_template(
        Path(__file__).with_name("section.html"),
        sheets=sheets,
        first=FIRST,
        outside=outside,
        verdict=verdict,
    )
    models, datasets = (
        list(dict.fromkeys(one.row[column] for one in found)) for column in ("model", "dataset")
    )
    return Section(
        html=html,
        models=models,
        datasets=datasets,
        run=run,
        image_groups=groups,
        show_first=bool(sheets),
    )


def _quoted(name: str) -> str:
    """A class without its number, which would be taken for a count."""
    return "“" + re.sub(r" \(\d+\)$", "", name) + "”"


def build_tracker_samples(
    found: Sequence[Finding], photographs: RunImageReader | None, limit: int
) -> Iterator[dict[str, Any]]:
    """The first findings, each with its images in one picture, for trackers."""
    for one in found[:limit]:
        assert photographs is not None
        cut = [pixels for _, pixels in _lit(photographs, one)]
        picture = {"cut-outs": np.hstack(cut)} if cut else {}
        name = photographs.format_class(one.group["predicted"])
        yield {"key": one.group["name"], "class": name, **picture, **one.summary}


def _tiles(
    photographs: RunImageReader, one: Finding, *, cured: bool = False
) -> list[dict[str, str]]:
    """Images of a finding: the picture, where the page shows the image, and the label if the model
    says something else."""
    return [
        {
            "address": f"#/image/{quote('/'.join(_place(image)))}",
            "key": image["key"],
            "picture": encoding.encode_rgb_image(pixels_HWC / 255),
            "label": (
                _quoted(photographs.format_class(image["label"]))
                if image["label"] not in (None, one.group["predicted"])
                else ""
            ),
        }
        for image, pixels_HWC in _lit(photographs, one, cured=cured)
    ]


def _lit(
    photographs: RunImageReader, one: Finding, *, cured: bool = False
) -> Iterator[tuple[Mapping[str, Any], np.ndarray]]:
    """Images that are there, lit where they have in common what others lack, or mistakes that are
    `cured`, lit where nothing had to be hidden: uint8 (H, W, 3)."""
    images = [(image, image["cells"]) for image in one.images[:SHOWN]]
    if cured:
        images = [(row, 1 - np.float32(row["cure"])) for row in one.cures if row["cure"]]
    for image, lit in images[:SHOWN]:
        try:
            photographs.read(image["shard"], image["key"])
        except (ValueError, OSError):
            continue
        pixels_HWC = photographs.pixels_HWC
        lit_HW = upsample_cells_to_mask(lit, pixels_HWC.shape[:2])
        yield image, (255 * figures.highlight_image(pixels_HWC, lit_HW)).round().astype(np.uint8)
