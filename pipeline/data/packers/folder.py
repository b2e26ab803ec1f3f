"""A folder of images without labels, and what all readers of folders need."""

import os
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from pipeline.data import EXTENSIONS_BY_FORMAT, IMAGE_EXTENSIONS, is_junk
from pipeline.data.images import read_image_size
from pipeline.data.packers import Entry, derive_key
from pipeline.errors import UsageError
from pipeline.system.error_messages import translate_errors

_SUFFIXES = tuple(f".{extension}" for extension in IMAGE_EXTENSIONS)
_ARRAYS = tuple(f".{extension}" for extension in EXTENSIONS_BY_FORMAT["NPY"])


@dataclass(frozen=True, kw_only=True)
class Folder:
    """Every image file below `root`, however deep."""

    root: str
    left_out: list[str] = field(init=False, default_factory=list, compare=False, repr=False)
    """Files that are no images, once `entries` has ended."""

    def entries(self) -> Iterator[Entry]:
        """Sorted, folder after folder. Raises UsageError where `root` is none."""
        root = require_directory(self.root)
        for name in find_images_below(root, self.left_out):
            yield Entry.of_file(root / name, derive_key(name))

    def class_names(self) -> list[str]:
        """None."""
        return []


def require_directory(path: str | Path, option: str = "images") -> Path:
    """A folder that is there. Raises UsageError that names the option."""
    found = Path(os.path.expanduser(path))
    if not found.is_dir():
        raise UsageError(f"{option}: {found} is no folder; docs/datasets.md shows the layout")
    return found


def locate_in_distribution(root: Path, name: str, *folders: str) -> Path:
    """A file or folder of a distribution: in `root`, or where it is, in one of its folders."""
    places = [root / name, *(root / below / name for below in folders)]
    return next((place for place in places if place.exists()), places[0])


def list_subdirectories(root: Path) -> list[Path]:
    """Folders directly below, sorted by name; hidden ones are left out."""
    with translate_errors(f"{root} cannot be read"), os.scandir(root) as found:
        names = [e.name for e in found if e.is_dir() and not is_junk(e.name)]
    return [root / name for name in sorted(names)]


def find_images_below(root: Path, left_out: list[str] | None = None) -> Iterator[str]:
    """Paths of image files below a folder, relative to it, sorted; hidden ones are left out, and
    NumPy's arrays where there are photographs, of which they may be maps or features.

    `left_out` takes the paths of all else but what systems leave behind.
    """
    others = [] if left_out is None else left_out
    arrays: list[str] = []
    photographs = False

    def refuse(error: OSError) -> None:
        raise UsageError(f"{error.filename} cannot be read: {error.strerror}") from None

    for place, folders, names in os.walk(root, onerror=refuse, followlinks=True):
        seen = [name for name in folders if not is_junk(name)]
        others += [f"{place}/{name}/" for name in folders if name.startswith(".")]
        folders[:] = sorted(name for name in seen if not _leads_back(place, name))
        below = Path(place).relative_to(root)
        for name in sorted(names):
            if name.lower().endswith(_SUFFIXES) and not is_junk(name):
                if left_out is not None and (why := _unread(Path(place, name))):
                    others.append(f"{place}/{name}: {why}")
                    continue
                if name.lower().endswith(_ARRAYS):
                    arrays.append((below / name).as_posix())
                    continue
                photographs = True
                yield (below / name).as_posix()
            elif not is_junk(name):
                others.append(f"{place}/{name}")
    if photographs:
        others += [f"{root}/{name}" for name in arrays]
    else:
        yield from arrays


def _unread(path: Path) -> str:
    """Why an empty file, or a HEIC image without the package for it, is none; else empty."""
    if path.suffix[1:].lower() not in EXTENSIONS_BY_FORMAT["HEIF"] and (
        not path.exists() or path.stat().st_size
    ):
        return ""
    try:
        read_image_size(path.read_bytes())
    except (ValueError, OSError) as error:
        return str(error)
    return ""


def _leads_back(place: str, name: str) -> bool:
    """Whether a folder is a link to one that it lies in."""
    path = os.path.join(place, name)
    return os.path.islink(path) and Path(place).resolve().is_relative_to(Path(path).resolve())
