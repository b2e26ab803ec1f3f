"""Turn the first players of stored orders into masks and masked images.

The shape suffix `hw` stands for the size of the model's input, and `HW` for that of the result.
"""

from collections.abc import Iterator, Mapping
from typing import Any

import numpy as np
import torch
from torch import nn

from ...analysis.projection import get_original_size, pad_to_resized, project_to_original
from ...analysis.report.image_reader import GalleryRow, RunImageReader
from ...attribution.metrics.curves import FRACTION_TOLERANCE
from ...data.decoding.images import read_sample_image
from ...errors import UsageError
from ...inference.masking import ImageCoalitions, PixelMasking
from ...models import Model
from ...models.colours import COLOURS_KEY, Colours
from ..analysis.step_blocks import ALIGNMENT_COLUMNS, align_with_curves
from ..export_options import ExportOptions, Top
from .drawing import IDENTITY_COLUMNS, Drawing, Renderer
from .images import ImageCache, RowImages
from .results import CLASS_COLUMNS
from .selection import Row, RowSelection
from .sinks import PNG_CHANNELS, encode_member


class MaskRenderer(Renderer):
    """Draws masks or masked images. The network is not needed, because the rows have its outputs.

    Attributes:
        n_undecided: The number of rows so far that have no flip at which their mask could end.

    Raises:
        UsageError: If the selected rows cannot give what `options` asks for.
    """

    def __init__(self, selection: RowSelection, images: RowImages, options: ExportOptions):
        self._selection = selection
        self._images = images
        self._options = options
        self._top = options.top or Top()
        self._maskings: dict[tuple[str, str], PixelMasking] = {}
        self.n_undecided = 0
        if self._top.ends_at_flip and not any(
            map(selection.results.has_step_curve, selection.groups)
        ):
            raise UsageError(
                "top=flip: The run has no curve over patches that shows where the prediction "
                "flips. Repeat it with regions among its metrics, or give a size such as top=4."
            )
        for group in selection.groups if options.what == "masked" else ():
            self._maskings[group["fingerprint"], group["objective"]] = self._build_masking(group)

    def _build_masking(self, group: Row) -> PixelMasking:
        """Return the masking of a group's curves, or raise `UsageError` if no file can show it."""
        if (masking := self._selection.results.build_drawable_masking(group)) is None:
            raise UsageError(
                f"what=masked: The masking {group['curve_masking']} cannot be drawn from an image "
                "alone. Use what=mask, or repeat the run with 'curve_maskings=[zero]'. For a "
                "masking of your own package, add plugins=[<package>]."
            )
        n_channels = self._images.settings[group["fingerprint"]].preprocessing["input_size"][0]
        if self._options.format == "png" and n_channels not in PNG_CHANNELS:
            raise UsageError(f"format=png: The model reads {n_channels} channels. Use format=npy.")
        return masking

    def iter_images(self) -> Iterator[list[Row]]:
        """Yield each image's rows, with the names for the index. Undecided rows count as failed."""
        results = self._selection.results
        columns = [*IDENTITY_COLUMNS, *ALIGNMENT_COLUMNS, "label", "players", "masking"]
        for rows in self._selection.iter_images(
            list(dict.fromkeys(columns)), lambda table: align_with_curves(table, results.settings)
        ):
            for row in rows:
                row |= results.names[row["fingerprint"], row["objective"]]
                row |= results.name_classes(row["fingerprint"], *map(row.get, CLASS_COLUMNS))
                if self._top.ends_at_flip and row["status"] == "ok" and row["flip"] is None:
                    row["status"] = "undecided"
                    self.n_undecided += 1
            yield rows

    def draw(self, row: GalleryRow, cache: ImageCache) -> Drawing:
        """Draw a row's mask or masked image, and read its probabilities off the row's curve."""
        regions_hw = self._images.get_regions(row, cache)
        area_N = np.bincount(regions_hw.ravel(), minlength=row["n_players"]) / regions_hw.size
        n_steps = _count_steps(row, area_N, self._top)
        # The curve of an incomplete order has a last step, which takes all other players.
        is_selected_N = np.full(len(area_N), n_steps > len(row["order"]))
        is_selected_N[row["order"][:n_steps]] = True
        facts = {"n_patches": int(is_selected_N.sum()), "area": float(area_N[is_selected_N].sum())}
        is_insertion = row["objective"] == "insertion"
        if curve := row["probability"]:
            whole, blank = (curve[-1], curve[0]) if is_insertion else (curve[0], curve[-1])
            facts |= {"probability": curve[n_steps], "confidence": whole}
            facts |= {"blank_probability": blank}
        if self._options.what == "masked":
            is_visible_N = is_selected_N == is_insertion
            return Drawing(self._draw_masked(row, cache, regions_hw, is_visible_N), facts)
        mask_HW = is_selected_N[regions_hw]
        if self._options.size == "image":
            mask_HW = _project_mask(mask_HW, self._images.read_image(row, cache))
        if self._options.format != "tar":
            return Drawing(mask_HW, facts)
        return Drawing(mask_HW, facts, self._encode_photo(row, cache))

    def _draw_masked(
        self, row: GalleryRow, cache: ImageCache, regions_hw: np.ndarray, is_visible_N: np.ndarray
    ) -> np.ndarray:
        """Return the masked image (H, W, C). Cropped pixels get the colour of the blank image."""
        reader = self._images.read_image(row, cache)
        stored = self._images.settings[row["fingerprint"]]
        palette = (stored.model.get("preprocessing") or {}).get(COLOURS_KEY)
        model = Model(module=nn.Module(), preprocessing=reader.preprocessing, palette=palette)
        masking = self._maskings[row["fingerprint"], row["objective"]]
        image = masking.begin(model, reader.view.image_CHW, torch.from_numpy(regions_hw).long())
        visible_2N = torch.from_numpy(np.stack([is_visible_N, np.zeros_like(is_visible_N)]))
        inputs_2Chw = masking.compose(model, [ImageCoalitions(image, visible_2N)])
        masked_hwC, blank_hwC = (_restore_pixels(x, reader) for x in inputs_2Chw)
        if self._options.size == "input":
            return masked_hwC
        size, margin_C = get_original_size(reader), blank_hwC.mean((0, 1), dtype=np.float64)
        if self._options.size == "stored":
            return pad_to_resized(masked_hwC, reader.preprocessing, size, margin_C)
        masked_HWC, is_seen_HW = project_to_original(
            masked_hwC, reader.preprocessing, size, smooth=False
        )
        masked_HWC[~is_seen_HW] = margin_C
        is_visible_HW = _project_mask(is_visible_N[regions_hw], reader)
        masked_HWC[is_visible_HW] = _read_pixels(reader)[is_visible_HW]
        return masked_HWC

    def _encode_photo(self, row: GalleryRow, cache: ImageCache) -> Mapping[str, bytes]:
        """Return the image under a mask as a member of a tar. PNG keeps any source's pixels."""
        reading = self._images.identify_reading(row["fingerprint"])
        if reading not in cache.photos:
            reader = self._images.read_image(row, cache)
            if self._options.size == "input":
                pixels_HWC = _restore_pixels(reader.view.image_CHW, reader)
            else:
                pixels_HWC = _read_pixels(reader)
            cache.photos[reading] = encode_member(pixels_HWC)
        return cache.photos[reading]


