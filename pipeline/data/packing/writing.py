"""Write the planned tars with their index files, skipping the tars that are already finished."""

import glob
import hashlib
import io
import json
import tarfile
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import suppress
from pathlib import Path
from typing import Any

import pyarrow as pa

from ...core.storage.files import TEMPORARY_NAME_PATTERN, Storage
from ...core.system.credentials import redact_secrets
from ...core.system.error_messages import end_sentence, format_one_line, translate_errors
from ...errors import RunError, UsageError
from ..byte_ranges import RangeReader
from ..decoding.images import read_image_size
from ..folders.directory_walk import CHECK_PERMISSIONS
from ..packers.entries import Entry
from ..packers.inspection import PlannedSample
from ..shard_listing import CLASS_NAMES_FILE, MANIFEST_FILE
from ..tar.tar_index import INDEX_SUFFIX, deserialize_index, scan_index_content, serialize_index
from .planning import PACKING_FORMAT_VERSION, PackingPlan, ShardPlan


def pack_shards(
    plan: PackingPlan,
    out: Storage,
    *,
    source: Mapping[str, Any],
    workers: int = 4,
    on_progress: Callable[[int], None] = lambda n_images: None,
) -> dict[str, Any]:
    """Write the tars that are missing or outdated, then the class names and the manifest.

    Temporary files that an interrupted packing left in `out` are removed.

    The result is the manifest, which stores the reader's settings `source`. Each of the `workers`
    holds one whole tar in memory. `on_progress` gets the number of images in each finished tar.

    Raises:
        UsageError: If `out` holds tars that are not in the plan, or an image cannot be read.
        RunError: If writing fails, or an image changes during packing.
    """
    with translate_errors(f"out={out.out} cannot be read", CHECK_PERMISSIONS):
        existing_files = set(out.list_names())
    tar_names = {shard.name for shard in plan.shards}
    # A glob would mix any other tar into the dataset.
    if foreign := sorted(name for name in existing_files - tar_names if name.endswith(".tar")):
        raise UsageError(
            f"out={out.out}: {foreign[0]} is not part of this packing ({len(foreign)} such tars in "
            "total). Remove these tars, or choose another out."
        )
    out.written_files.check_replaceable(
        map(glob.escape, existing_files & {*tar_names, CLASS_NAMES_FILE, MANIFEST_FILE})
    )
    records = {}
    pool = ThreadPoolExecutor(workers, thread_name_prefix="pack")
    try:
        shard_by_future = {
            pool.submit(_write_shard, shard, out, existing_files): shard for shard in plan.shards
        }
        for future in as_completed(shard_by_future):
            shard = shard_by_future[future]
            records[shard.name] = future.result()
            on_progress(len(shard.samples))
    finally:
        pool.shutdown(cancel_futures=True)
    manifest = build_manifest(plan, records, source)
    _write_file(out, CLASS_NAMES_FILE, "".join(f"{name}\n" for name in plan.class_names).encode())
    manifest_text = json.dumps(manifest, indent=1, ensure_ascii=False)
    _write_file(out, MANIFEST_FILE, f"{manifest_text}\n".encode())
    _remove_temporary_files(out, tar_names)
    return manifest


def build_tar(shard: ShardPlan) -> bytes:
    """Read the images of one planned shard, and assemble its tar in memory.

    WebDataset's own writer is not used, because it imports PyTorch and would order the members
    differently, so that existing tars would no longer match their plans. The bytes depend only on
    the plan and the images.
    """
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.PAX_FORMAT) as tar:
        for sample in shard.samples:
            entry = sample.entry
            members = {entry.extension: _read_image_bytes(sample), "cls": sample.cls}
            members |= {"json": sample.json, **entry.members}
            for extension, content in members.items():
                if content is not None:
                    # The owner, mode and time keep their constant defaults.
                    info = tarfile.TarInfo(f"{entry.key}.{extension}")
                    info.size = len(content)
                    tar.addfile(info, io.BytesIO(content))
    return buffer.getvalue()


def _read_finished_record(
    shard: ShardPlan, out: Storage, existing_files: set[str]
) -> dict[str, Any] | None:
    """Return the record of an existing tar, or None unless it was made from the same plan.

    The result is also None if the tar or its index is missing, the index is damaged, or the tar's
    size differs from the recorded size.
    """
    index_name = shard.name + INDEX_SUFFIX
    if not {shard.name, index_name} <= existing_files:
        return None
    raw: Any = out.fs.cat_file(out.path(index_name))
    index = deserialize_index(raw)
    if index is None:
        return None
    samples, metadata = index
    if metadata.get("plan") != shard.digest:
        return None
    record = {"samples": samples.num_rows}
    record |= {
        key: metadata[key] for key in ("size", "sha256", "plan", "unread") if key in metadata
    }
    return record if out.fs.size(out.path(shard.name)) == record["size"] else None


