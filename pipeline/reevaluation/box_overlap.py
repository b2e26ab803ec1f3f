"""Measure the fraction of a heatmap inside an object's boxes, and how much of it has moved out.

The heatmap is the method's stored heatmap or a search's gain map, or else the players' scores or
ranks. Negative values count as zero. The boxes are read from each sample in the same way as for the
metrics `pointing` and `energy`.
"""

import json
from collections import Counter
from collections.abc import Sequence
from functools import cached_property
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import torch
from torch import Tensor

from ..analysis.report.image_reader import RunImageReader
from ..analysis.statistics.groups import split_by_group
from ..analysis.statistics.stored_rows import StoredRows
from ..analysis.statistics.units import ImageName
from ..attribution.methods import Attribution
from ..attribution.metrics import compute_player_importance
from ..core.storage import RunDir
from ..core.storage.parts import find_distinct_rows
from ..core.system.counts import format_count
from ..curves.rows import restore_method_orders
from ..curves.stored_gains import find_gain_map
from ..data.members import read_sample_members
from ..inference import players
from ..inference.players.bounding_boxes import rasterise_boxes, read_labelled_boxes

IMAGES_PER_READ = 2048
"""The number of images whose heatmaps are in memory at once."""
IMAGE_COLUMNS = ("shard", "key")
ATTRIBUTION_COLUMNS = ("fingerprint", "n_players", "order", "scores", "heat", "regions")
GAIN_COLUMNS = ("objective", "own_value", "interaction")
Row = dict[str, Any]


def add_box_overlap(
    drift: pa.Table,
    runs: tuple[RunDir, RunDir],
    *,
    field: str,
    form: str,
    plugins: Sequence[str],
) -> tuple[pa.Table, list[str]]:
    """Measure how much of each heatmap lies inside the object's boxes, in both runs.

    This fills the columns `inside`, `against_inside` and `moved` for the images that have boxes.
    `moved` is `against_inside - inside`. If both rows of a pair have the same fingerprint and
    order, `moved` is 0, the image is not read, and the other two columns stay null.

    `runs` has the baseline last. `field` names the boxes in a sample's JSON, and `form` is "xyxy"
    or "xywh". The result includes one note for each reason why images could not be measured.
    """
    images, image_P = find_distinct_rows(drift, IMAGE_COLUMNS)
    meters = [
        _OverlapMeter(run, drift.select([*IMAGE_COLUMNS, column, "objective"]), plugins)
        for run, column in zip(runs, ("fingerprint", "against_fingerprint"), strict=True)
    ]
    error_counts = Counter({error: len(images) for x in meters if (error := x.reader.open_error)})
    is_same = pc.and_(
        pc.equal(drift["fingerprint"], drift["against_fingerprint"]), drift["same_order"]
    )
    is_same_P = np.asarray(is_same)
    inside_2P, moved_P = np.full((2, len(drift)), np.nan), np.full(len(drift), np.nan)

    changed: list[tuple[ImageName, np.ndarray]] = []
    for image, pairs in sorted(zip(images, split_by_group(image_P, len(images)), strict=True)):
        try:
            if meters[0].has_boxes(image, field):
                moved_P[pairs[is_same_P[pairs]]] = 0.0
                if not is_same_P[pairs].all():
                    changed.append((image, pairs[~is_same_P[pairs]]))
        except (ValueError, OSError) as error:
            error_counts[f"The JSON file cannot be read ({type(error).__name__})."] += 1

    for start in range(0, len(changed), IMAGES_PER_READ):
        portion = changed[start : start + IMAGES_PER_READ]
        portion_pairs = np.concatenate([pairs for _, pairs in portion])
        # A row may lack its gains, and both sides of a pair need the same reading.
        has_gains = np.logical_and(*(meter.find_gains(portion_pairs) for meter in meters))
        for meter in meters:
            meter.read_attributions(portion_pairs, has_gains)
        for image, pairs in portion:
            try:
                inside_2P[:, pairs] = [meter.measure(image, pairs, field, form) for meter in meters]
                moved_P[pairs] = inside_2P[1, pairs] - inside_2P[0, pairs]
            except (ValueError, OSError) as error:
                error_counts[str(error)] += 1

    for name, values_P in zip(
        ("inside", "against_inside", "moved"), (*inside_2P, moved_P), strict=True
    ):
        column = pa.array(values_P, mask=np.isnan(values_P))
        drift = drift.set_column(drift.schema.get_field_index(name), name, column)
    notes = [
        f"boxes: {format_count(count, 'images')} could not be measured: {error}"
        for error, count in error_counts.items()
    ]
    return drift, notes


