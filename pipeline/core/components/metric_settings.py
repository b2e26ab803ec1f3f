"""Name the metrics of the setting `metrics`, and their rows."""

from collections.abc import Collection
from urllib.parse import quote, unquote

from ...errors import UsageError

DEFAULT_METRIC = "regions"
"""The metric of the papers' curves. Tables and the names of rows need not mention it."""
DEFAULT_METRICS = (DEFAULT_METRIC, "imputed")
"""The default of the setting `metrics` in conf/run.yaml."""


def check_single_metric(metrics: Collection[str]) -> None:
    """Raise UsageError if a command that can use only one metric is given several."""
    if len(names := list(metrics)) > 1:
        raise UsageError(
            f"metrics: This command uses only one metric. Choose one, as in 'metrics=[{names[0]}]'."
        )


def join_row_name(metric: str, method: str) -> str:
    """Return the name under which sweeps and baselines record some rows. `metric` may be empty."""
    return f"{quote(metric, safe=' ')}/{method}" if metric else method


def split_row_name(name: str) -> tuple[str, str]:
    """Return the metric and the method of a name that has both."""
    metric, _, method = name.partition("/")
    return unquote(metric), method
