"""A dataset of WebDataset tars with random access: a tar is indexed once, then read by offset.

This module selects and reads samples. The base classes have the settings (`shard_options`), the
files (`shard_source`), the classes (`shard_classes`) and the splits (`shard_splits`).
"""

import hashlib
import json
import logging
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from copy import copy
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from ..errors import UsageError
from . import selection
from .annotations.box_settings import apply_box_settings
from .classes.class_matching import (
    remap_sample_label,
)
from .classes.label_sets import OTHER_LABELS_MEMBER
from .classes.labels import parse_label
from .decoding.images import describe_decoding, read_image_size
from .description import join_examples
from .file_types import IMAGE_EXTENSIONS, JPEG_SIGNATURE
from .key_lists import KeyList
from .members import read_member_start, read_sample_members
from .parsing.text_reading import read_required_text
from .sample_columns import USUAL_HEADER_BYTES
from .samples import Sample, SampleRef
from .selection import ShardSelection
from .several_images import check_other_images_are_masks, find_samples_with_several_images
from .shard_classes import ShardClasses
from .shard_index import ShardIndex
from .shard_source import (
    MAX_LISTED_MEMBERS,
    ShardLocation,
    read_json_fields,
)
from .shard_splits import ShardSplits

logger = logging.getLogger(__name__)

STAMP_SEPARATOR = "+"
"""In a shard's stamp, it separates the file's stamp from the way in which samples are read."""
MAX_SAMPLED_RECORDS = 256
"""`sample_labels` reads the JSON of at most this many samples of a shard."""


