"""WebDataset tars as random-access samples: index a tar once, then read members by byte offset."""

import hashlib
import json
import logging
from collections import deque
from collections.abc import Collection, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from copy import copy
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import takewhile
from pathlib import PurePosixPath
from typing import Any, ClassVar, NamedTuple, Self

import numpy as np

from pipeline.components import limits
from pipeline.components.limits import at_least, setting
from pipeline.data import IMAGE_EXTENSIONS, Sample, SampleRef, selection
from pipeline.data.arrays import check_window
from pipeline.data.class_matching import load_imagenet_spellings
from pipeline.data.class_names import CLASS_NAMES_ADVICE, parse_class_names, read_class_names
from pipeline.data.images import describe_decoding
from pipeline.data.labels import parse_label, parse_label_value
from pipeline.data.members import read_sample_members
from pipeline.data.path_conventions import match_split_in_name, match_split_in_path
from pipeline.data.selection import KeyList, ShardSelection
from pipeline.data.shard_listing import (
    CLASS_NAMES_FILE,
    derive_shard_names,
    expand_braces,
    expand_glob,
    find_tars_below,
    is_directory,
    list_declared_tars,
    read_optional_text,
    read_required_text,
    to_local_path,
)
from pipeline.data.tar_index import ShardIndex, load_tar_index
from pipeline.errors import UsageError

logger = logging.getLogger(__name__)

STAMP_SEPARATOR = "+"
"""Between the stamp of a shard's file and how its images are read."""
THREADS_LOCAL, THREADS_REMOTE = 8, 32
"""Shards indexed at once: a disk keeps few requests busy, a store answers many."""


class ShardLocation(NamedTuple):
    """Where a shard is, what rows call it, and whether it is known to hold samples of the wanted
    split alone."""

    url: str
    name: str
    is_within_split: bool