class _OverlapMeter:
    """Measures the overlap of heatmaps and boxes for the rows of one run, one image at a time.

    `pairs` has the shard, key, fingerprint and objective of that run's row in each pair.
    """

    def __init__(self, run: RunDir, pairs: pa.Table, plugins: Sequence[str]):
        self._run = run
        self._pairs = pairs.rename_columns(run.kind.identity_columns)
        fingerprint = pc.min(self._pairs["fingerprint"]).as_py()
        self.reader = RunImageReader(run, run.index_stored_settings()[fingerprint], plugins)
        self._attributions: dict[int, Row] = {}

    def has_boxes(self, image: ImageName, field: str) -> bool:
        """Return whether the sample has a JSON file with a non-empty `field`."""
        ref = self.reader.find_sample(*image)
        if ref is None or "json" not in ref.members:
            return False
        annotations = json.loads(read_sample_members(ref, ["json"])["json"])
        return isinstance(annotations, dict) and bool(annotations.get(field))

    def find_gains(self, pairs: np.ndarray) -> np.ndarray:
        """Return whether the row of each pair stores what each step of its order has gained."""
        row_n, index = np.unique(self._source_P[pairs], return_inverse=True)
        rows = self._stored_rows.read_columns(["own_value"], row_n)
        return np.asarray(rows["own_value"].is_valid())[index]

    def read_attributions(self, pairs: np.ndarray, has_gains: np.ndarray) -> None:
        """Read the heatmaps of some pairs, in place of those that were read before.

        Where `has_gains` is set for a pair, a search gets its gain map as its scores.
        """
        row_n = np.unique(self._source_P[pairs])
        columns = [*ATTRIBUTION_COLUMNS, *GAIN_COLUMNS, "method_order"]
        rows = restore_method_orders(self._stored_rows.read_columns(columns, row_n))
        gaining = set(self._source_P[pairs[has_gains]].tolist())
        self._attributions = {}
        for source, row in zip(row_n.tolist(), rows.to_pylist(), strict=True):
            gain_map_N = find_gain_map(row, self.reader.build_method) if source in gaining else None
            if gain_map_N is not None:
                row["scores"] = gain_map_N.tolist()
            self._attributions[source] = {name: row[name] for name in ATTRIBUTION_COLUMNS}

    def measure(self, image: ImageName, pairs: np.ndarray, field: str, form: str) -> list[float]:
        """Return the fraction of each heatmap in the boxes, or NaN if no pixel is positive.

        An unreadable image or box raises `ValueError` or `OSError`.
        """
        self.reader.read(*image, members=("json",))
        view = self.reader.view
        assert view.sample is not None
        boxes = [box.corners for box in read_labelled_boxes(view.sample, field, form)]
        inside_HW = rasterise_boxes(boxes, "xyxy", view.sample, view.preprocessing).numpy()
        sources = self._source_P[pairs].tolist()
        fractions: dict[int, float] = {}
        previous, fraction = None, np.nan
        for source in sorted(set(sources)):
            # The rows of a method's two objectives are mostly equal, and follow each other.
            if (row := self._attributions[source]) != previous:
                regions_HW = torch.from_numpy(self.reader.compute_regions(row))
                heat_HW = np.maximum(build_heatmap(row, regions_HW).numpy(), 0, dtype=float)
                fraction = heat_HW[inside_HW].sum() / (heat_HW.sum() or np.nan)
            previous, fractions[source] = row, fraction
        return [fractions[source] for source in sources]

    @cached_property
    def _stored_rows(self) -> StoredRows:
        return StoredRows.read(self._run, ["order_fingerprint"])

    @cached_property
    def _source_P(self) -> np.ndarray:
        """For each pair, one of the paired rows that hold its attribution for their metrics."""
        rows = self._stored_rows.rows
        image_N, image_P = _number_alike(rows, self._pairs, IMAGE_COLUMNS)
        type_N, type_P = _number_alike(rows, self._pairs, ["fingerprint", "objective"])
        row_IT = np.zeros((image_N.max() + 1, type_N.max() + 1), np.int64)
        row_IT[image_N, type_N] = np.arange(len(rows))
        row_P = row_IT[image_P, type_P]

        found, index_N = find_distinct_rows(rows, ["order_fingerprint", "fingerprint", "objective"])
        orders = [(order or fingerprint, objective) for order, fingerprint, objective in found]
        order_P = np.array(list(map(orders.index, orders)))[index_N[row_P]]
        # Choosing the same metric for all images leaves the other metrics' files unread.
        type_IO = np.full((len(row_IT), len(orders)), type_N.max())
        np.minimum.at(type_IO, (image_P, order_P), type_P)
        return row_IT[image_P, type_IO[image_P, order_P]]


def _number_alike(
    rows: pa.Table, subset: pa.Table, columns: Sequence[str]
) -> tuple[np.ndarray, np.ndarray]:
    """Give equal numbers to the rows of two tables that agree in some columns."""
    (distinct, code_N), (own, index_P) = (find_distinct_rows(x, columns) for x in (rows, subset))
    codes = {values: code for code, values in enumerate(distinct)}
    return code_N, np.array([codes[values] for values in own], code_N.dtype)[index_P]


def build_heatmap(row: Row, regions_HW: Tensor) -> Tensor:
    """Reconstruct the importance of each pixel from a stored row.

    If the row has no heatmap to upsample to (H, W), each pixel has the score of its player, or a
    value that follows from the player's rank.
    """
    if row["heat"] is not None:
        return players.upsample_heatmap(players.decode_heatmap(row["heat"]), regions_HW.shape)
    scores_N = None if row["scores"] is None else torch.tensor(row["scores"])
    attribution = Attribution(order=list(row["order"]), evaluations=0, scores_N=scores_N)
    return compute_player_importance(attribution, row["n_players"])[regions_HW]
