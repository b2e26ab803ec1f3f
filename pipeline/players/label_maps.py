"""What a data set says of places in its images, on the input of a model: label maps of any
segmenter, from members of the tars or a folder, and boxes."""

import io
import json
import os
import zipfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar

import fsspec
import numpy as np
import torch
from PIL import Image
from torch import Tensor

from pipeline.data import Sample
from pipeline.data.images import check_image_size, orient_label_map, read_image_size
from pipeline.data.members import read_with_retries
from pipeline.data.shard_listing import to_local_path, translate_storage_errors
from pipeline.errors import UsageError
from pipeline.models import ImagePreprocessor
from pipeline.players import View, build_placeholder_regions, renumber_regions

MOST_BYTES = 1 << 30
"""Of all arrays of a file, unpacked."""


@dataclass(frozen=True, kw_only=True)
class LabelMaps:
    """`member`: the map's extension in the tar, such as seg.png for <key>.seg.png; or `folder`: a
    path or fsspec URL with a <key>.png or <key>.npz for each image.

    A PNG (grey of 8 or 16 bits, palette or RGB): each value is a region. An .npz without pickles:
    `regions`, integers (H, W), or `masks`, bool (M, H, W), which `disjoint` makes regions of. Maps
    of the image's own size follow it through resize and crop, nearest neighbour; what that cuts
    away is no player. Maps of a photograph that is stored on its side are of the stored pixels and
    turn with it, or upright by their size, or by dataset.exif=true. Maps of the model's input size
    are taken as they are.

    Members are part of a row's `content`, so that an image whose map changes is computed anew; a
    folder is known by its name alone: give new maps a new folder.
    """

    component_id: ClassVar[str] = "pipeline.players.label_maps.LabelMaps"

    member: str | None = None  # in the tar beside the image: <key>.seg.png; null with a folder
    folder: str | None = None  # or <folder>/<key>.png or .npz, a path or fsspec URL

    def __post_init__(self):
        if (self.member is None) == (self.folder is None):
            raise UsageError(
                "players: label maps are in the tars or in a folder: give players.member (such as "
                "seg.png) or players.folder, one of them"
            )

    @property
    def members(self) -> tuple[str, ...]:
        """Extensions of what is read beside the image; those of indexes are in lower case."""
        return () if self.member is None else (self.member.lower(),)

    def __call__(self, view: View, heat_HW: Tensor | None = None) -> Tensor:
        """Regions (H, W). Raises ValueError, which names the map, where it is missing, damaged or
        of another size."""
        if view.blank:
            self._check_folder()
            return build_placeholder_regions(view)
        if view.sample is None:
            raise UsageError("players: label maps are of a data set's samples; use other players")
        name, content = self._found(view.sample)
        return renumber_regions(_placed(name, content, view, renumber_regions, transform_regions))

    def _check_folder(self) -> None:
        """Raise UsageError for a folder that cannot be one."""
        if self.folder is not None:
            with translate_storage_errors("players.folder", self.folder):
                fsspec.core.url_to_fs(self.folder)
                path = to_local_path(self.folder)
                if path is not None and not os.path.isdir(path):
                    raise FileNotFoundError

    def _found(self, sample: Sample) -> tuple[str, bytes]:
        """The map's name and bytes."""
        for member in self.members:
            if member not in sample.members:
                raise ValueError(f"{sample.key} has no member {member} (players.member)")
            return member, sample.members[member]
        for extension in ("png", "npz"):
            url = f"{str(self.folder).rstrip('/')}/{sample.key}.{extension}"
            content = read_with_retries(lambda url=url: _content(url), url)
            if content is not None:
                return url, content
        raise ValueError(f"{url} does not exist, nor as .png (players.folder)")


def read_class_map(member: str, view: View) -> Tensor:
    """The class of each pixel (H, W) of the model's input, by a PNG or .npz in the tar; -1 where
    the photograph does not reach. Raises ValueError as `LabelMaps`."""
    assert view.sample is not None
    if member not in view.sample.members:
        raise ValueError(f"{view.sample.key} has no member {member} (answer.member)")

    def along(class_HW: Tensor, preprocessing: Mapping[str, Any]) -> Tensor:
        return transform_label_map(class_HW + 1, preprocessing) - 1

    return _placed(member, view.sample.members[member], view, lambda class_HW: class_HW, along)


