"""Write the request for what a model's files do not record, with the settings to paste."""

from collections.abc import Collection

from ..core.facts import RELEASE_CHOICE
from .model import Model
from .sources import has_release

GEOMETRY_ADVICE = (
    "Resize((224, 224)) is crop_pct:1.0,crop_mode:squash, and Resize(256) with CenterCrop(224) is "
    "crop_pct:0.875,crop_mode:center."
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
        advice.append("In Python, you can pass `transform` instead.")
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


def _format_value(value: object) -> str:
    return str(list(value) if isinstance(value, tuple) else value).replace(" ", "")
