"""Read the metrics of a run as one list, whether `metrics=` or `judge=` has chosen them."""

from collections.abc import Mapping
from typing import Any
from urllib.parse import quote, unquote

UNNAMED = ""
"""The name of the metric that `judge=` chooses. Tables call it by its measure."""


def read_metrics(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings of each metric by its name, in the user's order."""
    if settings.get("metrics"):
        return dict(settings["metrics"])
    return {UNNAMED: settings["judge"]} if settings.get("judge") else {}


def replace_metrics(settings: Mapping[str, Any], metrics: Mapping[str, Any]) -> dict[str, Any]:
    """Return settings for which `read_metrics` gives `metrics`."""
    others = {name: value for name, value in settings.items() if name != "metrics"}
    return others | (
        {"judge": metrics[UNNAMED]} if UNNAMED in metrics else {"metrics": dict(metrics)}
    )


def keep_first_metric(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings of a command that can use only one metric, and say so if it has more."""
    (name, first), *others = read_metrics(settings).items()
    if others:
        print(f"warning: This command uses only the first metric, {name}.", flush=True)
    return replace_metrics(settings, {UNNAMED: first})


def format_metric_key(name: str) -> str:
    """Return the config key of a metric for error messages: `metrics.<name>` or `judge`."""
    return "judge" if name == UNNAMED else f"metrics.{name}"


def join_row_name(metric: str, method: str) -> str:
    """Return the name under which sweeps and baselines record a method's rows under a metric."""
    return method if metric == UNNAMED else f"{quote(metric, safe=' ')}/{method}"


def split_row_name(name: str) -> tuple[str, str]:
    """Return the metric and the method of a result of `join_row_name` for a named metric."""
    metric, _, method = name.partition("/")
    return unquote(metric), method
