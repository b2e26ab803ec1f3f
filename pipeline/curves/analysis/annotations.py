"""Complete the table of images with their attributes, their subjects and the size of their objects.

The rows do not store these values, because no fingerprint would notice a corrected attribute. A
sample is read again if its shard has changed.
"""

import json
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Any

import numpy as np

from ...analysis.statistics.units import Units, group_images
from ...attribution.metrics.boxes import Boxes
from ...attribution.metrics.masks import MaskReader
from ...core.components import build_component, compute_fingerprint
from ...core.storage import RunDir
from ...data import SampleRef
from ...data.identities import read_identities
from ...data.members import read_sample_members
from ...data.sample_columns import READER_THREADS, parse_columns, read_header_columns
from ...data.selection import ShardSelection
from ...data.shards import Shards
from ...data.source_changes import locate_unchanged_images
from ...data.stored_images import ImageId, ImageRecord, ImageTable
from ...errors import UsageError


@dataclass(frozen=True)
class _ObjectReader:
    """Measures objects as the run's metrics read them. Masks take precedence over boxes."""

    boxes: Boxes
    masks: MaskReader | None

    @property
    def stamp(self) -> str:
        masks = self.masks and [repr(self.masks), *self.masks.stamp_masks()]
        return compute_fingerprint([self.boxes.field, self.boxes.form, masks])

    def read_columns(self, ref: SampleRef) -> tuple[dict[str, Any], bool]:
        """Return a sample's columns, and whether it has objects. Damage gives no values."""
        with suppress(ValueError, TypeError):
            member = read_sample_members(ref, ["json"]).get("json", b"{}")
            has_boxes = isinstance(record := json.loads(member), dict) and record.get(
                self.boxes.field
            )
            return parse_columns(member), bool(self.masks or has_boxes)
        return {}, bool(self.masks)

    def measure(self, data: Shards, ref: SampleRef) -> float | None:
        """Return the share of an image that its objects cover."""
        metric = self.masks or self.boxes
        with suppress(ValueError, TypeError, OSError):
            return metric.measure_object_share(data.read(ref, metric.members))
        return None


class Annotations:
    """The table of images, renewed for those of some images whose data set can be read.

    Building it raises `UsageError` if one of these images has changed since the run.
    """

    def __init__(self, run: RunDir, images: Sequence[ImageId], plugins: Sequence[str]):
        self._run, self._images = run, images
        self._table = ImageTable.load(run)
        self._records = self._table.records
        self._unmeasured: dict[ImageId, partial[float | None]] = {}
        for found, selections in locate_unchanged_images(run, images, plugins, self._table):
            with suppress(OSError):
                reader = _build_object_reader(run, found.data.name, plugins)
                self._read_changed_samples(found.data, reader, selections)
                self._read_subjects(found.data, selections)

    def read_units(self) -> Units | None:
        """Return the images that are not independent, or None if there are none."""
        stored = Units.load(self._run)
        subjects = stored.subjects or group_images(
            {
                (shard, key): (dataset, record.subject)
                for dataset, shard, key in self._images
                if (record := self._records.get((dataset, shard, key))) and record.subject
            }
        )
        return Units(stored.copies, subjects) if stored.copies or subjects else None

    @cached_property
    def table(self) -> ImageTable:
        """The table with the sizes of the objects, for which their images have to be read."""
        with ThreadPoolExecutor(READER_THREADS) as pool:
            shares = pool.map(lambda measure: measure(), self._unmeasured.values())
            for image, share in zip(self._unmeasured, shares, strict=True):
                self._records[image] = self._records[image]._replace(object_share=share)
        return self._table

    def _read_changed_samples(
        self, data: Shards, reader: _ObjectReader, selections: Sequence[ShardSelection]
    ) -> None:
        stamps, refs, reader_stamp = {}, [], reader.stamp
        for index, positions in selections:
            stamp = stamps[index.shard] = compute_fingerprint([reader_stamp, index.stamp])
            keys = index.keys.take(positions).to_pylist()
            records = self._table.find_records(data.name, index.shard, keys)
            refs += index.iter_refs(positions[np.array([x.stamp != stamp for x in records], bool)])
        with ThreadPoolExecutor(READER_THREADS) as pool:
            is_in_memory = all(type(ref.members.get("json", b"")) is bytes for ref in refs)
            results = (map if is_in_memory else pool.map)(reader.read_columns, refs)
            for ref, (columns, has_objects) in zip(refs, results, strict=True):
                image = data.name, ref.shard, ref.key
                record = self._records.get(image, ImageRecord()).with_columns(columns)
                self._records[image] = record._replace(stamp=stamps[ref.shard], object_share=None)
                if has_objects:
                    self._unmeasured[image] = partial(reader.measure, data, ref)

    def _read_subjects(self, data: Shards, selections: Sequence[ShardSelection]) -> None:
        def read_columns(refs: Sequence[SampleRef]) -> list[dict[str, Any]]:
            texts = (self._records[data.name, ref.shard, ref.key].attributes for ref in refs)
            return [
                read_header_columns(ref) | json.loads(text or "{}")
                for ref, text in zip(refs, texts, strict=True)
            ]

        subjects = read_identities(data, selections, read_columns).values
        for index, positions in selections:
            for key in index.keys.take(positions).to_pylist():
                image, subject = (data.name, index.shard, key), subjects.get((index.shard, key))
                if self._records[image].subject != subject:
                    self._records[image] = self._records[image]._replace(subject=subject)


def _build_object_reader(run: RunDir, dataset: str, plugins: Sequence[str]) -> _ObjectReader:
    """Read objects as the latest metrics of a data set do."""
    settings = {
        json.dumps(stored.metric, sort_keys=True): stored.metric or {}
        for stored in reversed(run.read_stored_settings())
        if stored.dataset.get("name") == dataset
    }
    metrics = []
    for metric in settings.values():
        with suppress(UsageError, AttributeError, OSError):
            metrics.append(build_component(metric, "metric", plugins))
    masks = (x for x in metrics if isinstance(x, MaskReader) and (x.mask_folder or x.members))
    boxes = next((x for x in metrics if isinstance(x, Boxes)), Boxes())
    return _ObjectReader(boxes, next(masks, None))
