"""Write the examples of a data set as files from which the workers get the caller's own inputs."""

from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from itertools import islice
from pathlib import Path, PureWindowsPath
from typing import Any, NamedTuple

import numpy as np
import torch
from PIL import Image
from torch import Tensor

from ..data.encoding import encode_npy, encode_png
from ..errors import UsageError
from ..models import ImagePreprocessor
from ..models.colours import Colours, Palette
from .data_configs import (
    DataConfig,
    are_equal_values,
    are_same_inputs,
    build_identity_config,
    build_range_config,
    denormalise,
    has_whole_levels,
    infer_data_config,
    is_in_range,
)
from .dataset_items import Item
from .images import get_image_size, iterate_images
from .palettes import convert_to_palette, measure_palette, recognise_palette
from .tensor_transforms import TensorReading, are_normalised, are_unit_pixels, read_tensors
from .transforms import Transform, apply_transform, fit_normalisation, transform_images

N_INSPECTED_IMAGES = 16
N_OWN_INPUTS = 3
"""The workers' inputs and outputs are compared with the caller's for this many images."""


class WrittenFiles(NamedTuple):
    """The lines of a list of images, and the preprocessing for its files.

    Attributes:
        are_transformed: Whether the files hold the results of the caller's transform.
        palette: The values of colours, unless the config's mean and std give them.
        image_sizes: The heights and widths of the images from which those results were made.
    """

    records: list[dict[str, Any]]
    data_config: DataConfig | None = None
    are_transformed: bool = False
    palette: Palette | None = None
    image_sizes: Collection[tuple[int, int]] = ()


class _OtherInputError(Exception):
    """A file would not give the caller's input under the data config that is being tried."""


