"""A dataset of WebDataset tars with random access: a tar is indexed once, then read by offset."""

import hashlib
import json
import logging
import os
from collections import Counter, deque
from collections.abc import Collection, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from copy import copy
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import takewhile
from pathlib import PurePosixPath
from typing import Any, ClassVar, Literal, NamedTuple, Self

import numpy as np

from ..core.compat.old_members import serve_old_members
from ..core.components.limits import above, at_least, check_limits, setting
from ..errors import UsageError
from . import selection
from .annotations.attachment import AttachedBoxes, attach_named_boxes
from .annotations.sources import read_box_sources
from .archive_names import expand_pipe, is_pipe, name_archive
from .archives.archived_boxes import attach_archived_boxes
from .archives.archived_folder import ArchivedFolder, find_archived_folder
from .archives.cache import ArchiveCache
from .classes.class_matching import (
    ClassMapping,
    expand_class_spellings,
    load_imagenet_spellings,
    match_class_names,
    remap_sample_label,
)
from .classes.class_names import (
    CLASS_NAMES_ADVICE,
    are_names_numbered_from_one,
    parse_class_names,
    read_class_names,
)
from .classes.label_sets import OTHER_LABELS_MEMBER
from .classes.labels import check_labels_setting, parse_label, parse_label_value
from .decoding.arrays import check_window
from .decoding.images import describe_decoding
from .description import SourceDescription
from .file_types import ANNOTATION_SUFFIXES, IMAGE_EXTENSIONS
from .folders.folder_layout import ClassLevel, FolderLayout
from .folders.path_conventions import is_held_out_split, is_training_split, select_split_paths
from .key_lists import KeyList
from .listings import shared_listing
from .locations import to_local_path
from .members import read_sample_members
from .packers.boxes.coordinates import BoxConvention
from .parsing.strings import normalize_name
from .parsing.text_reading import read_optional_text, read_required_text
from .patterns import NoMatchError, expand_braces, expand_glob
from .sample_columns import read_columns
from .samples import Sample, SampleRef
from .selection import ShardSelection
from .shard_index import ShardIndex
from .shard_listing import (
    CLASS_NAMES_FILE,
    derive_shard_names,
    find_tars_below,
    is_directory,
    list_declared_tars,
)
from .split_columns import (
    NO_SPLIT_COLUMN,
    SPLIT_SEPARATOR,
    choose_split_names,
    collect_column_values,
    find_fold_column,
    find_split_column,
    mixes_splits,
    name_split,
)
from .tar_description import describe_tars

logger = logging.getLogger(__name__)

STAMP_SEPARATOR = "+"
"""In a shard's stamp, it separates the file's stamp from the way in which samples are read."""
LOCAL_READ_THREADS = 8
"""The number of parallel reads on a disk, which a few requests keep busy."""
REMOTE_READ_THREADS = 32
"""The number of parallel reads on an object store, which serves many requests at once."""
MAX_SUMMARIZED_SAMPLES = 20_000
"""A summary indexes no further shard once it has seen this many samples."""
MAX_SAMPLED_RECORDS = 256
"""`sample_labels` reads the JSON of at most this many samples of a shard."""
N_PROBED_SHARDS, N_PROBED_SAMPLES = 5, 500
"""The column with the splits is recognised from this many samples in each of this many shards."""
_MAX_LISTED_MEMBERS = 9


class ShardLocation(NamedTuple):
    """A shard that has been found but not yet indexed.

    Attributes:
        url: The path or URL of the shard.
        name: The name of the shard in result rows.
        is_within_split: Whether all its samples are known to belong to the requested split.
    """

    url: str
    name: str
    is_within_split: bool


