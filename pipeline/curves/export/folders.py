"""Name the folder of each group of rows, from nothing but the group itself.

A name therefore stays the same whatever else the run directory holds. Rows that only evaluate the
same order in different ways share a folder.
"""

from typing import NamedTuple

from ...attribution.methods.banzhaf_pairs import BanzhafPairs
from ...attribution.methods.base import Method, MethodTraits
from ...attribution.methods.own_players import OwnPlayers
from ...attribution.methods.pairwise import Pairwise
from ...core.components.plugin_errors import is_plugin
from ...core.system.file_names import escape_name
from ...studies.base.titles import LABEL_HEADINGS, GroupKey
from ..export_options import MASK_KINDS

GROUP_COLUMNS = [
    *("method", *LABEL_HEADINGS, "weights", "objective"),
    *("fingerprint", "order_fingerprint"),
]
"""Rows with equal values in these columns form a group."""
ID_LENGTH = 10
KINDS_BY_METRIC = ("overlay", "steps")
"""These kinds of export differ between the metrics that have scored one order."""


class MapFolder(NamedTuple):
    """The folder of a group's maps.

    Attributes:
        name: The name of the directory or Zarr group, or the start of the names of the tars.
        objective: The objective of the maps, or None if all objectives have the same maps.
    """

    name: str
    objective: str | None


def choose_folder(what: str, group: GroupKey, method: Method | None) -> MapFolder:
    """Return the folder of a group, whose method is None if it cannot be built."""
    if what == "pairs":
        is_shared = isinstance(method, BanzhafPairs)
    else:
        is_shared = what not in (*KINDS_BY_METRIC, *MASK_KINDS) and _has_one_map(method)
    objective = None if is_shared else group["objective"]
    return MapFolder(name_folder(group["method"], objective, get_map_id(what, group)), objective)


def name_folder(method: str, objective: str | None, map_id: str) -> str:
    """Return a name such as `moxi_fast.insertion-3f2a9c0d11`."""
    title = escape_name(method) if objective is None else f"{escape_name(method)}.{objective}"
    return f"{title}-{escape_name(map_id[:ID_LENGTH])}"


def get_map_id(what: str, group: GroupKey) -> str:
    """Return the fingerprint that all rows with the same map have in common.

    This is normally the fingerprint of the order. An order from another model is not shared with
    that model's rows, because that model may have seen images of another size.
    """
    if what in KINDS_BY_METRIC or group["order_model"] is not None:
        return group["fingerprint"]
    return group["order_fingerprint"] or group["fingerprint"]


def _has_one_map(method: Method | None) -> bool:
    """Check whether a method is known to give both objectives the same order and heatmap."""
    if isinstance(method, OwnPlayers):
        return _has_one_map(method.method)
    # The methods for pairs walk through their interactions once for each objective.
    if method is None or isinstance(method, BanzhafPairs | Pairwise):
        return False
    traits = MethodTraits(method)
    if traits.has_separate_orders or (traits.searches and traits.has_separate_orders is None):
        return False
    is_declared = traits.has_separate_orders is False or traits.has_pooled_heatmap is True
    return (is_declared or not is_plugin(method)) and len(method.objectives) > 1
