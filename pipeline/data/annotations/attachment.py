"""Assign annotations to the samples of any dataset, and add them to the shards' indexes."""

import hashlib
import json
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import Any

import pyarrow as pa

from ...errors import UsageError
from ..classes.label_sets import encode_label_members
from ..description import LeftOutFile, SourceDescription, join_examples
from ..folders.path_matching import PathMatcher, find_split_in_path
from ..members import ExtendedJson, WholeFile
from ..packers.boxes.coordinates import BoxConvention
from ..packers.boxes.records import BoxSet, ImageBoxes
from ..shard_index import ShardIndex
from .orientation import settle_orientation
from .sources import find_annotations, read_box_sources

SampleId = tuple[str, int]
"""The name of a sample's shard, and the sample's position in it."""


@dataclass(frozen=True, kw_only=True)
class AttachedBoxes:
    """The annotations of a dataset, by sample.

    Attributes:
        image_by_sample: The annotation of each sample that has exactly one.
        problem_by_sample: For a sample whose annotation is in doubt, the message that says why.
        problem: The reason why no annotation could be read, or an empty string.
        unmatched: The annotations whose image is not in the dataset.
        gives_labels: Whether the classes of an image's boxes become its labels, which they do in
            a dataset without any label.
        notes: Doubts about the annotations that do not keep them from being used.
    """

    box_set: BoxSet
    image_by_sample: Mapping[SampleId, ImageBoxes] = field(default_factory=dict)
    problem_by_sample: Mapping[SampleId, str] = field(default_factory=dict)
    problem: str = ""
    unmatched: Sequence[LeftOutFile] = ()
    gives_labels: bool = False
    notes: Sequence[str] = ()

    @property
    def label_names(self) -> list[str]:
        """The dataset's class names if the boxes give the labels, and otherwise an empty list."""
        return self.class_names if self.gives_labels else []

    @cached_property
    def class_names(self) -> list[str]:
        """The names of the boxes' classes. The list is empty if the classes are indices."""
        return self.box_set.list_class_names()

    def extend_index(self, index: ShardIndex) -> ShardIndex:
        """Add the boxes to the JSON member of each sample in a shard.

        They replace the boxes of that JSON. The new index has a stamp that changes with the boxes.
        """
        samples = [(index.shard, position) for position in range(len(index))]
        fields = [json.dumps(self.get_fields(sample)).encode() for sample in samples]
        labels = [self.get_labels(sample) if self.gives_labels else () for sample in samples]

        def get_members(position: int) -> Mapping[str, Any]:
            """Return a sample's members with the extended JSON, and with the labels."""
            locate = index.get_members
            members = locate(position) if locate else index.get_ref(position).members
            extended = ExtendedJson(members.get("json"), fields[position])
            return {**members, "json": extended, **encode_label_members(labels[position])}

        digest = hashlib.blake2b(json.dumps(labels).encode(), digest_size=8)
        digest.update(b"".join(fields))
        table = index.samples
        if self.gives_labels:
            column = pa.array([classes[0] if classes else None for classes in labels], pa.int32())
            table = table.set_column(table.schema.get_field_index("label"), "label", column)
        stamp = f"{index.stamp} {digest.hexdigest()}"
        return replace(index, stamp=stamp, samples=table, get_members=get_members)

    def extend_description(self, description: SourceDescription) -> SourceDescription:
        """Add the boxes to the description of a dataset."""
        images = self.image_by_sample.values()
        counts = [len(image.boxes) for image in images if not image.problem]
        problems = [self.problem] if self.problem else []
        doubts = [image.problem for image in images if image.problem]
        if doubts := [*self.problem_by_sample.values(), *doubts]:
            problems.append(f"The boxes of {len(doubts):,} images are in doubt. {doubts[0]}")
        return replace(
            description,
            class_source="the classes of the boxes"
            if self.gives_labels
            else description.class_source,
            n_boxes=sum(counts),
            n_images_with_boxes=sum(map(bool, counts)),
            box_source=self.box_set.describe_source(),
            left_out=[*description.left_out, *self.box_set.left_out, *self.unmatched],
            notes=[*description.notes, *problems, *self.notes],
        )

    def get_fields(self, sample: SampleId) -> dict[str, Any]:
        """Return the JSON fields of a sample: its boxes, or the reason why they are unknown."""
        if image := self.image_by_sample.get(sample):
            return image.to_json_fields()
        problem = self.problem or self.problem_by_sample.get(sample)
        return {"boxes": [], "box_error": problem} if problem else {"boxes": []}

    def get_labels(self, sample: SampleId) -> tuple[int, ...]:
        """Return the distinct class indices of a sample's boxes, in the order of the boxes."""
        image = self.image_by_sample.get(sample)
        classes = image.classes if image else []
        if self.class_names:
            classes = [self._label_by_name.get(str(box_class)) for box_class in classes]
        return tuple(dict.fromkeys(n for n in classes if isinstance(n, int) and 0 <= n < 2**31))

    @cached_property
    def _label_by_name(self) -> dict[str, int]:
        """The index of each name in `class_names`."""
        return {name: label for label, name in enumerate(self.class_names)}