@serve_old_members
@dataclass(frozen=True, kw_only=True)
class Shards:
    """A dataset made of WebDataset tars.

    The samples are filtered in this order: `split` and `keys`, `only_with_boxes`,
    `per_class`, `limit`, `slice`. The
    split of a sample comes from the directory's manifest (see `shard_listing`), or else from the
    sample's JSON, or else from the path of its tar (see `path_conventions`). `KeyList` describes
    the format of `keys`.

    With `exif=None`, boxes and label maps are turned together with their images. With True, they
    are taken to be upright already. With False, nothing is turned, as in published results.

    The comment at each field describes its setting.
    """

    name: str  # The name of the dataset in result rows.
    # A directory, archive (tar, tar.gz, zip), glob, URL, brace pattern or pipe:<command>, or a list
    # of them. Quote braces in a shell.
    shards: str | list[str]
    # Where the label is stored: cls, or json.<field>. For a list or table, the name of a column, or
    # a list with one column of zeros and ones per class.
    label: str | list[str] = "cls"
    # imagenet, <file>.json or <file>.txt. null uses the dataset's own class names, if it has any.
    class_names: str | None = None
    # Use only this split or fold, as given by a directory, manifest, list or JSON. train+val
    # joins two.
    split: str | None = None
    # Use only the images in this list: from `pixel-quorum select`, or lines of <path> <label>.
    keys: str | None = None
    per_class: int | None = setting(None, at_least(1))  # Use at most this many images per class.
    limit: int | None = setting(None, at_least(1))  # Use at most this many images in total.
    seed: int | None = None  # Makes per_class and limit choose at random, not the first images.
    slice: str | None = None  # i/n uses only slice i of n, counted from 0. This suits job arrays.
    exif: bool | None = None  # null turns images upright by their EXIF tag. false does not.
    # If samples have several images: the extension to use, such as png, or the table's column.
    image: str | None = None
    # [level, width] of the value range from black to white, such as [40, 400] for CT.
    window: list[float] | None = None
    # names treats every label or directory as a class name, even 7 or none. numbers treats
    # directory names as class indices.
    labels: str | None = setting(None, later=True)
    # Which of several nested directories is the class, counted from 1. 0 gives no labels.
    class_level: int | None = setting(None, at_least(0), later=True)
    # The model's output for each label in turn, such as [2,0,1], or -1 if it has none. null matches
    # the classes by name, or else by number.
    class_outputs: list[int] | None = setting(None, later=True)
    # Take the classes of a folder or archive from file names such as beagle_12.jpg or cat.7.jpg.
    class_in_name: bool = setting(False, later=True)
    all_images: bool = setting(False, later=True)  # Read masks and thumbnails as images too.
    # The most GB that archives may take in the cache after unpacking. null allows 100 GB, but no
    # archive may then grow beyond both 1 GB and 100 times its size.
    cache_gb: float | None = setting(None, above(0), later=True)
    # Run the pipe:<command> in dataset.shards. Both count only if typed on the command line.
    allow_pipe: bool = setting(False, later=True)
    # Bounding boxes: a COCO JSON file, a directory of VOC or YOLO files, a data.yaml, a CSV file
    # with one row per box, an export of CVAT, LabelMe, Label Studio or FiftyOne, or a list of
    # these. null looks for them beside a directory of images or inside an archive, and none does
    # not.
    boxes: str | list[str] | None = setting(None, later=True)
    # xyxy, xywh, cxcywh or yxyx. null decides by the kind of file and by the numbers.
    box_format: str | None = setting(None, later=True)
    # pixels, fractions or percent. null decides by the numbers.
    box_units: str | None = setting(None, later=True)
    # For boxes that were made for an image of another shape: stretch scales them to the image, and
    # clip takes them as its pixels. With null, such an image fails.
    box_fit: Literal["stretch", "clip"] | None = setting(None, later=True)
    only_with_boxes: bool = setting(False, later=True)  # Use only the images that have a box.
    # The subject of each image, such as a patient: a column, a folder level (-1 is the image's own
    # folder), or a regular expression for the file name, such as '^(.+)_IMG'. null recognises the
    # usual columns, such as patient_id, and none does not.
    identity: str | None = setting(None, later=True)
    # The column, or the field of the JSON, with each image's split or fold. null recognises it by
    # its values. none says that all images are held out, whatever their columns say.
    split_column: str | None = setting(None, later=True)
    _has_columns: ClassVar[bool] = False
    """Whether `label` may name columns."""
    _model_class_names: ClassVar[Sequence[str]] = ()
    """The class names that `with_model_class_names` has set on this instance."""

    def __post_init__(self):
        check_limits(self, "dataset")
        check_labels_setting("dataset.labels", self.labels)
        if self.window is not None:
            check_window(self.window)
        if self.seed is not None and self.limit is None and self.per_class is None:
            raise UsageError(
                f"dataset.seed={self.seed}: The seed draws a random subset, which needs a size. "
                "Set dataset.limit or dataset.per_class."
            )
        if self.slice is not None:
            selection.parse_slice(self.slice)
        _ = self._box_convention  # Building it checks the settings.
        names_member = self.label == "cls" or str(self.label).startswith("json.")
        if not (names_member or self._has_columns):
            raise UsageError(
                f"dataset.label={self.label!r}: Use 'cls' or 'json.<field>'. For a column of a "
                "list inside an archive, unpack the archive and give that list as the dataset."
            )

    def urls(self) -> list[str]:
        """Return the path or URL of every shard, with all patterns expanded in their order."""
        return [shard.url for shard in self._list_shards()]

    def shard_names(self) -> list[str]:
        """Return the name that each shard has in result rows, in the order of `urls`."""
        return [shard.name for shard in self._list_shards()]

    def names(self) -> list[str] | None:
        """Read the class names.

        Returns:
            The names by class index, from `class_names` or else from the file that packing left
            beside the tars, or else from the class directories inside the archives. None if there
            are no names.

        Raises:
            UsageError: If the file with the names is malformed, or is named but missing.
        """
        if self.class_names is None:
            return self._read_packed_class_names() or self._data_class_names or None
        if self.class_names == "imagenet":
            return [spellings[0] for spellings in load_imagenet_spellings()]
        return read_class_names("dataset.class_names", self.class_names, CLASS_NAMES_ADVICE)

    def list_unmatched_names(self) -> list[str]:
        """Return the data's own class names, if `class_names` has none of them and renames them."""
        is_renamed = self.class_names is not None and self._class_mapping is None
        return self._data_class_names if is_renamed else []

    def with_model_class_names(self, names: Sequence[str]) -> Self:
        """Copy the dataset, so that textual labels are looked up among a model's classes."""
        dataset = copy(self)
        dataset.__dict__["_model_class_names"] = list(names)
        return dataset

    def get_folder_layout(self) -> FolderLayout | None:
        """Return the meaning of the images' directories, or None for WebDataset samples."""
        return self._archived_folder.layout if self._archived_folder else None

    def list_open_class_levels(self) -> list[ClassLevel]:
        """Return the levels of directories among which the classes still have to be chosen."""
        layout = self.get_folder_layout() if self.class_level is None else None
        return layout.class_levels if layout and len(layout.class_levels) > 1 else []

    def with_class_level(self, class_level: int) -> Self:
        """Copy the dataset, with its classes taken from one level of nested directories."""
        return replace(self, class_level=class_level)

    def index_first_shards(self, max_shards: int) -> list[ShardIndex]:
        """Index as many of the first shards as is cheap, for a summary of the dataset.

        Returns:
            At least one index. No further shard follows a streamed archive, or the shard that
            brings the samples to `limit` or to `MAX_SUMMARIZED_SAMPLES`.
        """
        shards = self._list_shards()[: 1 if self.keys else max_shards]
        n_wanted = min(self.limit or MAX_SUMMARIZED_SAMPLES, MAX_SUMMARIZED_SAMPLES)
        indexes = []
        for index in self._load_with_boxes(shards):
            indexes.append(index)
            n_wanted -= len(index)
            if n_wanted <= 0 or index.source:
                break
        return indexes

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
                positions = positions[self._match_split(index, positions, split_paths)]
            n_wanted -= len(positions)
            if self._label_member != "cls":
                positions = rng.permutation(positions)[:MAX_SAMPLED_RECORDS]
            yield index, positions, self._read_labels(index, positions)
            is_streamed = index.source and self._archived_folder is None
            if n_wanted <= 0 or (is_streamed and len(positions)):
                return

    @shared_listing
    def column_values(self) -> dict[str, set[str]]:
        """Some values of each column, from samples that are spread over the dataset.

        Further shards are read only if the first one has a column that may hold splits or folds.
        """
        shards = self._list_shards()
        numbers = np.linspace(0, len(shards) - 1, min(len(shards), N_PROBED_SHARDS), dtype=int)
        records: list[dict[str, Any]] = []
        for number in numbers:
            (index,) = self._load_indexes([shards[number]])
            n_samples = min(len(index), N_PROBED_SAMPLES)
            positions = np.linspace(0, len(index) - 1, n_samples, dtype=int)
            records += read_columns(list(index.iter_refs(positions)), with_headers=False)
            values = collect_column_values(records)
            cells = set().union(*values.values())
            is_promising = any(is_held_out_split(x) or is_training_split(x) for x in cells)
            if not (is_promising or self._choose_split_column(values)):
                break
        return collect_column_values(records, limit=len(records))

    def find_split_column(self) -> str | None:
        """Return the column with the splits or the folds, if there is one.

        Raises:
            UsageError: If `split_column` names a column that the samples lack.
        """
        column = self._choose_split_column(self.column_values)
        if column is not None and column not in self.column_values:
            raise UsageError(
                f"dataset.split_column={column}: The images have no such column. Their columns "
                f"are: {_join_first(list(self.column_values), _MAX_LISTED_MEMBERS) or 'none'}."
            )
        return column

    def _choose_split_column(self, values: Mapping[str, Collection[str]]) -> str | None:
        if self.split_column is None:
            return find_split_column(values) or find_fold_column(values)
        if self.split_column == NO_SPLIT_COLUMN:
            return None
        wanted = normalize_name(self.split_column)
        return next((x for x in values if normalize_name(x) == wanted), self.split_column)

    def count_selected(self) -> int:
        """Return the number of chosen samples in all slices together."""
        unsliced = copy(self)  # A copy keeps the indexes that are already loaded.
        unsliced.__dict__["slice"] = None
        return sum(len(positions) for _, positions in unsliced.select_samples())

    def describe_source(self, indexes: Sequence[ShardIndex]) -> SourceDescription:
        """Describe the dataset from the result of `index_first_shards` alone."""
        first = np.arange(min(1, len(indexes[0])))
        description = describe_tars(
            {shard.name: shard.url for shard in self._list_shards()},
            directory=self._get_single_directory(),
            split=self.split,
            first_record={
                name: next(iter(_read_json_fields(indexes[0], first, name)), None)
                for name in ("split", "boxes")
            },
            warnings=[index.skipped_files_warning for index in indexes],
        )
        description = self.describe_archives(description)
        if layout := self.get_folder_layout():
            splits = Counter(image.split for image in layout.images)
            return replace(description, n_images=len(layout.images), splits=splits)
        return description

    @cached_property
    def counts_labels_from_one(self) -> bool:
        """Whether the labels are numbers from 1, as the lines of the file `class_names` are.

        They are not if the first shard has a label 0, or labels that are names.
        """
        if self.class_names in (None, "imagenet"):
            return False
        if not are_names_numbered_from_one(str(self.class_names)):
            return False
        if self._data_class_names or self._read_packed_class_names():
            return False
        index = next(self._load_indexes(self._list_shards()[:1]))
        if self._label_member == "cls":
            labels = index.labels
        else:
            positions = np.arange(min(len(index), MAX_SUMMARIZED_SAMPLES))
            values = _read_json_fields(index, positions, self._label_member.partition(".")[2])
            labels = np.array([_parse_label_or_missing(value, ()) for value in values])
        return bool((labels > 0).any() and not (labels == 0).any())

    def _shift_labels(self, sample: Sample) -> Sample:
        """Turn labels that count from 1 into class indices, or raise ValueError for a label 0."""
        if sample.label is None or not self.counts_labels_from_one:
            return sample
        labels = (sample.label, *sample.other_labels)
        if 0 in labels:
            raise ValueError(
                f"The label is 0, but dataset.class_names={self.class_names} numbers the classes "
                "from 1. Number its lines as the labels are numbered."
            )
        return remap_sample_label(sample, {label: (label - 1,) for label in labels})

    def get_stamps(self, names: Collection[str]) -> dict[str, str]:
        """Get the texts by which a resumed run notices that shards have changed.

        Returns:
            For each shard, a text that changes with its file and with how its samples are read. The
            text is empty if the storage cannot show whether the file has changed.
        """
        shards = [shard for shard in self._list_shards() if shard.name in names]
        return {index.shard: self._extend_stamp(index) for index in self._load_with_boxes(shards)}

    def select_samples(self) -> Iterator[ShardSelection]:
        """Apply all settings that choose samples.

        Shards are indexed lazily, a bounded number ahead of the consumer. Shards that `keys` does
        not name and shards after the last sample of `limit` are skipped.

        Returns:
            An iterator over the shards in order, each with the positions of its chosen samples.

        Raises:
            UsageError: During iteration, if a shard cannot be indexed or the split has no samples.
        """
        selections = self._select_by_split_and_keys()
        if self.per_class is not None:
            selections = selection.select_per_class(
                selections, self.per_class, self._read_labels, self.seed
            )
        if self.limit is not None and self.seed is not None:
            selections = selection.select_random(selections, self.limit, self.seed)
        elif self.limit is not None:
            selections = selection.select_first(selections, self.limit)
        if self.slice is not None:
            selections = selection.select_slice(selections, *selection.parse_slice(self.slice))
        return selections

    def index(self) -> Iterator[SampleRef]:
        """Yield a reference to each chosen sample, shard by shard and in the order of the tar."""
        for index, positions in self.select_samples():
            yield from index.iter_refs(positions)

    def list_annotated_classes(self, unknown: Collection[int], n_unnamed: int) -> list[int]:
        """Return the classes that the labels cover, without the label columns in `unknown`.

        The labels of a dataset without class names are taken to cover `n_unnamed` classes.
        """
        own = (i for i in range(len(self._data_class_names) or n_unnamed) if i not in unknown)
        mapping = self._class_mapping
        return [index for i in own for index in ((i,) if mapping is None else mapping[i])]

    def read_labels(self) -> np.ndarray:
        """Return the dataset's own class index of each sample of `index`, or -1 if it has none."""
        labels = [self._read_labels(index, positions) for index, positions in self.select_samples()]
        return np.concatenate([np.empty(0, np.int64), *labels])

    def read_listed_labels(self) -> np.ndarray:
        """Return each label as an index into `names`, as `read` does, without reading any image.

        Classes that `class_names` lacks are numbered after its last class. No label gives -1.
        """
        label_n = self.read_labels()
        if (mapping := self._class_mapping) is not None:
            n_listed = len(self.names() or ())
            listed = [(mapping[own] or (n_listed + own,))[0] for own in range(len(mapping))]
            return np.array([*listed, -1])[label_n.clip(max=len(listed))]
        if self._label_member == "cls" and (label_n < 0).any():
            for number, ref in enumerate(self.index()):
                if label_n[number] < 0 and "cls" in ref.members:  # A tar's index holds no names.
                    with suppress(ValueError):  # Reading the sample reports a malformed label.
                        member = read_sample_members(ref, ["cls"])["cls"]
                        label_n[number] = parse_label(member, "cls", self._label_names)
        return (label_n - 1).clip(-1) if self.counts_labels_from_one else label_n

    def read(
        self, ref: SampleRef, members: Sequence[str] = (), unhashed_members: Sequence[str] = ()
    ) -> Sample:
        """Read the image bytes and the label of one sample.

        Args:
            ref: The location of the sample, from `index`.
            members: The extensions of further members to read if the sample has them. They enter
                the sample's content hash.
            unhashed_members: The extensions of further members that do not enter the hash.

        Returns:
            The sample, with its image still encoded.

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
            other_labels=tuple(json.loads(raw_others or "[]")),
            box_fit=self.box_fit,
        )
        sample = self._shift_labels(sample)
        # The label in a tar's own member is an index into `class_names` already.
        if type(ref.members.get("cls")) is tuple or self._class_mapping is None:
            return sample
        return remap_sample_label(sample, self._class_mapping)

    def describe_archives(self, description: SourceDescription) -> SourceDescription:
        """Add an archived folder and the copies in the cache to a description of the dataset.

        Returns:
            The description of the archived folder if there is one, and otherwise `description`.
            Either has notes on the copies that have been used so far.
        """
        if self._archived_folder is not None:
            description = self._archived_folder.describe(has_boxes=self._attached_boxes is not None)
        notes = [*description.notes, *self._archive_cache.describe_copies()]
        return replace(description, notes=notes)

    def describe_boxes(self, description: SourceDescription) -> SourceDescription:
        """Add the attached boxes to a description of the dataset."""
        if self._attached_boxes is None:
            return description
        if self._attached_boxes.image_by_sample and self.get_folder_layout():
            files = description.left_out
            unread = [file for file in files if not file.name.endswith(ANNOTATION_SUFFIXES)]
            description = replace(description, left_out=unread)
        return self._attached_boxes.extend_description(description)

    @property
    def _label_member(self) -> str:
        """The place of the label in a sample: `cls` or `json.<field>`."""
        return str(self.label)

    @property
    def _box_convention(self) -> BoxConvention:
        """The settings for the coordinates of boxes."""
        return BoxConvention(self.box_format, self.box_units)

    @shared_listing
    def _attached_boxes(self) -> AttachedBoxes | None:
        """The annotations that the setting `boxes` names, or else those inside the archives."""
        if self.boxes is not None or self._archived_folder is None:
            return self._attach_named_boxes()
        return attach_archived_boxes(
            self._archived_folder,
            lambda: self._load_indexes(self._list_shards()),
            self._box_convention,
        )

    def _attach_named_boxes(self, encoding: str | None = None) -> AttachedBoxes | None:
        """Read the setting `boxes`. All shards are indexed, as two may hold the same file name."""
        if not self.boxes or self.boxes == "none":
            return None
        paths = [self.boxes] if isinstance(self.boxes, str) else self.boxes
        box_set = read_box_sources(paths, self._box_convention, encoding)
        attached = attach_named_boxes(box_set, self._load_indexes(self._list_shards()))
        return attached if self._label_member == "cls" else replace(attached, gives_labels=False)

    def _load_with_boxes(self, shards: Sequence[ShardLocation]) -> Iterator[ShardIndex]:
        """Yield the indexes of shards, with the attached boxes in their samples' JSON members."""
        attached = self._attached_boxes
        for index in self._load_indexes(shards):
            yield index if attached is None else attached.extend_index(index)

    @property
    def _box_label_names(self) -> list[str]:
        """The class names of the attached boxes, if the dataset takes its labels from them."""
        return self._attached_boxes.label_names if self._attached_boxes else []

    def _list_shards(self) -> list[ShardLocation]:
        """Expand the setting `shards` into individual tars, keeping their order."""
        urls: list[str] = []
        within_split_by_url: dict[str, bool] = {}
        patterns = [self.shards] if isinstance(self.shards, str) else self.shards
        for pattern in patterns:
            for path in expand_pipe(pattern) if is_pipe(pattern) else expand_braces(pattern):
                tars, is_within_split = self._find_tars(path)
                urls += tars
                within_split_by_url |= dict.fromkeys(tars, is_within_split)
        if not urls:
            raise UsageError("dataset.shards is empty. Give at least one tar, glob or URL.")
        return [
            ShardLocation(url, name, within_split_by_url[url])
            for url, name in zip(urls, derive_shard_names(urls), strict=True)
        ]

    def _find_tars(self, path: str) -> tuple[list[str], bool]:
        """Return the tars of a file, glob or directory, and whether they lie within the split.

        If the flag is False, the samples of the tars still have to be filtered by the setting
        `split`.
        """
        if is_pipe(path):
            return [path], self.split is None
        if not is_directory(path):
            return expand_glob(path), self.split is None
        directory = path.rstrip("/")
        if self.split and (self.split_column or SPLIT_SEPARATOR in self.split):
            return list_declared_tars(directory, None) or find_tars_below(directory, None)[0], False
        if declared := list_declared_tars(directory, self.split):
            return declared, True
        return find_tars_below(directory, self.split)

    def _load_indexes(self, shards: Sequence[ShardLocation]) -> Iterator[ShardIndex]:
        """Index shards in background threads, and yield the indexes in order.

        The look-ahead starts at one shard and doubles up to one shard per thread, so that a
        consumer that needs only a few shards does not start many. An archive that has to be
        streamed waits until the consumer asks for it, and is streamed in the consumer's thread.
        """
        if not shards:
            return
        if self._archived_folder is not None:
            yield from (self._archived_folder.build_index(shard.name) for shard in shards)
            return
        cache = self._archive_cache
        n_threads = _count_read_threads(shards[0].url)
        pool = ThreadPoolExecutor(n_threads, thread_name_prefix="index")
        pending: deque[tuple[ShardLocation, Future[ShardIndex | None]]] = deque()
        max_pending = 1

        def finish_next() -> ShardIndex:
            """Return the index of the oldest pending shard."""
            shard, future = pending.popleft()
            index = future.result()
            return cache.index_copy(shard.url, shard.name) if index is None else index

        try:
            for shard in shards:
                pending.append((shard, pool.submit(cache.index_in_place, shard.url, shard.name)))
                if len(pending) >= max_pending:
                    yield finish_next()
                    max_pending = min(2 * max_pending, n_threads)
            while pending:
                yield finish_next()
        finally:  # A consumer that stops early must not wait for the look-ahead.
            pool.shutdown(wait=False, cancel_futures=True)

    @cached_property
    def _archive_cache(self) -> ArchiveCache:
        """The local copies of the shards that cannot be read by byte range."""
        return ArchiveCache(self.cache_gb, self.allow_pipe)

    @cached_property
    def _archived_folder(self) -> ArchivedFolder | None:
        """The folder of images that the archives hold, or None if they hold WebDataset samples."""
        if self.label != "cls" or self.image is not None:
            return None
        try:
            shards = self._list_shards()
        except NoMatchError:  # It is reported if the shards are needed.
            return None
        first_path = None if is_pipe(shards[0].url) else to_local_path(shards[0].url)
        if first_path and not os.path.exists(first_path):  # It is reported if it is needed.
            return None
        sources = {shard.name: shard.url for shard in shards}
        names = ("labels", "class_level", "class_in_name", "all_images")
        settings = {name: getattr(self, name) for name in names}
        return find_archived_folder(sources, self._archive_cache, settings)

    @property
    def _data_class_names(self) -> list[str]:
        """The names of the class directories inside the archives, or else of the boxes."""
        names = self._archived_folder.layout.class_names if self._archived_folder else []
        return names or self._box_label_names

    @cached_property
    def _class_mapping(self) -> ClassMapping | None:
        """The indices in `class_names` of the data's classes.

        It is None if no name matches, in which case `class_names` only renames the classes.

        It is also None if `class_names` is not set, or the data has no class names.
        """
        if self.class_names is None or not self._data_class_names:
            return None
        listed = expand_class_spellings(self.names() or [])
        matches = match_class_names(self._data_class_names, listed)
        return dict(enumerate(matches)) if any(matches) else None

    def _select_by_split_and_keys(self) -> Iterator[ShardSelection]:
        """Yield each relevant shard with the positions of its samples in `keys` and `split`.

        At the end, a warning reports the lines of `keys` that matched no sample.

        Raises:
            UsageError: After the last shard, if `split` is set and no sample was selected.
        """
        shards = self._list_shards()
        key_list = self._read_key_list(shards)
        split_paths = self._select_split_paths(shards)
        if key_list is not None:
            shards = [shard for shard in shards if key_list.may_include_shard(shard.name)]

        logged_topics: set[str] = set()
        has_samples = False
        for shard, index in zip(shards, self._load_with_boxes(shards), strict=True):
            if key_list is None:
                positions = np.arange(len(index))
            else:
                positions = key_list.find_positions(index)
            if not shard.is_within_split:
                positions = positions[self._match_split(index, positions, split_paths)]
            has_samples |= len(positions) > 0
            if self.only_with_boxes:
                boxes = _read_json_fields(index, positions, "boxes")
                positions = positions[np.array(list(map(bool, boxes)), dtype=bool)]
            self._warn_about_unused_files(index, logged_topics)
            yield replace(index, stamp=self._extend_stamp(index)), positions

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
        if key_list is not None and (unmatched := list(key_list.iter_unmatched())):
            logger.warning(
                "dataset.keys=%s: %d of its lines match no sample and are ignored, such as: %s",
                self.keys,
                len(unmatched),
                unmatched[0],
            )

    def _read_key_list(self, shards: Sequence[ShardLocation]) -> KeyList | None:
        """Read the list that the setting `keys` names, or return None if it is not set."""
        if self.keys is None:
            return None
        fix = "Check the path, or write a list with `pixel-quorum select`."
        text = read_required_text("dataset.keys", self.keys, fix)
        return KeyList(text, [shard.name for shard in shards], self.keys)

    def _warn_about_unused_files(self, index: ShardIndex, logged_topics: set[str]) -> None:
        """Warn about skipped files and about extra images, but only once each per dataset.

        The topic of each logged warning is added to `logged_topics`.
        """
        warnings = {
            "skipped files": index.skipped_files_warning,
            "extra images": "" if self.image else _describe_extra_images(index),
        }
        for topic, warning in warnings.items():
            if warning and topic not in logged_topics:
                logged_topics.add(topic)
                logger.warning("%s: %s", index.shard, warning)

    def _select_split_paths(self, shards: Sequence[ShardLocation]) -> set[str]:
        """Return the paths of the shards whose names assign them to `split`.

        A name that all shards have says nothing, if a column divides their images into splits.
        """
        if not self.split:
            return set()
        paths = [self._get_split_path(shard.url) for shard in shards]
        shared = _count_shared_directories(paths)
        chosen = select_split_paths(paths, self.split, shared) or {
            path
            for split in filter(None, self.split.split(SPLIT_SEPARATOR))
            for path in select_split_paths(paths, split, shared)
        }
        if len(chosen) < len(paths) or all(shard.is_within_split for shard in shards):
            return chosen
        values = self.column_values.get(self.find_split_column() or "", ())
        return set() if mixes_splits(values) else chosen

    def _match_split(
        self, index: ShardIndex, positions: np.ndarray, split_paths: Collection[str]
    ) -> np.ndarray:
        """Return for each position whether its column, or else the shard's path, names `split`."""
        split = str(self.split)
        is_in_path = self._get_split_path(index.source or index.url) in split_paths
        is_named_by_paths = bool(split_paths) and not self.split_column
        column = (None if is_named_by_paths else self.find_split_column()) or "split"
        cells = _read_json_fields(index, positions, column, is_split=True)
        name_by_cell = {cell: name_split(column, cell) for cell in set(map(str, cells))}
        names = [name_by_cell[str(cell)] if cell is not None else "" for cell in cells]
        # Another shard may have the exact name.
        is_settled = all(name.casefold() in ("", split.casefold()) for name in set(names))
        elsewhere = () if is_settled else self.column_values.get(column, ())
        chosen = choose_split_names({*names, *elsewhere}, split)
        return np.array([name in chosen if name else is_in_path for name in names], dtype=bool)

    def _get_split_path(self, url: str) -> str:
        """Return the path of a shard in which to look for the name of a split."""
        if is_pipe(url):
            return name_archive(url)
        return to_local_path(url) or url.partition("?")[0]

    def _read_labels(self, index: ShardIndex, positions: np.ndarray) -> np.ndarray:
        """Return the class indices of some samples, with -1 for a missing or malformed label."""
        if self._label_member == "cls":
            return index.labels[positions]
        names = self._label_names
        values = _read_json_fields(index, positions, self._label_member.partition(".")[2])
        return np.array([_parse_label_or_missing(value, names) for value in values], dtype=np.int64)

    @property
    def _label_names(self) -> Sequence[str]:
        """The class names among which a label is looked up if it is a name."""
        return self._model_class_names or self._readable_class_names

    @cached_property
    def _readable_class_names(self) -> list[str]:
        """The class names, or an empty list if they are unreadable. `names` reports that error."""
        try:
            return self.names() or []
        except UsageError:
            return []

    def _read_packed_class_names(self) -> list[str] | None:
        """Read the class names that packing left beside the tars, or return None without them.

        The result is also None unless `shards` is a single directory.
        """
        path = self._get_single_directory()
        if path is None:
            return None
        url = f"{path.rstrip('/')}/{CLASS_NAMES_FILE}"
        text = read_optional_text(url)
        return parse_class_names(text, url, is_json=False) if text else None

    def _get_single_directory(self) -> str | None:
        """Return the setting `shards` if it names one directory, and otherwise None."""
        path = self.shards
        if not path or not isinstance(path, str):
            return None
        return path if is_directory(path) and expand_braces(path) == [path] else None

    def _extend_stamp(self, index: ShardIndex) -> str:
        """Append to a shard's stamp how its images and labels are read.

        When the stamp changes, existing rows are compared with the shard's samples once. Runs
        store the stamps, so the appended words must not change.

        An empty stamp stays empty. Nothing is appended either if `exif` is not None, all images are
        JPEGs, and the class names are ImageNet's or unavailable.
        """
        if self.exif is None:
            reading = "upright"
        elif _get_image_extensions(index) - {"jpg", "jpeg"}:
            reading = "levels"
        else:
            reading = ""
        if self.class_names != "imagenet" and self._readable_class_names:
            reading += " named from 1" if self.counts_labels_from_one else " named"
        if index.stamp and reading:
            return f"{index.stamp}{STAMP_SEPARATOR}{reading}"
        return index.stamp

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
                    f"{_join_first(list(ref.members), _MAX_LISTED_MEMBERS) or 'nothing'}."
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


