"""Build components from the names and shortcuts that the Python API accepts.

A preset is a file `conf/<group>/<name>.yaml`. The functions here import
`pixel_quorum.runtime.config` only when they need a preset, because that package loads Hydra.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from types import MappingProxyType
from typing import Any

from ..attribution.methods.function import wrap_function
from ..attribution.metrics.function import wrap_metric_function
from ..core.components import build_component
from ..errors import UsageError
from ..inference.answers import Answer, check_answer_fits_model
from ..inference.answers.box import Box
from ..inference.answers.similarity import Similarity
from ..inference.answers.words import Words
from ..models import Model
from .images import InputImage, get_image_size


def build_preset(group: str, name: str) -> Any:
    """Build the component of `conf/<group>/<name>.yaml`, or return None if there is no preset."""
    from ..runtime.config.composition import list_presets, load_preset

    preset, _, alias = name.partition(".") if group == "methods" else (name, "", "")
    if preset not in list_presets(group) or (name != preset and not alias.isidentifier()):
        return None
    settings = load_preset(group, name)
    if "_target_" not in settings and len(settings) > 1:
        raise UsageError(f"method={name!r}: These are several methods. Use compare_methods.")
    return build_component(settings if "_target_" in settings else settings[alias or preset])


def resolve_component(group: str, component_or_name: Any) -> Any:
    """Turn an argument that is either a component or the name of a preset into a component."""
    if not isinstance(component_or_name, str):
        wrap = {"methods": wrap_function, "metrics": wrap_metric_function}.get(group)
        return wrap(component_or_name) if wrap else component_or_name
    component = build_preset(group, component_or_name)
    if component is None:
        from ..runtime.config.composition import list_presets

        argument = {"methods": "method", "metrics": "metric"}.get(group, group)
        raise UsageError(
            f"{argument}={component_or_name!r}: There is no preset with this name. Use one of "
            f"{', '.join(list_presets(group))}."
        )
    return component


def build_model_component(name: str) -> Any:
    """Build the component that `model=<name>` selects in a command, without loading weights."""
    if component := build_preset("model", name):
        return component
    from ..runtime.config.composition import load_preset
    from ..runtime.config.shorthands import Shorthand, resolve_shorthand

    preset_name, overrides = resolve_shorthand("model", name) or Shorthand("timm", {"name": name})
    return build_component(load_preset("model", preset_name) | dict(overrides))


def select_answer(
    model: Model, answer: Any, texts: Mapping[str, str | None] = MappingProxyType({})
) -> Answer | None:
    """Decide which part of a model's output is explained, or return None for a class.

    `answer` may name a preset, and None chooses the usual answer for this kind of model. `texts`
    holds the caller's `prompt` and `phrase`, where None keeps the answer's own setting.
    """
    choice = answer or getattr(model.module, "answer_kind", None)
    selected = resolve_component("answer", choice) if choice else None
    check_answer_fits_model(selected, model)
    overrides = {name: text for name, text in texts.items() if text is not None}
    if isinstance(selected, Words):
        return replace(selected, **overrides)
    if isinstance(selected, Similarity) and "prompt" in overrides:
        selected = replace(selected, text=overrides.pop("prompt"))
    if overrides:
        names = ", ".join(overrides)
        raise UsageError(
            f"{names}: The model {model.name} does not reply to prompts. Call it without {names}."
        )
    return selected


def build_box_answer(answer: Any, box: Sequence[float], image: InputImage) -> Box:
    """Build the answer that explains a detector's score for a box that the caller chose.

    `box` is (left, top, right, bottom) in pixels of the image before any resizing. The result holds
    it as clipped fractions of the image's size. If `answer` is a `Box`, its other settings are
    kept.
    """
    if len(box) != 4:
        raise UsageError(f"box={box}: Pass four numbers in pixels: left, top, right, bottom.")
    width, height = get_image_size(image)
    sides = (width, height, width, height)
    fractions = [float(coordinate) / side for coordinate, side in zip(box, sides, strict=True)]
    base_answer = answer if isinstance(answer, Box) else Box()
    return replace(base_answer, at=[min(1.0, max(0.0, fraction)) for fraction in fractions])
