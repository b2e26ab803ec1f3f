"""Choose the images whose evidence is searched, if the user limits their number."""

import heapq
from collections.abc import Sequence
from itertools import islice

from ...analysis.statistics.units import ImageName
from ...data.shards import Shards
from ..findings.sampling import draw_sort_key, take_in_turn
from .accuracy import Confusion


def choose_evidence_images(
    data: Shards, confusions: Sequence[Confusion], limit: int
) -> list[ImageName]:
    """Take the mistakes from all confusions in turn, and then random images.

    A larger limit keeps the images of a smaller one.
    """
    chosen = dict.fromkeys(islice(take_in_turn(entry.images for entry in confusions), limit))
    names = ((ref.shard, ref.key) for ref in data.index())
    others = (name for name in names if name not in chosen)
    n_others = limit - len(chosen)
    return [*chosen, *heapq.nsmallest(n_others, others, lambda x: draw_sort_key(data.name, *x))]
