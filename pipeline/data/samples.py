"""The two states of a sample: located in its shard, and read into memory."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any


class StorageUnavailableError(OSError):
    """The storage keeps failing, so a sample cannot be read now. The sample may be intact."""


@dataclass(frozen=True, kw_only=True)
class SampleRef:
    """The location of a sample whose bytes have not been read yet.

    Attributes:
        shard: The name of the sample's shard in result rows.
        key: The name of the sample within its shard.
        members: The location of each member, by extension. See `members.MemberLocation`.
        error: The reason why the sample cannot be read, if indexing has already found a reason.
        source: If `url` is a copy in the cache, the archive from which it was made.
        stamp: A text that changes with the shard's file.
        keeps_download: Whether bytes from a remote tar are kept in the cache for later reads.
    """

    shard: str
    url: str
    key: str
    members: dict[str, Any] = field(default_factory=dict)
    error: str | None = None
    source: str = ""
    stamp: str = field(default="", compare=False)
    keeps_download: bool = field(default=False, compare=False)


@dataclass(frozen=True, kw_only=True)
class Sample:
    """The encoded bytes of one image, with its label and the settings for decoding it.

    Attributes:
        shard: The name of the sample's shard in result rows.
        key: The name of the sample within its shard.
        encoded: The content of the image file.
        label: The class index, or None if the sample has no label.
        content: A hash of 16 hexadecimal digits that changes with the image, the label and
            `members`. It is empty for a sample that does not come from a shard.
        members: The bytes of the additional members that the caller requested, by extension.
        exif: Whether to turn the image upright according to its EXIF tag. None turns the image
            together with its boxes and label maps. True turns only the image, because the
            annotations were made for the upright image. False turns nothing.
        window: The level and width of the value range that is mapped from black to white. None
            uses the full range of the file's data type.
        ignores_alpha: Whether transparent pixels keep their stored colours, and do not turn white.
        same_name_labels: Other classes with the same name as `label`. ImageNet, for example, has
            two classes called "crane".
        other_labels: The further class indices of a sample that has several labels.
        absent_label: The class that the image is known to lack, if its label is the no of one
            attribute.
        box_fit: The setting `dataset.box_fit`.
        class_names: The model's class names, among which the classes of boxes are looked up.
        has_class_target: Whether the run explains a class, as opposed to another kind of answer.
        dataset: The `Shards` that the sample was read from. Its other images decide whether a file
            outside the dataset, such as a mask, belongs to this sample alone.
    """

    shard: str
    key: str
    encoded: bytes
    label: int | None
    content: str = ""
    members: Mapping[str, bytes] = field(default_factory=dict)
    exif: bool | None = False
    window: Sequence[float] | None = None
    ignores_alpha: bool = False
    same_name_labels: tuple[int, ...] = ()
    other_labels: tuple[int, ...] = ()
    absent_label: int | None = None
    box_fit: str | None = None
    class_names: Sequence[str] = field(default=(), repr=False)
    has_class_target: bool = True
    dataset: Any = field(default=None, repr=False, compare=False)

    def __getstate__(self) -> dict[str, Any]:
        """Leave the dataset, with its indexes and open files, out of pickles and copies."""
        return vars(self) | {"dataset": None}

    @property
    def known_classes(self) -> tuple[int, ...]:
        """The classes of which the labels say that the image has them, or lacks them."""
        classes = (self.label, *self.same_name_labels, *self.other_labels, self.absent_label)
        return tuple(index for index in classes if index is not None)

    def resolve_label(self, prediction: int) -> int | None:
        """Return `prediction` if it is in `same_name_labels` or `other_labels`, or else `label`."""
        is_correct = prediction in self.same_name_labels or prediction in self.other_labels
        return prediction if is_correct else self.label