@dataclass(frozen=True, kw_only=True)
class Shards:
    """A data set made of WebDataset tars.

    `split`: a folder's manifest says it (`pipeline.data.shard_listing`), or each json, or else the tars'
    names and folders (`pipeline.data.path_conventions`). `keys`: see `ListedSamples`. Of what these leave,
    `per_class` chooses first, then `limit`, then `slice`. `exif`: None turns boxes and label
    maps of the stored pixels with the images; True takes these to be upright already; False turns
    nothing, as published results have it.
    """

    name: str  # what rows call it
    # folder, tar, glob, URL, brace pattern, or a list of them; quote braces on the command line
    shards: str | list[str]
    label: str = "cls"  # the member or column with the class index, or json.<field>
    # imagenet | <file>.json | <file>.txt; null: the names that the data set brings, if any
    class_names: str | None = None
    split: str | None = None  # only one split: by folder, manifest, list or json
    # a list that `pixel-quorum select` wrote, or lines of <path> <label> as papers publish them
    keys: str | None = None
    per_class: int | None = setting(None, at_least(1))  # only so many images of each class
    limit: int | None = setting(None, at_least(1))  # only so many images in all, the first ones
    seed: int | None = None  # with per_class or limit: a random choice instead of the first
    slice: str | None = None  # i/n: only one of n parts, i from 0; of arrays of jobs
    exif: bool | None = None  # upright, as a photograph's EXIF tag says; false: as it is stored
    # the image's extension, such as png, or a table's column, where there are several
    image: str | None = None
    # [level, width] of the values from black to white, such as [40, 400] of CT
    window: list[float] | None = None
    _called: ClassVar[Sequence[str]] = ()
    """Names of classes that a model has told."""

    def __post_init__(self):
        limits.check_limits(self, "dataset")
        if self.window is not None:
            check_window(self.window)
        if self.seed is not None and self.limit is None and self.per_class is None:
            raise UsageError(
                f"dataset.seed={self.seed} draws a choice: give dataset.limit or "
                "dataset.per_class, its size"
            )
        if self.slice is not None:
            selection.parse_slice(self.slice)
        if self.label != "cls" and not self.label.startswith("json."):
            raise UsageError(f"dataset.label={self.label!r}: use 'cls' or 'json.<field>'")

    def urls(self) -> list[str]:
        """Every shard, patterns expanded, in the order given."""
        return [shard.url for shard in self._list_shards()]

    def shard_names(self) -> list[str]:
        """What rows call every shard, in the order given."""
        return [shard.name for shard in self._list_shards()]

    def get_stamps(self, names: Collection[str]) -> dict[str, str]:
        """Of these shards, what changes when their files do, or how their images are read."""
        indexes = self._load_indexes(
            [shard for shard in self._list_shards() if shard.name in names]
        )
        return {index.shard: self._as_read(index) for index in indexes}

    def _list_shards(self) -> list[ShardLocation]:
        """Every shard, in the order given."""
        found: dict[str, bool] = {}  # whether it is known to hold samples of `split` alone
        urls: list[str] = []
        for pattern in [self.shards] if isinstance(self.shards, str) else self.shards:
            for part in expand_braces(pattern):
                folder, of_split = part.rstrip("/"), True
                if not is_directory(part):
                    some, of_split = expand_glob(part), self.split is None
                elif not (some := list_declared_tars(folder, self.split)):
                    some, of_split = find_tars_below(folder, self.split)
                urls += some
                found |= dict.fromkeys(some, of_split)
        if not urls:
            raise UsageError("dataset.shards is empty: name at least one tar, glob or URL")
        named = zip(urls, derive_shard_names(urls), strict=True)
        return [ShardLocation(url, name, found[url]) for url, name in named]

    def _load_indexes(self, shards: Sequence[ShardLocation]) -> Iterator[ShardIndex]:
        """Where the samples of each lie, in order; ever more ahead, up to one a thread, so that
        whoever needs few shards does not begin many."""
        if not shards:
            return
        threads = THREADS_REMOTE if to_local_path(shards[0].url) is None else THREADS_LOCAL
        pool = ThreadPoolExecutor(threads, thread_name_prefix="index")
        ahead: deque[Future[ShardIndex]] = deque()
        most = 1
        try:
            for shard in shards:
                ahead.append(pool.submit(load_tar_index, shard.url, shard.name))
                if len(ahead) >= most:
                    yield ahead.popleft().result()
                    most = min(2 * most, threads)
            while ahead:
                yield ahead.popleft().result()
        finally:  # whoever has seen enough does not wait for what was begun ahead
            pool.shutdown(wait=False, cancel_futures=True)

    def select_samples(self) -> Iterator[ShardSelection]:
        """Every shard in order with the places of its chosen samples (int64, ascending).

        Shards are indexed ahead, a bounded number of them; those that `keys` does not name are
        left out, as are those after the last sample of `limit`.
        """
        found = self._listed_in()
        if self.per_class is not None:
            found = selection.select_per_class(found, self.per_class, self._labels, self.seed)
        if self.limit is not None and self.seed is not None:
            found = selection.select_random(found, self.limit, self.seed)
        elif self.limit is not None:
            found = selection.select_first(found, self.limit)
        if self.slice is not None:
            found = selection.select_slice(found, *selection.parse_slice(self.slice))
        return found

    def index(self) -> Iterator[SampleRef]:
        """Locate the samples, shard by shard, in tar order."""
        for index, places in self.select_samples():
            yield from index.iter_refs(places)

    def _listed_in(self) -> Iterator[ShardSelection]:
        """Every shard that `keys` names, with the places of its samples there and in `split`."""
        shards, listed = self._list_shards(), None
        if self.keys is not None:
            text = read_required_text("dataset.keys", self.keys, "pixel-quorum select writes one")
            listed = KeyList(text, [shard.name for shard in shards], self.keys)
        wanted = [one for one in shards if listed is None or listed.may_include_shard(one.name)]
        told, of_split = set[str](), False
        above = _shared([self._get_split_path(shard.url) for shard in shards]) if self.split else 0
        for shard, index in zip(wanted, self._load_indexes(wanted), strict=True):
            places = np.arange(len(index)) if listed is None else listed.find_positions(index)
            if not shard.is_within_split:
                places = places[self._in_split(index, places, above)]
            of_split |= len(places) > 0
            others = set(index.extensions) & set(IMAGE_EXTENSIONS)
            others = _others(index) if len(others) > 1 and not self.image else ""
            for what, said in (("left out", index.skipped_files_warning), ("others", others)):
                if said and what not in told:  # of files that are not taken, once a data set
                    told.add(what)
                    logger.warning("%s: %s", index.shard, said)
            yield replace(index, stamp=self._as_read(index)), places
        if self.split is not None and wanted and not of_split:
            raise UsageError(
                f"dataset.split={self.split}: no manifest, no field split and no name of a file or "
                "folder says that a sample is of it; dataset.split=null takes all"
            )
        if listed is not None and (missing := list(listed.iter_unmatched())):
            said = "dataset.keys=%s: %d of its paths are no samples here, the first: %s"
            logger.warning(said, self.keys, len(missing), missing[0])

    def _in_split(self, index: ShardIndex, places: np.ndarray, shared: int) -> np.ndarray:
        """Which samples are of `split`, as bools: by their json, or else by the shard's path, of
        which so many parts are all shards'."""
        split = str(self.split)
        by_path = match_split_in_path(self._get_split_path(index.url), split, shared) or False
        said = _fields(index, places, "split")
        of_split = [
            match_split_in_name(str(one), split) or one == split if one else by_path for one in said
        ]
        return np.array(of_split, dtype=bool)

    def _get_split_path(self, url: str) -> str:
        """The path of a shard, whose names may say its split."""
        return to_local_path(url) or url.partition("?")[0]

    def _labels(self, index: ShardIndex, places: np.ndarray) -> np.ndarray:
        """Class indices, -1 where there is none."""
        if self.label == "cls":
            return index.labels[places]
        names = self._called or self._class_names
        found = _fields(index, places, self.label.partition(".")[2])
        return np.array([_label(value, names) for value in found], dtype=np.int64)

    def with_model_class_names(self, names: Sequence[str]) -> Self:
        """The same data set, of whose classes only a model has told the names."""
        named = copy(self)
        named.__dict__["_called"] = list(names)
        return named

    @cached_property
    def _class_names(self) -> list[str]:
        """Names of classes, none where they cannot be read: whoever needs them is told."""
        try:
            return self.names() or []
        except UsageError:
            return []

    def _as_read(self, index: ShardIndex) -> str:
        """The stamp of a shard, which changes with how its images and classes are read too: rows
        that were there before are held against its samples once."""
        kinds = set(index.extensions) & set(IMAGE_EXTENSIONS)
        how = "upright" if self.exif is None else "levels" if kinds - {"jpg", "jpeg"} else ""
        if self.class_names != "imagenet" and self._class_names:
            how += " named"
        return f"{index.stamp}{STAMP_SEPARATOR}{how}" if index.stamp and how else index.stamp

    def read(
        self, ref: SampleRef, members: Sequence[str] = (), unhashed_members: Sequence[str] = ()
    ) -> Sample:
        """Bytes and label of one sample, and those of `members` (extensions) that it has; those of
        `beside` too, but they are not part of the sample's `content`.

        Raises ValueError with the reason when the sample has no image or a malformed label;
        Unreadable when the storage fails for longer than some 30 seconds.
        """
        if ref.error:
            raise ValueError(ref.error)
        image = self._choose_image_member(ref, {*members, *unhashed_members})
        member = self.label.partition(".")[0]
        found = read_sample_members(ref, (image, member, *members, *unhashed_members))
        encoded, raw = found[image], found.get(member)
        label = (
            -1 if raw is None else parse_label(raw, self.label, self._called or self._class_names)
        )
        content = hashlib.blake2b(len(encoded).to_bytes(8, "big"), digest_size=8)
        for part in (encoded, raw or b"", describe_decoding(encoded, exif=self.exif).encode()):
            content.update(part)
        others = {name: found[name] for name in (*members, *unhashed_members) if name in found}
        for name in dict.fromkeys(members):
            if name in others:
                content.update(f"{name} {len(others[name])} ".encode() + others[name])
        return Sample(
            shard=ref.shard,
            key=ref.key,
            encoded=encoded,
            label=label if label >= 0 else None,
            content=content.hexdigest(),
            members=others,
            exif=self.exif,
            window=self.window,
        )

    def _choose_image_member(self, ref: SampleRef, others: Collection[str]) -> str:
        """The member that is the image, none of `others`. Raises ValueError where there is none."""
        if self.image is not None:
            if self.image.lower() not in ref.members:
                raise ValueError(f"sample has no member {self.image} (dataset.image)")
            return self.image.lower()
        found = next((e for e in IMAGE_EXTENSIONS if e in ref.members and e not in others), None)
        if found is None:
            raise ValueError(_imageless(ref.members))
        return found

    def names(self) -> list[str] | None:
        """Class names by index, where known."""
        if self.class_names is None:
            folder = self.shards
            if (
                not isinstance(folder, str)
                or expand_braces(folder) != [folder]
                or not is_directory(folder)
            ):
                return None
            place = f"{folder.rstrip('/')}/{CLASS_NAMES_FILE}"  # which jobs.pack has left beside its tars
            text = read_optional_text(place)
            return parse_class_names(text, place, is_json=False) if text else None
        if self.class_names == "imagenet":
            return [same[0] for same in load_imagenet_spellings()]
        return read_class_names("dataset.class_names", self.class_names, CLASS_NAMES_ADVICE)


