"""The description of a sweep: its axes, and the settings of a cell."""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from ...core.system.credentials import REDACTED, redact_secrets
from ...core.system.secret_values import is_credential
from ...errors import RunError, UsageError

MAX_CELLS = 10_000
"""The most cells of a grid, trials of a search, and values of one setting. Each cell takes a second
or more, so a larger sweep is usually a typing error."""


@dataclass(frozen=True, kw_only=True)
class Axis:
    """One swept setting, with either a list of values or an interval of numbers.

    The field names are part of the name of an Optuna study, so they must not change.

    Attributes:
        option: The key of the override, such as `players.grid`.
        values: The values as they are written on a command line. It is empty for an interval.
        log: Whether numbers are drawn from the interval on a logarithmic scale.
        whole: Whether only integers are drawn from the interval.
    """

    option: str
    values: Sequence[str] = ()
    low: float = 0.0
    high: float = 0.0
    log: bool = False
    whole: bool = False

    def list_values_or_bounds(self) -> Sequence[str]:
        """Return the values, or the two bounds of an interval, as text."""
        return self.values or [str(int(x) if self.whole else x) for x in (self.low, self.high)]


@dataclass(frozen=True, kw_only=True)
class Combination:
    """One cell of a sweep before it is run.

    Attributes:
        settings: The complete settings of the cell, unless it has an error.
    """

    options: Mapping[str, str]
    settings: Mapping[str, Any] = field(default_factory=dict)
    error: UsageError | RunError | None = None

    @property
    def name(self) -> str:
        """The swept options as they would be written on a command line."""
        return format_options(self.options)


@dataclass(frozen=True, kw_only=True)
class Sweep:
    """The sweep that a command line describes.

    Attributes:
        strategy: The `sweep` settings, which describe a `Grid` or an `Adaptive` component.
        compose: Builds the cell for one value per axis. Invalid values give a cell with an error.
    """

    axes: Sequence[Axis]
    strategy: Mapping[str, Any]
    compose: Callable[[Mapping[str, str]], Combination]

    @classmethod
    def of_single_run(cls, settings: Mapping[str, Any]) -> Sweep:
        """Describe a command without `-m` as a sweep with one cell."""
        return cls(
            axes=(), strategy={}, compose=lambda _: Combination(options={}, settings=settings)
        )


def list_corners(axes: Sequence[Axis]) -> list[dict[str, str]]:
    """Return the options of the cells with the first, and with the last value of every axis."""
    return [{axis.option: axis.list_values_or_bounds()[end] for axis in axes} for end in (0, -1)]


def format_options(options: Mapping[str, str]) -> str:
    """Write swept options as command-line overrides, such as `masking=blur players.grid=7`."""
    return " ".join(f"{option}={value}" for option, value in options.items())


def format_value(value: str, option: str = "") -> str:
    """Return a swept value without secrets, and without Hydra's escapes, as of a URL's colon."""
    value = re.sub(r"\\(\W)", r"\1", value)
    return REDACTED if is_credential(option, value) else redact_secrets(value)


def get_group_name(option: str) -> str:
    """Return the top-level setting of an option, such as `model` for `+model.kwargs.depth`."""
    return option.lstrip("+").partition(".")[0]
