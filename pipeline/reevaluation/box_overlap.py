"""Measure the fraction of a heatmap inside an object's boxes, and how much of it has moved out.

The heatmap is the method's stored heatmap, or else the players' scores, or else their ranks.
Negative values count as zero. The boxes are read from each sample in the same way as for the
metrics `pointing` and `energy`.
"""

import json
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import torch
from torch import Tensor

from ..analysis.report.image_reader import RunImageReader
from ..attribution.methods import Attribution
from ..attribution.metrics import compute_player_importance
from ..core.storage import RunDir
from ..core.system.counts import format_count
from ..data.members import read_sample_members
from ..inference import players
from ..inference.players.bounding_boxes import rasterise_boxes, read_labelled_boxes

ROW_KEY_COLUMNS = ("shard", "key", "fingerprint", "objective")
ATTRIBUTION_COLUMNS = ("n_players", "order", "scores", "heat", "regions")
Row = dict[str, Any]
ImageId = tuple[str, str]
"""The shard and key of an image."""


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
    rows = drift.select([*ROW_KEY_COLUMNS, "against_fingerprint", "same_order"]).to_pylist()
    rows_by_image = defaultdict[ImageId, list[Row]](list)
    for row in rows:
        rows_by_image[row["shard"], row["key"]].append(row)
    meter = _OverlapMeter(runs[0], {row["fingerprint"] for row in rows}, plugins)
    against_meter = _OverlapMeter(runs[1], {row["against_fingerprint"] for row in rows}, plugins)
    open_errors = (meter.reader.open_error, against_meter.reader.open_error)
    error_counts = Counter({error: len(rows_by_image) for error in open_errors if error})

    for image, image_rows in sorted(rows_by_image.items()):
        try:
            if not meter.has_boxes(image, field):
                continue
        except (ValueError, OSError) as error:
            error_counts[f"The JSON file cannot be read ({type(error).__name__})."] += 1
            continue
        changed_rows = []
        for row in image_rows:
            row["moved"] = 0.0
            if row["fingerprint"] != row["against_fingerprint"] or not row["same_order"]:
                changed_rows.append(row)
        if not changed_rows:
            continue
        try:
            meter.load_image(image, field, form)
            against_meter.load_image(image, field, form)
            for row in changed_rows:
                row.update(_measure_pair(row, meter, against_meter))
        except (ValueError, OSError) as error:
            error_counts[str(error)] += 1
            for row in changed_rows:
                row["moved"] = None

    for name in ("inside", "against_inside", "moved"):
        column = pa.array([row.get(name) for row in rows], pa.float64())
        drift = drift.set_column(drift.schema.get_field_index(name), name, column)
    notes = [
        f"boxes: {format_count(count, 'images')} could not be measured: {error}"
        for error, count in error_counts.items()
    ]
    return drift, notes


class _OverlapMeter:
    """Measures the overlap of heatmaps and boxes for the rows of one run, one image at a time."""

    def __init__(self, run: RunDir, fingerprints: set[str], plugins: Sequence[str]):
        self._run = run
        self._fingerprints = fingerprints
        provenance = run.index_provenance()
        self.reader = RunImageReader(min(fingerprints), provenance, plugins)

    def has_boxes(self, image: ImageId, field: str) -> bool:
        """Return whether the sample has a JSON file with a non-empty `field`."""
        ref = self.reader.find_sample(*image)
        if ref is None or "json" not in ref.members:
            return False
        annotations = json.loads(read_sample_members(ref, ["json"])["json"])
        return isinstance(annotations, dict) and bool(annotations.get(field))

    def load_image(self, image: ImageId, field: str, form: str) -> None:
        """Read an image and its boxes. Raises `ValueError` or `OSError` if they are unreadable."""
        self.reader.read(*image, members=("json",))
        view = self.reader.view
        assert view.sample is not None
        boxes = [box.corners for box in read_labelled_boxes(view.sample, field, form)]
        self._image = image
        self._inside_HW = rasterise_boxes(boxes, "xyxy", view.sample, view.preprocessing)
        self._regions_by_fingerprint: dict[str, Tensor] = {}

    def measure_fraction_inside(self, fingerprint: str, objective: str) -> float | None:
        """Return the fraction of a row's heatmap in the boxes, or None if no pixel is positive."""
        row = self._rows[(*self._image, fingerprint, objective)]
        if fingerprint not in self._regions_by_fingerprint:
            regions_HW = torch.from_numpy(self.reader.compute_regions(row))
            self._regions_by_fingerprint[fingerprint] = regions_HW
        heat_HW = build_heatmap(row, self._regions_by_fingerprint[fingerprint])
        positive_heat_HW = heat_HW.double().clamp_min(0)
        total = positive_heat_HW.sum()
        return float(positive_heat_HW[self._inside_HW].sum() / total) if total else None

    @cached_property
    def _rows(self) -> Mapping[tuple[str, ...], Row]:
        """The compared rows of the run by their `ROW_KEY_COLUMNS`, read on first use."""
        rows = self._run.read([*ROW_KEY_COLUMNS, *ATTRIBUTION_COLUMNS])
        is_compared = pc.is_in(rows["fingerprint"], value_set=pa.array(sorted(self._fingerprints)))
        return {
            tuple(row[column] for column in ROW_KEY_COLUMNS): row
            for row in rows.filter(is_compared).to_pylist()
        }


def _measure_pair(row: Row, meter: _OverlapMeter, against_meter: _OverlapMeter) -> Row:
    """Return the three overlap columns of a drift row, whose image both meters have loaded."""
    objective = row["objective"]
    inside = meter.measure_fraction_inside(row["fingerprint"], objective)
    against_inside = against_meter.measure_fraction_inside(row["against_fingerprint"], objective)
    moved = None if inside is None or against_inside is None else against_inside - inside
    return {"inside": inside, "against_inside": against_inside, "moved": moved}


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
