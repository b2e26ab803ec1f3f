"""Read small text files, such as lists and manifests, from a local path or a URL."""

from pathlib import Path

import fsspec

from ...errors import UsageError
from ..locations import translate_storage_errors
from .text_encoding import decode_text


def read_required_text(option: str, url: str, fix: str) -> str:
    """Read a text file that a setting names and that must exist.

    `fix` is the sentence that advises the user if the file does not exist.
    """
    text = read_optional_text(url, option)
    if text is None:
        raise UsageError(f"{option}={url}: There is no such file. {fix}")
    return text


def read_optional_text(url: str, option: str = "") -> str | None:
    """Read a text file, or return None if it does not exist."""
    with translate_storage_errors(option or "dataset.shards", url):
        if (content := read_optional_file(url)) is None:
            return None
        return decode_text(content, f"{option}={url}" if option else url)


def read_optional_file(url: str) -> bytes | None:
    """Return the content of a file, or None if it does not exist."""
    fs, path = fsspec.core.url_to_fs(url)
    try:
        return bytes(fs.cat_file(path))  # type: ignore[arg-type]
    except FileNotFoundError:
        return None


def read_text_start(path: Path, n_bytes: int) -> bytes:
    """Read the start of a file to recognise its format, or nothing if it cannot be read.

    The byte-order mark, leading whitespace and the zero bytes of UTF-16 are removed.
    """
    try:
        with path.open("rb") as file:
            return file.read(n_bytes).replace(b"\0", b"").lstrip(b"\xef\xbb\xbf\xff\xfe \t\r\n")
    except OSError:
        return b""
