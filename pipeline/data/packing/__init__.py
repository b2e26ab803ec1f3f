"""Image collections to WebDataset tars: the same bytes whenever, wherever and however often packed.

A plan says what is in every tar before any is written; a tar counts as done where the file beside
it says that it was made of this very plan.
"""

import hashlib
import io
import json
import tarfile
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any

from pipeline.data.images import read_image_size
from pipeline.data.members import RangeReader
from pipeline.data.packers import (
    Entry,
    PlannedSample,
    Reader,
    check_file_name_part,
    format_missing_images,
    inspect_entries,
)
from pipeline.data.shard_listing import CLASS_NAMES_FILE, MANIFEST_FILE
from pipeline.data.tar_index import (
    INDEX_SUFFIX,
    deserialize_index,
    scan_index_content,
    serialize_index,
)
from pipeline.errors import RunError, UsageError
from pipeline.storage.directory import TEMPORARY_NAME_PATTERN, Storage
from pipeline.system.error_messages import format_one_line, translate_errors
from pipeline.system.retry import call_with_retries

PACKING_FORMAT_VERSION = 1
"""Part of every plan: raise it when a change alters a tar's bytes."""


@dataclass(frozen=True)
class ShardPlan:
    """One tar: its file name, the split of its samples, the samples in order."""

    name: str
    split: str
    samples: Sequence[PlannedSample]

    @cached_property
    def digest(self) -> str:
        """Changes with whatever would change the tar; hexadecimal."""
        found = hashlib.sha256(f"{PACKING_FORMAT_VERSION}\n".encode())
        for one in self.samples:
            said = [one.entry.key, one.entry.extension, one.entry.label, one.size, one.stamp]
            found.update(json.dumps(said).encode() + one.json + b"\n")
            for extension, content in one.entry.members.items():
                found.update(f"{extension} {len(content)}\n".encode() + content)
        return found.hexdigest()


@dataclass(frozen=True)
class PackingPlan:
    """All tars of a data set, and names by class index."""

    name: str
    shards: Sequence[ShardPlan]
    class_names: Sequence[str] = field(repr=False)

    @property
    def n_images(self) -> int:
        """How many there are."""
        return sum(len(shard.samples) for shard in self.shards)


def plan_packing(
    reader: Reader,
    *,
    name: str,
    shard_mb: float = 128,
    samples_per_shard: int | None = None,
    on_progress: Callable[[int], None] = lambda images: None,
) -> PackingPlan:
    """Shards of at most `shard_mb` million bytes and `samples_per_shard` samples, split by split.

    The order is the reader's. `told` hears how many images have been looked at. Raises UsageError
    for annotations that are wrong, images that are missing and keys that two images would share.
    """
    check_file_name_part("dataset.name", name)
    class_names = reader.class_names()
    splits: dict[str, list[PlannedSample]] = {}
    missing: list[Entry] = []
    for one in inspect_entries(reader, class_names, on_progress):
        if isinstance(one, Entry):
            missing.append(one)
        else:
            splits.setdefault(one.entry.split, []).append(one)
    if missing:
        raise UsageError(format_missing_images(missing))
    if not splits:
        raise UsageError("images: no image is there; docs/datasets.md shows the layouts")
    shards = []
    for split, samples in sorted(splits.items()):
        if split:
            check_file_name_part(
                f"{samples[0].entry.origin or samples[0].entry.image}: split", split
            )
        stem = f"{name}-{split}" if split else name
        for i, part in enumerate(_cut(samples, shard_mb * 1e6, samples_per_shard)):
            shards.append(ShardPlan(f"{stem}-{i:06}.tar", split, part))
    return PackingPlan(name, shards, class_names)


def _cut(
    samples: Sequence[PlannedSample], most_bytes: float, most: int | None
) -> Iterator[list[PlannedSample]]:
    part: list[PlannedSample] = []
    held = 0
    for one in samples:
        if part and (held + one.tar_bytes > most_bytes or len(part) == most):
            yield part
            part, held = [], 0
        part.append(one)
        held += one.tar_bytes
    yield part


def pack_shards(
    plan: PackingPlan,
    out: Storage,
    *,
    source: Mapping[str, Any],
    workers: int = 4,
    on_progress: Callable[[int], None] = lambda images: None,
) -> dict[str, Any]:
    """Write the shards that are not there yet, and what lies beside them; the manifest.

    Each of `workers` threads holds one shard in memory. `source`: settings of the reader, for the
    manifest. `told` hears how many images have been added. Raises UsageError where `out` holds
    other tars, or an image cannot be read; RunError where writing fails.
    """
    with translate_errors(f"out={out.out} cannot be read"):
        there = set(out.list_names())
    names = {shard.name for shard in plan.shards}
    if others := sorted(name for name in there - names if name.endswith(".tar")):
        raise UsageError(
            f"out={out.out}: {others[0]} ({len(others)} such tars) is no part of this packing; "
            "remove it, or give another out"
        )
    pool = ThreadPoolExecutor(workers, thread_name_prefix="pack")
    try:
        waiting = {pool.submit(_packed, shard, out, there): shard for shard in plan.shards}
        records = {}
        for done in as_completed(waiting):
            records[waiting[done].name] = done.result()
            on_progress(len(waiting[done].samples))
    finally:
        pool.shutdown(cancel_futures=True)
    held = build_manifest(plan, records, source)
    _write(out, CLASS_NAMES_FILE, "".join(f"{name}\n" for name in plan.class_names).encode())
    text = json.dumps(held, indent=1, ensure_ascii=False)
    _write(out, MANIFEST_FILE, f"{text}\n".encode())
    for name in out.list_names(include_temporary=True):  # which killed packers were about to rename
        whole = TEMPORARY_NAME_PATTERN.fullmatch(name)
        if whole and whole[1].removesuffix(INDEX_SUFFIX) in names:
            with suppress(OSError):
                out.remove(out.path(name))
    return held


