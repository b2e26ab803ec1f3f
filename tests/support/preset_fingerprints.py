"""Compute the fingerprint of every preset and experiment in conf/, and of the benchmarks' searches.

After a change that is meant to invalidate stored rows, run
`python -m tests.support.preset_fingerprints` to rewrite fixtures/preset_fingerprints.json.
"""

import json
from importlib import import_module
from pathlib import Path
from typing import Any

from benchmarks.attribution.presets import SEARCH_PRESETS, load_method_settings
from pixel_quorum.core.components import build_component, compute_fingerprint, describe_component
from pixel_quorum.data import get_dataset_fingerprint_settings
from pixel_quorum.runtime.config import CONF_DIR
from pixel_quorum.runtime.config.composition import load_preset
from pixel_quorum.runtime.config.error_messages import read_experiment_jobs
from pixel_quorum.studies.base.work.fingerprints import select_model_identity

FINGERPRINTS_PATH = Path(__file__).parents[1] / "fixtures" / "preset_fingerprints.json"
GROUPS = ("answer", "dataset", "masking", "methods", "metrics", "model", "players")
ROLES = ("answer", "dataset", "masking", "model", "players")


def fingerprint_component(role: str, node: Any) -> str:
    """Fingerprint a component. Data sets and models are not opened; their settings stand in."""
    if role == "dataset":
        return compute_fingerprint(get_dataset_fingerprint_settings(node))
    return compute_fingerprint(
        select_model_identity(node)
        if role == "model"
        else describe_component(build_component(node, allowed=["benchmarks"]))
    )


def list_pinned_presets() -> list[str]:
    """List the presets whose fingerprints are pinned, as `<group>/<name>`."""
    presets = [f"{group}/{path.stem}" for group in GROUPS for path in (CONF_DIR / group).iterdir()]
    return [*presets, *(f"methods/{name}" for name in SEARCH_PRESETS)]


def fingerprint_preset(preset: str) -> str:
    """Fingerprint a preset, given as `<group>/<name>`."""
    group, name = preset.split("/")
    if group == "methods" and name in SEARCH_PRESETS:
        return fingerprint_component(group, load_method_settings(name))
    settings = load_preset(group, name)
    if group == "methods" and len(settings) > 1:
        return fingerprint_experiment({group: settings})
    return fingerprint_component(group, settings[name] if group == "methods" else settings)


def fingerprint_experiment(settings: dict[str, Any]) -> str:
    """Fingerprint all components in an experiment's settings."""
    nodes = {role: settings.get(role) for role in ROLES}
    if metric := next(iter(settings.get("metrics", {}).values()), None):  # It is the paper's.
        maskings = [settings["masking"], *settings.get("curve_maskings", {}).values()]
        nodes |= {"judge": metric, "curve_masking": maskings[-1]}
    parts = {role: fingerprint_component(role, node) for role, node in nodes.items() if node}
    methods = {
        name: fingerprint_component("methods", node) for name, node in settings["methods"].items()
    }
    return compute_fingerprint(parts | {"methods": methods})


if __name__ == "__main__":
    fingerprints = {preset: fingerprint_preset(preset) for preset in list_pinned_presets()}
    for path in (CONF_DIR / "experiment").glob("*.yaml"):
        main = import_module(f"pixel_quorum.jobs.{read_experiment_jobs(path)[0]}").main
        fingerprints[f"experiment/{path.stem}"] = fingerprint_experiment(
            main.settings([f"experiment={path.stem}"])
        )
    FINGERPRINTS_PATH.write_text(json.dumps(fingerprints, indent=1, sort_keys=True) + "\n")
