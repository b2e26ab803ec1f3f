"""Find the class names of a dataset, and turn its labels into class indices."""

from collections.abc import Collection, Sequence
from contextlib import suppress
from copy import copy
from dataclasses import replace
from functools import cached_property
from typing import Any, ClassVar, Self

import numpy as np

from ..errors import UsageError
from .classes.class_matching import (
    ClassMapping,
    expand_class_spellings,
    is_same_long_order,
    load_imagenet_spellings,
    match_class_names,
    remap_sample_label,
)
from .classes.class_names import (
    CLASS_NAMES_ADVICE,
    are_names_numbered_from_one,
    parse_class_names,
    read_class_names,
    read_names_by_key,
)
from .classes.labels import parse_label_value
from .listings import shared_listing
from .parsing.text_reading import read_optional_text
from .samples import Sample
from .shard_index import ShardIndex
from .shard_listing import (
    CLASS_NAMES_FILE,
)
from .shard_source import (
    MAX_SUMMARIZED_SAMPLES,
    ShardSource,
    read_json_fields,
)
from .tar_class_names import find_class_names, is_packed

PACKED_LABELS = ("cls", "json.label", "json.class_name")
"""The values of `label` that select the classes which `pack` has named."""


class ShardClasses(ShardSource):
    """The part of `Shards` that knows the classes."""

    _model_class_names: ClassVar[Sequence[str]] = ()
    """The class names that `with_model_class_names` has set on this instance."""
    _known_own_names: ClassVar[list[str] | None] = None
    """The same for `with_own_class_names`."""

    def names(self) -> list[str] | None:
        """Read the class names from `class_names` or else from the data. None if there are none."""
        if self.class_names is None or self._names_own_file:
            if not self.own_class_names:
                self._read_directory_class_names()  # This reports a malformed file.
            return self.own_class_names or None
        if self.class_names == "imagenet":
            return [spellings[0] for spellings in load_imagenet_spellings()]
        if self.names_by_own_name:
            return [self.names_by_own_name[name] for name in self.own_class_names]
        return read_class_names("dataset.class_names", self.class_names, CLASS_NAMES_ADVICE)

    @cached_property
    def names_by_own_name(self) -> dict[str, str]:
        """The object in `class_names`, if it has a name for each of the data's own classes."""
        if self.class_names in (None, "imagenet") or not self.own_class_names:
            return {}
        names_by_key = read_names_by_key(str(self.class_names))
        return names_by_key if names_by_key.keys() >= set(self.own_class_names) else {}

    def list_unmatched_names(self) -> list[str]:
        """Return the data's own class names, if `class_names` has none of them and renames them."""
        is_renamed = self.class_names is not None and self._class_mapping is None
        return self.own_class_names if is_renamed and not self._lists_tar_classes else []

    @property
    def has_own_names(self) -> bool:
        """Whether the data names its classes. Otherwise, a label is an index into `names`."""
        return bool(self.own_class_names)

    @cached_property
    def attribute(self) -> str:
        """The name of the one attribute of which the labels say no or yes, or an empty string."""
        names = self.own_class_names
        if isinstance(self.label, list) and len(self.label) == 1:
            return self.label[0]
        return names[1] if len(names) == 2 and names[0] == f"not {names[1]}" else ""

    def list_classes_of(self, label: int) -> tuple[int, ...]:
        """Convert a label as the files store it to its indices in the class list `names`."""
        return (label,) if self._class_mapping is None else self._class_mapping.get(label, ())

    def count_own_classes(self) -> int:
        """Count the classes that the data itself names."""
        return len(self.own_class_names)

    def with_model_class_names(self, names: Sequence[str]) -> Self:
        """Copy the dataset, so that textual labels are looked up among a model's classes."""
        dataset = copy(self)
        dataset.__dict__["_model_class_names"] = list(names)
        return dataset

    def with_own_class_names(self, names: Sequence[str]) -> Self:
        """Copy a dataset of separate files, which can then read a sample without listing them."""
        dataset = copy(self)
        dataset.__dict__["_known_own_names"] = list(names)
        return dataset

    def list_annotated_classes(self, unknown: Collection[int], n_unnamed: int) -> list[int]:
        """Return the classes that the labels cover, without the label columns in `unknown`.

        The labels of a dataset without class names are taken to cover `n_unnamed` classes.
        """
        own = (i for i in range(len(self.own_class_names) or n_unnamed) if i not in unknown)
        return [index for label in own for index in self.list_classes_of(label)]

    @cached_property
    def counts_labels_from_one(self) -> bool:
        """Whether the labels are numbers from 1, as the lines of the file `class_names` are.

        They are not if the first shard has a label 0, or labels that are names.
        """
        if self.class_names in (None, "imagenet"):
            return False
        if not are_names_numbered_from_one(str(self.class_names)):
            return False
        if self.own_class_names:
            return False
        index = next(self._load_indexes(self._list_shards()[:1]))
        if self._label_member == "cls":
            labels = index.labels
        else:
            positions = np.arange(min(len(index), MAX_SUMMARIZED_SAMPLES))
            values = read_json_fields(index, positions, self._label_member.partition(".")[2])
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

    def _mark_absent_label(self, sample: Sample) -> Sample:
        """If the labels 0 and 1 mean no and yes, note that a sample with 0 lacks the class 1."""
        is_named_pair = bool(self.attribute) and self.count_own_classes() == 2
        is_listed_pair = (self.listed_outputs or [])[:-1] == [-1]
        is_absent = sample.label == 0 and (is_named_pair or is_listed_pair)
        return replace(sample, absent_label=1) if is_absent else sample

    def read_shard_labels(self, index: ShardIndex, positions: np.ndarray) -> np.ndarray:
        """Return the class indices of some samples, with -1 for a missing or malformed label."""
        if self._label_member == "cls":
            return index.labels[positions]
        names = self._label_names
        values = read_json_fields(index, positions, self._label_member.partition(".")[2])
        return np.array([_parse_label_or_missing(value, names) for value in values], dtype=np.int64)

    @property
    def _label_names(self) -> Sequence[str]:
        """The class names among which a label is looked up if it is a name."""
        if self._tar_class_names and self._class_mapping is not None:
            return self._tar_class_names  # The mapping follows.
        return self._model_class_names or self._readable_class_names

    @cached_property
    def _readable_class_names(self) -> list[str]:
        """The class names, or an empty list if they are unreadable. `names` reports that error."""
        try:
            return self.names() or []
        except UsageError:
            return []

    @property
    def _names_own_file(self) -> bool:
        """Whether a preset has appended the file of names to `shards`, which may be a pattern."""
        return self.class_names == f"{self.shards}/{CLASS_NAMES_FILE}" and self.has_own_names

    @cached_property
    def _lists_tar_classes(self) -> bool:
        """Whether `class_names` has the tars' own classes in their order, in any spelling."""
        own = self._tar_class_names
        if not own or len(listed := self._readable_class_names) != len(own):
            return False
        if listed == own:
            return True
        matches = match_class_names(own, expand_class_spellings(listed))
        n_same = sum(label in match for label, match in enumerate(matches))
        n_moved = sum(map(bool, matches)) - n_same
        return n_same > 0 and (not n_moved or is_same_long_order(n_same, len(own)))

    @shared_listing
    def _tar_class_names(self) -> list[str]:
        """The names that come with WebDataset tars, or an empty list."""
        if not self.shards or self._archived_folder is not None:
            return []
        names = None
        with suppress(UsageError):  # `names` reports a malformed file.
            names = self._read_directory_class_names()
        try:
            shards = [] if names and self.label in PACKED_LABELS else self._list_shards()
        except UsageError:  # It is reported when the shards are needed.
            return names or []
        if self.label not in PACKED_LABELS and is_packed(next(self._load_indexes(shards[:1]))):
            return []
        return names or find_class_names(shards, self._load_indexes)

    def _read_directory_class_names(self) -> list[str] | None:
        """Read the file of class names if `shards` is a single directory that has one."""
        path = self._get_single_directory()
        if path is None:
            return None
        url = f"{path.rstrip('/')}/{CLASS_NAMES_FILE}"
        text = read_optional_text(url)
        return parse_class_names(text, url, is_json=False) if text else None

    @property
    def own_class_names(self) -> list[str]:
        """The names of the tars' classes, of the directories in archives, or else of the boxes."""
        names = self._archived_folder.layout.class_names if self._archived_folder else []
        return self._tar_class_names or names or self._box_label_names

    @property
    def _box_label_names(self) -> list[str]:
        """The class names of the attached boxes, if the dataset takes its labels from them."""
        return self._attached_boxes.label_names if self._attached_boxes else []

    @cached_property
    def _class_mapping(self) -> ClassMapping | None:
        """The indices in `class_names` of the data's classes.

        It is None if no name matches, in which case `class_names` only renames the classes.

        It is also None if `class_names` is not set or repeats the tars' names, or if the data has
        no class names.
        """
        if self.class_names is None or not self.own_class_names:
            return None
        if self._lists_tar_classes or self.names_by_own_name:
            return None
        listed = self._readable_class_names if self._tar_class_names else self.names() or []
        matches = match_class_names(self.own_class_names, expand_class_spellings(listed))
        return dict(enumerate(matches)) if any(matches) else None


def _parse_label_or_missing(value: Any, names: Sequence[str]) -> int:
    """Parse a JSON label, giving -1 if it is malformed. Reading the sample reports that error."""
    try:
        return parse_label_value(value, names=names)
    except ValueError:
        return -1
