"""Upgrade the metadata of a Parquet file, and say which of its rows predate a correction."""

from collections.abc import Iterator, Mapping
from typing import Any

from . import version2
from .settings import upgrade_settings

HEATMAP_RULES = {"released": "that of version 0.3", "revised": "the current one"}
"""The words for each stored value of `player_maps`."""
METRICS_OVER_PLAYERS = (
    "complexity",
    "mas",
    "monotonicity",
    "regions",
    "sanity",
    "srg",
    "stability",
)
TOKEN_METHODS = (
    *("attention_relevance", "grad_eclip", "legrad", "libra_fullgrad", "rollout", "tokentm"),
)
"""The modules of the methods whose cells version 0.5 has read as flat blocks over patches."""
COARSE_METHODS = (*TOKEN_METHODS, "function", "libragrad", "stored_heatmaps")
"""The modules of the methods whose heatmaps version 0.2 may have enlarged into flat blocks."""


def upgrade_provenance(provenance: Mapping[str, Any]) -> dict[str, Any]:
    """Return the record of some rows with today's settings."""
    if not isinstance(settings := provenance.get("config"), dict):
        return dict(provenance)
    if version2.is_version2(provenance):
        settings = version2.complete_settings(settings)
    metric_name = (provenance.get("metric_list") or {}).get("name", "")
    settings = upgrade_settings(settings, metric_name)
    if "treats_methods_alike" not in provenance:
        for component in _iter_components(settings):
            if _get_own_module(component) == "kernel_shap":
                component.setdefault("read", "probability")
    return {**provenance, "config": settings} | _withdraw_confirmations(provenance)


def _withdraw_confirmations(provenance: Mapping[str, Any]) -> dict[str, Any]:
    """Show a preprocessing as assumed if version 0.7 has confirmed it merely by its accuracy."""
    if not isinstance(facts := provenance.get("model_facts"), dict):
        return {}
    upgraded = {
        name: fact | {"source": "assumed"} if fact.get("source") == "confirmed" else fact
        for name, fact in facts.items()
    }
    return {"model_facts": upgraded}


def describe_corrections(provenance: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields of `StoredSettings` that depend on which release has written the rows."""
    # Before 0.4, the rules of 0.3 scored every method.
    released = dict.fromkeys(provenance["fingerprints"], "released")
    maps = provenance.get("player_maps", released) or {}
    return {
        "heatmap_rules": {method: HEATMAP_RULES.get(rules) for method, rules in maps.items()},
        "outdated_methods": [method for method, rules in maps.items() if rules == "released"],
        "unusable_fingerprints": [*_list_block_rows(provenance), *_list_unequal_rows(provenance)],
        "shares_sample": _has_shared_sample(provenance),
        # The first releases stored no names, whereas None stands for those of the data set.
        "knows_class_names": "class_names" in provenance,
        # Version 0.4 read log-probabilities in place of the logits behind a final softmax.
        "may_read_behind_softmax": "gradients" not in (provenance.get("model_facts") or {}),
    }


def _has_shared_sample(provenance: Mapping[str, Any]) -> bool:
    """Check whether version 0.5 or earlier has drawn partners or donors from its 64 images."""
    parts = [provenance["config"].get(name) for name in ("metrics", "masking", "curve_masking")]
    modules = set(map(_get_own_module, _iter_components(parts)))
    return "draws" not in provenance and not modules.isdisjoint({"mosaic", "donors"})


def _list_block_rows(provenance: Mapping[str, Any]) -> list[str]:
    """Return the fingerprints under which version 0.2 may have scored a heatmap as flat blocks.

    Right rows have the same fingerprints, because only a method's result shows whether it is
    coarse.
    """
    settings = provenance["config"]
    if "smooths_heatmaps" in (provenance.get("metric_traits") or {}):
        return []
    if all(
        _get_own_module(x) in METRICS_OVER_PLAYERS for x in settings.get("metrics", {}).values()
    ):
        return []
    return [
        fingerprint
        for method, fingerprint in provenance["fingerprints"].items()
        if _get_own_module(settings["methods"].get(method, {})) in (*COARSE_METHODS, None)
    ]


def _list_unequal_rows(provenance: Mapping[str, Any]) -> list[str]:
    """Return the fingerprints under which version 0.5 has enlarged or scaled heatmaps unequally."""
    settings = provenance["config"]
    if "treats_methods_alike" in provenance:
        return []
    return [
        fingerprint
        for method, fingerprint in provenance["fingerprints"].items()
        for parts in [[(settings.get("methods") or {}).get(method), settings.get("metrics")]]
        if {*map(_get_own_module, _iter_components(parts))} & {*TOKEN_METHODS, "stability"}
    ]


def _iter_components(tree: Any) -> Iterator[dict[str, Any]]:
    if isinstance(tree, dict) and isinstance(tree.get("_target_"), str):
        yield tree
    if isinstance(tree, dict | list):
        for value in tree.values() if isinstance(tree, dict) else tree:
            yield from _iter_components(value)


def _get_own_module(component: Mapping[str, Any]) -> str | None:
    """Return the last name of the module that defines a component, or None for a plugin."""
    path = component.get("_target_", "").split(".")
    return path[-2] if path[0] == "pixel_quorum" else None
