"""Decide which of some stored files belongs to each image of a dataset.

These rules serve heatmaps, label maps and masks.
A file belongs to an image if it has the image's key, in a tar or folder with the name of its shard
where keys repeat. Failing that, it may have the image's name, if that fits no other image.
"""

import threading
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import cached_property, partial
from itertools import islice

from ..core.system.counts import format_count
from ..errors import UsageError
from .archive_names import remove_archive_suffix
from .file_types import IMAGE_EXTENSIONS
from .folders.path_matching import PathMatcher, normalize_path
from .keyed_files import KeyedFile, KeyedFiles
from .listings import SELECTION_SETTINGS
from .selection import ShardSelection
from .shards import Shards

N_COMPARED_SHARDS = 2
"""Repeated keys are sought in the selected images, and in this many whole shards."""

ImageId = tuple[str, str]
"""The shard and the key of an image."""


class NoFilesError(UsageError):
    """No image of the dataset has a file."""


class FileMatcher:
    """Finds the file of an image. Any thread may call `read`.

    The whole dataset is indexed only if a file could belong to another image.
    """

    def __init__(self, files: KeyedFiles, data: Shards):
        self._files = files
        self._data = data
        self._lock = threading.Lock()

    def read(self, shard: str, key: str) -> bytes:
        """Return the content of an image's file, or raise ValueError. `check` must have passed."""
        content = self._files.read_from_folder(key)
        if content is None:
            file = self.find(shard, key)
            content = file.read() if file else None
        if content is None:
            raise ValueError(
                f"{self._files.location} has no file '{key}.{self._files.extension}' for this "
                "image. Add it, or correct the path."
            )
        return content

    def find(self, shard: str, key: str) -> KeyedFile | None:
        """Return an image's file if it has one, or raise UsageError if the match is ambiguous."""
        with self._lock:  # Otherwise each thread would build the indexes.
            return self._find(shard, key)

    def check(self) -> str:
        """Match all selected images, and return a sentence on how their files were found.

        Raises:
            UsageError: If no image has a file, or if a match is ambiguous.
        """
        # A slice, such as a preview, is only a part of the run.
        data = replace(self._data, slice=None) if self._data.slice else self._data
        selected = list(_iter_images(data.select_samples()))
        matches = {image: file for image in selected if (file := self._find(*image))}
        unmatched = [image for image in selected if image not in matches]
        # A listing lacks the files behind a link to a folder, and on some web servers all files.
        unlisted: dict[str, KeyedFile] = {}
        if unmatched and self._files.read_from_folder(unmatched[0][1]) is not None:
            unlisted = self._find_unlisted({key for _, key in unmatched})
            matches |= {image: unlisted[image[1]] for image in unmatched if image[1] in unlisted}
        if not matches:
            raise NoFilesError(self._describe_mismatch(selected[0][1]))
        owners: dict[KeyedFile, ImageId] = {}
        for image, file in matches.items():
            for part in file.parts or (file,):
                if owners.setdefault(part, image) != image:
                    raise self._build_shared_file_error(part, owners[part], image)
        unbound = {
            image[1]: image
            for image, file in matches.items()
            if _join(file.tar, file.stem) != _join(*image)
        }
        first_shards = islice(self._whole_data.select_samples(), N_COMPARED_SHARDS)
        for image in _iter_images(first_shards if unbound else ()):
            owner = unbound.get(image[1], image)
            if owner != image and (image[1] in unlisted or self._find(*image) is matches[owner]):
                raise self._build_shared_file_error(matches[owner], owner, image)
        return self._describe_matches(matches, len(selected))

    def _find_unlisted(self, keys: Iterable[str]) -> dict[str, KeyedFile]:
        """Return the files that can be read under these keys."""
        read = self._files.read_from_folder
        return {
            key: KeyedFile("", key, self._files.extension, partial(read, key))
            for key in keys
            if read(key) is not None
        }

    def _find(self, shard: str, key: str) -> KeyedFile | None:
        with_key = self._by_stem.get(key, [])
        if with_key and not with_key[0].tar:
            return with_key[0]
        in_own_shard = self._by_path.get(_join(shard, key), [])
        files = (
            [file for file in in_own_shard if file.stem == key]
            or [file for file in in_own_shard if not self._has_key_of_image(file)]
            or [file for file in with_key if not self._belongs_to_shard(file)]
            or self._find_by_name(key)
        )
        if len(files) > 1:
            raise UsageError(
                f"Both {files[0]} and {files[1]} in {self._files.location} fit the image '{key}' "
                f"of {shard}. Remove one, narrow the path, or give each tar the name of the shard "
                "that holds its images."
            )
        return files[0] if files else None

    def _find_by_name(self, key: str) -> list[KeyedFile]:
        """Return the files that have an image's name, with fewer or more folders before it."""
        numbers = self._file_names.find_ends_of(_normalize(key))
        if not numbers and self._have_equal_depth:  # Otherwise a subfolder may hold another set.
            numbers = self._file_names.find_ending_in(_normalize(key))
        files = []
        for file in (self._files.listing[number] for number in numbers):
            if self._belongs_to_shard(file) or self._has_key_of_image(file):
                continue
            name, names = _normalize(file.stem), self._image_names
            images = [
                self._images[n] for n in names.find_ends_of(name) or names.find_ending_in(name)
            ]
            if all(other_key != key for _, other_key in images):
                continue
            if len(images) > 1:
                raise self._build_shared_file_error(file, *images[:2])
            files.append(file)
        return files

    def _belongs_to_shard(self, file: KeyedFile) -> bool:
        """Return whether a file's tar or folder names a shard that has an image of its name."""
        path = _join(file.tar, file.stem)
        return path.startswith(self._shard_prefixes) and path in self._image_paths

    def _has_key_of_image(self, file: KeyedFile) -> bool:
        return file.stem in self._image_keys

    def _build_shared_file_error(
        self, file: KeyedFile, first: ImageId, second: ImageId
    ) -> UsageError:
        """Build the error for a file that fits two images."""
        remedy = f"Save the files in the folders of their images, as {first[1]}.{file.extension}."
        if first[1] == second[1]:
            remedy = "Put the files of each shard into a tar or a folder with the shard's name."
        return UsageError(
            f"The file {file} in {self._files.location} fits both '{first[1]}' of {first[0]} and "
            f"'{second[1]}' of {second[0]}. {remedy}"
        )

    def _describe_mismatch(self, key: str) -> str:
        """Return the message for a location in which no image has a file."""
        names = self._files.list_example_names()
        return (
            f"{self._files.location} has no file for any image, such as "
            f"'{key}.{self._files.extension}'. It holds {', '.join(names) or 'nothing'}. Save a "
            f"file under the name of each image, or correct {self._files.settings_to_correct}."
        )

    def _describe_matches(self, matches: dict[ImageId, KeyedFile], n_images: int) -> str:
        """Count the matches of each kind, and give an example of each."""
        counts: Counter[str] = Counter()
        examples: dict[str, str] = {}
        for (shard, key), file in matches.items():
            way = "key" if file.stem == key else "name"
            if file.tar and file.tar != shard:
                way += " in a tar that is not named after the shard"
            counts[way] += 1
            examples.setdefault(way, f"{file} for {f'{shard}/' if file.tar else ''}{key}")
        ways = ", and ".join(f"{n:,} by {way} ({examples[way]})" for way, n in counts.items())
        return (
            f"{self._files.location} has a file for {len(matches):,} of "
            f"{format_count(n_images, 'images')}: {ways}."
        )

    @cached_property
    def _by_stem(self) -> dict[str, list[KeyedFile]]:
        return _group((file.stem, file) for file in self._files.listing)

    @cached_property
    def _by_path(self) -> dict[str, list[KeyedFile]]:
        return _group((_join(file.tar, file.stem), file) for file in self._files.listing)

    @cached_property
    def _file_names(self) -> PathMatcher:
        return PathMatcher([_normalize(file.stem) for file in self._files.listing])

    @cached_property
    def _have_equal_depth(self) -> bool:
        """Whether the files have equally many folders, or equally many more than their images."""
        if len({file.stem.count("/") for file in self._files.listing}) == 1:
            return True
        n_further_folders = {
            file.stem.count("/") - self._images[numbers[0]][1].count("/")
            for file in self._files.listing
            for name in [_normalize(file.stem)]
            if (
                numbers := self._image_names.find_ends_of(name)
                or self._image_names.find_ending_in(name)
            )
        }
        return len(n_further_folders) == 1

    @cached_property
    def _whole_data(self) -> Shards:
        return replace(self._data, **dict.fromkeys(SELECTION_SETTINGS))

    @cached_property
    def _shard_prefixes(self) -> tuple[str, ...]:
        return tuple(_join(shard, "") for shard in self._data.shard_names())

    @cached_property
    def _images(self) -> list[ImageId]:
        return list(dict.fromkeys(_iter_images(self._whole_data.select_samples())))

    @cached_property
    def _image_keys(self) -> set[str]:
        return {key for _, key in self._images}

    @cached_property
    def _image_paths(self) -> set[str]:
        return {_join(*image) for image in self._images}

    @cached_property
    def _image_names(self) -> PathMatcher:
        return PathMatcher([_normalize(key) for _, key in self._images])


def _iter_images(selections: Iterable[ShardSelection]) -> Iterator[ImageId]:
    for index, positions in selections:
        yield from ((index.shard, key) for key in index.keys.take(positions).to_pylist())


def _join(shard: str, name: str) -> str:
    """Return the path that a name would have if its shard or tar were a folder."""
    folder = remove_archive_suffix(shard).removesuffix(".parquet")
    return f"{folder}/{_normalize(name)}".lstrip("/").casefold()


def _normalize(name: str) -> str:
    """Drop a name's case and image extension. In an archive, `1.png` has become the key `1_png`."""
    name = normalize_path(name).casefold()
    stem, _, extension = name.rpartition("_")
    return stem if stem and extension in IMAGE_EXTENSIONS else name


def _group(entries: Iterable[tuple[str, KeyedFile]]) -> dict[str, list[KeyedFile]]:
    groups = defaultdict(list)
    for name, file in entries:
        groups[name].append(file)
    return groups
