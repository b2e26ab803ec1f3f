"""Find the mask files of an image in a directory, under the names that data sets give them."""

import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property

import fsspec

from ....data import Sample
from ....data.byte_ranges import read_with_retries
from ....data.file_types import is_junk
from ....data.folders.path_matching import PathMatcher
from ....data.members import WholeFile, read_external_member

_EXTENSIONS = ("png", "npz", "tif", "tiff", "bmp", "gif", "pgm", "webp", "jpg", "jpeg")
"""The extensions of masks in order of preference."""
_MASK_WORD = r"(masks?|seg|segmentation|gt|trimap|label|matte)"
_AFFIX = re.compile(rf"[-_. ]{_MASK_WORD}([-_ ]?\d+)?$|(?<![^/]){_MASK_WORD}[-_](?!.*/)", re.I)


@dataclass(frozen=True)
class MaskFolder:
    """A directory of masks, given by its path or fsspec URL."""

    url: str

    def read(self, sample: Sample) -> dict[str, bytes]:
        """Return the content of a sample's masks by their names, or raise ValueError."""
        for name in (f"{sample.key}.png", f"{sample.key}.npz"):  # These need no listing.
            if self._exists(name) and (contents := self._read_files([name], sample)):
                return contents
        if contents := self._read_files(self._find_names(sample.key), sample):
            return contents
        found = f"has files such as {self._names[0]}" if self._names else "has no masks at all"
        raise ValueError(
            f"{sample.key}: No mask is named after this image in {self.url}, which {found}. Add "
            f"{sample.key}.png, or correct masks.folder."
        )

    def explain_shared_mask(self, keys: Iterable[str]) -> str | None:
        """Return a message if one file would be the mask of images in different directories."""
        key_by_name: dict[str, str] = {}
        for key in keys:
            for name in self._find_names(key):
                if key_by_name.setdefault(name, key) != key and not self._exists(f"{key}.png"):
                    return (
                        f"The mask {name} fits both {key_by_name[name]} and {key}. Give the masks "
                        "the same directories as the images."
                    )
        return None

    def _exists(self, name: str) -> bool:
        """Return whether the mask directory has a file with this name."""
        return read_with_retries(lambda: _is_file(f"{self.url.rstrip('/')}/{name}"), self.url)

    def _read_files(self, names: Sequence[str], sample: Sample) -> dict[str, bytes]:
        """Read the named mask files, and skip any file that is the sample's own image."""
        urls = (f"{self.url.rstrip('/')}/{name}" for name in names)
        contents = {url: read_external_member(WholeFile(url)) for url in urls}
        return {url: content for url, content in contents.items() if content != sample.encoded}

    def _find_names(self, key: str) -> list[str]:
        """Return the names of an image's mask files. There may be one for each object."""
        matcher, groups = self._index
        numbers = matcher.find_ends_of(key) or matcher.find_ending_in(key)
        return groups[numbers[0]] if len(numbers) == 1 else []

    @cached_property
    def _names(self) -> list[str]:
        """The relative paths of all files that may be masks, with the preferred formats first."""
        fs, root = fsspec.core.url_to_fs(self.url)
        paths = read_with_retries(lambda: fs.find(root), self.url)
        names = sorted(str(path).removeprefix(root).lstrip("/") for path in paths)
        names = [name for name in names if not any(map(is_junk, name.split("/")))]
        return [name for end in _EXTENSIONS for name in names if name.lower().endswith(f".{end}")]

    @cached_property
    def _index(self) -> tuple[PathMatcher, list[list[str]]]:
        """A matcher of the image paths that masks may be named after, and each path's masks."""
        name_by_stem = {name.rpartition(".")[0]: name for name in reversed(self._names)}
        shared_suffix = _find_shared_suffix(list(name_by_stem))
        with_affix = defaultdict[str, list[str]](list)
        for stem, name in sorted(name_by_stem.items()):
            for subject in {_AFFIX.sub("", stem), stem.removesuffix(shared_suffix)} - {stem}:
                with_affix[subject].append(name)
        groups = {stem: [name] for stem, name in name_by_stem.items()} | with_affix
        # The matcher ignores an extension, so 1.jpg.png must not count as both 1.jpg and 1.
        groups = {re.sub(r"(?i)\.(jpe?g|png)$", "", path): own for path, own in groups.items()}
        return PathMatcher(list(groups)), list(groups.values())


def _is_file(url: str) -> bool:
    """Return whether a file exists. Unlike fsspec's `isfile`, this raises if the storage fails."""
    fs, path = fsspec.core.url_to_fs(url)
    try:
        return fs.info(path)["type"] != "directory"
    except FileNotFoundError:
        return False


def _find_shared_suffix(stems: Sequence[str]) -> str:
    """Return the longest ending of all names that starts with a separator, such as `_lesion`."""
    first = stems[0].rpartition("/")[2] if stems else ""
    suffixes = (first[match.start() :] for match in re.finditer(r"[-_. ]", first))
    return next((suffix for suffix in suffixes if all(stem.endswith(suffix) for stem in stems)), "")
