"""Maps of rows: heat, places in the order, or photographs with heat over them; as the model saw the
photograph, or laid back on it, its resize and crop undone."""

import json
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from copy import copy
from functools import lru_cache
from typing import Any

import matplotlib
import numpy as np
from PIL import Image
from scipy.ndimage import gaussian_filter
from timm.data.transforms import CenterCropOrPad, ResizeKeepRatio
from torchvision.transforms import CenterCrop, Compose, Grayscale, Resize, ToTensor

from pipeline import players
from pipeline.components import build_component
from pipeline.data.images import read_image_size, read_sample_image
from pipeline.errors import UsageError
from pipeline.models import ImagePreprocessor
from pipeline.players import build_blank_view
from pipeline.players.png import decode_regions
from pipeline.report.gallery import GalleryRow, RunImageReader

REQUIRED_COLUMNS = [
    *("dataset", "shard", "key", "method", "objective", "model", "fingerprint", "content"),
    *("status", "prediction", "target", "n_players", "order", "details", "regions", "heat"),
]
HEAT = matplotlib.colormaps["turbo"]
PHOTOGRAPH = 0.5
"""Its share in an overlay."""


class MapRenderer:
    """Draws `what` of rows, `sized` as the model's `input` or as the `image`; `provenance`: their
    run's metadata. Several threads may call it."""

    def __init__(
        self, provenance: Sequence[GalleryRow], what: str, sized: str, plugins: Sequence[str]
    ):
        self._made = {f: entry for entry in provenance for f in entry["fingerprints"].values()}
        self._what, self._own_size, self._plugins = what, sized == "image", plugins
        self._kept = dict[str, Any]()
        self._lock = threading.Lock()

    def image(
        self, rows: Sequence[GalleryRow]
    ) -> Iterator[tuple[GalleryRow, np.ndarray | ValueError]]:
        """Maps of one image's rows, or why there is none. Raises UsageError where that is so for
        all images."""
        seen = dict[str, Any]()
        for row in rows:
            try:
                found = self._draw(row, seen)
            except UsageError:
                raise
            except (ValueError, OSError) as error:
                found = ValueError(f"{row['shard']}, {row['key']}: {error}")
            yield row, found

    def _draw(self, row: GalleryRow, seen: dict[str, Any]) -> np.ndarray:
        """Heat, (H, W), NaN where the model saw nothing; places in the order, int32, -1 for none;
        or smooth heat over the photograph, (H, W, 3) in 0..1, (H, W, 4) at its own size."""
        what, smooth, empty = self._what, False, np.nan
        photographs = self._photograph(row, seen) if what == "overlay" or self._own_size else None
        if what == "order":
            place_N, empty = np.full(row["n_players"], -1, np.int32), -1
            place_N[row["order"]] = np.arange(len(row["order"]))
            map_HW = place_N[self._regions(row, seen)]
        elif row["heat"] is not None:
            input_hw = self._made[row["fingerprint"]]["preprocessing"]["input_size"][1:]
            map_HW, smooth = (
                players.upsample_heatmap(players.decode_heatmap(row["heat"]), input_hw).numpy(),
                True,
            )
        else:
            map_HW = convert_order_to_heat(row)[self._regions(row, seen)]
        if what == "overlay":
            side = (map_HW.size / row["n_players"]) ** 0.5
            map_HW = gaussian_filter(map_HW.astype(np.float32), 0.4 * side, mode="nearest")
        if photographs is None:
            return map_HW
        if not self._own_size:
            return _over(photographs.pixels_HWC, map_HW)
        smooth, own_hw = smooth or what == "overlay", get_original_size(photographs)
        found_HW, seen_HW = project_to_original(
            map_HW, photographs.preprocessing, own_hw, smooth=smooth
        )
        if what == "overlay":
            return np.dstack([_over(_own_pixels(photographs), np.nan_to_num(found_HW)), seen_HW])
        found_HW[~seen_HW] = empty
        return found_HW

    def _regions(self, row: GalleryRow, seen: dict[str, Any]) -> np.ndarray:
        """The player of each pixel (H, W); the photograph is read only where it has been cut by
        what it shows."""
        if row["regions"] is not None:
            return decode_regions(row["regions"]).numpy()
        made = self._made[row["fingerprint"]]
        players, seen_as = made["config"]["players"], made["preprocessing"]["input_size"]
        found = self._once([players, seen_as], lambda: self._alike(made))
        if found is not None:
            return found
        photographs = self._photograph(row, seen)
        name = f"{id(photographs)} {json.dumps(players, sort_keys=True)}"
        if name not in seen:  # cut once for all methods
            seen[name] = photographs.compute_regions(row)
        return seen[name]

    def _alike(self, made: Mapping[str, Any]) -> np.ndarray | None:
        """Regions of players that cut all images alike, None for others."""
        players = build_component(made["config"]["players"], "players", self._plugins)
        alike = getattr(players, "alike", False)
        return players(build_blank_view(made["preprocessing"])).numpy() if alike else None

    def _photograph(self, row: GalleryRow, seen: dict[str, Any]) -> RunImageReader:
        """The row's photograph, read once for all that see it alike."""
        made = self._made[row["fingerprint"]]
        place = json.dumps([made["config"]["dataset"], made["preprocessing"]], sort_keys=True)
        if place not in seen:
            every = self._once(
                place, lambda: RunImageReader(row["fingerprint"], self._made, self._plugins)
            )
            if every.open_error:
                raise UsageError(f"the photographs are needed, but {every.open_error}")
            mine = copy(every)  # which holds the image last read
            mine.read(row["shard"], row["key"])
            seen[place] = mine
        return seen[place]

    def _once(self, name: Any, make: Callable[[], Any]) -> Any:
        """What is made once for all threads."""
        text = json.dumps(name, sort_keys=True)
        with self._lock:
            if text not in self._kept:
                self._kept[text] = make()
            return self._kept[text]


