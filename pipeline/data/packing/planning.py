"""Decide which samples go into which tar, before any tar is written."""

import hashlib
import json
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property

from ...errors import UsageError
from ..packers.entries import Entry, Reader
from ..packers.inspection import (
    PlannedSample,
    check_file_name_part,
    format_missing_images,
    inspect_entries,
)

PACKING_FORMAT_VERSION = 1
"""A part of every plan's digest. Increase it when a change alters the bytes of a tar."""


@dataclass(frozen=True)
class ShardPlan:
    """The planned content of one tar.

    Attributes:
        split: The split of all its samples, or an empty string if there are no splits.
        samples: The samples, in their order in the tar.
    """

    name: str
    split: str
    samples: Sequence[PlannedSample]

    @cached_property
    def digest(self) -> str:
        """A hexadecimal hash of everything that determines the bytes of the tar."""
        digest = hashlib.sha256(f"{PACKING_FORMAT_VERSION}\n".encode())
        for sample in self.samples:
            entry = sample.entry
            identity = [entry.key, entry.extension, entry.label, sample.size, sample.stamp]
            digest.update(json.dumps(identity).encode() + sample.json + b"\n")
            for extension, content in entry.members.items():
                digest.update(f"{extension} {len(content)}\n".encode() + content)
        return digest.hexdigest()


@dataclass(frozen=True)
class PackingPlan:
    """The planned tars of a whole dataset.

    Attributes:
        shards: The plan of each tar, split by split.
        missing_images: The paths of the listed images that were skipped because they do not exist.
    """

    name: str
    shards: Sequence[ShardPlan]
    class_names: Sequence[str] = field(repr=False)
    missing_images: Sequence[str] = field(default=(), repr=False)

    @property
    def n_images(self) -> int:
        """The number of images in all tars together."""
        return sum(len(shard.samples) for shard in self.shards)


def plan_packing(
    reader: Reader,
    *,
    name: str,
    shard_mb: float = 128,
    samples_per_shard: int | None = None,
    skip_missing: bool = False,
    on_progress: Callable[[int], None] = lambda n_images: None,
) -> PackingPlan:
    """Divide the images of a collection into tars, without reading the images.

    Each split gets its own tars. Within a split, the samples keep the order of the reader.

    Each tar's file name starts with `name`. A tar has at most `shard_mb` million bytes, unless one
    sample is larger. `skip_missing` leaves out listed images that do not exist, unless none exists.
    `on_progress` gets the number of images inspected since its previous call.

    Raises:
        UsageError: If annotations are malformed, images are missing, or two images share a key.
    """
    check_file_name_part("dataset.name", name)
    class_names = reader.class_names()
    samples_by_split: dict[str, list[PlannedSample]] = {}
    missing: list[Entry] = []
    for item in inspect_entries(reader, class_names, on_progress):
        if isinstance(item, Entry):
            missing.append(item)
        else:
            samples_by_split.setdefault(item.entry.split, []).append(item)
    if missing and not samples_by_split:
        raise UsageError(format_missing_images(missing))
    if missing and not skip_missing:
        advice = "To pack only the images that exist, set skip_missing=true."
        raise UsageError(f"{format_missing_images(missing)} {advice}")
    if not samples_by_split:
        raise UsageError("images: No image was found. See docs/datasets.md for the known layouts.")
    shards = []
    for split, samples in sorted(samples_by_split.items()):
        if split:
            first = samples[0].entry
            check_file_name_part(f"{first.origin or first.image}: split", split)
        stem = f"{name}-{split}" if split else name
        groups = _group_into_shards(samples, shard_mb * 1e6, samples_per_shard)
        for number, group in enumerate(groups):
            shards.append(ShardPlan(f"{stem}-{number:06}.tar", split, group))
    return PackingPlan(name, shards, class_names, [str(entry.image) for entry in missing])


def _group_into_shards(
    samples: Sequence[PlannedSample], max_bytes: float, max_samples: int | None
) -> Iterator[list[PlannedSample]]:
    """Cut the samples into consecutive groups, starting a new group whenever a limit is reached."""
    group: list[PlannedSample] = []
    group_bytes = 0
    for sample in samples:
        sample_bytes = sample.tar_bytes
        if group and (group_bytes + sample_bytes > max_bytes or len(group) == max_samples):
            yield group
            group = []
            group_bytes = 0
        group.append(sample)
        group_bytes += sample_bytes
    yield group