def _placed(
    name: str,
    content: bytes,
    view: View,
    small: Callable[[Tensor], Tensor],
    along: Callable[[Tensor, Mapping[str, Any]], Tensor],
) -> Tensor:
    """A file's labels on the model's input. `small`: makes them numbers of 31 bits; `along`: takes
    those of the image's own size through its resize and crop."""
    assert view.sample is not None
    try:
        labels_HW = _parsed(content)
    except Exception as error:  # damaged files raise errors of every kind
        raise ValueError(f"{name} is no label map: {error}") from None
    encoded, exif = view.sample.encoded, view.sample.exif
    channels = len(view.image_CHW)
    if exif is None and labels_HW.shape == read_image_size(encoded, channels=channels):
        labels_HW = torch.from_numpy(orient_label_map(small(labels_HW).numpy(), encoded))
    own_hw = read_image_size(encoded, exif=exif, channels=channels)
    input_hw = tuple(view.image_CHW.shape[-2:])
    if labels_HW.shape == own_hw:
        return along(labels_HW, view.preprocessing)
    if labels_HW.shape == input_hw:
        return labels_HW
    given, own, seen = ("x".join(map(str, hw)) for hw in (labels_HW.shape, own_hw, input_hw))
    raise ValueError(
        f"{name} has {given} pixels, neither the image's own {own} nor the model's {seen}"
    )


def transform_regions(labels_HW: Tensor, preprocessing: Mapping[str, Any]) -> Tensor:
    """Regions (h, w) of a map (H, W) of an image, resized and cropped as the model's input is. What
    that adds around the image is a region of its own, the first."""
    return renumber_regions(transform_label_map(renumber_regions(labels_HW) + 1, preprocessing))


def transform_label_map(code_HW: Tensor, preprocessing: Mapping[str, Any]) -> Tensor:
    """Numbers (H, W) of 24 bits, resized and cropped as the model's input is, nearest neighbour;
    what that adds is 0. They take the image's way as a picture whose colours are numbers."""
    colours_HWC = (code_HW[..., None] >> torch.tensor([16, 8, 0]) & 255).byte().numpy()
    plain = {"interpolation": "nearest", "mean": (0, 0, 0), "std": (1, 1, 1)}
    plain["input_size"] = (3, *preprocessing["input_size"][1:])
    colours_Chw = ImagePreprocessor({**preprocessing, **plain})(Image.fromarray(colours_HWC))
    return _number((colours_Chw * 255).round().long().permute(1, 2, 0))


def _number(colours_HWC: Tensor) -> Tensor:
    """Colours of 8 bits as one number."""
    return (colours_HWC << torch.tensor([16, 8, 0])).sum(2)


def _content(url: str) -> bytes | None:
    """A file's bytes, None where there is no such file."""
    fs, path = fsspec.core.url_to_fs(url)
    try:
        return bytes(fs.cat_file(path))  # type: ignore[arg-type]
    except FileNotFoundError:
        return None


def _parsed(content: bytes) -> Tensor:
    """Any file's labels (H, W), int64."""
    if content.startswith(b"PK"):
        return _arrays(content)
    with Image.open(io.BytesIO(content), formats=["PNG"]) as picture:
        check_image_size(*picture.size)
        if picture.mode not in ("1", "L", "P", "I", "I;16", "RGB"):
            raise ValueError(f"a PNG of mode {picture.mode}; save it as grey, palette or RGB")
        labels = torch.from_numpy(np.asarray(picture).astype(np.int64))
    return labels if labels.ndim == 2 else _number(labels)


def _arrays(content: bytes) -> Tensor:
    with zipfile.ZipFile(io.BytesIO(content)) as archive:
        total = sum(entry.file_size for entry in archive.infolist())
    if total > MOST_BYTES:
        raise ValueError(f"its arrays have {total:,} bytes, more than {MOST_BYTES:,}")
    with np.load(io.BytesIO(content), allow_pickle=False) as arrays:
        name = "masks" if "masks" in arrays else "regions"
        if name not in arrays:
            raise ValueError(f"an .npz of {', '.join(arrays) or 'nothing'}; give regions or masks")
        found = arrays[name]
    kinds, axes = {"regions": ("iu", 2), "masks": ("b", 3)}[name]
    if found.dtype.kind not in kinds or found.ndim != axes or 0 in found.shape[-2:]:
        raise ValueError(
            f"{name} are {found.dtype} {found.shape}; give integers (H, W) as regions or bool "
            "(M, H, W) as masks"
        )
    return (
        convert_masks_to_regions(found)
        if name == "masks"
        else torch.from_numpy(found.astype(np.int64))
    )


