"""Build the tidy tables of steps and of pairs from the stored rows, a batch at a time.

The suffix R counts stored rows, and X the rows of a tidy table. docs/exports.md explains the
columns.
"""

from collections.abc import Callable, Iterator, Mapping
from functools import cache
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...attribution.methods.pairs.details import PairDetails
from ...core.storage.parts import find_distinct_rows
from ...core.system.share_links import hide_links
from ..analysis.step_blocks import ALIGNMENT_COLUMNS, align_with_curves, iter_step_blocks
from ..stored_gains import read_pair_interactions
from .boxes import BOX_COLUMNS, UNKNOWN, BoxFinder, RowBoxes
from .results import CLASS_COLUMNS
from .selection import RowSelection

ROWS_PER_READ = {"steps": 4096, "pairs": 1024}
MAX_BATCH_LENGTH = 1 << 18
"""The number of steps or pairs that are built at once, unless a single image has more."""
SIDES = ("left", "top", "right", "bottom")


def _build_fields(column_type: pa.DataType, *names: str) -> list[pa.Field]:
    return [pa.field(name, column_type) for name in names]


_IMAGE_AND_SETUP = [
    *_build_fields(pa.int32(), "image_width", "image_height"),
    *_build_fields(pa.string(), "class_name", "target_name"),
    *_build_fields(pa.int32(), *CLASS_COLUMNS),
    *_build_fields(pa.string(), "dataset", "shard", "fingerprint", "variant", "model", "players"),
    *_build_fields(pa.string(), "masking"),
]
SCHEMAS = {
    "steps": pa.schema(
        [
            *_build_fields(pa.string(), "key", "method", "metric", "objective"),
            *_build_fields(pa.int32(), "step", "patch"),
            *_build_fields(pa.float32(), "probability", "gain", "own_value", "interaction"),
            *_build_fields(pa.int32(), *(f"box_{side}" for side in SIDES)),
            *_IMAGE_AND_SETUP,
            *_build_fields(pa.string(), "curve_masking"),
        ]
    ),
    "pairs": pa.schema(
        [
            *_build_fields(pa.string(), "key", "method", "objective"),
            *_build_fields(pa.int32(), "first_patch", "second_patch"),
            *_build_fields(pa.float32(), "interaction", "low", "high"),
            *_build_fields(pa.bool_(), "confirmed"),
            *_build_fields(
                pa.int32(), *(f"{x}_{side}" for x in ("first", "second") for side in SIDES)
            ),
            *_IMAGE_AND_SETUP,
        ]
    ),
}
_READ_COLUMNS = {
    "steps": (*ALIGNMENT_COLUMNS, "masking", "curve_masking"),
    "pairs": ("objective", "pairs", "details", "order_model"),
}


