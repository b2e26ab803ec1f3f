"""Turn stored rows into heatmaps, maps of the order, or overlays."""

import json
import threading
from collections.abc import Iterator, Sequence
from copy import copy
from dataclasses import dataclass, field
from typing import Any

import numpy as np
from scipy.ndimage import gaussian_filter

from ...analysis.projection import get_original_size, project_to_original
from ...analysis.report.image_reader import GalleryRow, RunImageReader
from ...analysis.report.overlays import blend_heatmap
from ...core.components import build_component
from ...core.storage import RunDir
from ...core.storage.provenance import StoredSettings
from ...data.decoding.images import read_sample_image
from ...errors import UsageError
from ...inference.players import build_blank_view, decode_heatmap, upsample_heatmap
from ...inference.players.png import decode_regions
from ...inference.players.protocol import PlayersTraits
from ..stored_gains import find_gain_map

REQUIRED_COLUMNS = [
    *("dataset", "shard", "key", "method", "objective", "model", "fingerprint", "content"),
    *("status", "prediction", "target", "n_players", "order", "details", "regions", "heat"),
    *("method_order", "scores", "own_value", "interaction"),
]
OVERLAY_BLUR_PER_PLAYER_SIZE = 0.4
"""The standard deviation of an overlay's blur, relative to the side length of an average player."""


@dataclass
class ImageCache:
    """The readers and regions of one image, which all rows of that image share."""

    readers: dict[str, RunImageReader] = field(default_factory=dict)
    regions: dict[str, np.ndarray] = field(default_factory=dict)


class MapRenderer:
    """Draws one kind of map from result rows. Several threads may use the same renderer.

    `export` describes the arguments.
    """

    def __init__(self, run: RunDir, what: str, size: str, plugins: Sequence[str]):
        self._run = run
        self._settings = run.index_stored_settings()
        self._what = what
        self._uses_original_size = size == "image"
        self._enlarges_heatmaps = size != "stored" or what == "overlay"
        self._plugins = plugins
        self._fixed_regions: dict[str, np.ndarray | None] = {}
        self._readers: dict[str, RunImageReader] = {}
        self._methods: dict[str, Any] = {}
        self._lock = threading.Lock()

    def image(
        self, rows: Sequence[GalleryRow]
    ) -> Iterator[tuple[GalleryRow, np.ndarray | ValueError]]:
        """Yield each row of one image with its map, or with the error that prevented drawing it.

        The rows must be successful and have the `REQUIRED_COLUMNS`. The image is read at most once
        per preprocessing.

        Raises:
            UsageError: If the problem affects all images, such as a dataset that cannot be opened.
        """
        cache = ImageCache()
        for row in rows:
            try:
                result = self._draw_map(row, cache)
            except UsageError:
                raise
            except (ValueError, OSError) as error:
                result = ValueError(f"{row['shard']}, {row['key']}: {error}")
            yield row, result

    def _draw_map(self, row: GalleryRow, cache: ImageCache) -> np.ndarray:
        """Draw the requested map. Pixels outside the crop are NaN, or -1 in an order.

        The map is a heatmap, an order or an overlay. Only a heatmap or an order at the image's
        original size has such pixels.
        """
        if self._what == "overlay":
            return self._draw_overlay(row, cache)
        reader = self._read_image(row, cache) if self._uses_original_size else None
        is_order = self._what == "order"
        map_hw = self._draw_order(row, cache) if is_order else self._draw_heat(row, cache)
        if reader is None:
            return map_hw
        is_smooth = not is_order and row["heat"] is not None
        map_HW, is_visible_HW = project_to_original(
            map_hw, reader.preprocessing, get_original_size(reader), smooth=is_smooth
        )
        map_HW[~is_visible_HW] = -1 if is_order else np.nan
        return map_HW

    def _draw_order(self, row: GalleryRow, cache: ImageCache) -> np.ndarray:
        """Return each input pixel's position in the order as int32, or -1 if it has none."""
        position_N = np.full(row["n_players"], -1, np.int32)
        position_N[row["order"]] = np.arange(len(row["order"]))
        return position_N[self._get_regions(row, cache)]

    def _draw_heat(self, row: GalleryRow, cache: ImageCache) -> np.ndarray:
        """Return the row's heatmap, or else a map of its gains or ranks at the input size."""
        if row["heat"] is None:
            stored = row | {"objective": row.get("row_objective", row["objective"])}
            heat_N = None if self._what == "heat" else find_gain_map(stored, self._build_method)
            heat_N = convert_order_to_heat(row) if heat_N is None else heat_N
            return heat_N[self._get_regions(row, cache)]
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
        reader = self._read_image(row, cache)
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

    def _get_regions(self, row: GalleryRow, cache: ImageCache) -> np.ndarray:
        """Return the player of each pixel. The array may be cached, so do not write to it.

        The image is read only if the players depend on it.
        """
        if row["regions"] is not None:
            return decode_regions(row["regions"]).numpy()
        stored = self._settings[row["fingerprint"]]
        cache_key = json.dumps([stored.players, stored.preprocessing], sort_keys=True)
        with self._lock:
            if cache_key not in self._fixed_regions:
                self._fixed_regions[cache_key] = self._compute_fixed_regions(stored)
        if (fixed_regions_hw := self._fixed_regions[cache_key]) is not None:
            return fixed_regions_hw
        reader = self._read_image(row, cache)
        cache_key = f"{id(reader)} {cache_key}"
        if cache_key not in cache.regions:
            cache.regions[cache_key] = reader.compute_regions(row)
        return cache.regions[cache_key]

    def _compute_fixed_regions(self, stored: StoredSettings) -> np.ndarray | None:
        """Return the regions if they are the same for every image, as in a grid, or else None."""
        players = build_component(stored.players, "players", self._plugins)
        if not PlayersTraits(players).alike:
            return None
        return players(build_blank_view(stored.preprocessing)).numpy()

    def _read_image(self, row: GalleryRow, cache: ImageCache) -> RunImageReader:
        """Return a reader at the row's image, or raise `UsageError` without the run's dataset."""
        stored = self._settings[row["fingerprint"]]
        cache_key = json.dumps([stored.dataset, stored.preprocessing], sort_keys=True)
        if cache_key not in cache.readers:
            with self._lock:
                if cache_key not in self._readers:
                    self._readers[cache_key] = RunImageReader(self._run, stored, self._plugins)
            shared_reader = self._readers[cache_key]
            if shared_reader.open_error:
                raise UsageError(
                    "This export needs the run's images, but the dataset cannot be opened: "
                    f"{shared_reader.open_error}"
                )
            reader = copy(shared_reader)  # A reader has a current image, so each thread needs one.
            reader.read(row["shard"], row["key"])
            cache.readers[cache_key] = reader
        return cache.readers[cache_key]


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
