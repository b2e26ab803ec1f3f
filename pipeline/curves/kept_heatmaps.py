"""Keep each expensive heatmap without loss, so that other players, maskings and metrics reuse it.

`core.storage.heatmap_folders` explains the names of the files.
"""

import hashlib
import io
import logging
import zipfile
import zlib
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from typing import Any

import numpy as np
import torch

from ..attribution.methods.base import Explanation, MethodTraits
from ..attribution.methods.heatmaps import CostedHeatmap
from ..core.components import compute_fingerprint
from ..core.storage import RunDir, Storage
from ..core.storage.heatmap_folders import (
    HeatmapFolder,
    hash_key,
    hash_version,
    list_folders,
    list_key_hashes,
)
from ..core.storage.versions import VersionRecord
from ..core.system.error_messages import format_one_line
from ..inference.game import Game
from ..inference.game.session import CoroutineCost, EngineCoroutine, ImageSession
from ..models.recorded_options import log_once
from ..studies.base.result import Result

logger = logging.getLogger(__name__)

MIN_KEPT_FORWARDS = 32
"""A cheaper heatmap costs less than one curve, and is not worth its 200 kB at 224 x 224 pixels."""
_FILE_THREADS = ThreadPoolExecutor(8, "heatmaps")
"""They read and write the files, so that the engine never waits for the storage."""


@dataclass
class HeatmapStore:
    """The kept heatmaps of one method, with one version of its code.

    Attributes:
        folder: The folder that gets new heatmaps.
        filled_folders: The folders that may hold a heatmap. A cheap method has none, and thus
            never asks the storage.
        has_answer: Whether the method explains an answer, which may depend on the annotations.
    """

    run: Storage
    folder: HeatmapFolder
    filled_folders: list[HeatmapFolder]
    has_answer: bool = False

    def explain(
        self, session: ImageSession, game: Game, method: Any
    ) -> EngineCoroutine[tuple[Explanation, CoroutineCost]]:
        """Rank the players by a kept or a new heatmap. The cost is that of its computation."""
        name = self._name_file(game, method)
        if self.filled_folders and (kept := (yield from _call_in_thread(self.read, name))):
            heatmaps, cost = kept
            return method.rank_by_heatmaps(heatmaps, game.regions_HW), cost
        heatmaps, cost = yield from session.play(method.request_heatmaps(game), game.masking)
        # The ranking comes first, because it refuses an invalid heatmap.
        explanation = method.rank_by_heatmaps(heatmaps, game.regions_HW)
        if max(heatmap.evaluations for heatmap in heatmaps) >= MIN_KEPT_FORWARDS:
            yield from _call_in_thread(self.write, name, heatmaps, cost)
        return explanation, cost

    def has_image(self, key: str) -> bool:
        """Check whether an image probably has a heatmap, without reading the image."""
        return bool(self.filled_folders) and hash_key(key) in self._key_hashes

    def read(self, name: str) -> tuple[list[CostedHeatmap], CoroutineCost] | None:
        """Return the content of a file, or None if it is missing or damaged."""
        for folder in self.filled_folders:
            path = self.run.path(folder.path, name)
            with suppress(FileNotFoundError):
                content = self.run.read_with_retries(path)
                try:
                    return decode_heatmaps(content)
                except zipfile.BadZipFile, zlib.error, EOFError, KeyError, ValueError:
                    logger.warning("%s is damaged, so the heatmap is computed again.", path)
        return None

    def write(self, name: str, heatmaps: Sequence[CostedHeatmap], cost: CoroutineCost) -> None:
        """Write a file. A failure does not fail the rows, which are right without it."""
        try:
            path = self.run.path(self.folder.path, name)
            self.run.write_with_retries(path, encode_heatmaps(heatmaps, cost))
        except OSError as error:
            cause = error.strerror or format_one_line(error)
            log_once(logging.WARNING, f"Some heatmaps cannot be kept in {self.run.out}: {cause}")
            return
        if self.folder not in self.filled_folders:
            self.filled_folders = [self.folder, *self.filled_folders]

    @cached_property
    def _key_hashes(self) -> set[str]:
        return list_key_hashes(self.run, self.folder)

    def _name_file(self, game: Game, method: Any) -> str:
        """Hash what a heatmap depends on within its image. The key seeds its random numbers."""
        assert game.view is not None and game.view.sample and game.regions_HW is not None
        annotations = game.view.sample.content if self.has_answer else ""
        inputs = hashlib.sha256(f"{game.target} {annotations}".encode())
        inputs.update(game.view.image_CHW.float().numpy().tobytes())
        if MethodTraits(method).heatmap_uses_players:
            inputs.update(game.regions_HW.numpy().tobytes())
        return f"{hash_key(game.key)}-{inputs.hexdigest()[:16]}.npz"


def open_heatmap_stores(
    run: RunDir, results: Sequence[Result], target: str | int, *, has_answer: bool
) -> Mapping[str, HeatmapStore]:
    """Open the store of each method. The directory must already record the results' versions."""
    versions, folders = VersionRecord(run).current, list_folders(run)
    stores: dict[str, HeatmapStore] = {}
    for result in results:
        if result.heatmap_fingerprint and result.method not in stores:
            version = hash_version(versions.get(result.fingerprint))
            own = HeatmapFolder(result.heatmap_fingerprint, version, compute_fingerprint(target))
            filled = [folder for folder in folders if folder._replace(target=own.target) == own]
            stores[result.method] = HeatmapStore(run, own, filled, has_answer)
    return stores


def encode_heatmaps(heatmaps: Sequence[CostedHeatmap], cost: CoroutineCost) -> bytes:
    """Serialise the heatmaps of one image with their cost, as a compressed .npz file."""
    tensors = (heatmap.heat_hw for heatmap in heatmaps)
    np.savez_compressed(
        buffer := io.BytesIO(),
        *(heat_hw.to(_widen(heat_hw.dtype)).numpy(force=True) for heat_hw in tensors),
        objectives=[" ".join(heatmap.objectives) for heatmap in heatmaps],
        evaluations=[heatmap.evaluations for heatmap in heatmaps],
        seconds=cost.seconds,
        tokens=cost.tokens,
    )
    return buffer.getvalue()


def decode_heatmaps(content: bytes) -> tuple[list[CostedHeatmap], CoroutineCost]:
    """Read the result of `encode_heatmaps`. The file's checksums reveal any damage."""
    with np.load(io.BytesIO(content), allow_pickle=False) as arrays:
        columns = zip(arrays["evaluations"].tolist(), arrays["objectives"].tolist(), strict=True)
        heatmaps = [
            CostedHeatmap(torch.from_numpy(arrays[f"arr_{index}"]), n_forwards, names.split())
            for index, (n_forwards, names) in enumerate(columns)
        ]
        return heatmaps, CoroutineCost(float(arrays["seconds"]), int(arrays["tokens"]))


def _widen(dtype: torch.dtype) -> torch.dtype:
    """Return a type that NumPy has, and that holds the same values."""
    return torch.float32 if dtype == torch.bfloat16 else dtype


def _call_in_thread[Value](
    function: Callable[..., Value], *arguments: object
) -> EngineCoroutine[Value]:
    future = _FILE_THREADS.submit(function, *arguments)
    yield future  # type: ignore[misc]
    return future.result()