@dataclass(frozen=True, kw_only=True)
class Shards(ShardClasses, ShardSplits):
    """A dataset made of WebDataset tars.

    The samples are filtered in this order: `split` and `keys`, `only_with_boxes`,
    `per_class`, `limit`, `slice`. The
    split of a sample comes from the directory's manifest (see `shard_listing`), or else from the
    sample's JSON, or else from the path of its tar (see `path_conventions`). `KeyList` describes
    the format of `keys`.

    With `exif=None`, boxes and label maps are turned together with their images. With True, they
    are taken to be upright already. With False, nothing is turned, as in published results.
    """

    def select_samples(self) -> Iterator[ShardSelection]:
        """Apply all settings that choose samples.

        Shards are indexed lazily, a bounded number ahead of the consumer. Shards that `keys` does
        not name and shards after the last sample of `limit` are skipped.

        Raises:
            UsageError: During iteration, if a shard cannot be indexed or the split has no samples.
        """
        selections = self._select_by_split_and_keys()
        if self.seed is not None and (self.limit or self.per_class):
            return selection.select_random(selections, vars(self), self.read_shard_labels)
        if self.per_class is not None:
            selections = selection.select_first_per_class(
                selections, self.per_class, self.read_shard_labels
            )
        if self.limit is not None:
            selections = selection.select_first(selections, self.limit)
        if self.slice is not None:
            selections = selection.select_slice(selections, *selection.parse_slice(self.slice))
        return selections

    def index(self) -> Iterator[SampleRef]:
        """Yield a reference to each chosen sample, shard by shard and in the order of the tar."""
        for index, positions in self.select_samples():
            yield from index.iter_refs(positions)

    def index_shards(self, names: Collection[str]) -> Iterator[ShardIndex]:
        """Index those of some shards that the dataset has, whatever it selects from them."""
        for index in self._load_with_boxes([x for x in self._list_shards() if x.name in names]):
            yield replace(index, stamp=self._extend_stamp(index))

    def list_label_files(self) -> list[str] | None:
        """Return the local files that give, or would give, separate images all their annotations.

        The result is None for any other dataset, whose shards have stamps of their own.
        """
        return None

    def read(
        self, ref: SampleRef, members: Sequence[str] = (), unhashed_members: Sequence[str] = ()
    ) -> Sample:
        """Read the image bytes and the label of one sample.

        `members` and `unhashed_members` are the extensions of further members to read if the sample
        has them. Only `members` enter the sample's content hash.

        Raises:
            ValueError: If the sample is damaged, has no image or has a malformed label.
            StorageUnavailableError: If the storage fails for more than about 30 seconds.
        """
        if ref.error:
            raise ValueError(ref.error)
        extra_names = (*members, *unhashed_members)
        image_name = self._choose_image_member(ref, extra_names)
        label_name = self._label_member.partition(".")[0]
        ref = self._archive_cache.localize(ref)
        contents = read_sample_members(
            ref, (image_name, label_name, OTHER_LABELS_MEMBER, *extra_names)
        )
        encoded = contents[image_name]
        raw_label = contents.get(label_name)
        label = (
            -1
            if raw_label is None
            else parse_label(raw_label, self._label_member, self._label_names)
        )
        if "json" in contents and self._box_settings:
            contents["json"] = apply_box_settings(contents["json"], **self._box_settings)
        raw_others = contents.get(OTHER_LABELS_MEMBER) if label_name == "cls" else None
        hashed_members = {name: contents[name] for name in members if name in contents}
        if raw_others:
            hashed_members[OTHER_LABELS_MEMBER] = raw_others
        sample = Sample(
            shard=ref.shard,
            key=ref.key,
            encoded=encoded,
            label=label if label >= 0 else None,
            content=_hash_content(encoded, raw_label, hashed_members, self.exif),
            members={name: contents[name] for name in extra_names if name in contents},
            exif=self.exif,
            window=self.window,
            ignores_alpha=self.transparency == "ignore",
            other_labels=tuple(json.loads(raw_others or "[]")),
            box_fit=self.box_fit,
            dataset=self,
        )
        sample = self._mark_absent_label(self._shift_labels(sample))
        # Unless the tars have names, the label in their member is an index into `class_names`.
        is_index = type(ref.members.get("cls")) is tuple and not self._tar_class_names
        if is_index or self._class_mapping is None:
            return sample
        return remap_sample_label(sample, self._class_mapping)

    def sample_labels(
        self, max_shards: int, rng: np.random.Generator
    ) -> Iterator[tuple[ShardIndex, np.ndarray, np.ndarray]]:
        """Yield the first shard and then random shards, with positions and the labels there.

        Only `split` and `keys` select samples. No shard follows a streamed archive, and the shards
        beyond `limit` are not opened.
        """
        shards = self._list_shards()
        split_paths = self._select_split_paths(shards)
        if (key_list := self._read_key_list(shards)) is not None:
            shards = [shard for shard in shards if key_list.may_include_shard(shard.name)]
        n_wanted = np.inf
        if self.limit and self.seed is None and self.per_class is None:
            n_wanted = self.limit
        else:
            shards[1:] = [shards[i] for i in rng.permutation(np.arange(1, len(shards)))]
        shards = shards[:max_shards]
        for shard, index in zip(shards, self._load_with_boxes(shards), strict=True):
            positions = np.arange(len(index))
            if key_list is not None:
                positions = key_list.find_positions(index)
            if not shard.is_within_split:
                positions, _ = self._match_split(index, positions, split_paths)
            n_wanted -= len(positions)
            if self._label_member != "cls":
                positions = rng.permutation(positions)[:MAX_SAMPLED_RECORDS]
            yield index, positions, self.read_shard_labels(index, positions)
            is_streamed = index.source and self._archived_folder is None
            if n_wanted <= 0 or (is_streamed and len(positions)):
                return

    def list_unmatched_keys(self) -> list[str]:
        """Return the lines of `keys` that match no sample of the shards."""
        shards = self._list_shards()
        if (key_list := self._read_key_list(shards)) is None:
            return []
        for index in self._load_indexes([x for x in shards if key_list.may_include_shard(x.name)]):
            key_list.find_positions(index)
        return list(key_list.iter_unmatched())

    def count_selected(self) -> int:
        """Return the number of chosen samples in all slices together."""
        return sum(len(positions) for _, positions in self.select_samples_without("slice"))

    def select_samples_without(self, *settings: str) -> Iterator[ShardSelection]:
        """Choose the samples as if some settings, such as `limit`, were not set."""
        widened = copy(self)  # A copy keeps the indexes that are already loaded.
        widened.__dict__.update(dict.fromkeys(settings))
        return widened.select_samples()

    def read_labels(self) -> np.ndarray:
        """Return the dataset's own class index of each sample of `index`, or -1 if it has none."""
        labels = [
            self.read_shard_labels(index, positions) for index, positions in self.select_samples()
        ]
        return np.concatenate([np.empty(0, np.int64), *labels])

    def read_listed_labels(self) -> np.ndarray:
        """Return each label as an index into `names`, as `read` does, without reading any image.

        Classes that `class_names` lacks are numbered after its last class. No label gives -1.
        """
        label_n = self.read_labels()
        if self._label_member == "cls" and (label_n < 0).any():
            for number, ref in enumerate(self.index()):
                if label_n[number] < 0 and "cls" in ref.members:  # A tar's index holds no names.
                    with suppress(ValueError):  # Reading the sample reports a malformed label.
                        member = read_sample_members(ref, ["cls"])["cls"]
                        label_n[number] = parse_label(member, "cls", self._label_names)
        if (mapping := self._class_mapping) is not None:
            n_listed = len(self.names() or ())
            listed = [(mapping[own] or (n_listed + own,))[0] for own in range(len(mapping))]
            return np.array([*listed, -1])[label_n.clip(max=len(listed))]
        return (label_n - 1).clip(-1) if self.counts_labels_from_one else label_n

    def _select_by_split_and_keys(self) -> Iterator[ShardSelection]:
        """Yield each relevant shard with the positions of its samples in `keys` and `split`.

        A `split` without any selected sample raises UsageError after the last shard.
        """
        shards = self._list_shards()
        key_list = self._read_key_list(shards)
        split_paths = self._select_split_paths(shards)
        if key_list is not None:
            shards = [shard for shard in shards if key_list.may_include_shard(shard.name)]

        has_samples = has_warned = False
        is_image_clear = self.image is not None
        for shard, index in zip(shards, self._load_with_boxes(shards), strict=True):
            if key_list is None:
                positions = np.arange(len(index))
            else:
                positions = key_list.find_positions(index)
            unknown = positions[:0]
            if not shard.is_within_split:
                positions, unknown = self._match_split(index, positions, split_paths)
            has_samples |= len(positions) > 0
            if self.only_with_boxes:
                boxes = read_json_fields(index, positions, "boxes")
                positions = positions[np.array(list(map(bool, boxes)), dtype=bool)]
            if index.skipped_files_warning and not has_warned:
                logger.info("%s: %s", index.shard, index.skipped_files_warning)
                has_warned = True
            for ref in () if is_image_clear else find_samples_with_several_images(index, positions):
                check_other_images_are_masks(ref)
                is_image_clear = True
            selected = replace(index, stamp=self._extend_stamp(index))
            if len(unknown):  # They may belong to the split, so they get failed rows.
                error = "The sample's JSON is unreadable, so its split is unknown."
                selected = selected.mark_failed(unknown, error)
                positions = np.union1d(positions, unknown)
            yield selected, positions

        if self.split is not None and shards and not has_samples:
            among_keys = "" if self.keys is None else f" among those in dataset.keys={self.keys}"
            raise UsageError(
                f"dataset.split={self.split}: No manifest, no field split and no file or directory "
                f"name assigns a sample to this split{among_keys}. Set dataset.split to a value of "
                "the column that dataset.split_column names, or to a split in the names of their "
                "files or directories, such as train, validation or test (the first shard is "
                f"{shards[0].url}). If the data has no splits, set dataset.split=null to use all "
                "samples."
            )

    def _read_key_list(self, shards: Sequence[ShardLocation]) -> KeyList | None:
        """Read the list that the setting `keys` names, or return None if it is not set."""
        if self.keys is None:
            return None
        fix = "Check the path, or write a list with `pixel-quorum select`."
        text = read_required_text("dataset.keys", self.keys, fix)
        return KeyList(text, [shard.name for shard in shards], self.keys)

    def _extend_stamp(self, index: ShardIndex) -> str:
        """Append to a shard's stamp how its images and labels are read.

        When the stamp changes, existing rows are compared with the shard's samples once. Runs
        store the stamps, so the appended words must not change.

        Nothing is appended if `exif` is not None, all images are
        JPEGs, and the class names are ImageNet's or unavailable.
        """
        if self.exif is None:
            reading = "upright"
        elif set(index.extensions).intersection(IMAGE_EXTENSIONS) - {"jpg", "jpeg"}:
            reading = "levels"
        else:
            reading = ""
        if self.class_names != "imagenet" and self._readable_class_names:
            reading += " named from 1" if self.counts_labels_from_one else " named"
        if self._box_settings:
            reading += f" {json.dumps(self._box_settings)}"
        return f"{index.stamp}{STAMP_SEPARATOR}{reading}" if reading else index.stamp

    @property
    def _box_settings(self) -> dict[str, Any]:
        """Those settings that change how the boxes in a sample's JSON are read."""
        settings = {name: getattr(self, name) for name in ("box_format", "box_units", "box_size")}
        return {name: value for name, value in settings.items() if value not in (None, 1)}

    def read_size(self, ref: SampleRef, channels: int) -> tuple[int, int]:
        """Return the height and width of a decoded image. Of a JPEG, only the header is read."""
        name, local_ref = self._choose_image_member(ref, ()), self._archive_cache.localize(ref)
        encoded = read_member_start(local_ref, name, USUAL_HEADER_BYTES)
        if encoded.startswith(JPEG_SIGNATURE):  # Other formats may end with their orientation.
            with suppress(ValueError):
                return read_image_size(encoded, exif=self.exif, channels=channels)
        if len(encoded) == USUAL_HEADER_BYTES:
            encoded = read_sample_members(local_ref, [name])[name]
        return read_image_size(encoded, exif=self.exif, channels=channels)

    def _choose_image_member(self, ref: SampleRef, excluded: Collection[str]) -> str:
        """Return the extension of the member that is the image, or raise ValueError.

        It is the setting `image` if that is set, and otherwise the first of `IMAGE_EXTENSIONS` that
        the sample has and that is not in `excluded`.
        """
        if self.image is not None:
            if self.image.lower() not in ref.members:
                raise ValueError(
                    f"The sample has no member {self.image}. Set dataset.image to an extension "
                    "that every sample has. This sample has: "
                    f"{join_examples(ref.members, MAX_LISTED_MEMBERS) or 'nothing'}."
                )
            return self.image.lower()
        for extension in IMAGE_EXTENSIONS:
            if extension in ref.members and extension not in excluded:
                return extension
        raise ValueError(_describe_missing_image(ref.members))


