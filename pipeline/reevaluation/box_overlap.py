"""Which share of an attribution lies in an object's boxes, and how much of it has left them.

Heat is the method's own, else the players' scores, else their ranks; negative heat counts as none.
Samples say where boxes are, as the judges `pointing` and `energy` read them.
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

from pipeline import players
from pipeline.data.members import read_sample_members
from pipeline.methods import Attribution
from pipeline.metrics import compute_player_importance
from pipeline.players.label_maps import rasterise_boxes, read_sample_boxes
from pipeline.report.gallery import RunImageReader
from pipeline.storage import RunDir

ORDER = ("n_players", "order", "scores", "heat", "regions")
COLUMNS = ("shard", "key", "fingerprint", "objective", *ORDER)
Row = dict[str, Any]
Image = tuple[str, str]


def add_box_overlap(
    drift: pa.Table,
    runs: tuple[RunDir, RunDir],
    *,
    field: str,
    form: str,
    plugins: Sequence[str],
) -> tuple[pa.Table, list[str]]:
    """A drift whose `inside`, `against_inside` and `moved` are filled, of images that have boxes in
    `field` of their json; and lines on those that could not be looked at.

    Of the very same rows nothing has moved: their photographs are not read, `inside` stays null.
    """
    columns = ["shard", "key", "objective", "fingerprint", "against_fingerprint"]
    rows = drift.select(columns).to_pylist()
    of_image = defaultdict[Image, list[Row]](list)
    for row in rows:
        of_image[row["shard"], row["key"]].append(row)
    here, there = sides = [
        _RunSide(run, {row[column] for row in rows}, plugins)
        for run, column in zip(runs, ("fingerprint", "against_fingerprint"), strict=True)
    ]
    troubles = (side.photographs.open_error for side in sides)
    problems = Counter({trouble: len(of_image) for trouble in troubles if trouble})
    for image in sorted(of_image):
        if not here.has_boxes(image, field):
            continue
        changed = []
        for row in of_image[image]:
            row["moved"] = 0.0
            if row["fingerprint"] != row["against_fingerprint"]:
                changed.append(row)
        try:
            for side in sides if changed else ():
                side.look(image, field, form)
            for row in changed:
                inside = here.share(image, row["fingerprint"], row["objective"])
                against = there.share(image, row["against_fingerprint"], row["objective"])
                row["inside"], row["against_inside"] = inside, against
                row["moved"] = None if inside is None or against is None else against - inside
        except (ValueError, OSError) as error:
            problems[str(error)] += 1
            for row in changed:
                row["moved"] = None
    for name in ("inside", "against_inside", "moved"):
        found = pa.array([row.get(name) for row in rows], pa.float64())
        drift = drift.set_column(drift.schema.get_field_index(name), name, found)
    return drift, [f"boxes: {reason} ({count} images)" for reason, count in problems.items()]


class _RunSide:
    """One run's attributions and photographs."""

    def __init__(self, run: RunDir, prints: set[str], plugins: Sequence[str]):
        made = {
            p: entry for entry in run.read_all_metadata() for p in entry["fingerprints"].values()
        }
        self._run, self._prints = run, prints
        self.photographs = RunImageReader(min(prints), made, plugins)

    def has_boxes(self, image: Image, field: str) -> bool:
        """Whether the sample's json says something in `field`."""
        ref = self.photographs.find_sample(*image)
        if ref is None or "json" not in ref.members:
            return False
        try:
            held = json.loads(read_sample_members(ref, ["json"])["json"])
        except (ValueError, OSError):
            return False
        return isinstance(held, dict) and bool(held.get(field))

    def look(self, image: Image, field: str, form: str) -> None:
        """Read a photograph and its boxes. Raises ValueError or OSError for what cannot be."""
        self.photographs.read(*image, members=("json",))
        view = self.photographs.view
        assert view.sample is not None
        boxes = read_sample_boxes(view.sample, field)
        self._inside_HW = rasterise_boxes(boxes, form, view.sample, view.preprocessing)
        self._regions: dict[str, Tensor] = {}

    def share(self, image: Image, fingerprint: str, objective: str) -> float | None:
        """Of the positive heat of one row, inside the boxes; None where there is none."""
        row = self._rows[(*image, fingerprint, objective)]
        if fingerprint not in self._regions:
            self._regions[fingerprint] = torch.from_numpy(self.photographs.compute_regions(row))
        heat_HW = build_heatmap(row, self._regions[fingerprint]).double().clamp_min(0)
        total = heat_HW.sum()
        return float(heat_HW[self._inside_HW].sum() / total) if total else None

    @cached_property
    def _rows(self) -> Mapping[tuple[str, ...], Row]:
        rows = self._run.read(list(COLUMNS))
        mine = pc.is_in(rows["fingerprint"], value_set=pa.array(sorted(self._prints)))
        return {tuple(row[c] for c in COLUMNS[:4]): row for row in rows.filter(mine).to_pylist()}


def build_heatmap(row: Row, regions_HW: Tensor) -> Tensor:
    """Importance of each pixel (H, W), as a row keeps it."""
    if row["heat"] is not None:
        return players.upsample_heatmap(players.decode_heatmap(row["heat"]), regions_HW.shape)
    scores_N = None if row["scores"] is None else torch.tensor(row["scores"])
    attribution = Attribution(order=list(row["order"]), evaluations=0, scores_N=scores_N)
    return compute_player_importance(attribution, row["n_players"])[regions_HW]
