"""Advise on the remedies of a model: a threshold, field images, a repair or another network.

A repair is advised only if these images can decide it.
"""

import math
from collections.abc import Sequence

from ...core.system.counts import format_count
from ..findings.effects.wording import format_points
from .measurements import Measurements
from .remedies import MIN_GAIN, MIN_REPAIR_UNITS, Forecast, has_all_classes
from .statements import MAX_LISTED_ENTRIES, Statement, format_repair_command

MAX_LEAKED_SHARE = 0.1
"""If more of the images have leaked, they would flatter the original model and mislead a fit."""
MIN_UNITS_FOR_COST = 1000
"""A repair that corrects nothing must show a loss below one point, which takes about this many."""
MIN_CAUSED_MISTAKES = 10
"""A repair also moves other images near the boundary. Among many other mistakes, it could therefore
not show that it corrects fewer than this."""
MAX_UNSTATED_LOSS = 0.05
FIELD_IMAGES_PER_CLASS = 10
MIN_FIELD_IMAGES = 60


def advise_on_threshold(verdict: Measurements) -> list[Statement]:
    """Return how to use a better threshold, or better biases."""
    forecast, advice = verdict.bias_forecast, []
    condition = "If these images are like those in use"
    if forecast and forecast.is_clear and not _find_obstacle(verdict):
        change = "move the threshold"
        if len(verdict.class_accuracies) > 2:
            change = "add an offset (a bias) to each class's logit"
        text = (
            f"{condition}, {change}. {_describe_forecast(forecast)} That trades one kind of "
            "mistake for another, so weigh their costs first. This command tries that change and "
            "a retrained last layer, and saves the better one for you to audit on other images:"
        )
        advice.append(Statement(text, _format_command(verdict, forecast)))
    elif verdict.thresholds:
        advice.append(Statement(f"{condition}, move the threshold as described above."))
    if verdict.thresholds and not verdict.is_multi_label:
        setting = f"threshold={verdict.thresholds[0].threshold}"
        advice.append(Statement("To audit your own weights with that threshold, add:", setting))
    return advice


def advise_on_field_images(verdict: Measurements) -> list[Statement]:
    """Return how to measure and repair a shortcut on images from the place of use."""
    if not (
        verdict.findings and verdict.setup.has_last_layer and has_all_classes(verdict.labelled)
    ):
        return []
    n_images = max(MIN_FIELD_IMAGES, FIELD_IMAGES_PER_CLASS * len(verdict.class_accuracies))
    text = (
        f"Label about {n_images} images from where the model will be used. They show what the "
        "shortcut costs there, and retraining the last layer on them can win much of it back:"
    )
    return [Statement(text, format_repair_command(verdict, (), ["field=<folder of those images>"]))]


def advise_on_repair(verdict: Measurements) -> list[Statement]:
    """Return the command of a repair that these images can decide, or the reason for none."""
    causes, refit = verdict.causes[:MAX_LISTED_ENTRIES], verdict.refit_forecast
    biases = verdict.bias_forecast
    if refit and biases and biases.is_clear and refit.after < biases.after + MIN_GAIN:
        refit = None
    if not verdict.findings and not _is_clear(refit):
        return []
    if obstacle := _find_obstacle(verdict):
        if verdict.findings and not verdict.setup.has_last_layer:
            text = "To get images that contradict the shortcut, for your own training, run:"
            chosen = causes or verdict.findings[:1]
            return [Statement(text, format_repair_command(verdict, chosen, ["export=true"]))]
        return [Statement(f"A repair of the last layer is not advised, because {obstacle}.")]
    n_caused = sum(cause.cost[1] for cause in causes)
    if causes and n_caused >= min(MIN_CAUSED_MISTAKES, verdict.labelled.is_wrong_n.sum() / 2):
        text = "To weaken the shortcut without retraining, refit the last layer:"
        return [Statement(text, format_repair_command(verdict, causes))]
    if refit and refit.is_clear and _is_clear(biases):
        return [
            Statement(
                "Of the two changes that the repair tries, the retrained last layer promises more. "
                f"{_describe_forecast(refit)}"
            )
        ]
    if refit and refit.is_clear:
        text = f"Refit the last layer to these images. {_describe_forecast(refit)}"
        return [Statement(text, _format_command(verdict, refit))]
    text = "The shortcut may cause more mistakes on other data, so watch it there."
    if verdict.n_units < MIN_UNITS_FOR_COST:
        return [Statement(f"{text} These images alone are too few to decide a repair of it.")]
    text += " A refit can weaken it, but will hardly show a gain on these images:"
    return [Statement(text, format_repair_command(verdict, causes or verdict.findings[:1]))]


def advise_on_backbone(verdict: Measurements) -> list[Statement]:
    """Return what a general network's features would achieve, if they clearly beat the model."""
    probe = verdict.setup.backbone_forecast
    if probe is None or not probe.is_clear:
        return []
    text = (
        f"A linear probe on DINOv2-S, fitted to these images, has a balanced accuracy of "
        f"{probe.after:.1%} in cross-validation. That is {_format_gain(probe)} above the model."
    )
    own = [entry.after for entry in (verdict.bias_forecast, verdict.refit_forecast) if entry]
    if max(own, default=0) + MIN_GAIN > probe.after:
        return [Statement(f"{text} A new last layer reaches {max(own):.1%}, so try that first.")]
    if max(own, default=0) > probe.before + MIN_GAIN:
        text += f" A new last layer reaches only {max(own):.1%}."
    return [Statement(f"A stronger backbone would help. {text}")]


def _find_obstacle(verdict: Measurements) -> str:
    """Return a clause on why a repair could not be fitted or judged, or an empty string."""
    if not verdict.setup.has_last_layer:
        return "this model does not end in a linear layer that can be refitted"
    if verdict.n_units < MIN_REPAIR_UNITS:
        units = format_count(verdict.n_units, "independent images or subjects")
        return f"{units} cannot decide it. Audit at least {MIN_REPAIR_UNITS}"
    if verdict.leaks and len(verdict.leaks.images) > MAX_LEAKED_SHARE * verdict.leaks.n_searched:
        return "leaked images cannot decide it. Audit clean images first"
    return ""


def _is_clear(forecast: Forecast | None) -> bool:
    return forecast is not None and forecast.is_clear


def _describe_forecast(forecast: Forecast) -> str:
    """Return the sentences on what a remedy has gained in cross-validation, and on its price."""
    text = (
        f"In cross-validation, that takes the balanced accuracy from {forecast.before:.1%} to "
        f"{forecast.after:.1%}, by {_format_gain(forecast)}."
    )
    if forecast.accuracy_change < 0:
        text += f" The accuracy falls by {-100 * forecast.accuracy_change:.1f} points."
    return text


def _format_gain(forecast: Forecast) -> str:
    gain = (forecast.after - forecast.before, forecast.low, forecast.high)
    return format_points(gain, unit=" points")


def _format_command(verdict: Measurements, forecast: Forecast) -> str:
    """Return the repair without findings, with a tolerance for any large loss that is foreseen."""
    settings: Sequence[str] = ()
    if (loss := -forecast.accuracy_change) > MAX_UNSTATED_LOSS:
        settings = [
            f"tolerance.accuracy={min(1, math.ceil(100 * (loss + MAX_UNSTATED_LOSS)) / 100)}"
        ]
    return format_repair_command(verdict, (), settings)
