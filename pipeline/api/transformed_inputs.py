"""Check the settings that need what is lost when a run stores the caller's finished inputs.

Such a run does not know where the pixels of the original image went, nor what black is.
"""

import json
import re
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress

import numpy as np
from PIL import Image

from ..attribution.methods.heatmap_alignment import is_grid_of_input
from ..attribution.methods.heatmap_files import decode_heatmap_file
from ..data.keyed_files import KeyedFiles
from ..data.mask_files import MaskFolder
from ..data.mask_values import decode_mask_image
from ..errors import UsageError
from ..models.colours import COLOURS_KEY, Colours, Palette
from .caller_warnings import warn_caller
from .commands import read_setting
from .data_configs import DataConfig, are_equal_values
from .preprocessing_settings import read_overrides
from .tensor_transforms import try_transform
from .transforms import Transform

ANNOTATION_SETTINGS = ("dataset.boxes", "findings.masks.folder", "findings.masks.member")
MASK_SETTINGS = ("masks.folder", "masks.member")
HEATMAP_SETTING = re.compile(r"(methods\..+)\.path")
PALETTE_SETTING = f"model.preprocessing.{COLOURS_KEY}"
N_INSPECTED_FILES = 16
MIN_CORRELATION = 0.95
"""A transform keeps pixels in place if its result correlates so well with the resized image."""
ADVICE = (
    "save copies of the images and of these files after your transform's geometric steps, and pass "
    "these copies with its remaining steps"
)
BOX_ADVICE = "pass the path of the images and the same transform, instead of a data set object"


def check_files_of_images(
    settings: Sequence[str],
    transform: Transform | None,
    config: DataConfig,
    image_sizes: Collection[tuple[int, int]] = (),
) -> None:
    """Refuse boxes, masks and heatmaps of the original images, which cannot follow a transform."""
    for name in (setting.lstrip("+").partition("=")[0] for setting in settings):
        is_tied = name in ANNOTATION_SETTINGS or (
            name in MASK_SETTINGS and _moves_pixels(transform)
        )
        if is_tied and read_setting(settings, name) not in (None, "none"):
            advice = BOX_ADVICE if name == "dataset.boxes" else ADVICE
            raise UsageError(
                f"{name}: The run reads the results of your own transform, in which the objects "
                f"may have moved. Remove this setting, or {advice}."
            )
        if method := HEATMAP_SETTING.fullmatch(name):
            _check_heatmaps(method[1], settings, transform, config, image_sizes)
        elif name == "masks.folder" and _moves_pixels(transform) is None:
            _check_masks(str(read_setting(settings, name)), config)


def format_palette(
    job: str, palette: Palette | None, config: DataConfig, settings: Sequence[str]
) -> list[str]:
    """Return the argument that tells a run the values of colours, if it needs one."""
    given = read_overrides(settings)
    changes_inputs = any(
        not are_equal_values(given[key], config[key]) for key in ("mean", "std") if key in given
    )
    if palette is None or changes_inputs or read_setting(settings, PALETTE_SETTING) is not None:
        return []
    if job != "audit":
        return [f"++{PALETTE_SETTING}={json.dumps(palette, separators=(',', ':'))}"]
    if "black" in Colours(config, palette).list_surprises():
        warn_caller(
            "dataset: The audit edits the finished tensors within the range of their values, so "
            "the colours that it names may not be those of your images. If the tensors have one "
            "normalisation, state it as model.preprocessing.mean and model.preprocessing.std."
        )
    return []


def _check_masks(folder: str, config: DataConfig) -> None:
    """Refuse masks that are larger than the input, and so were made for the original images."""
    sizes = []
    with suppress(UsageError, ValueError):  # The command reports files that cannot be read.
        for file in MaskFolder("masks.folder", folder).listing[:N_INSPECTED_FILES]:
            sizes.append(decode_mask_image(str(file), file.read() or b"").values_HW.shape)
    _, height, width = config["input_size"]
    if any(n_rows > height or n_columns > width for n_rows, n_columns in sizes):
        raise UsageError(
            "masks.folder: These masks are larger than your tensors, and it is unknown how the "
            f"images were cropped. Resize and crop the masks like the images, or {ADVICE}."
        )


def _check_heatmaps(
    method: str,
    settings: Sequence[str],
    transform: Transform | None,
    config: DataConfig,
    image_sizes: Collection[tuple[int, int]],
) -> None:
    """Refuse heatmaps that have the size of an original image, or cannot be cells of the input."""
    covers = read_setting(settings, f"{method}.covers")
    if covers == "input" or _moves_pixels(transform) is False:
        return
    n_channels, *input_hw = config["input_size"]
    sizes = set(map(tuple, _read_heatmap_sizes(method, settings, n_channels))) - {tuple(input_hw)}
    if covers == "image" or any(
        size in image_sizes or not is_grid_of_input(size, input_hw) for size in sizes
    ):
        raise UsageError(
            f"{method}.path: These heatmaps cannot follow your transform, which may crop or move "
            f"the image. Set {method}.covers=input if they show the model's input. Otherwise, "
            f"{ADVICE}."
        )


def _read_heatmap_sizes(
    method: str, settings: Sequence[str], n_channels: int
) -> Iterator[Sequence[int]]:
    """Yield the sizes of the first heatmaps. The command reports files that cannot be read."""
    extension = str(read_setting(settings, f"{method}.extension") or "npy").lstrip(".")
    with suppress(UsageError, ValueError):
        files = KeyedFiles("path", str(read_setting(settings, f"{method}.path")), extension)
        for file in files.listing[:N_INSPECTED_FILES]:
            yield decode_heatmap_file(str(file), file.read() or b"", n_channels).heat_HW.shape


def _moves_pixels(transform: Transform | None) -> bool | None:
    """Return whether a transform does more to the geometry than resize, or None if unknown."""
    cells = Image.fromarray(np.random.default_rng(0).integers(64, 192, (12, 12), np.uint8))
    image = cells.resize((400, 300))
    if transform is None or (input_CHW := try_transform(transform, image.convert("RGB"))) is None:
        return None
    resized_HW = np.asarray(image.resize((input_CHW.shape[2], input_CHW.shape[1])))
    correlation = np.corrcoef(resized_HW.ravel(), input_CHW.mean(0).flatten().numpy())[0, 1]
    return not abs(correlation) >= MIN_CORRELATION
