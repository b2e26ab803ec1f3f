"""The settings of a dataset, and their checks."""

import re
from dataclasses import dataclass
from typing import ClassVar, Literal

from ..core.components.limits import above, at_least, check_limits, setting
from ..errors import UsageError
from . import selection
from .annotations.box_settings import parse_box_size
from .classes.labels import check_labels_setting
from .decoding.arrays import check_window
from .packers.boxes.coordinates import BoxConvention


@dataclass(frozen=True, kw_only=True)
class ShardOptions:
    """The fields of `Shards`. The comment at each field describes its setting."""

    name: str  # The name of the dataset in result rows.
    # A directory, archive (tar, tar.gz, zip), glob, URL, brace pattern or pipe:<command>, or a list
    # of them. Quote braces in a shell.
    shards: str | list[str]
    # Where the label is stored: cls, or json.<field>. For a list or table, the name of a column, or
    # a list with one column of zeros and ones per class.
    label: str | list[str] = "cls"
    # imagenet, <file>.txt, or <file>.json with a list or with names by number or folder.
    # null uses the dataset's own class names, if it has any.
    class_names: str | None = None
    # Use only this split or fold, as given by a directory, manifest, list or JSON. train+val
    # joins two.
    split: str | None = None
    # Use only the images in this list: from `pixel-quorum select`, or lines of <path> <label>.
    keys: str | None = None
    per_class: int | None = setting(None, at_least(1))  # Use at most this many images per class.
    limit: int | None = setting(None, at_least(1))  # Use at most this many images in total.
    # The seed with which per_class and limit draw their images. null takes the first images.
    seed: int | None = setting(0, at_least(0))
    slice: str | None = None  # i/n uses only slice i of n, counted from 0. This suits job arrays.
    exif: bool | None = None  # null turns images upright by their EXIF tag. false does not.
    # white composites transparent pixels on white. ignore keeps their stored colours, as Pillow's
    # convert("RGB") and ImageFolder do. null means white, but your own weights need a choice.
    transparency: Literal["white", "ignore"] | None = setting(None, later=True)
    # If samples have several images: the extension to use, such as png, or the table's column.
    image: str | None = None
    # [level, width] of the value range from black to white, such as [40, 400] for CT.
    window: list[float] | None = None
    # names treats every label or directory as a class name, even 7 or none. numbers treats
    # directory names as class indices.
    labels: str | None = setting(None, later=True)
    # Which of several nested directories is the class, counted from 1. 0 gives no labels.
    class_level: int | None = setting(None, at_least(0), later=True)
    # The model's output for each label in turn, such as [2,0,1], or -1 if it has none. label+1 or
    # label-1 shifts all labels. null matches the classes by name, or else by number.
    # label confirms the present order, and [] leaves the labels out.
    class_outputs: list[int] | str | None = setting(None, later=True)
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
    # The column of a list of boxes that holds their classes. none says that they have no classes.
    box_class: str | None = setting(None, later=True)
    # For boxes that were drawn on resized copies: [width, height] of all copies, or their scale,
    # such as 0.5 for half the image's sides. 1 confirms boxes or masks that a run has doubted.
    box_size: float | list[float] | None = setting(None, later=True)
    # For annotations that state a size of another shape than the image: stretch scales the boxes,
    # and clip ignores that size. clip also allows boxes that reach far beyond the image.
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

    def __post_init__(self):
        check_limits(self, "dataset")
        check_labels_setting("dataset.labels", self.labels)
        if self.window is not None:
            check_window(self.window)
        if self.seed and self.limit is None and self.per_class is None:
            raise UsageError(
                f"dataset.seed={self.seed}: The seed draws a random subset, which needs a size. "
                "Set dataset.limit or dataset.per_class."
            )
        if self.slice is not None:
            selection.parse_slice(self.slice)
        _ = self._box_convention  # Building it checks the settings.
        object.__setattr__(self, "box_size", parse_box_size(self.box_size))
        if isinstance(self.class_outputs, str) and self.label_shift is None:
            raise UsageError(
                f"dataset.class_outputs={self.class_outputs}: Give a list with the output of each "
                "label, or a shift such as label+1 or label-1."
            )
        names_member = self.label == "cls" or str(self.label).startswith("json.")
        if not (names_member or self._has_columns):
            raise UsageError(
                f"dataset.label={self.label!r}: Use 'cls' or 'json.<field>'. For a column of a "
                "list inside an archive, unpack the archive and give that list as the dataset."
            )

    @property
    def label_shift(self) -> int | None:
        """The number that `class_outputs` adds to every label, as in `label+1`, or else None."""
        rule = re.fullmatch(r"label([+-][0-9]{1,5})?", str(self.class_outputs))
        return int(rule[1] or 0) if rule else None

    @property
    def listed_outputs(self) -> list[int] | None:
        """The setting `class_outputs`, if it is a list."""
        return None if isinstance(self.class_outputs, str) else self.class_outputs

    @property
    def _label_member(self) -> str:
        """The place of the label in a sample: `cls` or `json.<field>`."""
        return str(self.label)

    @property
    def _box_convention(self) -> BoxConvention:
        """The settings for the coordinates of boxes."""
        return BoxConvention(self.box_format, self.box_units, box_class=self.box_class)
