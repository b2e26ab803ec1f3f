"""Derive file names for tables and figures from titles and image keys."""

import re
import unicodedata
from zlib import crc32

MAX_FILE_NAME_BYTES = 150
"""File systems allow 255 bytes, which leaves room for a hash and an extension."""


def slugify(title: str) -> str:
    """Turn a title into a file name.

    Args:
        title: Any text.

    Returns:
        The title's letters and digits in lower case, in any alphabet, with underscores between
        words. A title without letters or digits gives its hash, and an empty title gives "table".
    """
    slug = re.sub(r"[\W_]+", "_", unicodedata.normalize("NFC", title).lower()).strip("_")
    if slug:
        return slug
    return _hash_text(title) if title else "table"


def key_to_file_name(key: str) -> str:
    """Turn an image's key into a file name without an extension.

    Different keys get different names, even on a file system that ignores case.

    Args:
        key: The key of an image.

    Returns:
        The key's slug. A hash of the key is appended unless the slug is the key itself.
    """
    truncated = slugify(key).encode()[:MAX_FILE_NAME_BYTES].decode(errors="ignore")
    return key if truncated == key else f"{truncated}_{_hash_text(key)}"


def _hash_text(text: str) -> str:
    """Return the CRC-32 of a text as eight hexadecimal digits."""
    return f"{crc32(text.encode()):08x}"
