"""Find the pairs whose stored heatmap was made for other weights, and so can show no drift.

A heatmap's file does not say which weights it explains. It counts as an explanation of the
`against` run if that run has read it, and otherwise of the first weights that were compared.
"""

from collections import defaultdict

import numpy as np
import pyarrow as pa

from ...core.components import compute_fingerprint
from ...core.storage.parts import find_distinct_rows
from ...core.system.counts import format_count
from ...data.content import list_heatmap_hashes
from .matching import IMAGE_COLUMNS, MatchedRows


def find_reused_heatmaps(
    pairs: MatchedRows, owners: dict[str, str]
) -> tuple[np.ndarray, list[str]]:
    """Mark the pairs with a heatmap of other weights, and return a sentence on each such method.

    `owners` has the weights that each known heatmap explains, and receives the new heatmaps.
    """
    now, before = (side.rows for side in pairs.sides)
    contents, content_R = find_distinct_rows(now, ["content"])
    has_heatmap_R = np.array([bool(list_heatmap_hashes(text)) for (text,) in contents])[content_R]
    is_reused_P, images_by_method = np.zeros(len(pairs.indices_P), bool), defaultdict(set)
    candidates = np.flatnonzero(has_heatmap_R[pairs.indices_P])
    for row in _list_heatmaps(before, pairs.against_indices_P[candidates]):
        owners[row["heatmap"]] = row["weights"]
    rows = _list_heatmaps(now, pairs.indices_P[candidates])
    for index, row in zip(candidates, rows, strict=True):
        if owners.setdefault(row["heatmap"], row["weights"]) != row["weights"]:
            is_reused_P[index] = True
            images_by_method[row["method"]].add((row["shard"], row["key"]))
    return is_reused_P, [
        f"{method} is not tested on {format_count(len(images), 'images')}, whose stored heatmaps "
        "are those of an earlier checkpoint. Write the heatmaps of this checkpoint."
        for method, images in sorted(images_by_method.items())
    ]


def _list_heatmaps(rows: pa.Table, indices: np.ndarray) -> list[dict[str, str]]:
    """Return some rows, each with a fingerprint of its image and its file under `heatmap`."""
    columns = [*IMAGE_COLUMNS, "method", "weights", "content"]
    records = rows.select(columns).take(indices).to_pylist()
    for record in records:
        heatmap = [record["shard"], record["key"], list_heatmap_hashes(record["content"])]
        record["heatmap"] = compute_fingerprint(heatmap)[:12]
    return records
