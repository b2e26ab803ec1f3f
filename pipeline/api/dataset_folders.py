"""Give each data set object of a run directory its own folder, and thereby its own name.

Such an object has no path that identifies it. It continues a stored data set if the two have images
in common and none of these differs, so that added images and corrected labels keep the other rows.
"""

import filecmp
import os
from contextlib import suppress
from itertools import count
from pathlib import Path

from PIL import Image

from ..core.system.csv_text import parse_csv

FIRST_NAME = "images"
LIST_NAME = "images.csv"
ROOT_FILE = ".image-root"
"""The file that names the folder of images that are read in place."""


def settle_dataset(written: Path, image_root: str | None) -> Path:
    """Move a newly written data set to its lasting folder beside it, and return that folder."""
    paths = _read_paths(written)
    names = (FIRST_NAME if number == 1 else f"{FIRST_NAME}-{number}" for number in count(1))
    folders = (written.with_name(name) for name in names)
    folder = next(folder for folder in folders if _can_join(folder, written, paths, image_root))
    folder.mkdir(exist_ok=True)
    if image_root:
        (folder / ROOT_FILE).write_bytes(os.fsencode(image_root))
    for path in () if image_root else paths:
        if not (written / path).exists():  # The image was unreadable, and gets a failed row.
            (folder / path).unlink(missing_ok=True)
        elif not (folder / path).exists():
            (folder / path).parent.mkdir(parents=True, exist_ok=True)
            (written / path).replace(folder / path)
    (written / LIST_NAME).replace(folder / LIST_NAME)
    return folder


def _can_join(folder: Path, written: Path, paths: set[str], image_root: str | None) -> bool:
    """Return whether a folder is free, or holds the same data set."""
    if not folder.exists():
        return True
    if not (folder / LIST_NAME).exists() or paths.isdisjoint(_read_paths(folder)):
        return False
    if image_root:
        if not (folder / ROOT_FILE).exists():
            return False
        root = os.fsdecode((folder / ROOT_FILE).read_bytes())
        has_moved = not os.path.isdir(root) and Path(root).name == Path(image_root).name
        return root == image_root or has_moved
    common = [path for path in paths if (folder / path).exists() and (written / path).exists()]
    return bool(common) and all(_is_same_image(folder / path, written / path) for path in common)


def _is_same_image(stored: Path, written: Path) -> bool:
    """Compare two copies. Another release of Pillow may compress the same pixels differently."""
    if filecmp.cmp(stored, written, shallow=False):
        return True
    with suppress(OSError), Image.open(stored) as first, Image.open(written) as second:
        return first == second
    return False


def _read_paths(folder: Path) -> set[str]:
    return {record["path"] for record in parse_csv((folder / LIST_NAME).read_bytes().decode())}
