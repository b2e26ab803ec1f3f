"""Export the images that rely on a finding, as a table and as datasets for FiftyOne.

- `<to>/findings.parquet` and `findings.csv` have one row for each image. A row has the bounding
  box of the finding's cue and the cue's effect when it is pasted onto other images. The box (`x`,
  `y`, `width`, `height`) is in fractions of the original image, from its top left corner.
- `<to>/samples.json` opens as a `fiftyone.types.FiftyOneDataset`. It has the layout of
  `LegacyFiftyOneDataset`, the only one with heatmaps that no release of FiftyOne has to migrate.
  That layout has no schema, so `add_dynamic_sample_fields()` declares the boxes' attributes.
- `<to>/labels.json` and `data.json` are a `FiftyOneImageDetectionDataset` with only the boxes. Load
  it with `data_path="data.json"`.

- `<to>/sheets/<ID>.png` shows the cut-outs of each concept and context, finding or not.

For a concept or a context, only the images that were examined are listed.

The datasets refer to the original image files. An image that is not a local file is copied.
"""

import json
from collections.abc import Mapping
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from PIL import Image
from scipy import ndimage

from ..analysis.projection import get_original_size, project_to_original
from ..analysis.report.image_reader import RunImageReader
from ..analysis.statistics.summary_files import save_summary
from ..analysis.statistics.units import format_image_ids, list_image_names
from ..core.storage import RunDir, Storage
from ..core.system.counts import format_count
from ..core.system.file_names import key_to_path, shard_to_name
from ..data import IMAGE_EXTENSIONS
from ..data.decoding.images import decode_image
from ..data.encoding import encode_png
from ..data.file_types import is_dicom
from ..data.locations import to_local_path
from ..data.members import WholeFile
from .findings.editing.cells import upsample_cells, upsample_cells_to_mask
from .findings.image_rows import attach_columns
from .findings.results import StoredFindings
from .findings.rows import format_image_id

IMAGE_COLUMNS = ("dataset", "shard", "key", "label", "prediction", "without")
EFFECT_COLUMNS = {"put": "added", "put_low": "added_low", "put_high": "added_high"}
"""The columns with the effect of pasting a cue, and the columns that hold it for a concept."""
BOX_COLUMNS = ("x", "y", "width", "height")
WHOLE_IMAGE_BOX = [0.0, 0.0, 1.0, 1.0]
MAX_HEATMAP_SIDE_PIXELS = 256
"""Heatmaps can be small, because FiftyOne stretches them over their images."""

Box = list[float]
"""The values of the `BOX_COLUMNS`."""


def export_findings(run: RunDir, stored: StoredFindings, to: str) -> str:
    """Export the images that rely on a finding, and return a summary line for the terminal.

    Unreadable images are skipped and reported in the summary.
    """
    destination = Storage(to)
    findings, evidence, reader = stored.findings, stored.evidence, stored.image_reader
    if evidence["heat"].null_count:  # In a large dataset, only a sample has heatmaps.
        ids = {format_image_id(row["shard"], row["key"]) for x in findings for row in x.images}
        evidence = evidence.filter(pc.is_in(format_image_ids(evidence), pa.array(ids, pa.string())))
        evidence = attach_columns(run, stored.manifest["evidence"], evidence, ["heat", "cells"])
    evidence_indices = {image: index for index, image in enumerate(list_image_names(evidence))}
    rows: list[dict[str, Any]] = []
    samples: dict[str, dict[str, Any]] = {}
    errors: list[str] = []
    for finding in findings:
        assert reader is not None
        attributes = {"finding": finding.summary["name"], "what": finding.description}
        attributes |= {
            column: finding.summary.get(column, finding.summary.get(concept_column))
            for column, concept_column in EFFECT_COLUMNS.items()
        }
        for image in finding.images:
            shard, key = image["shard"], image["key"]
            try:
                reader.read(shard, key)
            except (ValueError, OSError) as error:
                errors.append(f"{shard}, {key}: {error}")
                continue
            box = next(iter(_compute_boxes(image["cells"], reader)), WHOLE_IMAGE_BOX)
            row = {column: image[column] for column in IMAGE_COLUMNS}
            row |= attributes | dict(zip(BOX_COLUMNS, box, strict=True))
            rows.append(row | {"id": finding.id})
            if (known := samples.get(f"{shard}/{key}")) is not None:
                known["tags"] = [*known["tags"], f"finding {attributes['finding']}"]
                continue  # The image keeps the box of its most severe finding.
            (evidence_row,) = evidence.slice(evidence_indices[shard, key], 1).to_pylist()
            sample = _write_sample(evidence_row, attributes, box, reader, destination)
            samples[f"{shard}/{key}"] = sample
    save_summary(destination, "findings", rows)
    _write_json(destination, "samples.json", {"samples": list(samples.values())})
    _write_detection_dataset(destination, samples)
    for concept in stored.concepts:
        if sheet := concept.sheet:
            destination.write(destination.path(f"sheets/{concept.id}.png"), encode_png(sheet))
    images = format_count(len(rows), "images")
    summary = f"{images} of {format_count(len(findings), 'findings')}: {destination.out}"
    if errors:
        summary += (
            f"; {format_count(len(errors), 'images')} could not be read, for example {errors[0]}"
        )
    return summary


