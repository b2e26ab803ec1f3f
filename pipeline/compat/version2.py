"""What rows of version 2 would be called today, by the metadata of their part: no model is loaded.

Since version 3 addresses know classes and their versions, and rows say what things truly are. What
is computed is the same, so rows keep counting: under the address that version 3 gave them, which is
today's until the `version` of a class that took part is raised.
"""

import json
from collections.abc import Mapping
from types import SimpleNamespace
from typing import Any

import timm

from pipeline.compat import settings
from pipeline.components import content
from pipeline.errors import UsageError
from pipeline.studies.work import explained

VERSION = 3
"""Of rows, since which addresses are made as they are today."""
VERSIONS = {"pipeline.methods.shapley.ShapleyPermutation": 2}
"""Of classes when version 3 began; all others had 1."""
LATER = {"orders": None, "plugins": [], "published": {}, "table": None}


def made_before(said: bytes) -> dict[str, Any]:
    """Metadata of version 2 with settings in today's words."""
    made = json.loads(said)
    config = settings.current(LATER | made["config"])
    for node in config["methods"].values():
        _by_forwards(node, config.get("players", {}).get("grid"))
    return made | {"config": config, "schema_version": VERSION}


def shared(made: Mapping[str, Any]) -> tuple[Any, dict[str, Any]]:
    """The model's name, and what all addresses say of model and data."""
    node, digest = made["config"]["model"], made["weights_hash"]
    network = _network(node)
    model: Any = SimpleNamespace(
        weights_hash=digest,
        preprocessing=made["preprocessing"],
        module=network,
        class_names=(),
        output="scalar",  # nothing is asked of it
    )
    _, _, said = explained(made["config"], model)
    return _name(node, network, digest), said | {"schema": VERSION}


def content_then(component: Any) -> Any:
    """What a component is, its class of the version that it had."""
    return _then(content(component))


def _then(node: Any) -> Any:
    if isinstance(node, list):
        return [_then(one) for one in node]
    if not isinstance(node, Mapping):
        return node
    found = {key: _then(value) for key, value in node.items()}
    return found | ({"version": VERSIONS.get(found["class"], 1)} if "class" in found else {})


def _by_forwards(node: dict[str, Any], grid: int | None) -> None:
    """Shapley values by so many orders are those by as many forwards, which are counted today."""
    if grid and grid > 1 and node.get("permutations"):
        node["forwards"] = (grid**2 - 1) * node.pop("permutations")


def _network(node: Mapping[str, Any]) -> Any:
    """What is known of a network without building it."""
    if "name" not in node:  # the classifier of jobs.setsum
        return type("VisionTransformer", (), {})()
    known = None if ":" in node["name"] else timm.get_pretrained_cfg(node["name"])
    if known is None:
        raise UsageError(f"{node['name']}: nobody knows its architecture without loading it")
    return SimpleNamespace(pretrained_cfg={"architecture": known.architecture, "tag": known.tag})


def _name(node: Mapping[str, Any], network: Any, digest: str) -> str:
    """What rows call a model; by its weights' hash where its name alone could mean others."""
    if "name" not in node:
        return f"setsum@{digest[:8]}"
    known = network.pretrained_cfg
    if node["weights"].startswith("package:"):
        return known["architecture"]
    if node["weights"] != "hub":
        return f"{known['architecture']}@{digest[:8]}"
    name = ".".join(filter(None, (known["architecture"], known["tag"])))
    return f"{name}@{digest[:8]}" if node.get("kwargs") else name
