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

    Keys like "cat (1)" and "cat 1" stay distinct. Keys that differ only in case or in separators,
    like "Cat-1" and "cat/1", get the same name.

    Args:
        key: The key of an image.

    Returns:
        The key's slug. A hash is appended if the key is too long or has unusual characters.
    """
    slug = slugify(key)
    truncated = slug.encode()[:MAX_FILE_NAME_BYTES].decode(errors="ignore")
    has_unusual_characters = re.search(r"[^\w\s/.-]", key)
    if truncated != slug or has_unusual_characters:
        return f"{truncated}_{_hash_text(key)}"
    return slug


def _hash_text(text: str) -> str:
    """Return the CRC-32 of a text as eight hexadecimal digits."""
    return f"{crc32(text.encode()):08x}"
