"""All uses of W&B's private interfaces. Check them before raising its bound in `pyproject.toml`.

W&B has no Python interface for the records of a `.wandb` file. After a header of seven bytes, the
file has LevelDB's log format: each record is split into chunks that do not cross the boundaries of
32 KiB blocks. Private modules are imported late, so that a command without W&B does not load it.
"""

import os
import struct
import sys
import zlib
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Any

STAGING_FOLDER = "artifacts/staging"
"""W&B's own folder below `WANDB_DATA_DIR`."""
FILE_HEADER = b":W&B\xe1\xbe\x00"
"""The signature, followed by the only version of the format that this module knows."""
BLOCK_BYTES = 2**15
CHUNK_HEADER = struct.Struct("<IHB")
"""The checksum, the length and the kind of a chunk."""
WHOLE, FIRST, MIDDLE, LAST = 1, 2, 3, 4
OUTSIDE_OF_AGENT = {"sweep_id": None, "sweep_param_path": None, "launch": False}
"""Without these values, W&B gives each run the ID, project and parameters of an agent's trial."""
_CALLERS_SERVICES: list[Any] = []
"""While a command uses a session that its caller has set up, the service that it had, or None."""


@contextmanager
def preserve_wandb_session() -> Iterator[None]:
    """Leave W&B as a block has found it. Once started, it ignores its variables and hooks exits."""
    session, hooks = _find_session(), (sys.exit, sys.excepthook)
    with ExitStack() as undo:
        if session and (settings := session.settings_if_loaded):
            undo.callback(setattr, settings, "silent", settings.silent)
            undo.callback(_CALLERS_SERVICES.pop)
            _CALLERS_SERVICES.append(session._connection)
        try:
            yield
        finally:
            if shut_down_service():
                sys.exit, sys.excepthook = hooks


def shut_down_service() -> bool:
    """Stop W&B's service process, or return False if it is a caller's or a caller's run needs it.

    A scheduler may have signalled all processes of the job. If W&B missed its service only at exit,
    it would print a long traceback.
    """
    if (session := _find_session()) is None:
        return True
    import wandb

    if (wandb.run is not None and not wandb.run.disabled) or any(_CALLERS_SERVICES):
        return False
    with suppress(Exception, SystemExit):
        if not _CALLERS_SERVICES:
            wandb.teardown()
        elif connection := session._connection:  # The caller's login and settings stay.
            session._connection = None
            connection.teardown(0)
    return True


@contextmanager
def hide_agent() -> Iterator[None]:
    """Let runs start as if `wandb agent` had not started this process or its caller."""
    from wandb.sdk.wandb_setup import singleton

    session = singleton()
    with ExitStack() as undo:
        for name, value in OUTSIDE_OF_AGENT.items():
            undo.callback(setattr, session.settings, name, getattr(session.settings, name))
            setattr(session.settings, name, value)
        undo.callback(setattr, session, "_sweep_config", session._sweep_config)
        session._sweep_config = None
        yield


def add_unchecked_reference(artifact: Any, name: str, url: str) -> None:
    """Refer to a URL. `add_reference` would query the store, using its own client library."""
    from wandb.sdk.artifacts.artifact_manifest_entry import ArtifactManifestEntry
    from wandb.sdk.lib.paths import LogicalPath

    artifact.manifest.add_entry(ArtifactManifestEntry(path=LogicalPath(name), ref=url, digest=url))


def replace_staged_paths(content: bytes, relocate: Callable[[str], str]) -> bytes:
    """Return a `.wandb` file with other paths of its staged files, or raise `ValueError`."""
    from wandb.proto.wandb_internal_pb2 import Record  # pyright: ignore[reportAttributeAccessIssue]

    records = [Record.FromString(record) for record in decode_records(content)]
    for record in records:
        for entry in record.artifact.manifest.contents:
            if entry.local_path:
                entry.local_path = relocate(entry.local_path)
    return encode_records(record.SerializeToString() for record in records)


def decode_records(content: bytes) -> Iterator[bytes]:
    """Yield the serialised records, except for a last one that a killed process left unfinished.

    Raises:
        ValueError: If the file has another format or is damaged.
    """
    if not content.startswith(FILE_HEADER):
        raise ValueError("The file has an unknown format.")
    offset, chunks = len(FILE_HEADER), []
    while (start := offset + CHUNK_HEADER.size) <= len(content):
        checksum, length, kind = CHUNK_HEADER.unpack_from(content, offset)
        chunk = content[start : start + length]
        if len(chunk) < length:
            return
        if checksum != _compute_checksum(kind, chunk):
            raise ValueError(f"The file is damaged at byte {offset}.")
        chunks.append(chunk)
        if kind in (WHOLE, LAST):
            yield b"".join(chunks)
            chunks = []
        offset = start + length + _count_padding(start + length)


def encode_records(records: Iterable[bytes]) -> bytes:
    """Return the content of a file with these serialised records."""
    content = bytearray(FILE_HEADER)
    for record in records:
        offset, is_first, is_last = 0, True, False
        while not is_last:
            content += bytes(_count_padding(len(content)))
            room = BLOCK_BYTES - len(content) % BLOCK_BYTES - CHUNK_HEADER.size
            chunk = record[offset : offset + room]
            offset += room
            is_last = offset >= len(record)
            kind = (WHOLE if is_last else FIRST) if is_first else (LAST if is_last else MIDDLE)
            content += CHUNK_HEADER.pack(_compute_checksum(kind, chunk), len(chunk), kind) + chunk
            is_first = False
    return bytes(content)


def _find_session() -> Any:
    """Return W&B's state for this process, if it has one, without importing or starting W&B."""
    session: Any = getattr(sys.modules.get("wandb.sdk.wandb_setup"), "_singleton", None)
    return session if session and session._pid == os.getpid() else None


def _count_padding(offset: int) -> int:
    """Return the bytes that are left in a block if no chunk fits there, and otherwise 0."""
    n_left = -offset % BLOCK_BYTES
    return n_left if n_left < CHUNK_HEADER.size else 0


def _compute_checksum(kind: int, chunk: bytes) -> int:
    return zlib.crc32(bytes([kind]) + chunk)
