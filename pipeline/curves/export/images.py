"""Read the images of stored rows, and divide them into their players again."""

import json
import threading
from collections.abc import Mapping, Sequence
from copy import copy
from dataclasses import dataclass, field
from typing import Any

import numpy as np

from ...analysis.report.image_reader import RunImageReader
from ...core.components import build_component
from ...core.storage import RunDir
from ...errors import UsageError
from ...inference.players import build_blank_view
from ...inference.players.protocol import PlayersTraits
from ...inference.players.regions import decode_regions


@dataclass
class ImageCache:
    """The readers, regions and encoded photographs of one image, which all its rows share."""

    readers: dict[str, RunImageReader] = field(default_factory=dict)
    regions: dict[str, np.ndarray] = field(default_factory=dict)
    photos: dict[str, Mapping[str, bytes]] = field(default_factory=dict)


class RowImages:
    """The images and players of a run's rows. Several threads may use it.

    Attributes:
        settings: The stored settings of each fingerprint.
    """

    def __init__(self, run: RunDir, plugins: Sequence[str]):
        self.settings = run.index_stored_settings()
        self._run = run
        self._plugins = plugins
        self._layouts: dict[str, str] = {}
        self._fixed_regions: dict[str, np.ndarray | None] = {}
        self._readers: dict[str, RunImageReader] = {}
        self._lock = threading.Lock()

    def identify_reading(self, fingerprint: str) -> str:
        """Return a text that is equal for rows with the same dataset and preprocessing."""
        stored = self.settings[fingerprint]
        return json.dumps([stored.dataset, stored.preprocessing], sort_keys=True)

    def find_same_layout(self, fingerprint: str) -> str:
        """Return one fingerprint for all rows that read and divide their images in the same way."""
        players = json.dumps(self.settings[fingerprint].players, sort_keys=True)
        return self._layouts.setdefault(self.identify_reading(fingerprint) + players, fingerprint)

    def open_reader(self, fingerprint: str) -> RunImageReader:
        """Return the reader that all threads share, or raise `UsageError` without the dataset."""
        reading = self.identify_reading(fingerprint)
        with self._lock:
            if reading not in self._readers:
                stored = self.settings[fingerprint]
                self._readers[reading] = RunImageReader(self._run, stored, self._plugins)
        if error := self._readers[reading].open_error:
            raise UsageError(
                f"This export needs the run's images, but the dataset cannot be opened: {error}"
            )
        return self._readers[reading]

    def read_image(self, row: Mapping[str, Any], cache: ImageCache) -> RunImageReader:
        """Return a reader at the row's image."""
        reading = self.identify_reading(row["fingerprint"])
        if reading not in cache.readers:
            # A reader has a current image, so each thread needs one.
            reader = copy(self.open_reader(row["fingerprint"]))
            reader.read(row["shard"], row["key"])
            cache.readers[reading] = reader
        return cache.readers[reading]

    def get_regions(self, row: Mapping[str, Any], cache: ImageCache) -> np.ndarray:
        """Return the player of each pixel. The array may be cached, so do not write to it.

        The image is read only if the players depend on it.
        """
        if row["regions"] is not None:
            return decode_regions(row["regions"]).numpy()
        if (fixed_regions_hw := self.get_fixed_regions(row["fingerprint"])) is not None:
            return fixed_regions_hw
        if (layout := self.find_same_layout(row["fingerprint"])) not in cache.regions:
            cache.regions[layout] = self.read_image(row, cache).compute_regions(dict(row))
        return cache.regions[layout]

    def get_fixed_regions(self, fingerprint: str) -> np.ndarray | None:
        """Return the regions if they are the same for every image, as in a grid, or else None."""
        with self._lock:
            if fingerprint not in self._fixed_regions:
                stored = self.settings[fingerprint]
                players = build_component(stored.players, "players", self._plugins)
                self._fixed_regions[fingerprint] = (
                    players(build_blank_view(stored.preprocessing)).numpy()
                    if PlayersTraits(players).alike
                    else None
                )
        return self._fixed_regions[fingerprint]
