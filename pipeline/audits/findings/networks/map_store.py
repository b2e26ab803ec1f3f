"""Keep the feature maps of the first pass for the concept step, which would compute them again."""

import heapq
import threading

import torch
from torch import Tensor

from ....data.array_cache import ArrayCache

MAX_KEPT_MAPS = 1024
"""Concepts use the first images of each class in the random order, so only those maps are kept."""

_feature_maps = ArrayCache("feature-maps", max_bytes=1 << 30)


class MapStore:
    """The feature maps of one model, by the pixels of their images.

    Args:
        identity: A text that changes with the model and its feature layer.
    """

    def __init__(self, identity: str):
        self._identity = identity.encode()
        self._negated_places: list[int] = []
        self._lock = threading.Lock()

    def offer(self, image_CHW: Tensor, map_Dhw: Tensor, place: int) -> None:
        """Cache an image's feature map on disk if the image comes early in the shuffled order.

        `place` is the image's sort key. Only the `MAX_KEPT_MAPS` lowest seen so far are kept.
        """
        with self._lock:
            if len(self._negated_places) < MAX_KEPT_MAPS:
                heapq.heappush(self._negated_places, -place)
            elif heapq.heappushpop(self._negated_places, -place) == -place:
                return
        _feature_maps.write(self._build_key(image_CHW), map_Dhw.contiguous().numpy())

    def find(self, image_CHW: Tensor) -> Tensor | None:
        """Return an image's cached feature map (D, h, w), or None if this machine has none."""
        map_Dhw = _feature_maps.read(self._build_key(image_CHW))
        return None if map_Dhw is None else torch.from_numpy(map_Dhw)

    def _build_key(self, image_CHW: Tensor) -> list[bytes]:
        """Build the cache key of an image from the model's identity and the image's pixels."""
        return [self._identity, image_CHW.numpy().tobytes()]