def attach_found_boxes(
    folder: Path,
    load_indexes: Callable[[], Iterable[ShardIndex]],
    convention: BoxConvention,
    encoding: str | None,
) -> AttachedBoxes | None:
    """Attach the annotations that lie in their usual place beside a directory of images.

    The user has not asked for them, so a fault in them stops only the components that need boxes.
    The result then holds the problem. It is None if no annotations belong to these images.
    """
    try:
        paths = find_annotations(folder)
        box_set = read_box_sources(paths, convention, encoding)
    except UsageError as error:
        return AttachedBoxes(box_set=BoxSet(source=""), problem=f"The boxes are not used. {error}")
    if not box_set.images:
        return None
    box_set.source += " beside the images"
    attached = attach_boxes(box_set, load_indexes())
    return attached if attached.image_by_sample or attached.problem_by_sample else None


def attach_named_boxes(box_set: BoxSet, indexes: Iterable[ShardIndex]) -> AttachedBoxes:
    """Attach annotations that the user has named, or raise UsageError if no sample gets one."""
    attached = attach_boxes(box_set, indexes)
    if attached.image_by_sample:
        return attached
    examples = join_examples(image.names[0] for image in box_set.images) or "no image"
    mismatch = (
        f"No image of the dataset is named in {box_set.source}, which names {examples}. Give the "
        "annotations of these images, or set dataset.boxes=none."
    )
    raise UsageError(f"dataset.boxes: {next(iter(attached.problem_by_sample.values()), mismatch)}")


def attach_boxes(box_set: BoxSet, indexes: Iterable[ShardIndex]) -> AttachedBoxes:
    """Find the sample of each annotation by the end of its path.

    A tie between equal file names is broken by the extension and the split. If it remains, the
    samples get no boxes but a message, because the boxes of another image would give wrong scores.
    """
    samples: list[SampleId] = []
    keys: list[str] = []
    paths: list[str] = []
    has_labels = False
    index_by_shard = {index.shard: index for index in indexes}
    for index in index_by_shard.values():
        has_labels |= "cls" in index.extensions or bool((index.labels >= 0).any())
        for position, key in enumerate(index.keys.to_pylist()):
            samples.append((index.shard, position))
            keys.append(key)
            paths.append(_get_sample_path(index, position, key))

    matcher = PathMatcher(paths)
    matches = _match_images(box_set.images, matcher, keys)
    matches = matcher.add_moved_files([image.names[0] for image in box_set.images], matches)
    claims: dict[int, list[ImageBoxes]] = defaultdict(list)
    problems: dict[SampleId, str] = {}
    unmatched = []
    for image, numbers in zip(box_set.images, matches, strict=True):
        if len(numbers) == 1:
            claims[numbers[0]].append(image)
        elif numbers:
            problem = (
                f"The annotation of {image.names[0]} fits several images "
                f"({join_examples(paths[number] for number in numbers)}). Name each image with its "
                "directory in the annotations, or give only one of these directories as the "
                "dataset."
            )
            problems |= {samples[number]: problem for number in numbers}
        elif image.boxes:
            unmatched.append(
                LeftOutFile(image.names[0], "boxes of an image that is not in the data")
            )

    chosen: dict[int, ImageBoxes] = {}
    for number, images in claims.items():
        if image := _choose_annotation(images, paths[number]):
            chosen[number] = image
            problems.pop(samples[number], None)
        else:
            problems[samples[number]] = (
                f"Several annotations fit the image {keys[number]} "
                f"({join_examples(image.names[0] for image in images)}). Set dataset.boxes to the "
                "annotations of these images only, or keep the images' directories in the dataset."
            )
    notes = settle_orientation(
        chosen, lambda number: index_by_shard[samples[number][0]].get_ref(samples[number][1])
    )
    return AttachedBoxes(
        box_set=box_set,
        notes=notes,
        image_by_sample={samples[number]: image for number, image in chosen.items()},
        problem_by_sample=problems,
        unmatched=unmatched,
        gives_labels=not has_labels,
    )


def _get_sample_path(index: ShardIndex, position: int, key: str) -> str:
    """Return the path of a sample's image file, or else its key below the name of its shard."""
    image = next(iter(index.get_members(position).values()), None) if index.get_members else None
    if isinstance(image, WholeFile):
        return image.url.partition("?")[0] if "://" in image.url else image.url
    *directories, name = index.shard.split("/")
    return "/".join([*directories, name.partition(".")[0], key])


def _match_images(
    images: Sequence[ImageBoxes], matcher: PathMatcher, keys: Sequence[str]
) -> list[list[int]]:
    """Return the samples that fit each annotation.

    A less reliable kind of name is tried only if no annotation has matched yet. Otherwise the
    annotation of an image that is not in the dataset could be given to a namesake.
    """
    for level in range(max((len(image.names) for image in images), default=0)):
        matches = [_match_names(image.names[level:], image.split, matcher) for image in images]
        if any(matches):
            return matches
    matcher = PathMatcher(keys)  # The annotations may name directories that the dataset lacks.
    return [matcher.find_ends_of(image.names[0]) for image in images]


def _match_names(names: Sequence[str], split: str, matcher: PathMatcher) -> list[int]:
    """Return the samples that fit the first name. The split and the other names break ties."""
    numbers = matcher.narrow_by_split(matcher.find_ending_in(names[0]), split) if names else []
    for name in names[1:]:
        if len(numbers) > 1:
            numbers = sorted(set(numbers).intersection(matcher.find_ending_in(name))) or numbers
    return numbers


def _choose_annotation(images: Sequence[ImageBoxes], path: str) -> ImageBoxes | None:
    """Return the only annotation that belongs to a sample, or None if several differ."""
    if len(images) > 1:
        split = find_split_in_path(path)
        images = [image for image in images if split and image.split == split] or images
    first = images[0]
    are_equal = all(other.to_json_fields() == first.to_json_fields() for other in images[1:])
    return first if are_equal else None
