"""Read the metrics of a run as one list, whether `metrics=` or `judge=` has chosen them.

The two settings differ only in the values of `MetricChoice`, so no other module tells them apart.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import quote, unquote

SINGLE_SETTING = "judge"
LIST_SETTING = "metrics"


@dataclass(frozen=True, kw_only=True)
class MetricChoice:
    """A metric that a run asks for. The defaults are those of `judge=`.

    Attributes:
        node: The settings of the metric.
        name: Its name among the metrics of the run.
        setting: The key of its settings, for error messages.
        row_prefix: What precedes a method in the names under which sweeps and baselines record its
            rows.
        is_in_table: Whether it is a named column of a table, which may have gaps. Otherwise it must
            score every method under every masking.
    """

    node: Mapping[str, Any] = field(default_factory=dict, hash=False)
    name: str = SINGLE_SETTING
    setting: str = SINGLE_SETTING
    row_prefix: str = ""
    is_in_table: bool = False

    @classmethod
    def from_list(cls, name: str, node: Mapping[str, Any]) -> "MetricChoice":
        """Return the choice that an entry of `metrics` makes."""
        return cls(
            node=node,
            name=name,
            setting=f"{LIST_SETTING}.{name}",
            row_prefix=f"{quote(name, safe=' ')}/",
            is_in_table=True,
        )


def read_metrics(settings: Mapping[str, Any]) -> list[MetricChoice]:
    """Return the metrics in the user's order."""
    if listed := settings.get(LIST_SETTING):
        return [MetricChoice.from_list(name, node) for name, node in listed.items()]
    return [MetricChoice(node=node)] if (node := settings.get(SINGLE_SETTING)) else []


def replace_metrics(settings: Mapping[str, Any], metrics: Sequence[MetricChoice]) -> dict[str, Any]:
    """Return settings for which `read_metrics` gives `metrics`."""
    others = {name: value for name, value in settings.items() if name != LIST_SETTING}
    if metrics and not metrics[0].is_in_table:
        return others | {SINGLE_SETTING: metrics[0].node}
    return others | {LIST_SETTING: {metric.name: metric.node for metric in metrics}}


def keep_first_metric(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings of a command that can use only one metric, and say so if it has more."""
    first, *others = read_metrics(settings)
    if others:
        print(f"warning: This command uses only the first metric, {first.name}.", flush=True)
    return replace_metrics(settings, [MetricChoice(node=first.node)])


def choose_metrics(names: Mapping[str, str]) -> dict[str, MetricChoice]:
    """Return how a baseline records each of its named metrics. A single one needs no name."""
    return {
        key: MetricChoice.from_list(name, {}) if len(names) > 1 else MetricChoice()
        for key, name in names.items()
    }


def group_row_names(
    values: Mapping[str, str], *, has_list: bool
) -> dict[MetricChoice, dict[str, str]]:
    """Group some values by metric and method, given the names under which rows are recorded."""
    groups: dict[MetricChoice, dict[str, str]] = {}
    for name, value in values.items():
        choice, method = MetricChoice(), name
        if has_list:
            metric, _, method = name.partition("/")
            choice = MetricChoice.from_list(unquote(metric), {})
        groups.setdefault(choice, {})[method] = value
    return groups