def _write_shard(shard: ShardPlan, out: Storage, existing_files: set[str]) -> dict[str, Any]:
    """Build, verify and write a tar and its index unless they are finished, and return its record.

    Images that cannot be read as images are packed too, and are listed under `unread` in the
    record.
    """
    if finished := _read_finished_record(shard, out, existing_files):
        return finished
    content = build_tar(shard)
    reader = RangeReader(len(content), "", lambda start, end: content[start:end], len(content))
    samples, metadata = scan_index_content(shard.name, reader)
    if samples.num_rows != len(shard.samples):  # The keys are unique, so no sample may vanish.
        raise RunError(
            f"{shard.name}: The tar holds only {samples.num_rows} of {len(shard.samples)} samples. "
            "Rename any image whose path looks like a hidden or system file, and pack again."
        )
    checksum = hashlib.sha256(content).hexdigest()
    record = {"size": len(content), "sha256": checksum, "plan": shard.digest}
    if unreadable := _list_unreadable_images(shard, content, samples):
        record["unread"] = unreadable
    _write_file(out, shard.name, content)
    # The index is written second, because it is ignored if it is older than its tar.
    _write_file(out, shard.name + INDEX_SUFFIX, serialize_index((samples, metadata | record)))
    return {"samples": samples.num_rows} | record


def _list_unreadable_images(shard: ShardPlan, content: bytes, index: pa.RecordBatch) -> list[str]:
    """Check the header of each image in a tar, and return a message for each bad image."""
    messages = []
    rows = zip(shard.samples, index["offsets"].to_pylist(), index["sizes"].to_pylist(), strict=True)
    for sample, offsets, sizes in rows:
        try:
            read_image_size(content[offsets[0] : offsets[0] + sizes[0]])  # The image comes first.
        except ValueError as error:
            entry = sample.entry
            name = entry.image if isinstance(entry.image, str) else entry.key
            messages.append(f"{name}: {error}")
    return messages


def _read_image_bytes(sample: PlannedSample) -> bytes:
    """Return a sample's encoded image, or raise RunError if it no longer has the planned size."""
    image = sample.entry.image
    if isinstance(image, str):
        with translate_errors(f"{image} cannot be read", CHECK_PERMISSIONS):
            image = Path(image).read_bytes()
    if len(image) != sample.size:
        raise RunError(f"{sample.entry.image} changed during packing. Run the same command again.")
    return image


def _write_file(out: Storage, name: str, content: bytes) -> None:
    """Write one file atomically, and turn any failure into a RunError."""
    try:
        out.write(out.path(name), content)
    except UsageError:
        raise
    except Exception as error:  # Each storage client defines its own error types.
        raise RunError(
            f"out={out.out}: {name} cannot be written: {end_sentence(format_one_line(error))} Fix "
            "the storage and run the same command again. The finished tars are kept."
        ) from None


def _remove_temporary_files(out: Storage, tar_names: set[str]) -> None:
    """Remove the half-written tars and index files that an interrupted packing left behind."""
    for name in out.list_names(include_temporary=True):
        match = TEMPORARY_NAME_PATTERN.fullmatch(name)
        if match and match[1].removesuffix(INDEX_SUFFIX) in tar_names:
            with suppress(OSError):
                out.remove(out.path(name))


def build_manifest(
    plan: PackingPlan, records: Mapping[str, Mapping[str, Any]], source: Mapping[str, Any]
) -> dict[str, Any]:
    """Build the content of manifest.json, which lists the tars and counts each split's samples."""
    entries_by_split: dict[str, list[Entry]] = {}
    for shard in plan.shards:
        entries = entries_by_split.setdefault(shard.split, [])
        entries.extend(sample.entry for sample in shard.samples)
    return {
        "format": PACKING_FORMAT_VERSION,
        "name": plan.name,
        "source": redact_secrets(source),
        "samples": plan.n_images,
        "splits": {split: _count_split(entries) for split, entries in entries_by_split.items()},
        "shards": [
            {"name": shard.name, "split": shard.split, **records[shard.name]}
            for shard in plan.shards
        ],
    }


def _count_split(entries: Sequence[Entry]) -> dict[str, Any]:
    """Count the samples of one split: in total, with boxes, and by class index."""
    class_counts = Counter(entry.label for entry in entries if entry.label is not None)
    return {
        "samples": len(entries),
        "boxes": sum(bool(entry.boxes) for entry in entries),
        "classes": {str(label): count for label, count in sorted(class_counts.items())},
    }
