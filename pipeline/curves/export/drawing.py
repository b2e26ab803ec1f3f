"""Turn stored rows into heatmaps, maps of the order, or overlays."""

import json
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from types import MappingProxyType
from typing import Any, NamedTuple

import numpy as np
from scipy.ndimage import gaussian_filter

from ...analysis.projection import get_original_size, project_to_original
from ...analysis.report.image_reader import GalleryRow, RunImageReader
from ...analysis.report.overlays import blend_heatmap
from ...core.components import build_component
from ...data.decoding.images import read_sample_image
from ...errors import UsageError
from ...inference.players import decode_heatmap, upsample_heatmap
from ..export_options import ExportOptions
from ..rows import restore_method_orders
from ..stored_gains import find_gain_map
from .images import ImageCache, RowImages
from .selection import Row, RowSelection

IDENTITY_COLUMNS = (
    *("dataset", "shard", "key", "method", "objective", "model", "fingerprint", "content"),
    *("status", "prediction", "target", "n_players", "regions"),
)
"""The columns that every renderer needs."""
MAP_COLUMNS = ("order", "details", "heat", "method_order", "scores", "own_value", "interaction")
OVERLAY_BLUR_PER_PLAYER_SIZE = 0.4
"""The standard deviation of an overlay's blur, relative to the side length of an average player."""


class Drawing(NamedTuple):
    """One map of an export.

    Attributes:
        facts: The columns of the index that are known only after drawing.
        photo: The image under a mask as a member of a tar, by its extension.
    """

    values: np.ndarray
    facts: Mapping[str, Any] = MappingProxyType({})
    photo: Mapping[str, bytes] = MappingProxyType({})


class Renderer(ABC):
    """Draws one kind of map from result rows. Several threads may use the same renderer."""

    @abstractmethod
    def iter_images(self) -> Iterator[list[Row]]:
        """Yield the selected rows of each image, with the columns that `draw` needs."""

    @abstractmethod
    def draw(self, row: GalleryRow, cache: ImageCache) -> Drawing:
        """Draw the map of a successful row."""

    def image(
        self, rows: Sequence[GalleryRow]
    ) -> Iterator[tuple[GalleryRow, Drawing | ValueError]]:
        """Yield each row of one image with its map, or with the error that prevented drawing it.

        The rows must be successful. The image is read at most once per preprocessing.

        Raises:
            UsageError: If the problem affects all images, such as a dataset that cannot be opened.
        """
        cache = ImageCache()
        for row in rows:
            try:
                result = self.draw(row, cache)
            except UsageError:
                raise
            except (ValueError, OSError) as error:
                result = ValueError(f"{row['shard']}, {row['key']}: {error}")
            yield row, result