def _shared(places: Sequence[str]) -> int:
    """How many folders all paths begin with."""
    folders = [PurePosixPath(place).parts[:-1] for place in places]
    alike = (len(set(parts)) == 1 for parts in zip(*folders, strict=False))
    return sum(takewhile(bool, alike))


def _label(value: Any, names: Sequence[str]) -> int:
    """The class index that a json states, -1 where there is none: whoever reads it is told why."""
    try:
        return parse_label_value(value, names=names)
    except ValueError:
        return -1


def _others(index: ShardIndex) -> str:
    """Which member is the image where a sample has several that could be."""
    known = [kind in IMAGE_EXTENSIONS for kind in index.extensions]
    kinds_n = index.samples.column("extensions")
    of_image = np.array(known)[kinds_n.flatten().to_numpy()]
    sample = np.repeat(np.arange(len(index)), kinds_n.value_lengths().to_numpy())
    several = np.flatnonzero(np.bincount(sample, of_image) > 1)
    if not len(several):
        return ""
    ref = index.get_ref(int(several[0]))
    first, other, *_ = (kind for kind in IMAGE_EXTENSIONS if kind in ref.members)
    return (
        f"{ref.key} has the images .{first} and .{other}: .{first} is taken, with others like it; "
        f"dataset.image={other} takes the other"
    )


