"""Read YOLO label files, and the `data.yaml` that names their classes and splits."""

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import yaml

from ...system.error_messages import translate_errors
from ..class_names import parse_class_names
from ..number_parsing import parse_integer, parse_number
from ..packers.boxes.coordinates import MAX_FRACTION, BoxConvention, convert_to_corners
from ..packers.boxes.records import BoxSet, ImageBoxes
from ..packers.directories import find_images_below
from ..packers.lines import build_line_error, read_annotation_text, read_numbered_lines
from ..path_matching import find_split_in_path
from ..strings import flatten_whitespace

CONFIG_NAMES = ("data.yaml", "data.yml", "dataset.yaml", "dataset.yml")
NAME_FILES = ("classes.txt", "obj.names", "classes.names", "_darknet.labels")
"""The files in which Darknet and annotation tools list the classes, one per line."""
_LABEL_LINE = re.compile(rb"\s*[0-9.]+(?:[ \t]+[-+0-9.,eE]+){4}")
_EXPECTED_LINE = "a class index and a box (centre x, centre y, width, height) or a polygon"


@dataclass(frozen=True)
class YoloConfig:
    """The content of a `data.yaml`.

    Attributes:
        path: The file.
        names: The class names by index.
        n_keypoint_numbers: The numbers that follow the box on each line of a pose dataset.
        content: The parsed file.
    """

    path: Path
    names: Mapping[int, str]
    n_keypoint_numbers: int
    content: Mapping[str, Any]

    @property
    def root(self) -> Path:
        """The dataset's directory. A `path` that exists only on another machine is ignored."""
        stated = self.path.parent / os.path.expanduser(str(self.content.get("path") or "."))
        return Path(os.path.normpath(stated if stated.is_dir() else self.path.parent))

    def iter_images(self) -> Iterator[tuple[str, Path]]:
        """List the images of the splits `train`, `val` and `test`, as far as they exist.

        Yields:
            The split and the path of each image. An image may be in several splits.
        """
        for split in ("train", "val", "test"):
            stated = self.content.get(split) or []
            for name in stated if isinstance(stated, list) else [stated]:
                # Roboflow writes ../train/images for a directory beside the file.
                candidates = (self.root / str(name), self.root / str(name).removeprefix("../"))
                candidate = next(
                    (candidate for candidate in candidates if candidate.exists()), candidates[0]
                )
                if candidate.is_dir():
                    yield from (
                        (split, candidate / image) for image in find_images_below(candidate)
                    )
                elif candidate.is_file():
                    lines = read_numbered_lines(candidate)
                    yield from ((split, candidate.parent / line.strip()) for _, line in lines)


def read_yolo_config(path: Path) -> YoloConfig:
    """Read a `data.yaml`. Its `download` script is never run.

    Args:
        path: The file.

    Returns:
        The class names and the places of the splits.

    Raises:
        UsageError: If the file is not YAML, or has no class names.
    """
    fix = "It must be valid YAML with `names`: a list, or a mapping from class indices to names."
    with translate_errors(f"{path} is not the data.yaml of a YOLO dataset", fix):
        # This loader keeps every value as text, so a class `no` does not become False.
        content = yaml.load(read_annotation_text(path), Loader=yaml.BaseLoader)
        listed = content["names"]
        pairs = enumerate(listed) if isinstance(listed, list) else listed.items()
        n_keypoints, n_dimensions = content.get("kpt_shape") or (0, 0)
        names = {int(index): flatten_whitespace(str(name)) for index, name in pairs}
        return YoloConfig(path, names, int(n_keypoints) * int(n_dimensions), content)


def is_yolo_file(path: Path) -> bool:
    """Check whether a text file starts with a class index and at least four numbers.

    Args:
        path: A text file.

    Returns:
        True if the first line looks like a YOLO label. An empty file gives False.
    """
    try:
        with path.open("rb") as file:
            head = file.read(512).replace(b"\0", b"").lstrip(b"\xef\xbb\xbf\xff\xfe")
    except OSError:
        return False
    return _LABEL_LINE.match(head) is not None


def read_yolo(
    root: Path, files: Sequence[Path], config: YoloConfig | None, convention: BoxConvention
) -> BoxSet:
    """Read one label file per image. A polygon or a rotated box gives the box around its points.

    Args:
        root: The directory below which the files mirror the paths of their images.
        files: The label files.
        config: The `data.yaml`. Without it, class names are looked for in and above `root`.
        convention: The user's settings for the coordinates.

    Returns:
        The images with their boxes. Without class names, the classes are indices.

    Raises:
        UsageError: If a line is malformed, or has a class that the names lack.
    """
    config = config or _find_config(root)
    names = config.names if config else _find_class_names(root, files)
    box_set = BoxSet(
        source=f"the YOLO files in {root.name}/",
        declared_classes=list(dict.fromkeys(names[index] for index in sorted(names))),
    )
    n_keypoint_numbers = config.n_keypoint_numbers if config else 0
    for file in files:
        relative = file.relative_to(root)
        image = ImageBoxes(
            names=(relative.with_suffix("").as_posix(),),
            split=find_split_in_path(f"{root.name}/{relative.parent}"),
            is_upright=True,  # YOLO's tools show and load an image with its EXIF rotation.
        )
        for line_number, line in read_numbered_lines(file):
            try:
                label, box = _parse_line(line, n_keypoint_numbers)
            except ValueError:
                raise build_line_error(file, line_number, line, _EXPECTED_LINE) from None
            if names and label not in names:
                expected = f"one of the {len(names)} class indices that have a name"
                raise build_line_error(file, line_number, line, expected)
            if max(box) > MAX_FRACTION and convention.box_units is None:
                fix = f"Correct this line, or set {convention.group}.box_units=pixels."
                raise build_line_error(file, line_number, line, "a box from 0 to 1", fix)
            image.add_box(box, names.get(label, label))
        box_set.images.append(image)
    convert_to_corners(
        box_set, ["cxcywh"], replace(convention, box_units=convention.box_units or "fractions")
    )
    return box_set


def _parse_line(line: str, n_keypoint_numbers: int) -> tuple[int, list[float]]:
    """Return a line's class, and the centre, width and height of its box, or raise ValueError."""
    first, *others = line.split()
    numbers = [parse_number(text.replace(",", ".")) for text in others]
    label = parse_integer(first)
    if len(numbers) in (4, 5, 4 + n_keypoint_numbers):  # A fifth number is a confidence.
        return label, numbers[:4]
    if len(numbers) < 6 or len(numbers) % 2:
        raise ValueError(line)
    xs, ys = numbers[::2], numbers[1::2]
    left, top, right, bottom = min(xs), min(ys), max(xs), max(ys)
    return label, [(left + right) / 2, (top + bottom) / 2, right - left, bottom - top]


def _find_config(root: Path) -> YoloConfig | None:
    """Read the `data.yaml` in a directory of labels or up to two levels above it, if any."""
    candidates = (folder / name for folder in (root, *root.parents[:2]) for name in CONFIG_NAMES)
    return next(
        (read_yolo_config(candidate) for candidate in candidates if candidate.is_file()), None
    )


def _find_class_names(root: Path, files: Sequence[Path]) -> dict[int, str]:
    """Read the class names from a list beside the labels, or return none without such a list."""
    for folder in (root, *(file.parent for file in files[:1]), root.parent):
        for candidate in filter(Path.is_file, (folder / name for name in NAME_FILES)):
            names = parse_class_names(
                read_annotation_text(candidate), str(candidate), is_json=False
            )
            return dict(enumerate(names or []))
    return {}