def _count_read_threads(url: str) -> int:
    """Return the number of parallel reads that suits the storage of a file."""
    return REMOTE_READ_THREADS if to_local_path(url) is None else LOCAL_READ_THREADS


def _count_shared_directories(paths: Sequence[str]) -> int:
    """Count the leading directories that all paths have in common."""
    directories = [PurePosixPath(path).parts[:-1] for path in paths]
    is_shared = (len(set(names)) == 1 for names in zip(*directories, strict=False))
    return sum(takewhile(bool, is_shared))


def _parse_label_or_missing(value: Any, names: Sequence[str]) -> int:
    """Parse a JSON label, giving -1 if it is malformed. Reading the sample reports that error."""
    try:
        return parse_label_value(value, names=names)
    except ValueError:
        return -1


def _get_image_extensions(index: ShardIndex) -> set[str]:
    """Return the image extensions that occur in a shard."""
    return set(index.extensions) & set(IMAGE_EXTENSIONS)


def _describe_extra_images(index: ShardIndex) -> str:
    """Return a warning about the first sample with several images, or "" if there is none."""
    if len(_get_image_extensions(index)) < 2:
        return ""
    is_image_code = np.array([extension in IMAGE_EXTENSIONS for extension in index.extensions])
    codes = index.samples.column("extensions")
    member_is_image = is_image_code[codes.flatten().to_numpy()]
    member_position = np.repeat(np.arange(len(index)), codes.value_lengths().to_numpy())
    positions = np.flatnonzero(np.bincount(member_position, member_is_image) > 1)
    if not len(positions):
        return ""
    ref = index.get_ref(int(positions[0]))
    used, unused, *_ = (extension for extension in IMAGE_EXTENSIONS if extension in ref.members)
    return (
        f"{ref.key} has both a .{used} and a .{unused} image. The .{used} is used, here and in "
        f"similar samples. Set dataset.image={unused} to use the .{unused} instead."
    )


