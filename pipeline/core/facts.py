"""Facts about how a model reads images and how its outputs are read, each with its source.

They are stored with the rows and shown to the user. No fingerprint depends on them.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any, Literal, NamedTuple

SourceKind = Literal["assumed", "unused", "recorded", "given", "unknown"]
"""The state of a fact. `assumed` is a guess, and `unused` is a default that changes no image.

`unknown` occurs only for files that store no sources.
"""
UNUSED_DEFAULTS_KEY = "has_unused_defaults"
"""The setting that tells the workers that no unstated value changes an image. No user sets it."""

INPUT_FACTS = (
    "transform", "colour", "resize", "interpolation", "crop", "scale", "mean", "std", "black",
)  # fmt: skip
OUTPUT_FACTS = ("output", "activation", "gradients")

EXPLAINED_OUTPUTS: dict[str, str] = {
    "logit": "the logit",
    "log_odds": "the log-odds",
    "probability": "the probability",
    "log_probability": "the log-probability",
    "output": "the model's single output",
    "features": "the network's features, for no class",
    "several": "a score of several terms",
    "nothing": "nothing, as a control",
    "unknown": "the output that its own code chooses",
}
"""The phrase for each output that a method can explain."""

RELEASE_CHOICE = "release"
"""`model.preprocessing=release` is short for `model.preprocessing.release=true`."""

TRANSFORM_KEY = "transform"
"""Among a model's sources, this key means that the user's own code has prepared the inputs."""

_WEAKEST_FIRST = ("assumed", "unknown", "given", "recorded")
_RESIZE_MODES = {"center": "cover", "squash": "stretch", "border": "fit"}
_TIMM_DEFAULTS = {
    "interpolation": "bilinear",
    "mean": (0.485, 0.456, 0.406),
    "std": (0.229, 0.224, 0.225),
    "crop_pct": 0.875,
    "crop_mode": "center",
}
"""What timm's transform does for a key that a data config lacks."""


class Source(NamedTuple):
    """Where a value comes from. `origin` is a noun phrase, such as `the checkpoint`."""

    kind: SourceKind
    origin: str


GIVEN = Source("given", "your settings")
OWN_TRANSFORM = Source("given", "your transform")
_TIMM_DEFAULT = Source("assumed", "timm's default")


@dataclass(frozen=True, kw_only=True)
class Fact:
    """One thing that a result depends on.

    Attributes:
        value: The fact as plain values, which JSON can store.
        source: Its state.
        origin: A noun phrase that says where it comes from.
        settings: The settings that replace it. An assumed fact lists only the missing settings.
    """

    value: Any
    text: str
    source: SourceKind
    origin: str
    settings: tuple[str, ...] = ()

    @property
    def is_assumed(self) -> bool:
        """Whether neither the user nor the model has stated this fact."""
        return self.source == "assumed"


def mark_unused_defaults(facts: Mapping[str, Fact]) -> dict[str, Fact]:
    """Mark the unstated steps of the preprocessing as having no effect."""
    return {
        name: replace(fact, source="unused") if name in INPUT_FACTS and fact.is_assumed else fact
        for name, fact in facts.items()
    }


def encode_facts(facts: Mapping[str, Fact]) -> dict[str, dict[str, Any]]:
    """Convert facts to the form in which a file's metadata stores them."""
    return {name: asdict(fact) | {"settings": list(fact.settings)} for name, fact in facts.items()}


def decode_facts(stored: Mapping[str, Mapping[str, Any]]) -> dict[str, Fact]:
    """Restore a result of `encode_facts`, in the order of the steps."""
    return {
        name: Fact(**{**stored[name], "settings": tuple(stored[name]["settings"])})
        for name in (*INPUT_FACTS, *OUTPUT_FACTS, "precision")
        if name in stored
    }


