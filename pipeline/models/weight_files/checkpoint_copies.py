"""Copy a checkpoint with new values in some tensors, and with everything else as it was.

A training checkpoint often holds objects whose classes are never imported here, so it cannot be
loaded and saved again. Its pickle is therefore copied, and only the bytes of tensors are written.
"""

import shutil
import struct
import zipfile
import zlib
from collections import ChainMap
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import IO, Any, NamedTuple, Self

import torch
from safetensors import safe_open
from safetensors.torch import save_file
from torch import UntypedStorage

from ...errors import RunError
from .checkpoint_files import (
    INDEX_SUFFIX,
    is_safetensors,
    list_shard_files,
    load_checkpoint_file,
    load_pickle_safely,
)
from .legacy_format import COUNT_BYTES, list_storage_types, read_storage_keys, skip_headers
from .weights import split_source

LOCAL_HEADER = struct.Struct("<26x2H")
"""The header before a zip member, with the lengths of the variable fields that follow it."""
CENTRAL_HEADER = struct.Struct("<28x3H12x")
"""The same for the member's entry in the zip file's central directory."""
LOCAL_CRC_OFFSET = 14
CENTRAL_CRC_OFFSET = 16
DESCRIPTOR_SIGNATURE = b"PK\x07\x08"
"""If these bytes follow a member, its checksum comes next and is not in its local header."""


class CheckpointCopy(NamedTuple):
    """A user's checkpoint, the key that selects one of its networks, and the path of its copy."""

    original: Path
    key: str
    target: Path

    @classmethod
    def plan(cls, source: str | None, directory: Path, stem: str = "weights") -> Self | None:
        """Name the copy of `model.weights`, or return None if that setting is not a file."""
        path, key = split_source(source or "")
        if not Path(path).is_file():
            return None
        suffix = ".safetensors" if is_safetensors(path) else ".pth"
        name = Path(path).name if path.endswith(INDEX_SUFFIX) else stem + suffix
        return cls(Path(path), key, directory / name)


@contextmanager
def edit_copy(original: Path, target: Path) -> Iterator[Any]:
    """Yield a checkpoint's content, whose tensors the block changes in place, and write the copy.

    The shards of an index are written beside `target`.
    """
    if original.name.endswith(INDEX_SUFFIX):
        with ExitStack() as stack:
            shards = [
                stack.enter_context(edit_copy(file, target.with_name(file.name)))
                for file in list_shard_files(original)
            ]
            yield dict(ChainMap(*shards))
        shutil.copyfile(original, target)
    elif is_safetensors(str(original)):
        tensors = load_checkpoint_file(str(original))
        yield tensors
        with safe_open(original, "pt") as stored:
            save_file(tensors, target, stored.metadata())
    else:
        content, storages = load_pickle_safely(str(original))
        yield content
        shutil.copyfile(original, target)
        write = _write_zip_storages if zipfile.is_zipfile(original) else _write_legacy_storages
        with target.open("r+b") as file:
            write(file, storages)


def _write_zip_storages(file: IO[bytes], storages: list[UntypedStorage]) -> None:
    """Overwrite the storages in place, which keeps the alignment that `mmap=True` relies on."""
    with zipfile.ZipFile(file) as archive:
        members, entry_offset = archive.infolist(), archive.start_dir
        root = members[0].filename.partition("/")[0]
        with archive.open(f"{root}/data.pkl") as pickled:
            bytes_by_key = _pair_with_keys(pickled, storages)
    for member in members:
        content = bytes_by_key.get(member.filename.removeprefix(f"{root}/data/"))
        if content is not None:
            _overwrite_member(file, member, entry_offset, content)
        entry_offset = _skip_header(file, entry_offset, CENTRAL_HEADER)


def _overwrite_member(
    file: IO[bytes], member: zipfile.ZipInfo, entry_offset: int, content: memoryview
) -> None:
    """Replace the bytes of a zip member, and both records of its checksum."""
    if member.compress_type != zipfile.ZIP_STORED or member.file_size != len(content):
        raise RunError(
            "model.weights: The checkpoint was compressed or changed after torch.save wrote it, so "
            "it cannot be copied with new weights. Load it and save it again with torch.save."
        )
    _skip_header(file, member.header_offset, LOCAL_HEADER)
    file.write(content)
    has_descriptor = file.read(len(DESCRIPTOR_SIGNATURE)) == DESCRIPTOR_SIGNATURE
    local_offset = file.tell() if has_descriptor else member.header_offset + LOCAL_CRC_OFFSET
    checksum = struct.pack("<I", zlib.crc32(content))
    for offset in (local_offset, entry_offset + CENTRAL_CRC_OFFSET):
        file.seek(offset)
        file.write(checksum)


def _skip_header(file: IO[bytes], offset: int, header: struct.Struct) -> int:
    """Move to the end of the zip header at an offset, and return that position."""
    file.seek(offset)
    return file.seek(offset + header.size + sum(header.unpack(file.read(header.size))))


def _write_legacy_storages(file: IO[bytes], storages: list[UntypedStorage]) -> None:
    """Overwrite the storages of the older format, where they follow a pickled list of keys."""
    skip_headers(file)
    bytes_by_key = _pair_with_keys(file, storages)
    for key in read_storage_keys(file):
        file.seek(file.tell() + COUNT_BYTES)
        file.write(bytes_by_key[key])


def _pair_with_keys(pickled: IO[bytes], storages: list[UntypedStorage]) -> Mapping[str, memoryview]:
    """Return the bytes of each storage by its key in the file."""
    return {
        key: torch.empty(0, dtype=torch.uint8).set_(storage).numpy().data
        for key, storage in zip(list_storage_types(pickled), storages, strict=True)
    }
