"""Build the data with which the report's gallery draws the orders of one image.

A tile is one row of the run, encoded compactly for the page. The report's JavaScript reads the keys
of a tile, so they must match on both sides.
"""

import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, TypedDict

import numpy as np

from ...analysis.report import GroupName, encoding
from ...analysis.report.gallery import Gallery
from ...analysis.report.image_reader import GalleryRow, RunImageReader
from ...attribution.methods.pairs.details import PairDetails
from ...core.storage import RunDir
from ...core.storage.provenance import keep_distinct_settings
from ...errors import UsageError
from ..analysis.row_settings import RowSettings, mark_whole_curves, read_row_settings
from ..rows import get_method_order
from ..stored_gains import find_gaining_players, read_pair_interactions
from .column_titles import build_column_titles, describe_as_column
from .pair_links import describe_pairs, draw_links, iter_pair_rows

CURVE_ENCODERS = {
    "fraction": encoding.encode_unit_uint16,
    "probability": encoding.encode_unit_uint16,
    "log_odds": encoding.encode_log_odds,
    "top1": encoding.encode_booleans,
}
"""The function that encodes each column of a curve for the page."""


class BestRegion(TypedDict):
    """The prefix of an insertion order that the gallery shows.

    Attributes:
        k: The number of players, which means all players if it exceeds the order's length.
        cured: Whether the region corrects a mistake.
    """

    k: int
    cured: bool
    caption: str


SearchFields = dict[str, str | BestRegion | None]
"""The fields of a tile that only the order of a search has."""


class OrderGallery(Gallery):
    """Gives each row its `RowSettings` as "settings", and their `StoredMetric` as "metric".

    The `order` of these rows is the method's own, and `curve_order` is that of the curve.

    `name_column` returns the title of the main table's column for a fingerprint and an objective.
    """

    def __init__(
        self,
        run: RunDir,
        names: Mapping[str, GroupName],
        plugins: Sequence[str],
        name_column: Callable[[str, str], str] = lambda fingerprint, objective: "",
    ):
        super().__init__(run, names, plugins)
        self._name_column = name_column
        self._all_settings = keep_distinct_settings(run.read_stored_settings())
        self._settings: dict[str, RowSettings] = {}

    def add_display_columns(self, row: GalleryRow) -> GalleryRow:
        """Add the names, the metric and the method's own order to a copy of a row."""
        fingerprint = row["fingerprint"]
        if fingerprint not in self._settings:
            self._settings |= read_row_settings(
                self._all_settings, {fingerprint: row["judge"]}, self._plugins
            )
        settings = self._settings[fingerprint]
        column = self._name_column(fingerprint, row["objective"])
        named_row = super().add_display_columns(row) | {"order": get_method_order(row)}
        named_row["curve_order"] = row["order"]
        return named_row | {"settings": settings, "metric": settings.metric, "column": column}


def build_tiles(rows: Sequence[GalleryRow], reader: RunImageReader) -> Iterable[Mapping[str, Any]]:
    """Yield one gallery tile for each successful row of the image that `reader` has open.

    The first tile of each order that a search produced also gets its gain map, and for insertion
    the best region. The rows are sorted so that this region comes from the curve under the search's
    own masking, if the run has that curve.
    """
    seen_fields = set()
    undrawn_pairs = {row["order_fingerprint"]: details for row, details in iter_pair_rows(rows)}
    for row in sort_rows(rows):
        regions_HW = reader.compute_regions(row)
        search_fields: SearchFields = {"values": None, "region": None}
        # Migrated rows have no order fingerprint.
        order_id = (row["order_fingerprint"] or row["fingerprint"], *row["order"])
        for name, value in _build_search_fields(row, reader).items():
            if (name, order_id) not in seen_fields:
                seen_fields.add((name, order_id))
                search_fields[name] = value
        tile = _encode_row(row, reader) | {"regions": reader.register_regions(regions_HW)}
        tile |= search_fields
        if details := undrawn_pairs.pop(row["order_fingerprint"], None):
            picture = encoding.encode_rgb_image(draw_links(reader.pixels_HWC, regions_HW, details))
            tile["links"] = {"picture": picture, "caption": describe_pairs(details)}
        yield tile


def sort_rows(rows: Sequence[GalleryRow]) -> list[GalleryRow]:
    """Sort rows for display: insertion first, then those under their own masking, then by title."""
    return sorted(
        rows,
        key=lambda row: (
            row["objective"] != "insertion",
            row["curve_masking"] != row["masking"],
            row["title"],
        ),
    )


