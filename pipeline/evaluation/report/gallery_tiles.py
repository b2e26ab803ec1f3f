"""What the report's gallery draws for each image: orders, heat maps, regions."""

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import numpy as np

from pipeline.errors import UsageError
from pipeline.metrics.direction import is_most_important_first
from pipeline.players import compute_assigned_values, compute_two_sided_values
from pipeline.report import encoding
from pipeline.report.gallery import GalleryRow, RunImageReader

CODES = {
    "fraction": encoding.encode_unit_uint16,
    "probability": encoding.encode_unit_uint16,
    "log_odds": encoding.encode_log_odds,
    "top1": encoding.encode_booleans,
}
"""Columns of a curve and how the page holds them."""


def build_tiles(
    records: Sequence[GalleryRow], photographs: RunImageReader
) -> Iterable[Mapping[str, Any]]:
    """An order with its curve for each row; beside the orders of searches, once each, their values
    and the region that they found, by the curves of the masking that they searched under, where
    it judges them."""
    mapped = set()
    for row in sort_rows(records):
        regions_HW = photographs.compute_regions(row)
        more: dict[str, Any] = {"values": None, "region": None}
        # what rows of one order have in common; the older ones do not say it
        order = (row["order_fingerprint"] or row["fingerprint"], *row["order"])
        if order not in mapped and _searched(row, photographs):
            mapped.add(order)
            judged = [r for r in records if r["fingerprint"] == row["fingerprint"]]
            alike = {r["objective"]: r for r in judged if r["order"] == row["order"]}
            more["values"] = encoding.encode_unit_uint8(compute_value_heatmap(alike))
            more["both"] = len(alike) > 1
            if row["objective"] == "insertion":
                more["region"] = describe_best_region(row, photographs)
        yield _item(row) | {"regions": photographs.register_regions(regions_HW)} | more


def _item(row: GalleryRow) -> dict[str, Any]:
    """A row as the scripts read it; a curve that takes no step a player is not replayed."""
    replayed = _along_the_order(row) and "phase_a" not in _details(row)
    curve = {column: row[column] for column in CODES if replayed and row[column] is not None}
    return {
        **{name: row[name] for name in ("title", "method", "objective")},
        **{"n": row["n_players"], "caption": format_caption(row)},
        "area": row["auc_probability"] if row["measure"] in (None, "auc_probability") else None,
        "flip": row["flip"] if _along_the_order(row) else None,
        "order": encoding.encode_integers(row["order"]),
        "heat": encoding.encode_unit_uint8(compute_row_heatmap(row)),
        "pairs": None if row["pairs"] is None else _pairs(row["pairs"]),
        **{column: CODES[column](values) for column, values in curve.items()},
    }


def compute_pick_heatmap(order: list[int], flip: int | None, n_players: int) -> np.ndarray:
    """Heat of each player, 0 to 1, (N,): of K picks up to the flip the t-th gets K - t + 1, the
    rest 0, over the maximum (MoXI, Fig. 4). Without a flip every pick counts."""
    picks = order[: len(order) if flip is None else flip]
    heat_N = np.zeros(n_players)
    heat_N[picks] = np.arange(len(picks), 0, -1) / max(1, len(picks))
    return heat_N


def compute_value_heatmap(rows: dict[str, GalleryRow]) -> np.ndarray:
    """Heat of each player, above 0 to 1, (N,), 0 for those without a place in the order: by the
    scores of the search, or else by what each pick changes in the curves of its objectives."""
    row = next(iter(rows.values()))
    order, n_players = row["order"], row["n_players"]
    if row["scores"] is not None:
        values_N = np.asarray(row["scores"], dtype=np.float64)
    else:
        curves = [rows[o]["probability"] for o in ("insertion", "deletion") if o in rows]
        values_G = (
            compute_two_sided_values(*map(np.asarray, curves)) if len(curves) == 2 else curves[0]
        )
        values_N = compute_assigned_values(order, values_G[: len(order) + 1], n_players)
    low, high = values_N[order].min(), values_N[order].max()
    heat_N = np.zeros(n_players)
    heat_N[order] = 0.05 + 0.95 * (values_N[order] - low) / (high - low or 1.0)
    return heat_N