def iter_batches(
    what: str, selection: RowSelection, finder: BoxFinder, report_progress: Callable[[int], None]
) -> Iterator[pa.Table]:
    """Yield the table `steps` or `pairs` in parts, whose texts are dictionary-encoded."""
    names = [*_READ_COLUMNS[what], *BOX_COLUMNS, *CLASS_COLUMNS, "dataset", "status"]
    for stored in selection.iter_tables(list(dict.fromkeys(names)), ROWS_PER_READ[what]):
        rows = stored.filter(pc.equal(stored["status"], "ok"))
        n_read = len(rows)
        if what == "steps":
            rows = align_with_curves(rows, selection.results.settings)
        length_R = _count_items(rows["order" if what == "steps" else "pairs"])
        rows = rows.filter(length_R > 0)
        n_rows = max(1, MAX_BATCH_LENGTH // length_R.max(initial=1))
        for start in range(0, len(rows), n_rows):
            build = _build_steps if what == "steps" else _build_pairs
            part = rows.slice(start, n_rows)
            columns = build(part, selection, finder.find_boxes(part))
            yield pa.table({name: columns[name] for name in SCHEMAS[what].names})
        report_progress(n_read)
    finder.warn_of_missing_boxes()


def _build_steps(rows: pa.Table, selection: RowSelection, boxes: RowBoxes) -> dict[str, Any]:
    """Return the columns of the steps of rows that are aligned with their curves."""
    length_R = _count_items(rows["order"])
    row_X, start_R = np.repeat(np.arange(len(rows)), length_R), length_R.cumsum() - length_R
    step_X = (np.arange(len(row_X)) - start_R[row_X] + 1).astype(np.int32)
    gain_X, own_X, interaction_X = np.full((3, len(row_X)), np.nan, np.float32)
    has_own_masking_R = np.asarray(pc.equal(rows["masking"], rows["curve_masking"]), bool)
    for row_n, _, order_nS, gains, curve_gain_nS in iter_step_blocks(rows):
        index_nS = start_R[row_n, None] + np.arange(order_nS.shape[1])
        if curve_gain_nS is not None:
            gain_X[index_nS] = np.where(has_own_masking_R[row_n, None], curve_gain_nS, np.nan)
        if gains is not None:
            own_X[index_nS], interaction_X[index_nS] = gains
    # The curve has the gains of a heatmap's order, and gives the own values of early releases.
    has_own_X = ~np.isnan(own_X)
    gain_X = np.where(has_own_X, own_X + interaction_X, gain_X)
    own_X = np.where(has_own_X, own_X, gain_X - interaction_X)
    n_points_R = _count_items(rows["probability"])
    point_X = (n_points_R.cumsum() - n_points_R)[row_X] + step_X
    points = pa.array(point_X, mask=n_points_R[row_X] == 0)
    patch_X = np.asarray(pc.list_flatten(rows["order"]), np.int32)
    values = {"gain": gain_X, "own_value": own_X, "interaction": interaction_X}
    return {
        **_repeat_row_columns(rows, selection, boxes, row_X),
        **_look_up_boxes("box", boxes, row_X, patch_X),
        **{name: pa.array(value_X, from_pandas=True) for name, value_X in values.items()},
        "probability": pc.list_flatten(rows["probability"]).take(points),
        "step": step_X,
        "patch": patch_X,
    }


def _build_pairs(rows: pa.Table, selection: RowSelection, boxes: RowBoxes) -> dict[str, Any]:
    """Return the columns of all pairs of rows. A tested pair has the result of its test."""
    parts = []
    labels = rows.select(["fingerprint", "objective", "n_players", "details", "order_model"])
    for row, stored in zip(labels.to_pylist(), rows["pairs"], strict=True):
        method = selection.results.settings[row["fingerprint"]].method
        first_P, second_P = _list_pairs(row["n_players"])
        part_6P = np.full((6, len(first_P)), np.nan, np.float32)
        part_6P[:3] = first_P, second_P, read_pair_interactions(row, stored.values, method)
        if details := PairDetails.from_row(row):
            part_6P[5] = False
            for pair in details.strongest_pairs:
                first, second = sorted((pair.first, pair.second))
                index = np.searchsorted(first_P, first) + second - first - 1
                part_6P[2:, index] = pair.interaction, pair.low, pair.high, pair.confirmed
        parts.append(part_6P)
    row_X = np.repeat(np.arange(len(rows)), _count_items(rows["pairs"]))
    names = ("first_patch", "second_patch", "interaction", "low", "high", "confirmed")
    columns = {
        name: pa.array(value_X, from_pandas=True).cast(SCHEMAS["pairs"].field(name).type)
        for name, value_X in zip(names, np.concatenate(parts, axis=1), strict=True)
    }
    for which in ("first", "second"):
        columns |= _look_up_boxes(which, boxes, row_X, np.asarray(columns[f"{which}_patch"]))
    return columns | _repeat_row_columns(rows, selection, boxes, row_X)


@cache
def _list_pairs(n_players: int) -> tuple[np.ndarray, np.ndarray]:
    """Return the two players of each pair, in the order of the stored column."""
    return np.triu_indices(n_players, 1)


def _count_items(lists: pa.ChunkedArray) -> np.ndarray:
    return np.asarray(pc.fill_null(pc.list_value_length(lists), 0), np.int64)


def _look_up_boxes(
    prefix: str, boxes: RowBoxes, row_X: np.ndarray, patch_X: np.ndarray
) -> dict[str, pa.Array]:
    index = pa.array(boxes.start_R[row_X] + patch_X)
    sides = zip(SIDES, boxes.box_B4.T, strict=True)
    return {
        f"{prefix}_{side}": _convert_unknown_to_null(side_B).take(index) for side, side_B in sides
    }


def _convert_unknown_to_null(values: np.ndarray) -> pa.Array:
    return pa.array(values, mask=values == UNKNOWN)


def _repeat_row_columns(
    rows: pa.Table, selection: RowSelection, boxes: RowBoxes, row_X: np.ndarray
) -> dict[str, pa.Array]:
    """Return the columns that are equal for all steps or pairs of a stored row."""
    columns = {name: rows[name].combine_chunks() for name in ("key", "fingerprint", *CLASS_COLUMNS)}
    columns["image_height"], columns["image_width"] = map(_convert_unknown_to_null, boxes.size_R2.T)

    def describe_group(fingerprint: str, objective: str) -> Mapping[str, Any]:
        shown = selection.folders[fingerprint, objective].objective
        return selection.results.names[fingerprint, objective] | {"objective": shown}

    def describe_source(dataset: str, shard: str) -> Mapping[str, Any]:
        return hide_links({"dataset": dataset, "shard": shard})

    for inputs, describe in (
        (["dataset", "shard"], describe_source),
        (["fingerprint", "objective"], describe_group),
        (["fingerprint", *CLASS_COLUMNS], selection.results.name_classes),
    ):
        distinct, index_R = find_distinct_rows(rows, inputs)
        records = [describe(*values) for values in distinct]
        for name in records[0]:
            columns[name] = pa.array([x[name] for x in records], pa.string()).take(index_R)
    indices = pa.array(row_X)
    return {
        name: (column.dictionary_encode() if column.type == pa.string() else column).take(indices)
        for name, column in columns.items()
    }
