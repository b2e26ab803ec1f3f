"""Recognise and read the formats that each belong to one labelling tool."""

import json
import math
import re
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import unquote
from xml.etree.ElementTree import Element

from ...errors import UsageError
from ..folders.path_matching import find_split_in_path, get_image_extension
from ..packers.boxes.coordinates import BoxConvention, convert_to_corners
from ..packers.boxes.records import BoxSet, ImageBoxes, parse_image_size
from ..packers.entries import Box
from ..packers.lines import read_annotation_text
from ..parsing.text_reading import read_text_start
from .shapes import enclose_ellipse, enclose_points, enclose_rectangle
from .voc import parse_xml

_SNIFFED_BYTES = 256 * 1024


class Tool(NamedTuple):
    """The format of a labelling tool.

    Attributes:
        name: The name of the tool in messages.
        markers: Patterns that all occur near the start of a file.
        add_file: Adds the corners in a file to a set. It also gets the directory of all files.
        units: The units of these corners.
    """

    name: str
    markers: tuple[bytes, ...]
    add_file: Callable[[BoxSet, Path, Path], None]
    units: str = "pixels"


def add_cvat_file(box_set: BoxSet, file: Path, root: Path) -> None:
    """Add the images of a file of "CVAT for images". Tags, points and skeletons are skipped."""
    content = parse_xml(file)
    if content.find("track") is not None:
        raise ValueError('It has the tracks of "CVAT for video" instead of "CVAT for images"')
    box_set.declared_classes += [name.text or "" for name in content.findall("meta//label/name")]
    for item in content.findall("image"):
        image = ImageBoxes(
            names=(item.attrib["name"],),
            split=find_split_in_path(item.get("subset", "")),
            size=parse_image_size(item.get("width"), item.get("height")),
        )
        for shape in item:
            if shape.tag == "cuboid":
                image.problem = "CVAT's cuboids are not supported. Draw a box around the object."
            elif corners := _enclose_shape(shape):
                image.add_box(corners, shape.get("label"))
        box_set.images.append(image)


def _enclose_shape(shape: Element) -> Box | None:
    """Return the corners around a shape, or None if it marks no region."""
    degrees = float(shape.get("rotation", 0))
    if shape.tag == "box":
        return enclose_rectangle(_read_numbers(shape, "xtl", "ytl", "xbr", "ybr"), degrees)
    if shape.tag == "ellipse":
        return enclose_ellipse(*_read_numbers(shape, "cx", "cy", "rx", "ry"), degrees)
    if shape.tag in ("polygon", "polyline"):
        return enclose_points(shape.attrib["points"].replace(";", ",").split(","))
    if shape.tag == "mask":
        left, top, width, height = _read_numbers(shape, "left", "top", "width", "height")
        return left, top, left + width, top + height
    return None


def _read_numbers(shape: Element, *names: str) -> Box:
    """Return four attributes of a shape as numbers."""
    first, second, third, fourth = (float(shape.attrib[name]) for name in names)
    return first, second, third, fourth


def add_labelme_file(box_set: BoxSet, file: Path, root: Path) -> None:
    """Add the one image of a file, named first after the file, as `imagePath` may be stale."""
    content = json.loads(read_annotation_text(file))
    relative = file.relative_to(root)
    image = ImageBoxes(
        names=(relative.with_suffix("").as_posix(), str(content["imagePath"])),
        split=find_split_in_path(f"{root.name}/{relative.parent}"),
        size=parse_image_size(content.get("imageWidth"), content.get("imageHeight")),
    )
    for shape in content["shapes"]:
        kind, points = shape.get("shape_type"), shape["points"]
        if kind == "circle":
            (x, y), radius = points[0], math.dist(*points)
            image.add_box(enclose_ellipse(x, y, radius, radius, 0), shape["label"])
        elif points and kind not in ("point", "points"):
            image.add_box(enclose_points(points), shape["label"])
    box_set.images.append(image)


def add_create_ml_file(box_set: BoxSet, file: Path, root: Path) -> None:
    """Add the images of a file, as Roboflow exports it. It places a box by its centre."""
    for item in json.loads(read_annotation_text(file)):
        image = ImageBoxes(names=(item["image"],), split=find_split_in_path(file.parent.name))
        for annotation in item["annotations"]:
            box = annotation["coordinates"]
            x, y, width, height = (float(box[name]) for name in ("x", "y", "width", "height"))
            corners = enclose_points([x - width / 2, y - height / 2, x + width / 2, y + height / 2])
            image.add_box(corners, annotation["label"])
        box_set.images.append(image)


def add_fiftyone_file(box_set: BoxSet, file: Path, root: Path) -> None:
    """Add the images of a `labels.json` or `samples.json`, whose boxes are in fractions."""
    content = json.loads(read_annotation_text(file))
    classes = content.get("classes") or []
    box_set.declared_classes += classes
    by_path = _select_detections(content["samples"]) if "samples" in content else content["labels"]
    for path, detections in by_path.items():
        image = ImageBoxes(names=(path,))
        for detection in detections or []:
            left, top, width, height = detection["bounding_box"]
            label = detection.get("label")
            box_class = classes[label] if classes and isinstance(label, int) else label
            image.add_box((left, top, left + width, top + height), box_class)
        box_set.images.append(image)