class MapRenderer(Renderer):
    """Draws heatmaps, maps of the order, or overlays."""

    def __init__(
        self,
        selection: RowSelection,
        images: RowImages,
        options: ExportOptions,
        plugins: Sequence[str],
    ):
        self._selection = selection
        self._images = images
        self._settings = images.settings
        self._what = options.what
        self._uses_original_size = options.size == "image"
        self._enlarges_heatmaps = options.size != "stored"
        self._plugins = plugins
        self._methods: dict[str, Any] = {}

    def iter_images(self) -> Iterator[list[Row]]:
        """Yield the selected rows of each image, with the methods' own orders and their set-ups."""
        columns, names = [*IDENTITY_COLUMNS, *MAP_COLUMNS], self._selection.results.names
        for rows in self._selection.iter_images(columns, restore_method_orders):
            for row in rows:
                own = names[row["fingerprint"], row["row_objective"]]
                row |= {name: own[name] for name in ("variant", "players", "masking")}
            yield rows

    def draw(self, row: GalleryRow, cache: ImageCache) -> Drawing:
        """Draw the requested map. Pixels outside the crop are NaN, or -1 in an order.

        The map is a heatmap, an order or an overlay. Only a heatmap or an order at the image's
        original size has such pixels.
        """
        if self._what == "overlay":
            return Drawing(self._draw_overlay(row, cache))
        reader = self._images.read_image(row, cache) if self._uses_original_size else None
        is_order = self._what == "order"
        map_hw = self._draw_order(row, cache) if is_order else self._draw_heat(row, cache)
        if reader is None:
            return Drawing(map_hw)
        is_smooth = not is_order and row["heat"] is not None
        map_HW, is_visible_HW = project_to_original(
            map_hw, reader.preprocessing, get_original_size(reader), smooth=is_smooth
        )
        map_HW[~is_visible_HW] = -1 if is_order else np.nan
        return Drawing(map_HW)

    def _draw_order(self, row: GalleryRow, cache: ImageCache) -> np.ndarray:
        """Return each input pixel's position in the order as int32, or -1 if it has none."""
        position_N = np.full(row["n_players"], -1, np.int32)
        position_N[row["order"]] = np.arange(len(row["order"]))
        return position_N[self._images.get_regions(row, cache)]

    def _draw_heat(self, row: GalleryRow, cache: ImageCache) -> np.ndarray:
        """Return the row's heatmap, or else a map of its gains or ranks at the input size."""
        if row["heat"] is None:
            stored = row | {"objective": row.get("row_objective", row["objective"])}
            heat_N = None if self._what == "heat" else find_gain_map(stored, self._build_method)
            heat_N = convert_order_to_heat(row) if heat_N is None else heat_N
            return heat_N[self._images.get_regions(row, cache)]
        heat_hw = decode_heatmap(row["heat"])
        input_hw = self._settings[row["fingerprint"]].preprocessing["input_size"][1:]
        return (upsample_heatmap(heat_hw, input_hw) if self._enlarges_heatmaps else heat_hw).numpy()

    def _build_method(self, row: GalleryRow) -> Any:
        """Return the method of a row, or raise UsageError."""
        if (fingerprint := row["fingerprint"]) not in self._methods:
            settings = self._settings[fingerprint].get_method(fingerprint)
            self._methods[fingerprint] = build_component(settings, allowed=self._plugins)
        return self._methods[fingerprint]

    def _draw_overlay(self, row: GalleryRow, cache: ImageCache) -> np.ndarray:
        """Blend the blurred heatmap with the image. At the original size, alpha marks the crop."""
        reader = self._images.read_image(row, cache)
        heat_hw = self._draw_heat(row, cache).astype(np.float32)
        player_size = (heat_hw.size / row["n_players"]) ** 0.5
        sigma = OVERLAY_BLUR_PER_PLAYER_SIZE * player_size
        heat_hw = gaussian_filter(heat_hw, sigma, mode="nearest")
        if not self._uses_original_size:
            return blend_heatmap(reader.pixels_HWC, heat_hw)
        heat_HW, is_visible_HW = project_to_original(
            heat_hw, reader.preprocessing, get_original_size(reader), smooth=True
        )
        overlay_HWC = blend_heatmap(_read_original_pixels(reader), np.nan_to_num(heat_HW))
        return np.dstack([overlay_HWC, is_visible_HW])


def convert_order_to_heat(row: GalleryRow) -> np.ndarray:
    """Give each player an importance that falls linearly with its position in a row's order.

    The result has shape (N,). The first player has 1, each later player has 1 / (N - 1) less, and
    players that were never picked have 0. In a class-targeted order, only the players that were
    hidden after the target became the prediction count, because they carry the target class.
    """
    details = json.loads(row["details"]) if row["details"] else {}
    picks = row["order"][details.get("phase_a", 0) :]
    heat_N = np.zeros(row["n_players"], np.float32)
    heat_N[picks] = 1 - np.arange(len(picks)) / max(1, row["n_players"] - 1)
    return heat_N


def _read_original_pixels(reader: RunImageReader) -> np.ndarray:
    """Return the current image at its original size, as three channels between 0 and 1."""
    assert reader.view.sample is not None
    image = read_sample_image(reader.view.sample, reader.preprocessing["input_size"][0])
    if not isinstance(image, np.ndarray):
        return np.asarray(image) / 255
    return image[..., :3] if image.shape[2] > 2 else image[..., [0, 0, 0]]