LEAST = 0.0005
"""A mask that holds no more than this share of the image is dropped."""


def convert_masks_to_regions(masks_MHW: np.ndarray) -> Tensor:
    """Regions (H, W) of masks, bool (M, H, W), in their order; what no mask covers is the last.

    Pair by pair, first by second, of two that overlap the smaller keeps the overlap (of equals the
    second), by what both have left by then.
    """
    n_masks, height, width = masks_MHW.shape
    bits_MP = np.packbits(masks_MHW.reshape(n_masks, height * width), axis=1)
    area_M = np.bitwise_count(bits_MP).sum(1, dtype=np.int64)
    for i in range(n_masks):
        for j in range(i + 1, n_masks):
            both_P = bits_MP[i] & bits_MP[j]
            if shared := int(np.bitwise_count(both_P).sum(dtype=np.int64)):
                larger = j if area_M[i] < area_M[j] else i
                bits_MP[larger] ^= both_P
                area_M[larger] -= shared
    labels_P = np.full(height * width, n_masks, dtype=np.int64)
    for i in np.flatnonzero(area_M > LEAST * height * width):
        labels_P[np.unpackbits(bits_MP[i], count=height * width).astype(bool)] = i
    return renumber_regions(torch.from_numpy(labels_P).view(height, width))


def rasterise_boxes(
    boxes: Sequence[Sequence[float]], form: str, sample: Sample, preprocessing: Any
) -> Tensor:
    """Where boxes lie on the model's input, bool (H, W). Raises ValueError for what is no box, or
    was cut away."""
    channels = preprocessing["input_size"][0]
    height, width = read_image_size(sample.encoded, exif=sample.exif is True, channels=channels)
    if sample.exif is None:
        _check_stored(boxes, form, sample, (height, width))
    inside_HW = torch.zeros(height, width, dtype=torch.long)
    for left, top, right, bottom in boxes:
        if form == "xywh":
            right, bottom = left + right, top + bottom
        if not (left < right and top < bottom and np.isfinite([left, top, right, bottom]).all()):
            raise ValueError(f"{sample.key}: {[left, top, right, bottom]} is no box ({form})")
        rows = slice(max(0, round(top)), max(0, round(bottom)))
        inside_HW[rows, max(0, round(left)) : max(0, round(right))] = 1
    if not inside_HW.any():
        raise ValueError(f"{sample.key}: the boxes lie outside its {height} x {width} pixels")
    if sample.exif is None:
        inside_HW = torch.from_numpy(orient_label_map(inside_HW.numpy(), sample.encoded))
    seen_HW = transform_label_map(inside_HW, preprocessing) == 1
    if not seen_HW.any():
        raise ValueError(f"{sample.key}: the boxes are cut away with the image's border")
    return seen_HW


def _check_stored(
    boxes: Sequence[Sequence[float]], form: str, sample: Sample, stored_hw: tuple[int, int]
) -> None:
    """Raise ValueError for boxes that only the upright image has room for."""
    height, width = stored_hw
    if read_image_size(sample.encoded, exif=True) == stored_hw:
        return
    for left, top, *far in boxes:
        right, bottom = far if form == "xyxy" else (left + far[0], top + far[1])
        if right > width + 1 or bottom > height + 1:
            raise ValueError(
                f"{sample.key}: a box ends at {right:g}, {bottom:g}, beyond the {width} x {height} "
                "pixels of the photograph as it is stored, on its side; if boxes are of the "
                "upright one, say dataset.exif=true"
            )


def read_sample_boxes(sample: Sample, field: str, setting: str = "judge") -> list[list[float]]:
    """The boxes that a sample's json holds; `setting`: where `field` was given.

    Raises ValueError where it holds none.
    """
    raw = sample.members.get("json")
    if raw is None:
        raise ValueError(f"{sample.key} has no member json that could hold boxes")
    found = json.loads(raw).get(field)
    boxes = [found] if found and not isinstance(found[0], list) else found
    if not boxes or any(len(box) != 4 for box in boxes):
        raise ValueError(f"{sample.key}: its json holds no box in {field!r} ({setting}.field)")
    return boxes