def _hash_content(
    encoded: bytes, raw_label: bytes | None, members: Mapping[str, bytes], exif: bool | None
) -> str:
    """Compute `Sample.content`. Rows store this hash, so its recipe must not change."""
    digest = hashlib.blake2b(len(encoded).to_bytes(8, "big"), digest_size=8)
    digest.update(encoded)
    digest.update(raw_label or b"")
    digest.update(describe_decoding(encoded, exif=exif).encode())
    for name, content in members.items():
        digest.update(f"{name} {len(content)} ".encode() + content)
    return digest.hexdigest()


def _describe_missing_image(extensions: Collection[str]) -> str:
    """Explain why a sample with these members has no image, and how to fix that."""
    dotted = [name for name in extensions if name.rpartition(".")[2] in IMAGE_EXTENSIONS]
    if not dotted:
        listed = join_examples(extensions, MAX_LISTED_MEMBERS) or "nothing"
        return (
            f"The sample has no image member (it holds {listed}). Add its image, or remove the "
            "sample from the shard."
        )
    return (
        "The sample has no image member, because a key ends at the first dot of a file name. So "
        f"{join_examples(dotted, 2)} ({len(dotted):,} images) form one sample. Replace these dots, "
        f"as `pixel-quorum pack` does, or choose one image with dataset.image={dotted[0]}."
    )