def describe_input(
    preprocessing: Mapping[str, Any],
    sources: Mapping[str, Source],
    default: Source,
    palette: Sequence[Sequence[float]] | None = None,
) -> dict[str, Fact]:
    """Describe the steps from a decoded image to the network's input, in their order.

    `preprocessing` is a timm data config. Its keys that `sources` lacks come from `default`. With a
    `palette`, its mean and std only restore stored inputs, so black is stated in their place.
    """
    config = _TIMM_DEFAULTS | {key: x for key, x in preprocessing.items() if x is not None}
    sources = {
        key: sources.get(key, default) if preprocessing.get(key) is not None else _TIMM_DEFAULT
        for key in config
    } | {key: source for key, source in sources.items() if key == TRANSFORM_KEY}
    # The mean has one value for each colour, so whoever states it also states their order.
    sources.setdefault("rgb_channels", sources["mean"])

    def state(value_and_text: tuple[Any, str], *keys: str) -> Fact:
        weakest = min((sources[key] for key in keys), key=lambda x: _WEAKEST_FIRST.index(x.kind))
        origin = weakest.origin
        if weakest.kind == "assumed":
            if any(sources[key] == GIVEN for key in keys):
                origin = f"{GIVEN.origin} and {origin}"
            keys = tuple(key for key in keys if sources[key].kind == "assumed")
        return Fact(
            value=value_and_text[0],
            text=value_and_text[1],
            source=weakest.kind,
            origin=origin,
            settings=tuple(f"model.preprocessing.{key}" for key in keys if key != TRANSFORM_KEY),
        )

    size = list(config["input_size"])
    if TRANSFORM_KEY in sources:
        text = f"your transform, which gives {_format_size(size)}"
        facts = {"transform": state((size, text), TRANSFORM_KEY)}
    else:
        geometry = ("input_size", "crop_pct", "crop_mode")
        resized_hw = [math.floor(side / config["crop_pct"]) for side in size[1:]]
        mode = _RESIZE_MODES.get(config["crop_mode"], "cover")
        name = config["interpolation"]
        text = name.replace("_no_antialias", " without antialiasing")
        text = text.replace("_float", " without rounding")
        facts = {
            "colour": state(
                _describe_colour(size[0], config.get("rgb_channels")),
                "rgb_channels" if size[0] == 3 else "input_size",
            ),
            "resize": state(_describe_resize(mode, resized_hw), *geometry),
            "interpolation": state((name, text), "interpolation"),
            "crop": state(_describe_crop(mode, resized_hw, size[1:], config["mean"]), *geometry),
        }
    if palette is not None:
        black = list(palette[0]) if palette else None
        text = f"black is {_format_channel_values(black)}" if black else "black has no known value"
        origin = "your inputs"
        return facts | {"black": Fact(value=black, text=text, source="recorded", origin=origin)}
    facts["scale"] = state((255, "divided by 255"), "mean", "std")
    for key in ("mean", "std"):
        values = [float(value) for value in config[key]]
        facts[key] = state((values, f"{key} {_format_channel_values(values)}"), key)
    return facts


def describe_inner_mean(zero: Sequence[float], std: Sequence[float]) -> Fact:
    """Describe the mean that a network subtracts itself, given the input that it turns into 0."""
    mean = [value * std[0] for value in zero]
    text = f"mean {_format_channel_values(mean)} inside the network"
    return Fact(value=mean, text=text, source="recorded", origin="the network")


def name_zero(facts: Mapping[str, Fact]) -> str:
    """Name the colour that a zero in the input stands for, or return no name if it is unknown."""
    if black := facts.get("black"):
        return "black" if black.value and not any(black.value) else ""
    mean = facts.get("mean")
    if mean is None or (mean.is_assumed and "transform" in facts):
        return ""
    return _name_mean(mean.value)


def _name_mean(mean: Sequence[float]) -> str:
    """Name the colour that a normalisation subtracts. A round value is no mean of any images."""
    for level, name in {0.0: "black", 0.5: "mid-grey", 1.0: "white"}.items():
        if all(abs(value - level) < 1 / 255 for value in mean):
            return name
    return "the mean colour" if all(0 < value < 1 for value in mean) else "the subtracted values"


def _describe_colour(n_channels: int, rgb_channels: Sequence[int] | None) -> tuple[str, str]:
    if n_channels != 3:
        name = "grey" if n_channels == 1 else f"{n_channels} channels"
        return name, name
    places = list(rgb_channels or range(3))
    order = "".join(letter for _, letter in sorted(zip(places, "RGB", strict=False)))
    return order, order


def _describe_resize(mode: str, size_hw: list[int]) -> tuple[dict[str, Any], str]:
    """Describe the resizing. `cover` and `fit` keep the aspect ratio, and `stretch` does not."""
    if mode == "stretch":
        text = f"stretched to {_format_size(size_hw)}"
    elif size_hw[0] != size_hw[1]:
        text = f"resized to {'cover' if mode == 'cover' else 'fit into'} {_format_size(size_hw)}"
    else:
        text = f"{'shorter' if mode == 'cover' else 'longer'} side resized to {size_hw[0]}"
    return {"mode": mode, "size": size_hw}, text


def _describe_crop(
    mode: str, resized_hw: list[int], size_hw: list[int], mean: Sequence[float]
) -> tuple[list[int], str]:
    if mode == "stretch" and resized_hw == size_hw:
        return size_hw, "no crop"
    size = _format_size(size_hw)
    if mode == "fit" or resized_hw[0] < size_hw[0]:
        colour = _name_mean(mean) if mode == "fit" else "black"
        steps = "padded" if mode == "fit" and resized_hw <= size_hw else "cropped and padded"
        return size_hw, f"{steps} to {size} with {colour}"
    return size_hw, f"centre crop of {size}"


def _format_size(sides: Sequence[int]) -> str:
    return " x ".join(map(str, sides))


def _format_channel_values(values: Sequence[float]) -> str:
    texts = [f"{value:z.4g}" for value in values]
    return texts[0] if len(set(texts)) == 1 else f"({', '.join(texts)})"
