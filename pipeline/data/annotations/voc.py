"""Read the boxes of Pascal VOC XML files."""

from collections.abc import Sequence
from pathlib import Path
from xml.etree import ElementTree

from ...core.system.error_messages import translate_errors
from ...errors import UsageError
from ..description import LeftOutFile
from ..folders.path_matching import find_split_in_path
from ..packers.boxes.coordinates import BoxConvention, convert_to_corners
from ..packers.boxes.records import BoxSet, ImageBoxes, parse_image_size
from ..packers.lines import read_annotation_text
from ..parsing.number_parsing import parse_number
from ..parsing.strings import compose_accents, flatten_whitespace
from ..parsing.text_reading import read_text_start
from .shapes import enclose_rectangle

_CORNER_TAGS = ("xmin", "ymin", "xmax", "ymax")


def is_voc_file(path: Path) -> bool:
    """Check by its first bytes whether a file is a VOC annotation."""
    head = read_text_start(path, 1024)
    return b"<annotation>" in head or b"<annotation " in head


def read_voc(root: Path, files: Sequence[Path], convention: BoxConvention) -> BoxSet:
    """Read one VOC file per image. The parts of an object, such as its head, are not boxes.

    VOC counts pixels from 1 and includes both corners, so `xmin` and `ymin` are reduced by 1. Many
    tools count from 0 instead. They are recognised by a corner at 0 in any file.
    """
    box_set = BoxSet(source=f"the VOC files in {root.name}/")
    for file in files:
        annotation = parse_xml(file)
        if annotation.tag == "annotation":
            box_set.images.append(_read_image(annotation, file, root))
        else:
            box_set.left_out.append(LeftOutFile(file.name, "not a VOC annotation"))
    counts_from_one = convention.box_format is None and all(
        min(box[:2]) >= 1 for image in box_set.images for box in image.boxes
    )
    if counts_from_one:
        for image in box_set.images:
            image.boxes = [(box[0] - 1, box[1] - 1, box[2], box[3]) for box in image.boxes]
    convert_to_corners(box_set, ["xyxy"], convention)
    if box_set.convention.endswith("pixels"):
        box_set.convention += f" counted from {int(counts_from_one)}"
    return box_set


def parse_xml(file: Path) -> ElementTree.Element:
    """Return the root element of a file, or raise UsageError. External entities are not loaded."""
    with translate_errors(f"{file} is not readable XML", "Correct or remove the file."):
        try:
            return ElementTree.fromstring(file.read_bytes())
        except ElementTree.ParseError, ValueError:  # The declared encoding may be wrong.
            return ElementTree.fromstring(read_annotation_text(file).lstrip())


def _read_image(annotation: ElementTree.Element, file: Path, root: Path) -> ImageBoxes:
    """Read one file. Its own name comes first, because `filename` is stale after a renaming."""
    relative = file.relative_to(root)
    names = [relative.with_suffix("").as_posix()]
    if stated_name := _get_text(annotation, "filename"):
        names += [f"{_get_text(annotation, 'folder')}/{stated_name}", stated_name]
    image = ImageBoxes(
        names=tuple(names),
        split=find_split_in_path(f"{root.name}/{relative.parent}"),
        size=parse_image_size(
            *(_get_text(annotation, f"size/{tag}") for tag in ("width", "height"))
        ),
    )
    for number, item in enumerate(annotation.findall("object"), 1):
        texts = [_get_text(item, f"bndbox/{tag}") for tag in _CORNER_TAGS]
        try:
            corners = [parse_number(text.replace(",", ".")) for text in texts]
        except ValueError:
            raise UsageError(
                f"{file}: Expected a bndbox with numbers in xmin, ymin, xmax and ymax for object "
                f"{number}, but found {texts}. Correct the file."
            ) from None
        with translate_errors(f"{file} has an invalid rotation", "Give the angle in degrees."):
            # CVAT gives a rotated box this attribute.
            degrees = float(_get_text(item, "attributes/attribute[name='rotation']/value") or 0)
        if degrees:
            left, top, right, bottom = corners
            corners = enclose_rectangle((left, top, right, bottom), degrees)
        image.add_box(corners, flatten_whitespace(_get_text(item, "name")) or None)
    return image


def _get_text(element: ElementTree.Element, path: str) -> str:
    """Return the text of a child element without surrounding whitespace, or an empty string."""
    return compose_accents((element.findtext(path) or "").strip())