def _imageless(members: Collection[str]) -> str:
    """Why a sample has no image."""
    dotted = [e for e in members if e.rpartition(".")[2] in IMAGE_EXTENSIONS]
    if not dotted:
        held = ", ".join(list(members)[:9]) or "nothing"
        return f"sample has no image member (it holds {held}{', ...' * (len(members) > 9)})"
    named = ", ".join(dotted[:2]) + ", ..." * (len(dotted) > 2)
    return (
        f"sample has no image member: a key ends at the first dot of a file's name, so {named} "
        f"({len(dotted):,} images) are one sample; replace these dots, as `pack` does with a "
        f"folder, or choose one by dataset.image={dotted[0]}"
    )


def _fields(index: ShardIndex, places: np.ndarray, field: str) -> list[Any]:
    """A field of each sample's json, None where there is none: as many reads as samples."""

    def read(ref: SampleRef) -> Any:
        if "json" not in ref.members:
            return None
        try:
            held = json.loads(read_sample_members(ref, ["json"])["json"])
        except (ValueError, RecursionError):  # whoever reads the sample is told
            return None
        return held.get(field) if isinstance(held, dict) else None

    threads = THREADS_REMOTE if to_local_path(index.url) is None else THREADS_LOCAL
    with ThreadPoolExecutor(threads, thread_name_prefix="json") as pool:
        return list(pool.map(read, index.iter_refs(places)))
