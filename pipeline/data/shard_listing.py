"""Which shards patterns and folders name, what rows call them, and what storage complains of.

A folder may say its tars by split: `manifest.json` as jobs.pack writes it, `_info.json` as data
sets on the hub have it (timm/imagenet-1k-wds), `nshards.txt` as CLIP-benchmark has it
(`<split>/0.tar`, `<split>/1.tar`).
"""

import glob
import json
import os
import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import chain, islice
from typing import Any

import fsspec
from braceexpand import UnbalancedBracesError, braceexpand

from pipeline.data.labels import decode_text, parse_integer
from pipeline.data.path_conventions import is_same_split, match_split_in_path
from pipeline.errors import UsageError
from pipeline.system.credentials import redact_secrets
from pipeline.system.error_messages import format_one_line

MANIFEST_FILE = "manifest.json"
CLASS_NAMES_FILE = "classnames.txt"
"""One name a line, by class index; empty where images have no classes."""
MAX_SHARDS_PER_PATTERN = 1_000_000
"""More than this in one pattern is a slip of the pen."""
_INSIDE = ("zip://", "tar://", "libarchive://")
_EXTRAS = {"s3": "s3", "s3a": "s3", "gs": "gcs", "gcs": "gcs", "az": "azure", "abfs": "azure"}
_EXTRAS |= {"http": "http", "https": "http"}


def expand_braces(pattern: str) -> list[str]:
    """The shards that a pattern stands for, by WebDataset's rules: `::` between tars, `{a,b}` and
    `{000..127}`. Archives in archives, as fsspec has them (`zip://...::...`), stay as they are.

    Raises UsageError for more than MOST_SHARDS, and for a command.
    """
    if os.path.lexists(to_local_path(pattern) or ""):
        return [pattern]
    parts = [pattern] if pattern.startswith(_INSIDE) else re.split(r"(?<=\.tar)::", pattern)
    parts = [re.sub("^file:(?!//)", "", part) for part in parts]
    if command := next((part for part in parts if part.startswith("pipe:")), None):
        raise UsageError(
            f"dataset.shards: {command} is a command, and none is run: give the address of the tar "
            "itself, such as s3://bucket/000.tar"
        )
    try:
        found = list(islice(chain.from_iterable(map(_expanded, parts)), MAX_SHARDS_PER_PATTERN + 1))
    except UnbalancedBracesError:  # a folder's name
        return parts
    if len(found) > MAX_SHARDS_PER_PATTERN:
        raise UsageError(
            f"dataset.shards: {pattern} stands for over {MAX_SHARDS_PER_PATTERN:,} shards"
        )
    return found


def is_glob_pattern(path: str) -> bool:
    """Whether a path has wildcards: one that is there as it is written has none."""
    return glob.has_magic(path) and not os.path.lexists(to_local_path(path) or "")


def escape_existing_prefix(pattern: str) -> str:
    """A pattern on a disk, in which folders that are there as they are written mean themselves."""
    end = _there(pattern)
    return glob.escape(pattern[:end]) + pattern[end:]


def _expanded(pattern: str) -> Iterator[str]:
    end = _there(pattern)
    return (pattern[:end] + below for below in braceexpand(pattern[end:]))


def _there(pattern: str) -> int:
    """Where the path of folders ends that are there."""
    ends = (found.start() for found in re.finditer("/", pattern))
    return max((end for end in ends if os.path.isdir(os.path.expanduser(pattern[:end]))), default=0)


def expand_glob(path: str) -> list[str]:
    """Files that a path or glob names. Raises UsageError where a glob names none."""
    if not is_glob_pattern(path):
        return [path]
    with translate_storage_errors("dataset.shards", path):
        place = to_local_path(path)  # without ..
        fs, pattern = fsspec.core.url_to_fs(
            path if place is None else escape_existing_prefix(place)
        )
        found = sorted(str(name) for name in fs.glob(pattern))
    if not found:
        raise UsageError(f"dataset.shards: nothing matches {path}")
    return found if "file" in fs.protocol else [fs.unstrip_protocol(name) for name in found]


def to_local_path(url: str) -> str | None:
    """The path that a URL names on a mounted file system, None for a store."""
    if "::" not in url and (url.startswith(("file://", "local://")) or "://" not in url):
        return os.path.abspath(os.path.expanduser(url.removeprefix("file://").split("://")[-1]))
    return None


def derive_shard_names(urls: Sequence[str]) -> list[str]:
    """What each shard is called in rows: its file name, so that a data set may move, without a
    signature; shards of one file name get as much of their folders as tells them apart. Raises
    UsageError for a shard that is named twice."""
    places: dict[str, str] = {}
    alike: dict[str, list[str]] = defaultdict(list)
    for url in urls:
        place = to_local_path(url) or _unsigned(url)
        if place in places:
            raise UsageError(f"dataset.shards: {url} is named twice; name every shard once")
        places[place] = url
        alike[place.rpartition("/")[2]].append(place)
    names: dict[str, str] = {}
    for same in alike.values():
        parts = [place.split("/") for place in same]
        depth = 1
        while len({tuple(part[-depth:]) for part in parts}) < len(same):
            depth += 1
        for place, part in zip(same, parts, strict=True):
            names[place] = "/".join(part[-depth:])
    return [names[place] for place in places]


