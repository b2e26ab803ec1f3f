"""Read what the data set says about each image: its attributes and the size of its objects.

The rows do not store these values, because no fingerprint would notice a corrected attribute. An
aggregation keeps them in `<out>/annotations.parquet`, and reads a shard again if it has changed.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...analysis.statistics.groups import IMAGE_COLUMNS
from ...analysis.statistics.summary_files import load_table
from ...attribution.metrics.boxes import Boxes
from ...attribution.metrics.masks import MaskReader
from ...core.components import build_component, compute_fingerprint
from ...core.storage import RunDir
from ...core.system.credentials import redact_secrets
from ...data import SampleRef
from ...data.members import read_sample_members
from ...data.sample_columns import READER_THREADS, parse_columns
from ...data.shards import Shards
from ...errors import UsageError

ANNOTATIONS_FILE_STEM = "annotations"
SCHEMA = pa.schema(
    [
        *((name, pa.string()) for name in (*IMAGE_COLUMNS, "stamp", "attributes")),
        ("object_share", pa.float64()),
    ]
)

ImageName = tuple[str, ...]
"""The data set, the shard and the key of an image."""


class Annotation(NamedTuple):
    """One image's attributes as JSON, and the share of its pixels that its objects cover.

    `stamp` changes with the shard and with the settings that say how objects are read.
    """

    stamp: str = ""
    attributes: str = "{}"
    object_share: float | None = None


@dataclass(frozen=True)
class _ObjectReader:
    """Measures objects as the run's metrics read them. Masks take precedence over boxes."""

    boxes: Boxes
    masks: MaskReader | None

    @property
    def stamp(self) -> str:
        masks = self.masks and [repr(self.masks), *self.masks.stamp_masks()]
        return compute_fingerprint([self.boxes.field, self.boxes.form, masks])

    def read_annotation(self, data: Shards, ref: SampleRef, stamp: str) -> Annotation:
        """Read a sample, whose image is only needed if it has objects. Damage gives no values."""
        attributes, share = {}, None
        with suppress(ValueError, TypeError):
            member = read_sample_members(ref, ["json"]).get("json", b"{}")
            attributes = {
                name: value
                for name, value in parse_columns(member).items()
                if not name.startswith("box_")
            }
            if self.masks:
                share = self.masks.measure_object_share(data.read(ref, self.masks.members))
            elif isinstance(record := json.loads(member), dict) and record.get(self.boxes.field):
                share = self.boxes.measure_object_share(data.read(ref, self.boxes.members))
        return Annotation(stamp, json.dumps(redact_secrets(attributes)), share)


def read_annotations(
    run: RunDir, images: Sequence[ImageName], plugins: Sequence[str]
) -> dict[ImageName, Annotation]:
    """Return the stored annotations, renewed for those `images` whose data set can be read."""
    annotations = _load_annotations(run)
    unchecked: dict[tuple[str, str], list[str]] = {}
    for dataset, shard, key in images:
        unchecked.setdefault((dataset, shard), []).append(key)
    for dataset_settings, reader in _list_datasets(run, plugins):
        with suppress(UsageError, OSError):
            if unchecked:
                data = build_component(dataset_settings, "dataset", plugins)
                annotations |= _read_changed_samples(data, reader, unchecked, annotations)
    return annotations


def build_annotations_table(annotations: Mapping[ImageName, Annotation]) -> pa.Table | None:
    """Return the content of annotations.parquet, or None if no image has any annotation."""
    records = [(*image, *annotation) for image, annotation in annotations.items()]
    return pa.table(list(zip(*records, strict=True)), schema=SCHEMA) if records else None


def _load_annotations(run: RunDir) -> dict[ImageName, Annotation]:
    try:
        table = load_table(run, ANNOTATIONS_FILE_STEM).select(SCHEMA.names)
    except FileNotFoundError, KeyError, pa.ArrowInvalid:  # The data set is read instead.
        return {}
    records = zip(*(column.to_pylist() for column in table.columns), strict=True)
    return {record[:3]: Annotation(*record[3:]) for record in records}


def _list_datasets(
    run: RunDir, plugins: Sequence[str]
) -> Iterator[tuple[Mapping[str, Any], _ObjectReader]]:
    """Yield the settings of each data set, beginning with the last command's."""
    metrics_by_dataset: dict[str, dict[str, Mapping[str, Any]]] = {}
    for stored in reversed(run.read_stored_settings()):
        if stored.dataset:
            dataset = {name: x for name, x in stored.dataset.items() if name != "slice"}
            metrics = metrics_by_dataset.setdefault(json.dumps(dataset, sort_keys=True), {})
            metrics[json.dumps(stored.metric, sort_keys=True)] = stored.metric or {}
    all_metrics = {key: x for own in metrics_by_dataset.values() for key, x in own.items()}
    components = {}
    for key, settings in all_metrics.items():
        with suppress(UsageError, AttributeError, OSError):
            components[key] = build_component(settings, "metric", plugins)
    for dataset, metrics in metrics_by_dataset.items():
        own = [components.get(key) for key in metrics]
        masks = (x for x in own if isinstance(x, MaskReader) and (x.mask_folder or x.members))
        boxes = next((x for x in own if isinstance(x, Boxes)), Boxes())
        yield json.loads(dataset), _ObjectReader(boxes, next(masks, None))


def _read_changed_samples(
    data: Shards,
    reader: _ObjectReader,
    unchecked: dict[tuple[str, str], list[str]],
    stored: Mapping[ImageName, Annotation],
) -> dict[ImageName, Annotation]:
    """Read the samples that lack a current annotation, and remove their shards from `unchecked`."""
    annotations, reader_stamp = {}, reader.stamp
    with ThreadPoolExecutor(READER_THREADS) as pool:
        for index, _ in data.select_samples():
            shard = data.name, index.shard
            stamp = compute_fingerprint([index.stamp, reader_stamp])
            keys = [
                key
                for key in unchecked.pop(shard, ())
                if stored.get((*shard, key), Annotation()).stamp != stamp
            ]
            positions = np.flatnonzero(
                np.asarray(pc.is_in(index.keys, pa.array(keys, pa.string())))
            )
            for ref in index.iter_refs(positions):
                if reader.masks or "json" in ref.members or (*shard, ref.key) in stored:
                    annotations[*shard, ref.key] = pool.submit(
                        reader.read_annotation, data, ref, stamp
                    )
            if not unchecked:
                break
    return {image: future.result() for image, future in annotations.items()}