def find_best_prefix(row: GalleryRow, *, top1: bool = False) -> int:
    """How many players stand at the highest point of an insertion curve; with `top1`, of those at
    which the target is the prediction, 0 where there is none."""
    probability_G = np.asarray(row["probability"][1:])
    fit_G = np.asarray(row["top1"][1:]) if top1 else np.ones(len(probability_G), dtype=bool)
    return int(np.where(fit_G, probability_G, -1).argmax()) + 1 if fit_G.any() else 0


def sort_rows(records: Sequence[GalleryRow]) -> list[GalleryRow]:
    """Insertion first, and first what is judged as it was searched."""
    return sorted(records, key=_place)


def _place(row: GalleryRow) -> tuple[Any, ...]:
    return row["objective"] != "insertion", row["curve_masking"] != row["masking"], row["title"]


def _along_the_order(row: GalleryRow) -> bool:
    """Whether the row's curve, if it has one, takes a step a player in the order's own sense."""
    if row["fraction"] is None or (row.get("judge") or "").startswith("pixel_steps"):
        return False
    return is_most_important_first(row.get("measure") or "", row["objective"], row.get("declared"))


def _searched(row: GalleryRow, photographs: RunImageReader) -> bool:
    """Whether a search made the order; nothing is known of a class that is there no more."""
    if not row["order"] or "phase_a" in _details(row) or row["probability"] is None:
        return False
    try:
        return _along_the_order(row) and photographs.build_method(row).searches
    except UsageError:
        return False


def describe_best_region(row: GalleryRow, photographs: RunImageReader) -> dict[str, Any]:
    """What makes a mistake its target with the rest dark; where nothing does, and where there is no
    mistake, the region at the top of the curve: the first `k` players, all of them where `k` is
    beyond the order; `cured` says which of the two, `caption` how far it goes."""
    mistaken = row["target"] != row["prediction"]
    cured = find_best_prefix(row, top1=True) if mistaken else 0
    k = cured or find_best_prefix(row)
    share, probability = 100 * row["fraction"][k], row["probability"][k]
    if cured:
        name = photographs.format_class(row["target"])
        caption = f"without the dark regions ({100 - share:.0f} % of the pixels) it is {name}"
    else:
        caption = f"{share:.0f} % of the pixels" + (", never the prediction" if mistaken else "")
    caption += f": probability {probability:.3f}, {row['probability'][-1]:.3f} with all"
    return {"k": k, "cured": bool(cured), "caption": caption}


def _pairs(pairs: Sequence[float]) -> dict[str, Any]:
    """Interactions of all pairs in the order of `torch.triu_indices`, in units of the largest."""
    largest = max(map(abs, pairs)) or 1.0
    return {
        "largest": largest,
        "halves": encoding.encode_unit_uint8(0.5 + np.asarray(pairs) / largest / 2),
    }


def _details(row: GalleryRow) -> dict[str, Any]:
    return json.loads(row["details"]) if row["details"] else {}


def compute_row_heatmap(row: GalleryRow) -> np.ndarray:
    """Heat up to the flip; of a class-targeted order, what phase B hid."""
    details = _details(row)
    if "phase_a" not in details:
        flip = row["flip"] if _along_the_order(row) else None
        return compute_pick_heatmap(row["order"], flip, row["n_players"])
    return compute_pick_heatmap(row["order"][details["phase_a"] :], None, row["n_players"])


def format_caption(row: GalleryRow) -> str:
    """How far an order goes, in a line."""
    details = _details(row)
    if "phase_a" in details:
        hidden = f"{details['phase_a']} hidden in phase A"
        if not details["reached"]:
            return f"the class never becomes the prediction ({hidden})"
        return f"{details['phase_b']} players of phase B carry the class ({hidden})"
    if not _along_the_order(row):
        return f"{row['measure']} {row['value']:.3f}"
    if row["auc_probability"] is None:  # of a scalar output
        return f"output {row['log_odds'][0]:.3g} to {row['log_odds'][-1]:.3g}"
    auc = f"AUC {row['auc_probability']:.3f}"
    if row["flip"] is None:
        return f"never flips, {auc}"
    share = row["fraction"][row["flip"]]
    return f"flips at {row['flip']} of {row['n_players']} ({100 * share:.0f} %), {auc}"