def build_manifest(
    plan: PackingPlan, records: Mapping[str, Mapping[str, Any]], source: Mapping[str, Any]
) -> dict[str, Any]:
    """What manifest.json says to people and to `dataset.shards=<folder>`: of a plan, of what
    `records` tell of each of its shards, and of settings of the reader.

    `splits`: samples, samples with boxes, and samples by class index.
    """
    splits: dict[str, dict[str, Any]] = {}
    for shard in plan.shards:
        of = splits.setdefault(shard.split, {"samples": 0, "boxes": 0, "classes": Counter()})
        labels = (one.entry.label for one in shard.samples)
        of["samples"] += len(shard.samples)
        of["boxes"] += sum(bool(one.entry.boxes) for one in shard.samples)
        of["classes"].update(label for label in labels if label is not None)
    for of in splits.values():
        of["classes"] = {str(label): count for label, count in sorted(of["classes"].items())}
    return {
        "format": PACKING_FORMAT_VERSION,
        "name": plan.name,
        "source": dict(source),
        "samples": plan.n_images,
        "splits": splits,
        "shards": [
            {"name": shard.name, "split": shard.split, **records[shard.name]}
            for shard in plan.shards
        ],
    }


def _packed(shard: ShardPlan, out: Storage, there: set[str]) -> dict[str, Any]:
    """Checksum and size of a shard, which is written unless it is there."""
    if (known := _record(shard, out, there)) is not None:
        return known
    content = build_tar(shard)
    file = RangeReader(len(content), None, lambda start, end: content[start:end], len(content))
    samples, meta = scan_index_content(shard.name, file)
    if samples.num_rows != len(shard.samples):  # each key is another's, so none hides another
        raise RunError(f"{shard.name}: {samples.num_rows} of {len(shard.samples)} samples in it")
    record: dict[str, Any] = {
        "size": len(content),
        "sha256": compute_sha256(content),
        "plan": shard.digest,
    }
    unread = []
    members = zip(samples["offsets"].to_pylist(), samples["sizes"].to_pylist(), strict=True)
    for one, (offsets, sizes) in zip(shard.samples, members, strict=True):
        try:
            read_image_size(
                content[offsets[0] : offsets[0] + sizes[0]]
            )  # a sample begins with its image
        except ValueError as error:
            image = one.entry.image
            unread.append(f"{image if isinstance(image, str) else one.entry.key}: {error}")
    if unread:
        record["unread"] = unread
    _write(out, shard.name, content)
    _write(
        out, shard.name + INDEX_SUFFIX, serialize_index((samples, meta | record))
    )  # after it, so newer
    return {"samples": samples.num_rows} | record


def _record(shard: ShardPlan, out: Storage, there: set[str]) -> dict[str, Any] | None:
    """What is known of a shard that was made of the same plan, None where there is none."""
    if not {shard.name, shard.name + INDEX_SUFFIX} <= there:
        return None
    raw: Any = call_with_retries(lambda: out.fs.cat_file(out.path(shard.name + INDEX_SUFFIX)))
    content = deserialize_index(raw)
    if content is None or content[1].get("plan") != shard.digest:
        return None
    told = [name for name in ("size", "sha256", "plan", "unread") if name in content[1]]
    record = {"samples": content[0].num_rows} | {name: content[1][name] for name in told}
    return record if out.fs.size(out.path(shard.name)) == record["size"] else None


def _write(out: Storage, name: str, content: bytes) -> None:
    try:
        call_with_retries(lambda: out.write(out.path(name), content))
    except Exception as error:  # stores' clients have errors of their own
        raise RunError(
            f"out={out.out}: {name} cannot be written: {format_one_line(error)}; mend it and run the "
            "same command, what is packed stays"
        ) from None


def build_tar(shard: ShardPlan) -> bytes:
    """A shard as planned. Raises UsageError for an image that cannot be read, RunError for one that
    has changed since.

    WebDataset's own writer would put members in another order, so that tars that are there would
    no longer be those of their plan, and it takes PyTorch."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.PAX_FORMAT) as file:
        for one in shard.samples:
            image = one.entry.image
            if isinstance(image, str):
                with translate_errors(f"{image} cannot be read"):
                    image = Path(image).read_bytes()
            if len(image) != one.size:
                said = "changes while it is packed; run the same command again"
                raise RunError(f"{one.entry.image} {said}")
            members = {one.entry.extension: image, "cls": one.cls, "json": one.json}
            for extension, content in (members | dict(one.entry.members)).items():
                if content is not None:
                    info = tarfile.TarInfo(f"{one.entry.key}.{extension}")
                    info.size = len(content)  # owner, mode and time stay what they always are
                    file.addfile(info, io.BytesIO(content))
    return buffer.getvalue()


def compute_sha256(content: bytes) -> str:
    """SHA-256, hexadecimal, as sha256sum prints it."""
    return hashlib.sha256(content).hexdigest()
