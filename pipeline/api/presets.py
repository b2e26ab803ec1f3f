"""Build components by the names of the configuration files."""

from collections.abc import Mapping
from dataclasses import replace
from types import MappingProxyType, ModuleType
from typing import Any

from pipeline.answers import Answer, check_answer_fits_model
from pipeline.answers.similarity import Similarity
from pipeline.answers.words import Words
from pipeline.components import build_component
from pipeline.errors import UsageError
from pipeline.models import Model


def load_preset_settings(group: str, name: str) -> dict[str, Any]:
    """What commands compose of conf/<group>/<name>.yaml."""
    return _composition().load_preset(group, name)


def build_preset(group: str, name: str) -> Any:
    """The component of conf/<group>/<name>.yaml, None where there is no such file."""
    if name not in _composition().list_presets(group):
        return None
    node = load_preset_settings(group, name)
    return build_component(node if "_target_" in node else node[name])


def build_model_component(name: str) -> Any:
    """The model that a command makes of `model=<name>`."""
    if found := build_preset("model", name):
        return found
    from pipeline.config.shorthands import Shorthand, resolve_shorthand

    choice, given = resolve_shorthand("model", name) or Shorthand("timm", {"name": name})
    return build_component(load_preset_settings("model", choice) | dict(given))


def select_answer(
    model: Model, given: Any, words: Mapping[str, str | None] = MappingProxyType({})
) -> Answer | None:
    """The answer to explain: the one that is `given`, by name or itself, or else the usual one of
    what the model gives; None for a class. `words`: settings of an answer in words, None for its
    own. Raises UsageError where the model gives no such."""
    kind = getattr(model.module, "answer_kind", None)
    found = resolve_component("answer", given or kind) if given or kind else None
    check_answer_fits_model(found, model)
    said = {name: text for name, text in words.items() if text is not None}
    if isinstance(found, Similarity) and "prompt" in said:
        found = replace(found, text=said.pop("prompt"))
    if said and not isinstance(found, Words):
        raise UsageError(f"{', '.join(said)}: {model.name} answers no prompts; leave it out")
    return replace(found, **said) if isinstance(found, Words) else found


def resolve_component(group: str, given: Any) -> Any:
    """`given` itself, or the component that it names. Raises UsageError for an unknown name."""
    if not isinstance(given, str):
        return given
    found = build_preset(group, given)
    if found is None:
        known = ", ".join(_composition().list_presets(group))
        raise UsageError(f"{group}={given!r} does not exist: choose from {known}")
    return found


def _composition() -> ModuleType:
    """Hydra is loaded with it, which only presets need."""
    from pipeline.config import composition

    return composition
