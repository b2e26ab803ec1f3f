"""Choose the reader for an annotation file or directory, and find annotations beside images."""

import os
import re
from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path

from ...errors import UsageError
from ..file_types import is_junk
from ..folders.path_conventions import match_split_in_name
from ..folders.path_matching import GENERIC_DIRECTORIES, find_split_in_path
from ..locations import to_local_path
from ..packers.boxes.columns import read_box_list
from ..packers.boxes.coordinates import BoxConvention
from ..packers.boxes.records import BoxSet
from ..parsing.strings import normalize_name
from ..parsing.text_reading import read_text_start
from .coco import is_coco_file, read_coco
from .tool_exports import Tool, identify_tool, read_tool_export
from .voc import is_voc_file, read_voc
from .yolo import CONFIG_NAMES, NAME_FILES, is_yolo_file, read_yolo, read_yolo_config

YAML_SUFFIXES = (".yaml", ".yml")
_EXPORT_SUFFIXES = (".json", ".xml")
_BOX_LIST_NAMES = ("boxes", "bboxes", "bbox", "boundingboxes", "annotations")
"""The normalised names of a CSV file beside the images that is expected to hold boxes."""
_MAX_SNIFFED_FILES = 200
_MAX_SNIFFED_DIRECTORIES = 20
"""The search beside the images gives up early, so that it costs little in a large dataset."""


def read_box_sources(
    paths: Sequence[str | Path], convention: BoxConvention, encoding: str | None = None
) -> BoxSet:
    """Read annotations of any supported format into one set."""
    sets = [part for path in paths for part in _read_path(_locate(path), convention, encoding)]
    return BoxSet(
        source=" and ".join(dict.fromkeys(part.source for part in sets)),
        images=[image for part in sets for image in part.images],
        declared_classes=list(dict.fromkeys(n for part in sets for n in part.declared_classes)),
        convention=" and ".join(dict.fromkeys(part.convention for part in sets if part.convention)),
        left_out=[item for part in sets for item in part.left_out],
    )


def find_annotations(images: Path) -> list[Path]:
    """Look for annotations in their usual places in and beside a directory of images.

    The directories above are searched only while the name of the current directory is generic or
    names a split, as in `pets/images/val`. The result is for `read_box_sources`. Annotations in
    several formats raise UsageError.
    """
    folders = [images]
    while len(folders) < 3 and _is_image_directory_name(folders[-1].name):
        folders.append(folders[-1].parent)
    split = find_split_in_path("/".join(folder.name for folder in folders[-2::-1]))
    for folder in folders:
        paths_by_format = _find_in_folder(folder, split, images)
        if len(paths_by_format) > 1:
            found = ", ".join(f"{paths[0]} ({name})" for name, paths in paths_by_format.items())
            raise UsageError(
                f"dataset.boxes: There are annotations in several formats: {found}. Choose one "
                "with dataset.boxes=<path>."
            )
        for paths in paths_by_format.values():
            return paths
    return next(filter(None, (_find_exports(folder, images, split) for folder in folders)), [])


def _find_exports(folder: Path, images: Path, split: str) -> list[Path]:
    """Return the files of a labelling tool in a directory, or the directory that holds them."""
    children = [child for child in _list_children(folder) if _may_be_in_split(child.name, split)]
    places = [child for child in children if child.name.lower() in ("labels", "annotations")]
    for place in [*places, folder] if folder == images else places:
        files = _iter_files(place, _EXPORT_SUFFIXES, _MAX_SNIFFED_DIRECTORIES)
        if any(map(identify_tool, islice(files, _MAX_SNIFFED_FILES))):
            return [place]
    files = islice(_iter_files(folder, _EXPORT_SUFFIXES, 1), _MAX_SNIFFED_FILES)
    return [file for file in files if _may_be_in_split(file.name, split) and identify_tool(file)]


def _locate(path: str | Path) -> Path:
    """Return the absolute path of annotations, or raise UsageError if they are not on disk."""
    local_path = to_local_path(str(path))
    if local_path is None:
        raise UsageError(f"dataset.boxes={path}: Annotations must be local. Download them first.")
    if not os.path.exists(local_path):
        raise UsageError(
            f"dataset.boxes={path}: There is no such file or directory. Check the path."
        )
    return Path(local_path)


def _read_path(path: Path, convention: BoxConvention, encoding: str | None) -> list[BoxSet]:
    """Read one file, or the annotation files in a directory."""
    suffix = path.suffix.lower()
    if path.is_dir():
        return _read_directory(path, convention, encoding)
    if suffix in YAML_SUFFIXES:
        config = read_yolo_config(path)
        files = [*_list_yolo_files(config.root), *config.list_outside_labels()]
        return [read_yolo(config.root, files, config, convention)]
    if not is_coco_file(path) and (tool := identify_tool(path)):
        return [read_tool_export(tool, path.parent, [path])]
    if suffix == ".xml":
        return [read_voc(path.parent, [path], convention)]
    if suffix == ".json" and not read_text_start(path, 256).startswith(b"["):  # A list has rows.
        return [read_coco(path, convention)]
    return [read_box_list(path, convention, encoding)]