def compute_row_heatmap(row: GalleryRow, reader: RunImageReader) -> np.ndarray:
    """Return `compute_step_heatmap`, or the gains of a search whose prediction never changes."""
    if "phase_a" not in _get_details(row) and get_flip(row) is None:
        gain_map_N = find_gaining_players(row, reader.build_method)
        if gain_map_N is not None:
            return gain_map_N
    return compute_step_heatmap(row)


def compute_step_heatmap(row: GalleryRow) -> np.ndarray:
    """Highlight a row's order up to its flip, or whole without one, by values from 0 to 1 (N,).

    For a class-targeted order, it highlights the players that support the target, which its phase B
    hid.
    """
    details = _get_details(row)
    if "phase_a" in details:
        return compute_pick_heatmap(row["order"][details["phase_a"] :], None, row["n_players"])
    return compute_pick_heatmap(row["order"], get_flip(row), row["n_players"])


def get_flip(row: GalleryRow) -> int | None:
    """Return the step of the order at which the target becomes or stops being the top-1 class."""
    return row["flip"] if curve_follows_order(row) else None


def compute_pick_heatmap(order: list[int], flip: int | None, n_players: int) -> np.ndarray:
    """Return a heatmap that highlights the first players of an order, as in Fig. 4 of MoXI.

    With K = `flip`, the t-th player gets (K - t + 1) / K, and all later players get 0. If `flip` is
    None, K is the length of the order.
    """
    picks = order[:flip]
    heatmap_N = np.zeros(n_players)
    heatmap_N[picks] = np.arange(len(picks), 0, -1) / max(1, len(picks))
    return heatmap_N


def find_best_prefix(row: GalleryRow, *, top1: bool = False) -> int:
    """Return the number of players, from 1 up, at which an insertion curve is highest.

    With `top1`, only steps at which the target is the top-1 class count. The result is 0 if no step
    qualifies.
    """
    probability_G = np.asarray(row["probability"][1:])
    qualifies_G = np.asarray(row["top1"][1:]) if top1 else np.ones(len(probability_G), dtype=bool)
    if not qualifies_G.any():
        return 0
    return int(np.where(qualifies_G, probability_G, -1).argmax()) + 1


def describe_best_region(row: GalleryRow, reader: RunImageReader) -> BestRegion:
    """Choose the prefix of an insertion order that the gallery shows as its region.

    If the target differs from the prediction, this is the best prefix for which the model predicts
    the target. If there is no such prefix or no mistake, it is the highest point of the curve.
    """
    is_mistake = row["target"] != row["prediction"]
    correcting_prefix = find_best_prefix(row, top1=True) if is_mistake else 0
    n_visible = correcting_prefix or find_best_prefix(row)
    percent_visible = 100 * row["fraction"][n_visible]
    if correcting_prefix:
        class_name = reader.format_class(row["target"])
        region = (
            f"without the dark regions ({100 - percent_visible:.0f}% of the pixels) the prediction "
            f"is {class_name}"
        )
    else:
        region = f"{percent_visible:.0f}% of the pixels"
        if is_mistake:
            region += ", but the target is never the prediction"
    caption = (
        f"{region}: probability {row['probability'][n_visible]:.3f}, "
        f"{row['probability'][-1]:.3f} for the whole image"
    )
    return {"k": n_visible, "cured": bool(correcting_prefix), "caption": caption}


def format_caption(row: GalleryRow) -> str:
    """Summarise a successful row, as in `flips at 3 of 49 (6%), AUC 0.812`."""
    details = _get_details(row)
    if "phase_a" in details:
        hidden = f"{details['phase_a']} hidden in phase A"
        if not details["reached"]:
            return f"the class never becomes the prediction ({hidden})"
        return f"{details['phase_b']} regions of phase B support the class ({hidden})"
    if not curve_follows_order(row):
        name = "value" if row["column"] else f"{_name_value(row)}:"
        return f"{name} {row['value']:.3f}"
    if row["auc_probability"] is None:  # The model has a scalar output.
        return f"output {row['log_odds'][0]:.3g} to {row['log_odds'][-1]:.3g}"
    auc = f"AUC {row['auc_probability']:.3f}"
    if row["flip"] is None:
        return f"never flips, {auc}"
    percent = 100 * row["fraction"][row["flip"]]
    return f"flips at {row['flip']} of {row['n_players']} ({percent:.0f}%), {auc}"