@dataclass(frozen=True, kw_only=True)
class InputWriter:
    """Writes the raw images if a data config reproduces all inputs, and otherwise the inputs.

    Attributes:
        read_items: Starts a pass over the examples. An image of None is listed without a file.
        transform: The function that turns a raw image into an input.
        own_transform: The transform inside the data set, which may reveal its normalisation.
        n_channels: The number of channels that the model reads.
        stated_normalisation: The mean and std in the caller's settings.
    """

    read_items: Callable[[], Iterator[Item]]
    directory: Path
    transform: Transform | None = None
    own_transform: Transform | None = None
    n_channels: int = 3
    stated_normalisation: DataConfig = field(default_factory=dict)

    @property
    def has_raw_images(self) -> bool:
        """Whether the examples hold images, and not float tensors."""
        return not self._is_tensor(self._first_images[0])

    def write(self) -> WrittenFiles:
        """Write all files. Inputs are stored without their normalisation."""
        if self.has_raw_images:
            if self.transform is None:
                return WrittenFiles(self._write_files(_read_image))
            if config := infer_data_config(self.transform):
                with suppress(_OtherInputError):
                    return self._write_raw_images(config)
        first_inputs = list(map(self._compute_input, self._first_images))
        measured = self._measure_normalisation()
        stated = self._select_stated_normalisation(first_inputs, measured)
        if config := build_identity_config(first_inputs, measured, stated):
            with suppress(_OtherInputError):
                files = self._write_inputs(config)
                if _has_normalisation(config, stated):
                    return files
                return files._replace(palette=self._find_palette(first_inputs, config, measured))
        if stated:
            raise UsageError(
                "model.preprocessing: With this mean and std, the data set's tensors would be "
                "darker than black or brighter than white. Give the mean and std with which they "
                "were normalised, or remove these settings."
            )
        config = build_range_config(map(self._compute_input, self._iterate_images()))
        files = self._write_inputs(config, checks_range=False)
        return files._replace(palette=self._find_palette(first_inputs, config, measured))

    def compute_own_inputs(self) -> dict[int, Tensor]:
        """Return the first inputs by position, as the caller's objects give them without files."""
        if self.transform is None and self.has_raw_images:
            return {}
        items = enumerate(self.read_items())
        readable = ((position, item) for position, item in items if item.image is not None)
        return {
            position: self._compute_input(item.image)
            for position, item in islice(readable, N_OWN_INPUTS)
        }

    def check_is_repeatable(self) -> None:
        """Raise UsageError if a second pass begins with other inputs than the first."""
        passes = (self._iterate_images(), self._iterate_images())
        for first, second in islice(zip(*passes, strict=False), N_INSPECTED_IMAGES):
            has_input = self.transform is not None or self._is_tensor(first)
            if has_input and not torch.equal(*map(self._compute_input, (first, second))):
                raise UsageError(
                    "dataset: It returns different tensors each time, like a data set for "
                    "training. Give it the deterministic transform that you use for evaluation."
                )

    @cached_property
    def _first_images(self) -> list[Any]:
        if not (images := list(islice(self._iterate_images(), N_INSPECTED_IMAGES))):
            raise UsageError("dataset: It has no images.")
        return images

    @cached_property
    def _tensor_reading(self) -> TensorReading:
        """What `transform` means for the float tensors of the data set."""
        tensors = [image for image in self._first_images if self._is_tensor(image)]
        if not tensors or self.transform is None or self.transform is self.own_transform:
            return TensorReading()
        return read_tensors(list(map(_read_image, tensors)), self.transform)

    def _measure_normalisation(self) -> DataConfig | None:
        """Return the mean and std that one of the caller's transforms applies, if any."""
        if self._tensor_reading.normalisation:
            return self._tensor_reading.normalisation
        for transform in filter(None, (self.transform, self.own_transform)):
            with suppress(UsageError):  # It may not read PIL images.
                return fit_normalisation(
                    transform, lambda level: Image.new("RGB", (256, 256), (level,) * 3)
                )
        return None

    def _find_palette(
        self, inputs: list[Tensor], config: DataConfig, measured: DataConfig | None
    ) -> Palette | None:
        """Return the colours of the inputs, or None if the config's mean and std give them."""
        transforms = filter(None, (self.transform, self.own_transform))
        example = self._first_images[0]
        palettes = (measure_palette(transform, example, inputs) for transform in transforms)
        palette = next((palette for palette in palettes if palette is not None), None)
        if palette is None and _has_normalisation(config, measured):
            return None
        if palette is None and (normalisation := self._tensor_reading.normalisation):
            palette = convert_to_palette(normalisation, len(inputs[0]))
        if palette is None:
            palette = recognise_palette(inputs)
            # Only the true normalisation gives whole levels of 8 bits.
            is_exact = all(has_whole_levels(denormalise(x, config)) for x in inputs)
            is_plain = _has_normalisation(config, {"mean": [0.0], "std": [1.0]})
            if not palette and (is_exact or is_plain):
                return None
        return palette if Colours(config, palette).list_surprises() else None

    def _select_stated_normalisation(
        self, inputs: list[Tensor], measured: DataConfig | None
    ) -> DataConfig:
        """Return the stated mean and std if they describe the inputs instead of changing them."""
        stated = self.stated_normalisation
        if not stated or (measured and are_normalised(inputs, measured)):
            return {}
        is_applied = len(stated) == 2 and are_normalised(inputs, stated)
        return stated if is_applied or not are_unit_pixels(inputs) else {}

    def _iterate_images(self) -> Iterator[Any]:
        """Start a pass over the images that could be read."""
        return (item.image for item in self.read_items() if item.image is not None)

    def _is_tensor(self, image: Any) -> bool:
        """Return whether an image is a float tensor, or an input as an array (C, H, W)."""
        if isinstance(image, np.ndarray) and image.dtype.kind == "f" and self.transform is None:
            return image.ndim == 3 and len(image) == self.n_channels != image.shape[2]
        return isinstance(image, Tensor) and image.is_floating_point()

    def _compute_input(self, image: Any) -> Tensor:
        """Transform an image as it is, or as RGB if the model could not read the result."""
        if self._is_tensor(image):
            tensor, transform = _read_image(torch.as_tensor(image)), self._tensor_reading.transform
            return tensor if transform is None else apply_transform(transform, tensor)
        with suppress(UsageError):
            if len(input_CHW := apply_transform(self.transform, image)) == self.n_channels:
                return input_CHW
        return transform_images([_read_image(image)], self.transform)[0]

    def _write_raw_images(self, config: DataConfig) -> WrittenFiles:
        """Write the images in their own sizes, and compare the input of each with the caller's."""
        preprocess = ImagePreprocessor(config)

        def convert(image: Any) -> Any:
            decoded = _read_image(image)
            if not are_same_inputs(preprocess(decoded), self._compute_input(image), config):
                raise _OtherInputError
            return decoded

        return WrittenFiles(self._write_files(convert), config)

    def _write_inputs(self, config: DataConfig, *, checks_range: bool = True) -> WrittenFiles:
        """Write the caller's inputs, so that the config only has to normalise them again."""
        image_sizes = set()

        def convert(image: Any) -> Image.Image | np.ndarray:
            input_CHW = self._compute_input(image)
            if tuple(input_CHW.shape) != config["input_size"]:
                raise UsageError(
                    f"dataset: An image has the shape {tuple(input_CHW.shape)}, but the first has "
                    f"{config['input_size']}. Resize all images in the transform."
                )
            if self.transform is not None:
                width, height = get_image_size(_read_image(image))
                image_sizes.add((height, width))
            pixels_CHW = denormalise(input_CHW, config)
            if checks_range and not is_in_range(pixels_CHW):
                raise _OtherInputError
            return _convert_pixels(pixels_CHW)

        records = self._write_files(convert)
        return WrittenFiles(records, config, are_transformed=True, image_sizes=image_sizes)

    def _write_files(self, convert: Callable[[Any], Any]) -> list[dict[str, Any]]:
        """Write each converted image, and return the lines of their list."""
        records = []
        for stem, (image, label, columns, _) in _name_items(self.read_items()):
            extension, content = ("png", b"") if image is None else _encode_image(convert(image))
            file = self.directory / f"{stem}.{extension}"
            file.parent.mkdir(parents=True, exist_ok=True)
            if not content:
                file.unlink(missing_ok=True)
            elif not file.exists() or file.read_bytes() != content:
                file.write_bytes(content)
            record = {**columns, "path": f"{stem}.{extension}"}
            records.append(record if label is None else record | {"label": label})
        return records


