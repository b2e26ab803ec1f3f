"""Count how often each patch is in the evidence of a class, and draw these maps."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...analysis.report import encoding, overlays
from ...analysis.report.image_reader import RunImageReader
from ...core.system.name_hashes import hash_name
from ..findings.annotations.check import explain_ambiguous_masks
from ..findings.annotations.locator import ObjectLocator
from ..findings.report.pictures import view_as_class
from .fill_results import Controls, FillResult, passes_controls

MIN_IMAGES = 5
"""A class needs this many images with evidence for a map."""
MIN_OWN_CONTROLS = 3
"""A class that was sought as a wrong class this often is judged by these searches alone."""
MAX_DRAWN_IMAGES = 24
"""The picture behind a map and the share inside the object come from this many images."""
DRAWN_COLUMNS = ["dataset", "shard", "key", "fingerprint", "regions", "evidence"]


@dataclass(frozen=True, kw_only=True)
class ClassMap:
    """Where one predicted class is decided.

    Attributes:
        n: The number of images for which the model predicts it.
        n_found: The number of these that have evidence.
        frequency_N: For each patch, the share of the `n_found` images whose evidence has it.
        examples: The rows of a random sample of those images.
    """

    prediction: int
    n: int
    n_found: int
    frequency_N: np.ndarray
    examples: pa.Table


def compute_class_maps(rows: pa.Table, controls: Controls) -> tuple[list[ClassMap], int]:
    """Return the maps of the classes whose controls hold, and the number of the other classes.

    The rows must have one fingerprint. The largest classes come first. Only a grid gives maps,
    because other players differ between images.
    """
    if not rows["players"][0].as_py().startswith("grid"):
        return [], 0
    rows = rows.filter(rows["outcome"].is_valid()).sort_by("prediction")
    classes, starts, counts = np.unique(rows["prediction"], return_index=True, return_counts=True)
    maps, n_failed = [], 0
    for prediction, start, count in zip(classes.tolist(), starts, counts.tolist(), strict=True):
        class_rows = rows.slice(start, count)
        found = class_rows.filter(class_rows["evidence"].is_valid())
        if len(found) < MIN_IMAGES:
            continue
        own = {image: test for image, test in controls.items() if test[0] == prediction}
        is_specific = passes_controls(own if len(own) >= MIN_OWN_CONTROLS else controls)
        if not (is_specific and FillResult.count(class_rows).survives_other_fill):
            n_failed += 1
            continue
        patches = pc.list_flatten(found["evidence"]).to_numpy()
        count_N = np.bincount(patches, minlength=found["n_players"][0].as_py())
        order = np.argsort([hash_name(key) for key in found["key"].to_pylist()])
        maps.append(
            ClassMap(
                prediction=prediction,
                n=count,
                n_found=len(found),
                frequency_N=count_N / len(found),
                examples=found.select(DRAWN_COLUMNS).take(order[:MAX_DRAWN_IMAGES]),
            )
        )
    return sorted(maps, key=lambda class_map: -class_map.n_found), n_failed


def build_object_locator(
    reader: RunImageReader, findings_settings: Mapping[str, Any]
) -> ObjectLocator:
    """Return the reader of an audit's boxes or masks. It finds nothing if masks are ambiguous."""
    masks = findings_settings.get("masks") or {}
    folder = masks.get("folder")
    if reader.open_error or (folder and explain_ambiguous_masks(folder, reader.data)):
        return ObjectLocator()
    return ObjectLocator.from_settings(findings_settings.get("boxes") or {}, masks)


def draw_class_map(
    class_map: ClassMap, reader: RunImageReader, objects: ObjectLocator
) -> dict[str, Any] | None:
    """Return the map over the mean image, and the shares of the objects where they are annotated.

    `inside` is the mean share of the evidence that lies in the object, and `object_share` is the
    mean share of the image that does. The result is None if no image can be read.
    """
    pictures, shares = [], []
    regions_HW = None
    for row in class_map.examples.to_pylist():
        try:
            reader.read(row["shard"], row["key"], objects.members)
            regions_HW = reader.compute_regions(row)
        except ValueError, OSError:  # A report can be written where the dataset is absent.
            continue
        pictures.append(reader.pixels_HWC)
        object_HW = _mark_object(objects, reader, class_map.prediction)
        if object_HW is not None:
            evidence_HW = np.isin(regions_HW, row["evidence"])
            shares.append((object_HW[evidence_HW].mean(), object_HW.mean()))
    if regions_HW is None:
        return None
    frequency_HW = class_map.frequency_N[regions_HW]
    inside, object_share = np.mean(shares, 0).tolist() if shares else (None, None)
    return {
        "image": encoding.encode_rgb_image(overlays.tint_image(np.mean(pictures, 0), frequency_HW)),
        "inside": inside,
        "object_share": object_share,
        "n_annotated": len(shares),
    }


def _mark_object(objects: ObjectLocator, reader: RunImageReader, target: int) -> np.ndarray | None:
    """Return the object of the reader's image, or None if it has no usable mask or box."""
    try:
        object_HW = objects.outline(view_as_class(reader, target), target)
    except ValueError, OSError:
        return None
    return None if object_HW is None else object_HW.numpy()
