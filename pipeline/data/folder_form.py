"""Decide whether a directory is a set of tars, a set of tables with images, or a folder of images.

Directories often hold a little of everything: a backup beside photographs, or a preview beside
shards. One such file never decides. Tars and tables, here called containers, are the dataset only
if they hold more images than lie beside them and, unless that is one image, are named like shards.
"""

import os
import re
import tarfile
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import chain, islice
from typing import NamedTuple

from ..errors import UsageError
from .archive_names import COMPRESSED_TAR_SUFFIXES
from .description import LeftOutFile
from .file_types import (
    CHECKPOINT_TAR_SUFFIXES,
    EXTENSIONS_BY_FORMAT,
    IMAGE_EXTENSIONS,
    TABLE_SUFFIXES,
    is_image_table_name,
)
from .folders.directory_walk import walk_files
from .folders.path_conventions import is_split_name

MAX_COUNTED_IMAGES = 1000
"""A search for tars stops after this many images, so that it is quick in a large folder."""
MAX_SEARCHED_FILES = 200_000
_TAR_SUFFIXES = (".tar", *COMPRESSED_TAR_SUFFIXES)
_IMAGE_SUFFIXES = tuple(
    f".{name}" for name in IMAGE_EXTENSIONS if name not in EXTENSIONS_BY_FORMAT["NPY"]
)
_SHARD_NUMBER = re.compile(r"^\d{1,5}$|(?<!\d)0\d{2,}(?!\d)|^(part|shard)[-_.]?\d")


class FolderContents(NamedTuple):
    """The files of a directory that could be its data, by their paths below the directory.

    Attributes:
        tars: The tars, without checkpoints.
        tables: The Parquet and Arrow files.
    """

    images: list[str]
    tars: list[str]
    tables: list[str]


def sort_contents(names: Iterable[str], max_images: int | None = None) -> FolderContents:
    """Sort the files of a directory by their kind, and stop after `max_images` images."""
    contents = FolderContents([], [], [])
    for name in names:
        lower_name = name.lower()
        if lower_name.endswith(_IMAGE_SUFFIXES):
            contents.images.append(name)
        elif name.endswith(_TAR_SUFFIXES) and not lower_name.endswith(CHECKPOINT_TAR_SUFFIXES):
            contents.tars.append(name)
        elif name.endswith(TABLE_SUFFIXES):
            contents.tables.append(name)
        if len(contents.images) == max_images:
            break
    return contents


def is_folder_of_tars(directory: str) -> bool:
    """Decide whether a local directory has tars that do not merely lie beside images or tables."""
    contents = sort_contents(_iter_first_files(directory), MAX_COUNTED_IMAGES)
    tars = [name for name in contents.tars if "/" not in name and name.endswith(".tar")]
    if not tars:
        # A compressed or nested tar is often the source or a copy of the files beside it.
        return bool(contents.tars) and not contents.images and not contents.tables
    may_be_stray = bool(contents.tables) and not any(map(_is_named_like_a_shard, tars))
    if may_be_stray and _choose_image_tables(directory, contents):
        return False
    return _outweigh_images(
        tars, len(contents.images), lambda name, limit: _count_tar_images(directory, name, limit)
    )


def choose_tables(directory: str, names: Iterable[str]) -> list[str]:
    """List the sorted tables that are the data of a directory with these files, if any."""
    contents = sort_contents(names)
    tables = _choose_image_tables(directory, contents)
    if not tables and not contents.images:  # Reading them explains why they have no images.
        tables = sorted(filter(is_image_table_name, contents.tables))
    return [f"{directory}/{name}" for name in tables]


def _choose_image_tables(directory: str, contents: FolderContents) -> list[str]:
    """Return the tables with images, or none if the image files beside them are the data."""
    # The shorthands of every command import this module, and most of them need no Arrow.
    from .image_tables import count_table_images

    def count_images(name: str, limit: int = 0) -> int:
        """Count the images of one table, which needs only its footer."""
        try:
            return count_table_images(f"{directory}/{name}")
        except UsageError:
            if _is_named_like_a_shard(name):  # A damaged shard must not pass for a stray file.
                raise
            return 0

    # Shards of one series have the same columns, so only the first few are opened.
    series: dict[str, list[str]] = {}
    for name in filter(is_image_table_name, contents.tables):
        series.setdefault(re.sub(r"\d+", "", name.rpartition("/")[2]), []).append(name)
    with_images = (names for names in series.values() if any(map(count_images, names[:3])))
    tables = list(chain.from_iterable(with_images))
    n_images = len(contents.images)
    return sorted(tables) if tables and _outweigh_images(tables, n_images, count_images) else []


def list_unread_files(directory: str, urls: Iterable[str], form: str) -> list[LeftOutFile]:
    """List the images, tars and tables of a local directory that are not among its shards.

    `form` says what the shards are: "tars" or "tables". At most `MAX_COUNTED_IMAGES` images are
    listed.
    """
    contents = sort_contents(_iter_first_files(directory), MAX_COUNTED_IMAGES)
    read = {os.path.relpath(url, directory) for url in urls}
    others = {"an image file": contents.images, "a table": contents.tables}
    if form != "tars":
        others["a tar"] = contents.tars
    return [
        LeftOutFile(name, f"{kind} beside the {form}")
        for kind, names in others.items()
        for name in names
        if name not in read
    ]


def _iter_first_files(directory: str) -> Iterator[str]:
    """Yield the first files of a directory, and stop at a subdirectory that cannot be read."""
    with suppress(UsageError):  # Tars do not need it, and reading images reports it.
        yield from islice(walk_files(directory, []), MAX_SEARCHED_FILES)


def _outweigh_images(
    containers: Sequence[str], n_images: int, count_images: Callable[[str, int], int]
) -> bool:
    """Return whether some containers, rather than the image files beside them, are the data.

    `count_images` counts the images of one container, and may stop at its second argument.
    """
    if not n_images:
        return True
    shards = list(filter(_is_named_like_a_shard, containers))
    if not shards and n_images > 1:
        return False
    n_missing = n_images if shards else n_images + 1  # Shards win against their unpacked copy.
    for name in shards or containers:
        n_missing -= count_images(name, n_missing)
        if n_missing <= 0:
            return True
    return False


def _is_named_like_a_shard(path: str) -> bool:
    """Return whether a file is named like `pets-000012.tar`, `3.tar` or `train.parquet`."""
    stem = path.rpartition("/")[2].rpartition(".")[0]
    return bool(_SHARD_NUMBER.search(stem)) or is_split_name(stem)


def _count_tar_images(directory: str, name: str, limit: int) -> int:
    """Count the images of a local tar up to a limit. A file that is no intact tar has none."""
    try:
        with tarfile.open(os.path.join(directory, name)) as tar:
            images = (item for item in tar if item.name.lower().endswith(_IMAGE_SUFFIXES))
            return sum(1 for _ in islice(images, limit))
    except tarfile.TarError, OSError, EOFError:
        return 0
