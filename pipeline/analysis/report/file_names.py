"""Derive file names for tables and figures from titles and image keys."""

import re
import unicodedata
from collections.abc import Iterable
from itertools import count
from zlib import crc32

MAX_FILE_NAME_BYTES = 150
"""File systems allow 255 bytes, which leaves room for a hash and an extension."""


def slugify(title: str) -> str:
    """Turn a title into a file name, with its letters and digits in any alphabet.

    A title without letters or digits gives its hash, and an empty title gives "table".
    """
    slug = re.sub(r"[\W_]+", "_", unicodedata.normalize("NFC", title).lower()).strip("_")
    if slug:
        return slug
    return _hash_text(title) if title else "table"


def slugify_distinctly(titles: Iterable[str], taken: Iterable[str] = ()) -> list[str]:
    """Turn titles into file names, and number each name that is `taken` or has occurred before."""
    used = set(taken)
    names = []
    for slug in map(_slugify_within_limit, titles):
        candidates = (slug if number == 1 else f"{slug}_{number}" for number in count(1))
        names.append(next(name for name in candidates if name not in used))
        used.add(names[-1])
    return names


def key_to_file_name(key: str) -> str:
    """Turn an image's key into a file name without an extension.

    Different keys get different names, even on a file system that ignores case.

    The name is the key's slug, with a hash of the key unless the slug is the key itself.
    """
    truncated = _slugify_within_limit(key)
    return key if truncated == key else f"{truncated}_{_hash_text(key)}"


def _slugify_within_limit(title: str) -> str:
    """Return the start of a title's slug that fits into a file name."""
    return slugify(title).encode()[:MAX_FILE_NAME_BYTES].decode(errors="ignore")


def _hash_text(text: str) -> str:
    """Return the CRC-32 of a text as eight hexadecimal digits."""
    return f"{crc32(text.encode()):08x}"


def number_stems[Item](stem: str, items: Iterable[Item]) -> dict[str, Item]:
    """Return numbered file names without extensions, such as `results` and `results_2`."""
    return {stem if i == 1 else f"{stem}_{i}": item for i, item in enumerate(items, start=1)}
