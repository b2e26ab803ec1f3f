"""The images that lack requested rows, in the order in which they are computed.

The order is random, so that a stopped run covers a random part of its images. It depends only on
the seed and the images' names. In array names, n is the number of a shard's requested images, and W
the number of rows of an image.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Collection, Container, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import compress
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np

from ....core.storage import PartRef
from ....core.storage.balance import Balance
from ....core.storage.writer import RowIdentity
from ....core.system.name_hashes import draw_sort_key, hash_name
from ....data.members import TableCell
from ....data.shard_index import ShardIndex
from ..request import RunRequest
from ..schedule import Image, Lease

if TYPE_CHECKING:
    from ....studies.base.work import RequestedRows, Work
    from ....studies.base.work.costs import WorkCosts

ROUND_GROWTH = 1.25
"""A table is read by row groups, so its images are taken in rounds, one row group after another.

Each round is a random sample, and adds a quarter to the images of the rounds before it.
"""


class ShardWork(NamedTuple):
    """The missing rows of one shard.

    Attributes:
        positions: The ascending positions of the requested images in the index.
        missing_nW: Whether each row of each image still has to be computed.
        order_part_nW: For each row, the index in `parts` of a part that holds its order, or -1.
    """

    index: ShardIndex
    positions: np.ndarray
    missing_nW: np.ndarray
    order_part_nW: np.ndarray
    parts: Sequence[PartRef]


@dataclass(frozen=True)
class Worklist:
    """The images of a request that lack rows. An `Image` names its shard by its place in `shards`.

    Attributes:
        work: What computes the rows. A finished run needs none.
        costs: The estimates of that work.
    """

    request: RunRequest
    shards: Sequence[ShardWork]
    images: Sequence[Image]
    work: Work
    costs: WorkCosts

    @classmethod
    def from_balance(cls, request: RunRequest, balance: Balance, work: Any, costs: Any) -> Worklist:
        """List the images that still lack rows, in the order of the dataset."""
        shards = [
            ShardWork(index, positions, own.missing_nW, own.stored.order_part_nW, own.stored.parts)
            for (index, positions), own in zip(request.images, balance.shards, strict=True)
        ]
        images = [
            (number, position)
            for number, shard in enumerate(shards)
            for position in shard.positions[shard.missing_nW.any(1)].tolist()
        ]
        return cls(request, shards, images, work, costs)

    def shuffle(
        self, seed: int, first_images: Container[tuple[str, str]] = (), *, is_exact: bool = False
    ) -> Worklist:
        """Put the images into random order, but begin with the shards and keys in `first_images`.

        With `is_exact`, the order is that of `draw_sort_key` even for a table.
        """
        names = {image: self.get_shard_and_key(image) for image in self.images}
        dataset = self.request.dataset
        images = sorted(names, key=lambda x: draw_sort_key((dataset, *names[x]), seed))
        if images and not is_exact and self._find_row_group(images[0]) is not None:
            rounds = {x: int(math.log(n, ROUND_GROWTH)) for n, x in enumerate(images, 1)}
            images.sort(
                key=lambda x: (rounds[x], hash_name(rounds[x], x[0], self._find_row_group(x)))
            )
        images.sort(key=lambda image: names[image] not in first_images)
        return replace(self, images=images)

    def split(self, n_images: int) -> tuple[Worklist, Worklist]:
        """Return the worklists of the first images and of all others."""
        first, others = self.images[:n_images], self.images[n_images:]
        return replace(self, images=first), replace(self, images=others)

    @property
    def n_requested_rows(self) -> int:
        """The number of rows of the whole request, whether they are stored or not."""
        return self.request.n_images * len(self.request.rows)

    @property
    def n_missing_rows(self) -> int:
        """The number of rows that these images lacked when it was first asked for."""
        return sum(n_images * len(missing) for missing, _, n_images in self._patterns)

    @cached_property
    def n_forwards(self) -> int:
        """The estimated number of forward passes for the missing rows."""
        estimate = self.costs.estimate_forwards
        return sum(
            n_images * estimate(missing, known) for missing, known, n_images in self._patterns
        )

    def build_leases(self, images: Iterable[Image]) -> Iterator[Lease]:
        """Collect everything that a worker needs in order to compute some images."""
        for image in images:
            shard, number = self._locate(image)
            part_numbers = shard.order_part_nW[number].tolist()
            orders = {
                row: shard.parts[part]
                for row, part in zip(self._row_ids, part_numbers, strict=True)
                if part >= 0
            }
            yield Lease(image, shard.index.get_ref(image[1]), self.get_missing_rows(image), orders)

    def get_shard_and_key(self, image: Image) -> tuple[str, str]:
        """Look up the names under which an image is stored in the results."""
        shard_number, position = image
        index = self.shards[shard_number].index
        return index.shard, index.keys[position].as_py()

    def get_missing_rows(self, image: Image) -> RequestedRows:
        """Return the result's key and the variant of each row that an image still lacks."""
        shard, number = self._locate(image)
        return list(compress(self._row_ids, shard.missing_nW[number]))

    def mark_durable_rows(self, image: Image, durable: Collection[RowIdentity]) -> bool:
        """Mark the rows of an image that a dead worker has written as no longer missing.

        Returns:
            Whether the image now has all of its rows.
        """
        shard, number = self._locate(image)
        missing_W, name = shard.missing_nW[number], self.get_shard_and_key(image)
        missing_W &= [(*name, *row_type) not in durable for row_type in self.request.row_types]
        return not missing_W.any()

    @cached_property
    def _row_ids(self) -> RequestedRows:
        return [(result.key, variant) for result, variant in self.request.rows]

    @cached_property
    def _patterns(self) -> list[tuple[RequestedRows, Collection[object], int]]:
        """Each distinct list of missing rows, those that need no method, and its images' number."""
        positions_by_shard = defaultdict[int, list[int]](list)
        for shard_number, position in self.images:
            positions_by_shard[shard_number].append(position)
        counts = Counter[tuple[bytes, bytes]]()
        for shard_number, positions in positions_by_shard.items():
            shard = self.shards[shard_number]
            numbers = shard.positions.searchsorted(positions)
            missing_nW = shard.missing_nW[numbers]
            known_nW = self._find_rows_with_stored_attribution(shard, numbers)
            counts.update(zip(map(bytes, missing_nW), map(bytes, known_nW), strict=True))
        return [
            (list(compress(self._row_ids, missing)), set(compress(self._row_ids, known)), n_images)
            for (missing, known), n_images in counts.items()
        ]

    def _find_rows_with_stored_attribution(
        self, shard: ShardWork, numbers: np.ndarray
    ) -> np.ndarray:
        """Return a mask (n, W) of the rows whose order or heatmap is stored, so no method runs.

        `numbers` selects n of the shard's requested images.
        """
        known_nW = shard.order_part_nW[numbers] >= 0
        image_keys = shard.index.keys.take(shard.positions[numbers]).to_pylist()
        kept = self.costs.find_kept_heatmaps(image_keys)
        for column, (result_key, _) in enumerate(self._row_ids):
            known_nW[:, column] |= kept.get(result_key, False)
        return known_nW

    def _locate(self, image: Image) -> tuple[ShardWork, int]:
        """Return an image's shard, and its number among the shard's requested images."""
        shard = self.shards[image[0]]
        return shard, int(shard.positions.searchsorted(image[1]))

    def _find_row_group(self, image: Image) -> int | None:
        """Return the row group that holds an image, or None if the image is not in a table."""
        get_members = self.shards[image[0]].index.get_members
        members = get_members(image[1]).values() if get_members else ()
        return next((cell.group for cell in members if isinstance(cell, TableCell)), None)
