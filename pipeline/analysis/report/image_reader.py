"""Load the images of a finished run and their rows again, using only what its directory stores."""

import hashlib
import json
import logging
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cached_property, lru_cache
from typing import Any

import numpy as np

from ...core.components import build_component
from ...core.storage import RunDir
from ...core.storage.provenance import StoredSettings
from ...data import SampleRef
from ...data.classes.class_matching import load_imagenet_spellings
from ...data.run_images import MOVED_ADVICE, RunImages
from ...data.shards import Shards
from ...errors import UsageError
from ...inference.players import View
from ...inference.players.model_input import read_model_input
from ...inference.players.protocol import PlayersTraits
from ...inference.players.regions import decode_regions
from ...models import ImagePreprocessor
from ...models.settings import remove_input_notes
from . import encoding

logger = logging.getLogger(__name__)

GalleryRow = dict[str, Any]
"""A result row. `Gallery` adds the "title" and "model" of its group's name."""
CLASS_COLUMNS = {"predicted": "prediction", "target": "target", "label": "label"}
"""The column behind each key of `ImageView.classes`."""


class RunImageReader:
    """Reads the images of a run's dataset and preprocesses them as one of its models did.

    The reader holds one current image, which `read` replaces.

    Args:
        run: The run directory.
        stored: The metadata of the rows whose dataset and preprocessing are used.
        plugins: Other packages whose classes the metadata may name.

    Attributes:
        class_names: The names of the model's classes by index. It is empty if they are unknown.
        open_error: The reason why the dataset could not be opened, or None.
        view: The current image as the model's input, together with its sample.
        pixels_HWC: The current image after resizing and cropping, with values between 0 and 1.
        encoded_regions: The regions that were registered for the current image, by name.
    """

    def __init__(self, run: RunDir, stored: StoredSettings, plugins: Sequence[str]):
        self._run = run
        self._plugins = plugins
        self._components: dict[str, Any] = {}
        self._has_warned = False
        self._current: tuple[str, ...] = ()
        self._regions: dict[Any, np.ndarray] = {}
        self._region_names: dict[int, tuple[np.ndarray, str]] = {}
        self.preprocessing = dict(stored.preprocessing)
        self.transform = ImagePreprocessor(self.preprocessing)
        self.images = RunImages(run, stored.dataset, plugins)
        self.open_error = self.images.error
        self.class_names = load_class_names(run, stored, plugins, self.images)

    @property
    def data(self) -> Shards:
        """The dataset where it is now."""
        return self.images.data

    @cached_property
    def _stored_settings(self) -> dict[str, StoredSettings]:
        return self._run.index_stored_settings()

    def find_sample(self, shard: str, key: str) -> SampleRef | None:
        """Look up where a sample is stored, or return None if the dataset lacks it."""
        with suppress(UsageError, OSError):
            return self.images.find_sample(shard, key)
        return None

    def read(self, shard: str, key: str, members: Sequence[str] = ()) -> None:
        """Read and preprocess an image, and make it the current image.

        `members` lists the extensions of other files of the sample to read, such as "json".

        Raises:
            ValueError: If the dataset could not be opened, or the image is missing or invalid.
            OSError: If the image's file cannot be read.
        """
        if self.open_error:
            raise ValueError(self.open_error)
        if self._current == (shard, key, *members):
            return
        ref = self.find_sample(shard, key)
        if ref is None:
            raise ValueError(
                f"The shard {shard} no longer contains the image {key}. {MOVED_ADVICE}"
            )
        sample = self.data.read(ref, members)
        self.view = View(read_model_input(sample, self.transform), self.preprocessing, sample)
        self.pixels_HWC = self.view.pixels_HWC / 255
        self.encoded_regions: dict[str, str] = {}
        self._ref, self._current = ref, (shard, key, *members)
        self._regions, self._region_names = {}, {}

    def try_read(self, shard: str, key: str) -> bool:
        """Read an example image, and return whether that worked. The first failure is logged."""
        try:
            self.read(shard, key)
        except (ValueError, OSError) as error:
            self.warn_of_unreadable(key, error)
            return False
        return True

    def warn_of_unreadable(self, key: str, error: Exception) -> None:
        """Say that a picture is missing from a page. Only the first call is logged."""
        if not self._has_warned:
            logger.error(
                "Example images that cannot be read are left out, such as %s: %s", key, error
            )
        self._has_warned = True

    def compute_regions(self, row: GalleryRow) -> np.ndarray:
        """Divide the current image into the players that a row used.

        Returns:
            The player index of each pixel, with shape (H, W). Rows share it, so do not change it.

        Raises:
            ValueError: If the players depend on a heatmap and the row does not store its regions.
        """
        stored, players = row.get("regions"), self._stored_settings[row["fingerprint"]].players
        if (key := stored or repr(players)) not in self._regions:
            self._regions[key] = (
                decode_regions(stored).numpy() if stored else self._segment(players)
            )
        return self._regions[key]

    def _segment(self, players_settings: Mapping[str, Any]) -> np.ndarray:
        players = self._build_component(players_settings)
        if PlayersTraits(players).prior is not None:
            raise ValueError(
                "The regions were derived from a heatmap, and the row does not store their "
                "regions. Evaluate the image again in a new run directory."
            )
        view = self.view
        if members := PlayersTraits(players).members:
            view = View(view.image_CHW, self.preprocessing, self.data.read(self._ref, members))
        return players(view).numpy()

    def register_regions(self, regions_HW: np.ndarray) -> str:
        """Add regions to `encoded_regions` unless they are there, and return their name in it."""
        if id(regions_HW) not in self._region_names:
            content = regions_HW.astype("<u2").tobytes()
            name, encoded = _encode_regions(content, regions_HW.shape)
            self.encoded_regions[name] = encoded
            self._region_names[id(regions_HW)] = regions_HW, name  # The array keeps its id taken.
        return self._region_names[id(regions_HW)][1]

    def build_method(self, row: GalleryRow) -> Any:
        """Build the explanation method that produced a row."""
        stored = self._stored_settings[row["fingerprint"]]
        return self._build_component(stored.get_method(row["fingerprint"]))

    def format_class(self, index: int) -> str:
        """Return a name such as "goldfish (1)", or "class 1" if the name is unknown."""
        if index < 0:
            return "no label"
        if index >= len(self.class_names):
            return f"class {index}"
        return f"{self.class_names[index]} ({index})"

    def format_row_classes(self, row: GalleryRow) -> dict[str, str]:
        """Return the display names of a row's classes by role. Null columns are omitted."""
        return {
            role: self.format_class(row[column])
            for role, column in CLASS_COLUMNS.items()
            if row[column] is not None
        }

    def _build_component(self, component_settings: Mapping[str, Any]) -> Any:
        """Build a component that the provenance names, or return it from the cache."""
        cache_key = json.dumps(component_settings, sort_keys=True)
        if cache_key not in self._components:
            self._components[cache_key] = build_component(component_settings, allowed=self._plugins)
        return self._components[cache_key]


