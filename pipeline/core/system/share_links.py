"""Keep share links out of the files that users pass on, such as a report or a tracker's log.

Whoever knows the path of such a link can read the data. The stored settings keep the link, so that
later commands can load the images. Shared files get only its host, its file name and a hash.
"""

import re
from collections.abc import Mapping
from typing import Any

from .command_caches import cache_for_command
from .credentials import REDACTED, hash_text
from .secret_values import looks_generated, looks_random

WEB_SCHEMES = ("http", "https", "dav", "webdav", "ftp")
MIN_KEY_LENGTH = 12
_URL = re.compile(r"\b(\w+)\\*://(?:[^\s/'\"?]*@)?([^\s/'\"?]*)(/(?:(?!,\w+\\*:)[^\s'\"?\\])*)")
_FILE_NAME = re.compile(r".*\.[a-z][a-z\d]{1,10}\b.*")
_FILE_OF_IMAGES = re.compile(
    r"(.*?)(?:[-_]?(?:\d+|\{.*\}))?\.(?:tar|t[gbx]z2?|zip|csv|tsv|parquet|arrow)\b.*", re.IGNORECASE
)


def note_links(text: str) -> None:
    """Let `hide_links` hide the URLs in a text for the rest of the command."""
    replacements = _get_replacements()
    for scheme, host, path in _URL.findall(text) if "://" in text else ():
        folder = path.rpartition("/")[0]
        if scheme in WEB_SCHEMES and folder and REDACTED not in folder:
            replacements[f"{host}{folder}/"] = f"{host}/{_abbreviate(folder)}/"
    # The key of a link may also have become the name of a shard or a model.
    for key in list_link_keys(text):
        replacements[key] = replacements[key.replace("_", r"\_")] = _abbreviate(key)


def list_link_keys(text: str) -> list[str]:
    """List the random parts of the paths of the URLs in a text.

    The name of a file counts only for images, and without the number of a shard. That of a
    checkpoint usually ends in a public hash.
    """
    keys = []
    for scheme, _, path in _URL.findall(text) if "://" in text else ():
        folder, _, last = path.rpartition("/")
        if images := _FILE_OF_IMAGES.fullmatch(last):
            path = f"{folder}/{images[1]}"
        elif _FILE_NAME.fullmatch(last):
            path = folder
        for key in re.findall(r"[\w-]+", path):
            is_random = len(key) >= MIN_KEY_LENGTH and not key.isdigit() and looks_random(key)
            if is_random if scheme in WEB_SCHEMES else looks_generated(key):
                keys.append(key)
    return keys


def hide_links(value: Any) -> Any:
    """Copy a text, or nested mappings and lists, without the links that the command has seen."""
    if isinstance(value, Mapping):
        return {hide_links(key): hide_links(item) for key, item in value.items()}
    if type(value) in (list, tuple):
        return type(value)(map(hide_links, value))
    if isinstance(value, str):
        replacements = _get_replacements()
        for part in sorted(replacements, key=len, reverse=True):
            value = value.replace(part, replacements[part])
    return value


def _abbreviate(text: str) -> str:
    return REDACTED + hash_text(text)[:6]


@cache_for_command
def _get_replacements() -> dict[str, str]:
    return {}
