"""Repack a file that `torch.save` has written in its format from before PyTorch 1.6.

PyTorch reads that format only with `weights_only=False`, which would run the file's code. Many
published weights have it. Their pickle is scanned here, and only PyTorch's safe loader reads it.
"""

import io
import pickletools
import zipfile
from typing import IO, Any

import torch
from torch.serialization import StorageType

from ...core.system.torch_files import LEGACY_MAGIC, N_LEGACY_PICKLES

COUNT_BYTES = 8
"""Each storage starts with its number of elements."""


def load_tensors(file: IO[bytes], map_location: Any = "cpu") -> Any:
    """Load a user's file of `torch.save`, in either format, without running code."""
    return torch.load(repack_legacy_file(file), map_location, weights_only=True)


def repack_legacy_file(file: IO[bytes]) -> IO[bytes]:
    """Return a file of the older format as a zip archive, and any other file as it is."""
    is_legacy = file.read(len(LEGACY_MAGIC)) == LEGACY_MAGIC
    file.seek(0)
    if not is_legacy:
        return file
    skip_headers(file)
    start = file.tell()
    type_names = list_storage_types(file)
    length = file.tell() - start
    file.seek(start)
    with zipfile.ZipFile(repacked := io.BytesIO(), "w") as archive:
        archive.writestr("archive/data.pkl", _drop_views(file.read(length)))
        archive.writestr("archive/version", "3")
        for key in read_storage_keys(file):
            name = type_names[key]
            itemsize = 1 if name == "UntypedStorage" else StorageType(name).dtype.itemsize
            n_bytes = int.from_bytes(file.read(COUNT_BYTES), "little") * itemsize
            if len(content := file.read(n_bytes)) < n_bytes:
                raise EOFError("The file ends within a tensor.")
            archive.writestr(f"archive/data/{key}", content)
    repacked.seek(0)
    return repacked


def skip_headers(file: IO[bytes]) -> None:
    """Move from the start of a file to the pickle of its content."""
    for _ in range(N_LEGACY_PICKLES - 1):
        list(pickletools.genops(file))


def list_storage_types(pickled: IO[bytes]) -> dict[str, str]:
    """Return the type of each storage by its key, in the order of first use, for either format.

    A pickle refers to a storage by a tuple in which the key is the only text of digits.
    """
    type_names, memo = {}, {}
    value, key, type_name = None, "", ""
    for opcode, argument, _ in pickletools.genops(pickled):
        if opcode.name.endswith("PUT"):
            memo[argument] = value
            continue
        value = memo[argument] if opcode.name.endswith("GET") else argument
        if isinstance(value, str) and value.isdecimal():
            key = value
        elif isinstance(value, str) and value.endswith("Storage"):
            type_name = value.rpartition(" ")[2]
        elif opcode.name == "BINPERSID":
            type_names[key] = type_name
    return type_names


def read_storage_keys(file: IO[bytes]) -> list[str]:
    """Read the pickle after the content, which lists the storages that follow it."""
    return [argument for _, argument, _ in pickletools.genops(file) if isinstance(argument, str)]


def _drop_views(pickled: bytes) -> bytes:
    """Remove the `None` that ends each reference to a storage, as the zip format has no views."""
    pieces, start, last_none = [], 0, 0
    for opcode, _, position in pickletools.genops(pickled):
        if opcode.name == "NONE":
            last_none = position or 0
        elif opcode.name == "BINPERSID":
            pieces.append(pickled[start:last_none])
            start = last_none + 1
    return b"".join([*pieces, pickled[start:]])