def _write_detection_dataset(destination: Storage, samples: Mapping[str, Mapping]) -> None:
    """Write `labels.json` and `data.json`, with the box of each sample's finding."""
    labels: dict[str, Any] = {}
    files: dict[str, str] = {}
    for name, sample in samples.items():
        extension = sample["filepath"].rpartition(".")[2]
        files[f"{name}.{extension}"] = sample["filepath"]  # FiftyOne removes the extension again.
        (detection,) = sample["finding"]["detections"]
        label = {key: detection[key] for key in ("label", "bounding_box")}
        attributes = {key: value for key, value in detection.items() if key not in (*label, "_cls")}
        labels[name] = [label | {"attributes": attributes}]
    _write_json(destination, "labels.json", {"labels": labels})
    _write_json(destination, "data.json", files)


def _write_json(destination: Storage, name: str, content: Any) -> None:
    """Write a JSON file into the destination."""
    destination.write(destination.path(name), json.dumps(content).encode())


def _write_sample(
    evidence_row: Mapping[str, Any],
    attributes: Mapping[str, Any],
    box: Box,
    reader: RunImageReader,
    destination: Storage,
) -> dict[str, Any]:
    """Write the files of the reader's current image, and return its FiftyOne sample."""
    shard, key = evidence_row["shard"], evidence_row["key"]
    tags = [f"finding {attributes['finding']}"]
    prediction = reader.format_class(evidence_row["prediction"])
    heatmap_path = f"fields/heat/{shard_to_name(shard)}/{key_to_path(key)}.png"
    destination.write(destination.path(heatmap_path), _encode_heatmap(evidence_row["heat"], reader))
    evidence_boxes = _compute_boxes(evidence_row["cells"], reader, split_components=True)
    sample = {
        "filepath": _locate_or_copy_image(reader, shard, key, destination),
        "tags": tags,
        "finding": _build_detections([box], prediction, {"tags": tags, **attributes}),
        "evidence": _build_detections(evidence_boxes, prediction, {}),
        "heat": {"_cls": "Heatmap", "map_path": heatmap_path, "range": [0, 255]},
    }
    for field, column in (("prediction", "prediction"), ("ground_truth", "label")):
        if evidence_row[column] is not None:
            class_name = reader.format_class(evidence_row[column])
            sample[field] = {"_cls": "Classification", "label": class_name}
    return sample


def _build_detections(boxes: list[Box], label: str, fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return boxes as FiftyOne `Detections`, all with the same label and additional fields."""
    detections = [
        {"_cls": "Detection", "label": label, **fields, "bounding_box": box} for box in boxes
    ]
    return {"_cls": "Detections", "detections": detections}


def _encode_heatmap(heat_P: Any, reader: RunImageReader) -> bytes:
    """Return a heatmap of grid patches as a small PNG with the original image's aspect ratio."""
    heat_hw = upsample_cells(heat_P, reader.pixels_HWC.shape[:2])
    image = Image.fromarray((255 * _project_to_image(heat_hw, reader)).astype(np.uint8))
    image.thumbnail((MAX_HEATMAP_SIDE_PIXELS, MAX_HEATMAP_SIDE_PIXELS))
    return encode_png(image)


def _project_to_image(map_hw: np.ndarray, reader: RunImageReader) -> np.ndarray:
    """Project a map of the input onto the original current image, with 0 in the cropped parts."""
    size = get_original_size(reader)
    map_HW, is_visible_HW = project_to_original(map_hw, reader.preprocessing, size, smooth=False)
    return map_HW * is_visible_HW


def _compute_boxes(
    cells_P: Any, reader: RunImageReader, *, split_components: bool = False
) -> list[Box]:
    """Return the bounding box of some grid cells, or of each connected group of them.

    Boxes are in fractions of the original current image. The list is empty if no cell is selected.
    """
    mask_hw = upsample_cells_to_mask(cells_P, reader.pixels_HWC.shape[:2])
    components_hw = mask_hw.astype(np.int16)
    if split_components:
        ndimage.label(mask_hw, output=components_hw)
    components_HW = _project_to_image(components_hw, reader)
    height, width = components_HW.shape
    return [
        [x.start / width, y.start / height, (x.stop - x.start) / width, (y.stop - y.start) / height]
        for y, x in filter(None, ndimage.find_objects(components_HW))
    ]


def _locate_or_copy_image(
    reader: RunImageReader, shard: str, key: str, destination: Storage
) -> str:
    """Return the path of the current image's local file, or copy the image into the destination."""
    ref = reader.find_sample(shard, key)
    sample = reader.view.sample
    assert ref is not None and sample is not None
    extension = reader.data.image or next(name for name in IMAGE_EXTENSIONS if name in ref.members)
    location = ref.members[extension.lower()]
    content = sample.encoded
    if is_dicom(content):  # Its header names the patient.
        content, extension = encode_png(decode_image(content)), "png"
    elif isinstance(location, WholeFile) and (local_path := to_local_path(location.url)):
        return local_path
    copy_path = f"images/{shard_to_name(shard)}/{key_to_path(key)}.{extension}"
    destination.write(destination.path(copy_path), content)
    return copy_path
