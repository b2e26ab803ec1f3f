"""Findings for the tools in which people curate data: every image that rests on one, as a table and
as a data set of FiftyOne.

<to>/findings.parquet and .csv have a row an image, with the frame of the finding's cue (`x`, `y`,
`width` and `height`, shares of the photograph from its upper left corner) and what that does on
other photographs. <to>/samples.json is a `fiftyone.types.LegacyFiftyOneDataset`, the one of its
forms with heat maps that no release of FiftyOne has to migrate; labels.json and data.json are a
`FiftyOneImageDetectionDataset` of the frames alone (give it `data_path="data.json"`). Images are
their own files, or copies where they lie in tars.
"""

import io
import json
from collections.abc import Mapping
from typing import Any

import numpy as np
from PIL import Image
from scipy import ndimage

from pipeline import statistics
from pipeline.data import IMAGE_EXTENSIONS
from pipeline.data.members import WholeFile
from pipeline.data.shard_listing import to_local_path
from pipeline.export.drawing import get_original_size, project_to_original
from pipeline.export.index import key_to_path, shard_to_name
from pipeline.findings.evidence import upsample_cells, upsample_cells_to_mask
from pipeline.findings.study import load_findings
from pipeline.report.gallery import RunImageReader
from pipeline.storage import RunDir, Storage

SIDES = ("x", "y", "width", "height")
HEAT = 256
"""Pixels of a heat map's longer side, at most; FiftyOne stretches it over its image."""


def export_findings(run: RunDir, settings: Mapping[str, Any]) -> str:
    """Write those of a run into settings["to"]; says what there is."""
    _, findings, evidence, _, photographs = load_findings(run, settings)
    rows, samples = list[dict[str, Any]](), dict[str, dict[str, Any]]()
    to, lost = Storage(settings["to"]), list[str]()
    places = zip(evidence["shard"].to_pylist(), evidence["key"].to_pylist(), strict=True)
    numbers = {place: number for number, place in enumerate(places)}
    for one in findings:
        assert photographs is not None
        finding = {"finding": one.group["name"], "what": one.description}
        finding |= {name: one.summary[name] for name in ("put", "put_low", "put_high")}
        for image in one.images:
            shard, key = image["shard"], image["key"]
            try:
                photographs.read(shard, key)
            except (ValueError, OSError) as error:
                lost.append(f"{shard}, {key}: {error}")
                continue
            (own,) = evidence.slice(numbers[shard, key], 1).to_pylist()
            frame = next(iter(_frames(image["cells"], photographs)), [0.0, 0.0, 1.0, 1.0])
            columns = ("dataset", "shard", "key", "label", "prediction", "without")
            sides = dict(zip(SIDES, frame, strict=True))
            rows.append({name: image[name] for name in columns} | finding | sides)
            samples[f"{shard}/{key}"] = _sample(own, finding, frame, photographs, to)
    statistics.save_summary(to, "findings", rows)
    labels, files = dict[str, Any](), dict[str, str]()
    for name, sample in samples.items():
        file, (cue,) = sample["filepath"], sample["finding"]["detections"]
        files[f"{name}.{file.rpartition('.')[2]}"] = file  # FiftyOne takes the extension off
        plain = {part: cue[part] for part in ("label", "bounding_box")}
        more = {part: value for part, value in cue.items() if part not in (*plain, "_cls")}
        labels[name] = [plain | {"attributes": more}]
    written = {"samples": {"samples": [*samples.values()]}, "labels": {"labels": labels}}
    for name, content in (*written.items(), ("data", files)):
        to.write(to.path(f"{name}.json"), json.dumps(content).encode())
    left_out = f"; {len(lost)} left out, {lost[0]}" if lost else ""
    return f"{len(rows)} images of {len(findings)} findings: {to.out}{left_out}"


def _sample(
    evidence: Mapping[str, Any],
    finding: Mapping[str, Any],
    frame: list[float],
    photographs: RunImageReader,
    to: Storage,
) -> dict[str, Any]:
    """The image last read as FiftyOne stores one, given its row of `evidence`."""
    shard, key, tags = evidence["shard"], evidence["key"], [f"finding {finding['finding']}"]
    called = photographs.format_class(evidence["prediction"])

    def detections(frames: list[list[float]], **more: Any) -> dict[str, Any]:
        said = {"_cls": "Detection", "label": called, **more}
        return {"_cls": "Detections", "detections": [said | {"bounding_box": f} for f in frames]}

    heat_HW = _on_photograph(
        upsample_cells(evidence["heat"], photographs.pixels_HWC.shape[:2]), photographs
    )
    heat, png = Image.fromarray((255 * heat_HW).astype(np.uint8)), io.BytesIO()
    heat.thumbnail((HEAT, HEAT))
    heat.save(png, "PNG")
    file = f"fields/heat/{shard_to_name(shard)}/{key_to_path(key)}.png"
    to.write(to.path(file), png.getvalue())
    return {
        "filepath": _file(photographs, shard, key, to),
        "tags": tags,
        "finding": detections([frame], tags=tags, **finding),
        "evidence": detections(_frames(evidence["cells"], photographs, apart=True)),
        "heat": {"_cls": "Heatmap", "map_path": file, "range": [0, 255]},
        **{
            name: {"_cls": "Classification", "label": photographs.format_class(evidence[column])}
            for name, column in (("prediction", "prediction"), ("ground_truth", "label"))
            if evidence[column] is not None
        },
    }


def _on_photograph(map_hw: np.ndarray, photographs: RunImageReader) -> np.ndarray:
    """A map of the model's input at each pixel of the image last read, 0 where that is cropped."""
    size = get_original_size(photographs)
    own_HW, seen_HW = project_to_original(map_hw, photographs.preprocessing, size, smooth=False)
    return own_HW * seen_HW


def _frames(cells_P: Any, photographs: RunImageReader, *, apart: bool = False) -> list[list[float]]:
    """SIDES of a region of the image last read, or of each of its parts that lie `apart`."""
    region_hw = upsample_cells_to_mask(cells_P, photographs.pixels_HWC.shape[:2])
    parts_hw = region_hw.astype(np.int16)
    if apart:
        ndimage.label(region_hw, output=parts_hw)
    parts_HW = _on_photograph(parts_hw, photographs)
    high, wide = parts_HW.shape
    return [
        [x.start / wide, y.start / high, (x.stop - x.start) / wide, (y.stop - y.start) / high]
        for y, x in filter(None, ndimage.find_objects(parts_HW))
    ]


def _file(photographs: RunImageReader, shard: str, key: str, to: Storage) -> str:
    """Where the image last read lies, a copy beside the labels unless it is a file by itself."""
    ref, sample = photographs.find_sample(shard, key), photographs.view.sample
    assert ref is not None and sample is not None
    member = photographs.data.image or next(e for e in IMAGE_EXTENSIONS if e in ref.members)
    place = ref.members[member.lower()]
    if isinstance(place, WholeFile) and (own := to_local_path(place.url)):
        return own
    copy = f"images/{shard_to_name(shard)}/{key_to_path(key)}.{member}"
    to.write(to.path(copy), sample.encoded)
    return copy