def _name_value(row: GalleryRow) -> str:
    """Return the title of a result's metric, such as "insertion AUC, imputed patches"."""
    fingerprint = row["fingerprint"]
    is_sampled = {(fingerprint, row["objective"]): row.get("stride") is not None}
    settings = mark_whole_curves({fingerprint: row["settings"]}, is_sampled)[fingerprint]
    column = describe_as_column(row | {"lacks_auc": row["auc_probability"] is None}, settings)
    return build_column_titles([column])[0]


def _encode_row(row: GalleryRow, reader: RunImageReader) -> dict[str, Any]:
    """Encode the fields that every tile has. The curve is included only if it can be replayed.

    Fields that do not apply to the row are None.
    """
    follows_order = curve_follows_order(row)
    # Tested pairs are drawn as links instead.
    shows_matrix = row["pairs"] and not PairDetails.parse(row["details"])
    tile = {
        "title": row["title"],
        "method": row["method"],
        "objective": row["objective"],
        "column": row["column"],
        "n": row["n_players"],
        "caption": format_caption(row),
        "summary": _summarize_flip(row) if follows_order else None,
        "flip": row["flip"] if follows_order else None,
        "order": encoding.encode_integers(row["order"]),
        "heat": encoding.encode_unit_uint8(compute_row_heatmap(row, reader)),
        "pairs": _encode_pairs(row) if shows_matrix else None,
    }
    if "phase_a" in _get_details(row):
        return tile
    if follows_order:
        return tile | _encode_curve(row)
    has_curve = row["fraction"] is not None or row.get("stride") is not None
    has_curve &= row["curve_order"] is not None  # A wrong order of an old row is withheld.
    if has_curve and row["metric"].takes_players(row.get("measure"), row["objective"]):
        # An estimate lacks most steps. A metric that ranks pixels has an order of its own.
        curve = _encode_curve(row) | {"flip": row["flip"]} if row.get("stride") is None else {}
        tile["replay"] = {"order": encoding.encode_integers(row["curve_order"]), **curve}
    return tile


def _encode_curve(row: GalleryRow) -> dict[str, Any]:
    return {x: encode(row[x]) for x, encode in CURVE_ENCODERS.items() if row[x] is not None}


def _summarize_flip(row: GalleryRow) -> str | None:
    """Return the short caption of a row's card, or None if its curve has no flip."""
    if row["flip"] is None or row["probability"] is None:
        return None
    if row["flip"] == 0 and row["objective"] == "insertion":
        return "a blank image gives it too"
    return f"{row['flip']} of {row['n_players']}, probability {row['probability'][row['flip']]:.2f}"


def _build_search_fields(row: GalleryRow, reader: RunImageReader) -> SearchFields:
    """Return the gain map and, for insertion, the best region of a search's order."""
    fields: SearchFields = {}
    if (gain_map_N := find_gaining_players(row, reader.build_method)) is not None:
        fields["values"] = encoding.encode_unit_uint8(gain_map_N)
    if row["objective"] == "insertion" and _is_search_result(row, reader):
        fields["region"] = describe_best_region(row, reader)
    return fields


def _encode_pairs(row: GalleryRow) -> dict[str, float | str]:
    """Encode pairwise interactions in `torch.triu_indices` order, with 0 mapped to 0.5."""
    pairs_P = read_pair_interactions(row, row["pairs"], row["settings"].method)
    largest = float(np.abs(pairs_P).max()) or 1.0
    scaled = 0.5 + pairs_P / largest / 2
    return {"largest": largest, "halves": encoding.encode_unit_uint8(scaled)}


def curve_follows_order(row: GalleryRow) -> bool:
    """Return whether a row has a curve with one step per player, the most important first."""
    has_whole_curve = row["fraction"] is not None and row.get("stride") is None
    return has_whole_curve and row["metric"].follows_order(row.get("measure"), row["objective"])


def _is_search_result(row: GalleryRow, reader: RunImageReader) -> bool:
    """Return whether a search produced the row's order, and the row has a curve along it."""
    if not row["order"] or "phase_a" in _get_details(row) or row["probability"] is None:
        return False
    try:
        return curve_follows_order(row) and reader.build_method(row).searches
    except UsageError:  # The method's class no longer exists.
        return False


def _get_details(row: GalleryRow) -> dict[str, Any]:
    """Return the parsed JSON column `details`, or an empty mapping."""
    return json.loads(row["details"]) if row["details"] else {}