def _read_directory(path: Path, convention: BoxConvention, encoding: str | None) -> list[BoxSet]:
    """Read the VOC or YOLO files below a directory, or else the other annotations in it."""
    xml_files, text_files = list(_iter_files(path, ".xml")), _list_yolo_files(path)
    has_voc, has_yolo = any(map(is_voc_file, xml_files)), any(map(is_yolo_file, text_files))
    if has_voc and has_yolo:
        raise UsageError(
            f"dataset.boxes={path}: The directory holds both VOC and YOLO files. Give the "
            "directory of one format, or the data.yaml."
        )
    if has_voc:
        return [read_voc(path, xml_files, convention)]
    if has_yolo:
        return [read_yolo(path, text_files, None, convention)]
    files = [file for file in find_annotations(path) if file.is_file()]
    if files:
        return [part for file in files for part in _read_path(file, convention, encoding)]
    files_by_tool: dict[Tool, list[Path]] = {}
    for file in _iter_files(path, _EXPORT_SUFFIXES):
        if tool := identify_tool(file):
            files_by_tool.setdefault(tool, []).append(file)
    if not files_by_tool:
        raise UsageError(
            f"dataset.boxes={path}: The directory holds no annotations in a known format. Give "
            "the annotation file itself, or the directory with one file per image."
        )
    return [read_tool_export(tool, path, files) for tool, files in files_by_tool.items()]


def _find_in_folder(folder: Path, split: str, images: Path) -> dict[str, list[Path]]:
    """Return the annotations of one directory by format, without those of other splits."""
    children = [child for child in _list_children(folder) if _may_be_in_split(child.name, split)]
    places = [child for child in children if _belongs_to(images, child) and child.is_dir()]
    nested = [inner for place in places for inner in _list_children(place)]
    entries = [*children, *(entry for entry in nested if _may_be_in_split(entry.name, split))]

    json_files = [entry for entry in entries if entry.suffix.lower() == ".json"]
    # COCO ships captions and keypoints of the same images beside its instances.
    instances = [file for file in json_files if file.name.startswith("instances")]
    lists = [entry for entry in entries if entry.suffix.lower() in (".csv", ".tsv")]
    found = {
        "COCO": list(filter(is_coco_file, (instances or json_files)[:_MAX_SNIFFED_FILES])),
        "list": [file for file in lists if normalize_name(file.stem) in _BOX_LIST_NAMES],
    }
    per_image_places = [folder] if folder == images else []
    per_image_places += [
        place for place in places if place.name.lower() in ("labels", "annotations")
    ]
    for name, suffix, is_match in (("VOC", ".xml", is_voc_file), ("YOLO", ".txt", is_yolo_file)):
        for place in reversed(per_image_places):
            files = _iter_files(place, suffix, _MAX_SNIFFED_DIRECTORIES)
            if any(map(is_match, islice(files, _MAX_SNIFFED_FILES))):
                found[name] = [place]
                break
    configs = [child for child in children if child.name in CONFIG_NAMES]
    if configs and "YOLO" in found:
        found["YOLO"] = configs[:1]
    return {name: paths for name, paths in found.items() if paths}


def _belongs_to(images: Path, directory: Path) -> bool:
    """Return whether a directory may hold the annotations of some images.

    Beside `test_day`, the directory `test_night` is another dataset, but `test_labels` is not.
    """
    if directory.is_relative_to(images) or images.is_relative_to(directory):
        return _is_image_directory_name(directory.name)
    words = re.findall("[a-z]+", directory.name.lower())
    is_for_split = bool(find_split_in_path(directory.name))
    has_role = any(word in GENERIC_DIRECTORIES for word in words)
    return directory.name.lower() in GENERIC_DIRECTORIES or (
        is_for_split and (has_role or len(words) == 1)
    )


def _is_image_directory_name(name: str) -> bool:
    """Return whether a directory is named for its role or its split instead of for a dataset."""
    return name.lower() in GENERIC_DIRECTORIES or bool(find_split_in_path(name))


def _may_be_in_split(name: str, split: str) -> bool:
    """Return False only if a name mentions another split."""
    return not split or match_split_in_name(name, split) is not False


def _list_children(folder: Path) -> list[Path]:
    """List the subdirectories and possible annotation files, or nothing if that is not allowed."""
    try:
        with os.scandir(folder) as items:
            names = [
                item.name
                for item in items
                if item.name.lower().endswith((".json", ".csv", ".tsv", *YAML_SUFFIXES))
                or item.is_dir()
            ]
    except OSError:
        return []
    return [folder / name for name in sorted(names) if not is_junk(name)]


def _iter_files(
    root: Path, suffix: str | tuple[str, ...], max_directories: int | None = None
) -> Iterator[Path]:
    """Yield the visible files with a suffix below a directory, in a fixed order."""
    visited = set()
    for directory, subdirectories, names in islice(
        os.walk(root, followlinks=True), max_directories
    ):
        real_path = os.path.realpath(directory)
        if real_path in visited:
            subdirectories.clear()
            continue
        visited.add(real_path)
        subdirectories[:] = sorted(name for name in subdirectories if not is_junk(name))
        matches = (name for name in names if name.lower().endswith(suffix) and not is_junk(name))
        yield from (Path(directory, name) for name in sorted(matches))


def _list_yolo_files(root: Path) -> list[Path]:
    """List the label files: the text files in `labels` directories, and others that look so."""
    return [
        file
        for file in _iter_files(root, ".txt")
        if file.name not in NAME_FILES
        and ("labels" in (root.name, *file.relative_to(root).parts) or is_yolo_file(file))
    ]