def _select_detections(samples: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    """Return, by path, the detections of the field `ground_truth` or of the only such field."""
    fields = {
        name
        for sample in samples
        for name, value in sample.items()
        if isinstance(value, dict) and "detections" in value
    }
    if len(fields) != 1 and "ground_truth" not in fields:
        raise ValueError(
            f"It needs one field of detections or a field ground_truth, but has {sorted(fields)}"
        )
    field = "ground_truth" if "ground_truth" in fields else fields.pop()
    return {sample["filepath"]: (sample.get(field) or {}).get("detections") for sample in samples}


def add_label_studio_file(box_set: BoxSet, file: Path, root: Path) -> None:
    """Add the image of each task in JSON or JSON-MIN, with the regions of all its annotators."""
    image_by_path: dict[str, ImageBoxes] = {}
    for task in json.loads(read_annotation_text(file)):
        path = _find_image_path(task.get("data", task))
        image = image_by_path.setdefault(path, ImageBoxes(names=(path,)))
        for region in _list_regions(task):
            image.size = parse_image_size(region["original_width"], region["original_height"])
            if "rle" in region or "imageDataURL" in region:
                image.problem = (
                    "Label Studio's brush regions are not supported. Export them as PNG files, and "
                    "give these as masks."
                )
            elif image.size is None:
                image.problem = "Label Studio has not recorded the image's size. Save it again."
            elif corners := _enclose_region(region, *image.size):
                labels = (names for key, names in region.items() if key.endswith("labels"))
                image.add_box(corners, next((names[0] for names in labels if names), None))
    box_set.images += image_by_path.values()


def _find_image_path(data: Mapping[str, Any]) -> str:
    """Return the path in the URL of a task's image, whose field may have any name."""
    urls = (value for value in (data.get("image"), *data.values()) if isinstance(value, str))
    for url in urls:
        path = unquote(url.replace("/?d=", "/").partition("?")[0])
        if get_image_extension(path):
            return path
    raise ValueError("A task does not name a single image file")


def _list_regions(task: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return a task's regions in the form of JSON-MIN, without predictions and cancelled work."""
    if "data" not in task:
        items = (item for value in task.values() if isinstance(value, list) for item in value)
        return [item for item in items if isinstance(item, dict) and "original_width" in item]
    regions: dict[tuple[int, Any], dict[str, Any]] = {}
    for number, annotation in enumerate(task.get("annotations") or task.get("completions") or []):
        results = [] if annotation.get("was_cancelled") else annotation["result"]
        for position, result in enumerate(results):
            if "original_width" in result:
                # A shape and its label may be two results with the same ID.
                region = regions.setdefault((number, result.get("id", position)), {})
                region.update(result | result["value"])
    return list(regions.values())


def _enclose_region(region: Mapping[str, Any], width: float, height: float) -> Box | None:
    """Return the corners in pixels around a region in percent, or None for a keypoint."""

    def to_pixels(x: float, y: float) -> tuple[float, float]:
        """Convert a position or an extent from percent."""
        return x * width / 100, y * height / 100

    if "points" in region:
        return enclose_points([to_pixels(*point) for point in region["points"]])
    x, y, degrees = region["x"], region["y"], region.get("rotation") or 0
    if "radiusX" in region:
        radii = to_pixels(region["radiusX"], region["radiusY"])
        return enclose_ellipse(*to_pixels(x, y), *radii, degrees)
    if "height" not in region:
        return None
    corners = (*to_pixels(x, y), *to_pixels(x + region["width"], y + region["height"]))
    return enclose_rectangle(corners, degrees, around_corner=True)


TOOLS = (
    Tool("CVAT", (rb"^<", rb"<annotations>", rb"<(meta|image|track)\b"), add_cvat_file),
    Tool("LabelMe", (rb"^\{", rb'"imageData"|"imagePath"|"shape_type"'), add_labelme_file),
    Tool(
        "Label Studio",
        (rb"^\[", rb'"original_width"', rb'"from_name"|"annotation_id"|"rectanglelabels"'),
        add_label_studio_file,
    ),
    Tool("Create ML", (rb"^\[", rb'"annotations"', rb'"coordinates"'), add_create_ml_file),
    Tool(
        "FiftyOne",
        (rb'^\{\s*"(classes|labels|samples)"', rb'"bounding_box"'),
        add_fiftyone_file,
        "fractions",
    ),
)


def identify_tool(file: Path) -> Tool | None:
    """Tell by its first bytes which tool has written a file. An unreadable file gives None."""
    if file.suffix.lower() not in (".json", ".xml"):
        return None
    head = read_text_start(file, _SNIFFED_BYTES)
    fitting = (tool for tool in TOOLS if all(re.search(marker, head) for marker in tool.markers))
    return next(fitting, None)


def read_tool_export(tool: Tool, root: Path, files: Sequence[Path]) -> BoxSet:
    """Read a tool's files below a directory, or raise a UsageError that names the tool."""
    place = f"file {files[0].name}" if len(files) == 1 else f"files in {root.name}/"
    box_set = BoxSet(source=f"the {tool.name} {place}")
    for file in files:
        try:
            tool.add_file(box_set, file, root)
        except UsageError:
            raise
        except (LookupError, TypeError, ValueError, AttributeError, RecursionError) as error:
            cause = f"It lacks the field {error}" if isinstance(error, KeyError) else error
            raise UsageError(
                f"{file} cannot be read as an export of {tool.name}: {cause}. Export the "
                "annotations again, or in COCO's format."
            ) from None
    for image in box_set.images:
        image.is_upright = True  # These tools show an image with its EXIF rotation.
    convert_to_corners(box_set, ["xyxy"], BoxConvention(box_units=tool.units))
    box_set.convention = ""  # The format leaves no choice that the user would have to check.
    return box_set
