"""Use the label maps of any segmenter as players. The maps are in the tars or in a directory."""

import io
import os
import zipfile
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any, ClassVar

import fsspec
import numpy as np
import torch
from PIL import Image
from torch import Tensor

from ...core.system.error_messages import end_sentence
from ...data import Sample
from ...data.decoding.image_limits import check_image_size
from ...data.decoding.images import orient_label_map, read_image_size
from ...data.locations import to_local_path, translate_storage_errors
from ...data.map_folders import MapFolder
from ...data.shards import Shards
from ...errors import UsageError
from .label_transform import (
    convert_colours_to_labels,
    transform_label_map,
    transform_regions,
)
from .regions import build_placeholder_regions, convert_masks_to_regions, renumber_regions
from .view import View

MAX_UNPACKED_BYTES = 1 << 30
"""The limit on the total size of the arrays in an .npz file, after decompression."""


@dataclass(frozen=True, kw_only=True)
class LabelMaps:
    """Players that are read from a label map which the user provides for each image.

    A map is one of:

    - a PNG (grey with 8 or 16 bits, palette or RGB), in which each distinct value is a region;
    - an .npz file without pickles that holds `regions`, integers (H, W);
    - an .npz file that holds `masks`, booleans (M, H, W). See `convert_masks_to_regions`.

    A map of the model's input size is used as it is. A map of the image's own size is resized and
    cropped like the image, with nearest-neighbour interpolation. A region that the crop removes is
    not a player. If EXIF data rotates the image, the map is taken to describe the stored pixels and
    is rotated too, unless it has the size of the upright image or `dataset.exif=true` is set.

    The map is part of a row's `content`, so an image is computed again if its map changes.
    """

    component_id: ClassVar[str] = "pipeline.players.label_maps.LabelMaps"

    # The extension of the map in the tar, such as seg.png for <key>.seg.png. null with folder.
    member: str | None = None
    # A path or fsspec URL of a directory that holds <key>.png or <key>.npz for each image. Where
    # shards repeat a key, each shard has a folder of its name.
    folder: str | None = None

    def __post_init__(self):
        if (self.member is None) == (self.folder is None):
            raise UsageError(
                "players: Label maps come either from the tars or from a directory. Set exactly "
                "one of players.member (such as seg.png) or players.folder."
            )

    @property
    def members(self) -> tuple[str, ...]:
        """The extensions to read beside the image, in lower case as in a shard's index."""
        return () if self.member is None else (self.member.lower(),)

    def __call__(self, view: View, heat_HW: Tensor | None = None) -> Tensor:
        """Return the player of each pixel, (H, W), from the image's label map.

        For a blank view, only `folder` is checked, and the result is a placeholder grid.

        Raises:
            ValueError: If the map is missing, damaged or of the wrong size.
            UsageError: If the image is not a sample of a dataset, or `folder` does not exist.
        """
        if view.blank:
            self._check_folder()
            return build_placeholder_regions(view)
        if view.sample is None:
            raise UsageError(
                "players: Label maps only exist for the samples of a dataset. Use another preset, "
                "such as a grid (players=patch14), for this image."
            )
        name, content = self._read_map_file(view.sample)
        labels_HW = parse_label_map(name, content)
        labels_HW = _align_with_input(name, labels_HW, view, renumber_regions, transform_regions)
        return renumber_regions(labels_HW)

    def read_external_file(self, sample: Sample) -> bytes | None:
        """Read a sample's map from `folder`, so that its rows can record the map's hash.

        The result is None if the map is missing or is a member of the sample.
        """
        if self.folder is None:
            return None
        try:
            return self._read_map_file(sample)[1]
        except ValueError:  # The row fails with this error when the players are needed.
            return None

    def stamp_external_files(self) -> str:
        """Return a text that changes when a file in `folder` does. It is empty without `folder`."""
        return "" if self.folder is None else self._files.compute_stamp()

    def check_external_files(self, data: Shards) -> None:
        """Raise UsageError if no image has a map in `folder`, or if a map fits two images."""
        if self.folder is not None:
            self._files.check_matches(data)

    @cached_property
    def _files(self) -> MapFolder:
        return MapFolder("players.folder", str(self.folder))

    def read_labels(self, view: View) -> Tensor:
        """Read a sample's map at the input size (H, W), without renumbering. Padding is -1.

        Raises:
            ValueError: If the map is missing, damaged or of the wrong size.
        """
        assert view.sample is not None
        name, content = self._read_map_file(view.sample)
        return align_class_map(name, parse_label_map(name, content), view)

    def _check_folder(self) -> None:
        """Raise UsageError if `folder` is an invalid URL or a local path that is no directory."""
        if self.folder is None:
            return
        with translate_storage_errors("players.folder", self.folder):
            fsspec.core.url_to_fs(self.folder)
            path = to_local_path(self.folder)
            if path is not None and not os.path.isdir(path):
                raise FileNotFoundError

    def _read_map_file(self, sample: Sample) -> tuple[str, bytes]:
        """Return the name and the content of a sample's label map, or raise ValueError."""
        if self.members:
            (member,) = self.members
            return member, get_member(sample, member, "players.member")
        (file,) = self._files.read(sample).items()
        return file