def _over(pixels_HWC: np.ndarray, heat_HW: np.ndarray) -> np.ndarray:
    """A photograph under the colours of heat, its least to its most."""
    level_HW = (heat_HW - heat_HW.min()) / max(float(np.ptp(heat_HW)), 1e-12)
    return PHOTOGRAPH * pixels_HWC + (1 - PHOTOGRAPH) * HEAT(level_HW)[..., :3]


def get_original_size(photographs: RunImageReader) -> tuple[int, int]:
    """Height and width of the photograph last read, before it was prepared."""
    sample, channels = photographs.view.sample, photographs.preprocessing["input_size"][0]
    assert sample is not None
    return read_image_size(sample.encoded, exif=sample.exif, channels=channels)


def _own_pixels(photographs: RunImageReader) -> np.ndarray:
    """The photograph last read, (H, W, 3) in 0..1; of many channels the first three."""
    assert photographs.view.sample is not None
    found = read_sample_image(photographs.view.sample, photographs.preprocessing["input_size"][0])
    if not isinstance(found, np.ndarray):
        return np.asarray(found) / 255
    return found[..., :3] if found.shape[2] > 2 else found[..., [0, 0, 0]]


def convert_order_to_heat(row: GalleryRow) -> np.ndarray:
    """Rank of each player as heat, float32 (N,): 1 for the first pick, less by 1 / (N - 1) for each
    further one, 0 for the last and for players that were never picked. Of a class-targeted order,
    those count that carry the class."""
    details = json.loads(row["details"]) if row["details"] else {}
    picks = row["order"][details.get("phase_a", 0) :]
    heat_N = np.zeros(row["n_players"], np.float32)
    heat_N[picks] = 1 - np.arange(len(picks)) / max(1, row["n_players"] - 1)
    return heat_N


def project_to_original(
    map_hw: np.ndarray, preprocessing: Mapping[str, Any], size: tuple[int, int], *, smooth: bool
) -> tuple[np.ndarray, np.ndarray]:
    """A map (h, w) of the input at each pixel of a photograph of `size`, (H, W), and which of these
    pixels the model saw, (H, W). `smooth`: bilinear, else the nearest value."""
    seen_at = compute_input_coordinates(json.dumps(preprocessing, sort_keys=True), *size)
    found = map_hw
    for axis, place_P in enumerate(seen_at):
        found = _along(found, place_P, axis, smooth=smooth)
    row_H, column_W = (
        (place_P >= 0) & (place_P < n) for place_P, n in zip(seen_at, map_hw.shape, strict=True)
    )
    return found, row_H[:, None] & column_W


@lru_cache(64)
def compute_input_coordinates(
    preprocessing: str, height: int, width: int
) -> tuple[np.ndarray, np.ndarray]:
    """Where the centre of each row (H,) and column (W,) of a photograph lies in the input, in
    pixels from its edge; `preprocessing` as JSON."""
    made = json.loads(preprocessing)
    picture: Any = Image.new("1", (width, height))  # of which Pillow resizes next to nothing
    for step in _steps([ImagePreprocessor(made)]):
        if isinstance(step, Resize | ResizeKeepRatio):
            picture = step(picture)
        elif isinstance(step, CenterCrop | CenterCropOrPad | ToTensor):
            break
        elif not isinstance(step, Grayscale):
            name = type(step).__name__
            raise UsageError(f"size=image: nobody knows how to undo {name}; use size=input")
    resized, seen = picture.size[::-1], made["input_size"][1:]
    rows, columns = (
        (np.arange(own) + 0.5) * new / own - _corner(new, kept)
        for own, new, kept in zip((height, width), resized, seen, strict=True)
    )
    return rows, columns


def _steps(transforms: Iterable[Any]) -> Iterator[Any]:
    for one in transforms:
        if isinstance(one, Compose):
            yield from _steps(one.transforms)
        else:
            yield one


def _corner(resized: int, kept: int) -> int:
    """Where a crop of the centre begins, below 0 where it is padded, by torchvision's rounding."""
    return round((resized - kept) / 2) if resized >= kept else -((kept - resized) // 2)


def _along(values: np.ndarray, place_P: np.ndarray, axis: int, *, smooth: bool) -> np.ndarray:
    """Values at places of one axis; beyond the ends, those of the ends."""
    last = values.shape[axis] - 1
    if not smooth:
        return values.take(np.floor(place_P).astype(int).clip(0, last), axis)
    centre_P = (place_P - 0.5).clip(0, last)
    low_P = np.floor(centre_P).astype(int)
    shape = [-1 if i == axis else 1 for i in range(values.ndim)]
    share_P = (centre_P - low_P).astype(values.dtype).reshape(shape)
    low, high = values.take(low_P, axis), values.take((low_P + 1).clip(max=last), axis)
    return low + share_P * (high - low)