def _has_normalisation(config: DataConfig, normalisation: DataConfig | None) -> bool:
    values = normalisation or {}
    return all(
        key in values and are_equal_values(config[key], values[key]) for key in ("mean", "std")
    )


def _name_items(items: Iterable[Item]) -> Iterator[tuple[str, Item]]:
    """Pair each example with its own name, or with its position if that name cannot be used."""
    taken = {""}
    for position, item in enumerate(items):
        path = PureWindowsPath(item.name)  # It splits at the separators of every system.
        is_usable = item.name.casefold() not in taken and not path.anchor and ".." not in path.parts
        stem = item.name if is_usable else f"{position:07}"
        while stem.casefold() in taken:
            stem += "_"
        taken.add(stem.casefold())
        yield stem, item


def _read_image(image: Any) -> Any:
    """Decode one image of any form that the API accepts."""
    (decoded,) = iterate_images(image)
    return decoded


def _convert_pixels(pixels_CHW: Tensor) -> Image.Image | np.ndarray:
    """Return values from 0 to 1 as an 8-bit image if that loses nothing, or else as an array."""
    pixels_HWC = pixels_CHW.clamp(0, 1).permute(1, 2, 0).numpy()
    if len(pixels_CHW) not in (1, 3) or not has_whole_levels(pixels_CHW):
        return pixels_HWC
    levels_HWC = (255 * pixels_HWC).round().astype(np.uint8)
    return Image.fromarray(levels_HWC[..., 0] if len(pixels_CHW) == 1 else levels_HWC)


def _encode_image(image: Any) -> tuple[str, bytes]:
    """Return the extension and the content of a file that holds an image without loss."""
    if isinstance(image, np.ndarray):
        return "npy", encode_npy(image)
    return "png", encode_png(image, compress_level=1, exif=b"")
