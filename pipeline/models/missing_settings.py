"""Write the request for what a model's files do not record, with the settings to paste."""

import math
from collections.abc import Collection
from decimal import Decimal

from ..core.facts import GIVEN, RELEASE_CHOICE
from .model import Model
from .preprocessing import NO_ANTIALIAS, round_crop_pct
from .sources import has_release

GEOMETRY_ADVICE = (
    "Resize((224, 224)) is crop_pct:1.0,crop_mode:squash, and Resize(256) with CenterCrop(224) is "
    "crop_pct:0.875,crop_mode:center."
)
INTERPOLATION_ADVICE = (
    f"torchvision's Resize is interpolation:bilinear, but OpenCV and Albumentations are "
    f"{NO_ANTIALIAS}."
)
OUTPUT_ADVICE = (
    "Use softmax if the classes exclude each other, and sigmoid if each label has a probability of "
    "its own, as with a binary cross-entropy."
)


def ask_for_missing(model: Model, keys: Collection[str], *, asks_output: bool = False) -> str:
    """Return the request for some keys of the preprocessing and for the output, or no text."""
    topics, settings, advice = [], [], []
    if keys:
        values = ",".join(f"{key}:{_format_value(model.preprocessing[key])}" for key in keys)
        topics.append("how its images were prepared")
        settings.append(f'"model.preprocessing={{{values}}}"')
        if releases := [model.sources[key] for key in keys if has_release(model.sources[key])]:
            advice.append(
                f"The shown values are those of {releases[0].origin}, which "
                f"model.preprocessing={RELEASE_CHOICE} chooses too."
            )
        if {"crop_pct", "crop_mode"} & {*keys}:
            advice.append(GEOMETRY_ADVICE)
        if "interpolation" in keys:
            advice.append(INTERPOLATION_ADVICE)
        advice.append(
            "For any other steps, such as a crop before the resize, pass `transform` in Python."
        )
    if asks_output:
        topics.append("what its outputs mean")
        settings.append('"model.output=softmax"')
        advice.append(OUTPUT_ADVICE)
    if not topics:
        return ""
    return (
        f"Neither the model's files nor your settings state {' and '.join(topics)}. Add "
        f"{' '.join(settings)} to the settings, after you have replaced each value by that of your "
        f"training. {' '.join(advice)}"
    )


def ask_for_resized_side(model: Model) -> str:
    """Ask which size a `crop_pct` means if it looks like a quotient that was rounded up.

    timm rounds the resized side down, so 0.873 for 96 / 110 gives 109 pixels. Values with fewer
    than three decimals and the usual 0.875 are no such quotients.
    """
    if model.sources.get("crop_pct") != GIVEN:
        return ""
    side, crop_pct = min(model.input_hw), model.preprocessing["crop_pct"]
    n_decimals = -int(Decimal(str(crop_pct)).as_tuple().exponent)
    lower = math.floor(side / crop_pct)
    if n_decimals < 3 or crop_pct == 0.875 or round(side / (lower + 1), n_decimals) != crop_pct:
        return ""
    meant, literal = (round_crop_pct(side, resized) for resized in (lower + 1, lower))
    return (
        f"crop_pct={crop_pct} is about {side} / {lower + 1}, but timm would resize to {lower} "
        f'pixels. Add "model.preprocessing.crop_pct={meant}" for {lower + 1} pixels, or give '
        f"{literal} for {lower}."
    )


def _format_value(value: object) -> str:
    return str(list(value) if isinstance(value, tuple) else value).replace(" ", "")