def _unsigned(url: str) -> str:
    """A URL without user and password, and without a query that holds a signature."""
    place, _, query = url.partition("?")
    plain = redact_secrets(f"?{query}") == f"?{query}"
    return redact_secrets(url if plain else place)


@contextmanager
def translate_storage_errors(option: str, url: str) -> Iterator[None]:
    """Turn whatever a storage raises into a UsageError of one line.

    Every Exception counts, since stores' clients have errors of their own.
    """
    try:
        yield
    except UsageError:
        raise
    except FileNotFoundError as error:
        # fsspec's HTTP client calls a server that it cannot reach "not found", the cause beneath
        known = error.__cause__ if isinstance(error.__cause__, Exception) else error
        why = f" ({format_one_line(known)})" if to_local_path(url) is None else ""
        fix = f"write several as a list: '{option}=[{url}]'" if "," in url else "check the path"
        raise UsageError(f"{option}: {url} does not exist{why}; {fix}") from None
    except ImportError as error:
        extra = _EXTRAS.get(url.split("://")[0].rpartition("::")[2])
        fix = f"pip install 'pixel-quorum[{extra}]'" if extra else format_one_line(error)
        raise UsageError(f"{option}: {url} needs a package that is missing: {fix}") from None
    except (IsADirectoryError, PermissionError, NotADirectoryError) as error:
        reason = error.strerror or format_one_line(error)
        raise UsageError(f"{option}: {url} cannot be read: {reason}") from None
    except Exception as error:
        if "Protocol not known" in str(error):
            raise UsageError(
                f"{option}: {url} has a protocol that is not known; use a path, s3://, gs://, "
                "hf:// or https://"
            ) from None
        raise UsageError(
            f"{option}: {url} cannot be read: {format_one_line(error)}; check address, network and "
            "credentials"
        ) from None


def is_directory(url: str) -> bool:
    """Whether a name is that of a folder; in a store, of anything but a tar (`x.tar?signature`)."""
    path = to_local_path(url)
    last = url.rpartition("/")[2]
    return os.path.isdir(path) if path is not None else not (glob.has_magic(url) or ".tar" in last)


def list_declared_tars(folder: str, split: str | None) -> list[str] | None:
    """Tars of a folder, of one split or all; None where the folder does not say. Raises UsageError
    for a split that it does not have."""
    folder = folder.rstrip("/")
    splits: dict[str, list[str]] = {}
    if (held := _said(f"{folder}/{MANIFEST_FILE}", "shards")) is not None:
        for shard in held:
            splits.setdefault(shard["split"], []).append(shard["name"])
    elif (held := _said(f"{folder}/_info.json", "splits")) is not None:
        splits = {name: list(of["filenames"]) for name, of in held.items()}
    else:
        place = f"{folder}/{split}" if split else folder
        text = read_optional_text(f"{place}/nshards.txt")
        try:
            return (
                None if text is None else [f"{place}/{i}.tar" for i in range(parse_integer(text))]
            )
        except ValueError as error:
            said = f"{str(error).strip()[:40]!r}: expected the number of shards"
            raise UsageError(f"{place}/nshards.txt: {said}") from None
    alike = [name for name in splits if split is None or is_same_split(name, split)]
    if split is not None:
        alike = [split] if split in splits else alike
        if len(alike) != 1:
            known = ", ".join(filter(None, splits)) or "none"
            raise UsageError(f"dataset.split={split}: the splits of {folder} are: {known}")
    return [f"{folder}/{name}" for of in alike for name in splits[of]]


def _said(url: str, field: str) -> Any:
    """What a catalogue says, None where there is none."""
    text = read_optional_text(url)
    try:
        return None if text is None else json.loads(text)[field]
    except (ValueError, RecursionError, TypeError, KeyError):
        said = "says nothing of shards; pack anew, or name the tars instead"
        raise UsageError(f"{url} {said}") from None


def find_tars_below(folder: str, split: str | None) -> tuple[list[str], bool]:
    """Tars of a folder that does not say which it has, those in it or else in its folders: only
    those whose names say that they are of the split, and whether there are such."""
    try:
        found = expand_glob(f"{folder}/*.tar")
    except UsageError:
        found = expand_glob(f"{folder}/**/*.tar")
    below = {url: url.partition(folder.rpartition("/")[2] + "/")[2] for url in found}
    named = [url for url, name in below.items() if split and match_split_in_path(name, split, 0)]
    return named or found, split is None or bool(named)


def read_required_text(option: str, url: str, fix: str) -> str:
    """A text file. Raises UsageError of one line that names the option and the fix."""
    text = read_optional_text(url, option)
    if text is None:
        raise UsageError(f"{option}={url}: no such file; {fix}")
    return text


def read_optional_text(url: str, option: str = "") -> str | None:
    """A text file, None where there is none; `option`: the setting that names it, if one does."""
    with translate_storage_errors(option or "dataset.shards", url):
        fs, path = fsspec.core.url_to_fs(url)
        try:
            content: Any = fs.cat_file(path)
        except FileNotFoundError:
            return None
        return decode_text(content, f"{option}={url}" if option else url)
