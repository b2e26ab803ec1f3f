"""Load a method by its name, from the library's presets or from the searches in `conf/methods`.

A command finds these searches with `--config-dir benchmarks/attribution/conf`. Those in
`other_searches` also need `plugins=[benchmarks]`.
"""

from pathlib import Path
from typing import Any

from omegaconf import OmegaConf

from pixel_quorum.api.presets import resolve_component
from pixel_quorum.core.components import build_component
from pixel_quorum.runtime.config.composition import compose_cached, load_preset

SEARCHES_PACKAGE = "pkg://benchmarks.attribution.conf"
SEARCH_PRESETS = sorted(path.stem for path in Path(__file__).parent.glob("conf/methods/*.yaml"))


def load_method_settings(name: str) -> dict[str, Any]:
    """Return the settings of the method that a preset defines, as a new dictionary."""
    if name not in SEARCH_PRESETS:
        return load_preset("methods", name)[name]
    config = compose_cached(None, f"hydra.searchpath=[{SEARCHES_PACKAGE}]", f"+methods={name}")
    settings: Any = OmegaConf.to_container(config.methods[name], resolve=True)
    return settings


def build_named_method(name: str) -> Any:
    """Build the method of a preset, or raise UsageError if there is no such preset."""
    if name in SEARCH_PRESETS:
        return build_component(load_method_settings(name), allowed=["benchmarks"])
    return resolve_component("methods", name)
