"""Read small text files, such as lists and manifests, from a local path or a URL."""

from typing import Any

import fsspec

from ..errors import UsageError
from .locations import translate_storage_errors
from .text_encoding import decode_text


def read_required_text(option: str, url: str, fix: str) -> str:
    """Read a text file that a setting names and that must exist.

    Args:
        option: The name of the setting, for error messages.
        url: The path or URL of the file.
        fix: A sentence that advises the user what to do if the file does not exist.

    Returns:
        The decoded text.

    Raises:
        UsageError: If the file does not exist, cannot be read or is not text.
    """
    text = read_optional_text(url, option)
    if text is None:
        raise UsageError(f"{option}={url}: There is no such file. {fix}")
    return text


def read_optional_text(url: str, option: str = "") -> str | None:
    """Read a text file that may be absent.

    Args:
        url: The path or URL of the file.
        option: The setting that names the file, for error messages. Leave it empty for a file that
            is looked for beside the shards.

    Returns:
        The decoded text, or None if the file does not exist.

    Raises:
        UsageError: If the file cannot be read or is not text.
    """
    with translate_storage_errors(option or "dataset.shards", url):
        fs, path = fsspec.core.url_to_fs(url)
        try:
            content: Any = fs.cat_file(path)
        except FileNotFoundError:
            return None
        return decode_text(content, f"{option}={url}" if option else url)