def read_class_map(member: str, view: View) -> Tensor:
    """Read the true class of each input pixel (H, W) from a sample's member. Padding is -1.

    See `LabelMaps` for the formats.

    Raises:
        ValueError: If the map is missing, damaged or of the wrong size.
    """
    assert view.sample is not None
    classes_HW = parse_label_map(member, get_member(view.sample, member, "answer.member"))
    return align_class_map(member, classes_HW, view)


def align_class_map(name: str, classes_HW: Tensor, view: View) -> Tensor:
    """Rotate, resize and crop a map like its image. Padding is -1, and a misfit is a ValueError."""
    return _align_with_input(name, classes_HW, view, lambda labels: labels, _transform_classes)


def _transform_classes(classes_HW: Tensor, preprocessing: Mapping[str, Any]) -> Tensor:
    """Resize and crop a class map like the image, and give the padding the class -1."""
    return transform_label_map(classes_HW + 1, preprocessing) - 1


def get_member(sample: Sample, member: str, setting: str) -> bytes:
    """Return the content of a sample's member, or raise a ValueError that names the setting."""
    if member not in sample.members:
        raise ValueError(
            f"{sample.key} has no member {member}. Add it to the tar, or correct {setting}."
        )
    return sample.members[member]


def _align_with_input(
    name: str,
    labels_HW: Tensor,
    view: View,
    fit_into_int32: Callable[[Tensor], Tensor],
    transform: Callable[[Tensor, Mapping[str, Any]], Tensor],
) -> Tensor:
    """Rotate, resize and crop a label map so that it matches the model's input.

    With `exif=None`, a map of the stored image's size is first turned upright like the image. A map
    of the image's size is then transformed, and a map of the input's size is used as it is. Any
    other size raises ValueError. `fit_into_int32` makes the labels small enough to be rotated as a
    32-bit image.
    """
    assert view.sample is not None
    encoded = view.sample.encoded
    exif = view.sample.exif
    n_channels = len(view.image_CHW)
    if exif is None and labels_HW.shape == read_image_size(encoded, channels=n_channels):
        labels_HW = torch.from_numpy(orient_label_map(fit_into_int32(labels_HW).numpy(), encoded))
    image_hw = read_image_size(encoded, exif=exif, channels=n_channels)
    input_hw = tuple(view.image_CHW.shape[-2:])
    if labels_HW.shape == image_hw:
        return transform(labels_HW, view.preprocessing)
    if labels_HW.shape == input_hw:
        return labels_HW
    map_size, image_size, input_size = (
        "x".join(map(str, shape)) for shape in (labels_HW.shape, image_hw, input_hw)
    )
    raise ValueError(
        f"{name} has {map_size} pixels, which is neither the image's own {image_size} nor the "
        f"model's {input_size}. Resize the map to the image's size, unless it shows the model's "
        "cropped input."
    )


def parse_label_map(name: str, content: bytes) -> Tensor:
    """Return the labels, int64 (H, W), in a PNG or .npz file, or raise a ValueError with `name`."""
    try:
        return _parse_npz(content) if content.startswith(b"PK") else _parse_png(content)
    except Exception as error:  # Damaged files raise errors of every type.
        raise ValueError(
            f"{name} is not a valid PNG or .npz label map: {end_sentence(str(error))}"
        ) from None


def _parse_png(content: bytes) -> Tensor:
    """Return the grey level, palette index or RGB colour of each pixel as its label.

    Raises:
        ValueError: If the image is too large or has another mode, such as one with alpha.
    """
    with Image.open(io.BytesIO(content), formats=["PNG"]) as image:
        check_image_size(*image.size)
        if image.mode not in ("1", "L", "P", "I", "I;16", "RGB"):
            raise ValueError(f"The PNG has the mode {image.mode}. Save it as grey, palette or RGB.")
        values = torch.from_numpy(np.asarray(image).astype(np.int64))
    return values if values.ndim == 2 else convert_colours_to_labels(values)


def _parse_npz(content: bytes) -> Tensor:
    """Return the labels that the array `masks`, or else `regions`, of an .npz file defines.

    `masks` must be bool (M, H, W), and `regions` must be integers (H, W). The result is (H, W).

    Raises:
        ValueError: If neither array exists, its type or shape is wrong, or the file is too large.
    """
    with zipfile.ZipFile(io.BytesIO(content)) as archive:
        n_bytes = sum(entry.file_size for entry in archive.infolist())
    if n_bytes > MAX_UNPACKED_BYTES:
        raise ValueError(
            f"Its arrays have {n_bytes:,} bytes, more than the limit of {MAX_UNPACKED_BYTES:,}. "
            "Save smaller or fewer masks."
        )
    with np.load(io.BytesIO(content), allow_pickle=False) as arrays:
        name = "masks" if "masks" in arrays else "regions"
        if name not in arrays:
            raise ValueError(
                f"The .npz file holds {', '.join(arrays) or 'no arrays'}. Name the array regions "
                "or masks."
            )
        array = arrays[name]
    dtype_kinds, n_axes = ("b", 3) if name == "masks" else ("iu", 2)
    if array.dtype.kind not in dtype_kinds or array.ndim != n_axes or 0 in array.shape[-2:]:
        raise ValueError(
            f"The {name} are {array.dtype} {array.shape}. Save regions as integers (H, W), or "
            "masks as bool (M, H, W)."
        )
    if name == "masks":
        return convert_masks_to_regions(array)
    return torch.from_numpy(array.astype(np.int64))