def _describe_missing_image(extensions: Collection[str]) -> str:
    """Explain why a sample with these members has no image, and how to fix that."""
    dotted = [name for name in extensions if name.rpartition(".")[2] in IMAGE_EXTENSIONS]
    if not dotted:
        listed = _join_first(list(extensions), _MAX_LISTED_MEMBERS) or "nothing"
        return (
            f"The sample has no image member (it holds {listed}). Add its image, or remove the "
            "sample from the shard."
        )
    return (
        "The sample has no image member, because a key ends at the first dot of a file name. So "
        f"{_join_first(dotted, 2)} ({len(dotted):,} images) form one sample. Replace these dots, "
        f"as `pixel-quorum pack` does, or choose one image with dataset.image={dotted[0]}."
    )


def _join_first(names: Sequence[str], count: int) -> str:
    """Join the first `count` names with commas, and add dots if there are more."""
    return ", ".join(names[:count]) + (", ..." if len(names) > count else "")


def _read_json_fields(
    index: ShardIndex, positions: np.ndarray, field: str, *, is_split: bool = False
) -> list[Any]:
    """Read one field of each sample's JSON, or None if it is missing. Each sample costs a read.

    A split may also be one of the JSON's `attributes`.
    """
    unreadable_keys: list[str] = []

    def read_field(ref: SampleRef) -> Any:
        """Read the field of one sample, or return None if it or a valid JSON object is missing."""
        if "json" not in ref.members:
            return None
        try:
            record = json.loads(read_sample_members(ref, ["json"])["json"])
        except (ValueError, RecursionError):  # The error is reported when the sample is read.
            unreadable_keys.append(ref.key)
            return None
        if not isinstance(record, dict):
            return None
        attributes = record.get("attributes") if is_split else None
        return record.get(field, attributes.get(field) if isinstance(attributes, dict) else None)

    with ThreadPoolExecutor(_count_read_threads(index.url), thread_name_prefix="json") as pool:
        values = list(pool.map(read_field, index.iter_refs(positions)))
    if unreadable_keys and is_split:  # A sample that is left out is never read.
        logger.warning(
            "%s: The JSON of %s is unreadable, so dataset.split may leave such samples out.",
            index.shard,
            _join_first(sorted(unreadable_keys), 3),
        )
    return values