def load_class_names(
    run: RunDir, stored: StoredSettings, plugins: Sequence[str], images: RunImages | None = None
) -> list[str]:
    """Return the stored class names, else those of the dataset or the model, else none."""
    if stored.class_names == "imagenet":
        return [spellings[0] for spellings in load_imagenet_spellings()]
    if stored.class_names:
        return list(stored.class_names)

    def read_dataset_names() -> Sequence[str] | None:
        return (images or RunImages(run, stored.dataset, plugins)).data.names()

    def read_model_names() -> Sequence[str] | None:
        loader = build_component(remove_input_notes(stored.model), "model", plugins)
        return getattr(loader, "class_names", list)()

    sources = [(stored.dataset, read_dataset_names), (stored.model, read_model_names)]
    # Boxes and regions have the model's classes, not the dataset's.
    for settings, read_names in reversed(sources) if stored.answer else sources:
        with suppress(UsageError, OSError):  # The files may no longer be available.
            if settings and (names := read_names()):
                return list(names)
    return []


@lru_cache(maxsize=8)  # A grid of patches is the same for all images.
def _encode_regions(content: bytes, shape: tuple[int, ...]) -> tuple[str, str]:
    """Return the name and the data URI of regions, given their bytes as uint16."""
    encoded = encoding.encode_regions(np.frombuffer(content, "<u2").reshape(shape))
    return hashlib.sha256(encoded.encode()).hexdigest()[:12], encoded


def read_image_rows(run: RunDir, key: str, shard: str | None = None) -> list[dict[str, Any]]:
    """Read all rows of one image, including failed rows, or raise `UsageError`.

    `shard` is needed only if several shards contain the key.
    """
    found = run.read(["dataset", "shard"], key=key).to_pylist()
    rows = [row for row in found if shard in (None, row["shard"])]
    if not rows:
        scope = "" if shard is None else f" in shard={shard}"
        raise UsageError(
            f"key={key}: The run has no such image{scope}. Use a key that the run's report lists."
        )
    if len(shards := sorted({f"{row['dataset']}/{row['shard']}" for row in rows})) > 1:
        raise UsageError(
            f"key={key}: Several images have this key, in {', '.join(shards)}. Choose one with "
            "shard=<name>."
        )
    return run.read(shard=rows[0]["shard"], key=key).to_pylist()
