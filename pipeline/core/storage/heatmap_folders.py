"""Name, copy and remove the files in which a run directory keeps expensive heatmaps.

    <out>/kept-heatmaps/<fingerprint>-<version>-<target>/<key>-<inputs>.npz

Each part of a name is a hash. The fingerprint covers the model and the method, the version covers
the user's code, and the inputs cover the pixels and the explained class. A file therefore never
changes, and no changed image or edited function can find a wrong heatmap. Files are written
atomically, so they need neither staging nor a lock.
"""

import os
from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import NamedTuple

from ..components import compute_fingerprint
from .files import TEMPORARY_NAME_PATTERN, Storage
from .versions import RowVersion

HEATMAPS_FOLDER = "kept-heatmaps"


class HeatmapFolder(NamedTuple):
    """The parts of a folder's name.

    Attributes:
        version: The result of `hash_version`.
        target: The hash of the setting `target`. Folders that differ only in it share their files,
            because two settings may select the same class of an image.
    """

    fingerprint: str
    version: str
    target: str

    @property
    def path(self) -> str:
        """The folder's path within the run directory."""
        return f"{HEATMAPS_FOLDER}/{'-'.join(self)}"


def hash_version(version: RowVersion | None) -> str:
    """Hash the source and the trials of the user's code on which some orders depend."""
    parts = [*version.order_code.values(), *version.order_results.values()] if version else []
    return compute_fingerprint(sorted(parts))


def hash_key(key: str) -> str:
    """Return the start of the names of an image's files."""
    return compute_fingerprint(key)


def list_folders(run: Storage) -> list[HeatmapFolder]:
    """List the folders of kept heatmaps."""
    names = (name.split("-") for name in run.list_names(HEATMAPS_FOLDER))
    return [HeatmapFolder(*parts) for parts in names if len(parts) == len(HeatmapFolder._fields)]


def list_key_hashes(run: Storage, folder: HeatmapFolder) -> set[str]:
    """Return the `hash_key` of each image that has a heatmap in a folder."""
    return {name.partition("-")[0] for name in run.list_names(folder.path)}


def remove_heatmaps(run: Storage, fingerprints: Collection[str]) -> None:
    """Remove all versions of the heatmaps with some fingerprints."""
    for folder in list_folders(run):
        if folder.fingerprint in fingerprints:
            for name in run.list_names(folder.path):
                run.delete(run.path(folder.path, name))


def remove_unfinished_files(run: Storage) -> None:
    """Remove the files that a killed process was writing. The caller must hold the lock."""
    for folder in list_folders(run) if run.is_local else ():
        for name in run.list_names(folder.path, include_temporary=True):
            if TEMPORARY_NAME_PATTERN.fullmatch(name):
                run.delete(run.path(folder.path, name))


def copy_heatmaps(
    source: Storage,
    destination: Storage,
    new_versions: Mapping[str, str],
    keys: Collection[str] | None = None,
) -> None:
    """Copy the heatmaps of some versions, and optionally only those of the images with some keys.

    `new_versions` gives the name that each of these versions has in the destination.
    """
    key_hashes = None if keys is None else set(map(hash_key, keys))
    for folder in list_folders(source):
        if folder.version not in new_versions:
            continue
        new_folder = folder._replace(version=new_versions[folder.version])
        present = set(destination.list_names(new_folder.path))
        for name in set(source.list_names(folder.path)) - present:
            if key_hashes is None or name.partition("-")[0] in key_hashes:
                _copy_file(
                    source, destination, f"{folder.path}/{name}", f"{new_folder.path}/{name}"
                )


def _copy_file(source: Storage, destination: Storage, name: str, new_name: str) -> None:
    """Copy a file. On one disk, a hard link saves the space, because the file never changes."""
    path, new_path = source.path(name), destination.path(new_name)
    if source.is_local and destination.is_local:
        with suppress(OSError):  # The directories may be on different file systems.
            os.makedirs(os.path.dirname(new_path), exist_ok=True)
            os.link(path, new_path)
            return
    destination.write_with_retries(new_path, source.read_with_retries(path))
