"""A *stamp* is a short text that changes whenever a file does, and that needs no download."""

import os
import uuid
from collections.abc import Mapping
from typing import Any

from .command_caches import cache_for_command

VERSION_FIELDS = (
    *("ETag", "etag", "md5Hash", "LastModified", "Last-Modified", "last_modified", "mtime"),
    *("blob_id", "xet_hash"),  # The Hugging Face hub lists these.
)
"""The fields of fsspec's file information that change with the file.

The size is not enough, and `created` stays the same when a file in memory is overwritten.
"""
UNVERSIONED = "unversioned"
COMMAND_ID_VARIABLE = "PIXEL_QUORUM_COMMAND_ID"
"""It gives the workers of a command the same stamps as their driver."""


def get_file_stamp(info: Mapping[str, Any]) -> str:
    """Join a file's size with its ETag, checksum or time.

    If the store reports none of these, the stamp holds only for this command. Every later command
    therefore takes the file to have changed.
    """
    markers = [info[name] for name in VERSION_FIELDS if info.get(name)]
    return "-".join(map(str, [info.get("size"), *(markers or [UNVERSIONED, get_command_id()])]))


def is_lasting(stamp: str) -> bool:
    """Check whether a later command gets the same stamp for the unchanged file."""
    return UNVERSIONED not in stamp


@cache_for_command
def get_command_id() -> str:
    """Return a text that no other command has."""
    return os.environ.get(COMMAND_ID_VARIABLE) or uuid.uuid4().hex