def _count_steps(row: Mapping[str, Any], area_N: np.ndarray, top: Top) -> int:
    """Return the number of an order's steps that a mask holds."""
    if top.percent is not None:
        area_S = area_N[row["order"]].cumsum()
        n_steps = int(np.searchsorted(area_S, top.percent / 100 - FRACTION_TOLERANCE)) + 1
        return min(n_steps, len(area_S))
    return row["flip"] if top.n_patches is None else min(top.n_patches, len(row["order"]))


def _project_mask(mask_hw: np.ndarray, reader: RunImageReader) -> np.ndarray:
    """Return a mask over the original image, without the pixels that the model has not seen."""
    size = get_original_size(reader)
    mask_HW, is_seen_HW = project_to_original(mask_hw, reader.preprocessing, size, smooth=False)
    return mask_HW & is_seen_HW


def _restore_pixels(input_Chw: torch.Tensor, reader: RunImageReader) -> np.ndarray:
    """Undo the normalisation of a model's input, without rounding or clipping its values."""
    return Colours(reader.preprocessing).decode(input_Chw).permute(1, 2, 0).contiguous().numpy()


def _read_pixels(reader: RunImageReader) -> np.ndarray:
    """Return the current image (H, W, C) at its original size, in the model's channels."""
    assert reader.view.sample is not None
    image = read_sample_image(reader.view.sample, reader.transform.channels)
    if isinstance(image, np.ndarray):
        return image
    levels = np.asarray(image.convert("L") if reader.transform.channels == 1 else image)
    return np.atleast_3d(levels) / np.float32(255)
