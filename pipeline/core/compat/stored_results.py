"""Complete the metadata that earlier releases have stored with their rows.

`StoredSettings.parse` calls this once for each file, so its readers need not know any release. A
value that cannot be derived stays None, which means that it is unknown.
"""

from collections.abc import Mapping
from typing import Any

from ..facts import GIVEN, Source, describe_input, encode_facts

HEATMAP_RULES = {"released": "that of version 0.3", "revised": "the current one"}
"""The words for each stored value of `player_maps`."""


def upgrade_metadata(metadata: Mapping[str, Any]) -> dict[str, Any]:
    """Return the entries of a file's metadata as if today's release had written them."""
    upgraded = dict(metadata)
    # Before 0.4, the rules of 0.3 scored every method.
    maps = metadata.get("player_maps", dict.fromkeys(metadata["fingerprints"], "released")) or {}
    upgraded["heatmap_rules"] = {method: HEATMAP_RULES.get(x) for method, x in maps.items()}
    upgraded["outdated_methods"] = [method for method, x in maps.items() if x == "released"]
    # The first releases stored no names, whereas None stands for those of the data set.
    upgraded["knows_class_names"] = "class_names" in metadata
    if "model_facts" not in metadata:
        upgraded["model_facts"] = _derive_input_facts(metadata)
    return upgraded


def _derive_input_facts(metadata: Mapping[str, Any]) -> dict[str, Any]:
    """Describe the stored preprocessing. Only the settings reveal the source of a value."""
    try:
        given = metadata["config"].get("model", {}).get("preprocessing") or {}
        sources = dict.fromkeys(given, GIVEN)
        unknown = Source("unknown", "an earlier release")
        return encode_facts(describe_input(metadata["preprocessing"], sources, unknown))
    except (KeyError, TypeError, AttributeError):  # Readers also open damaged or foreign files.
        return {}
