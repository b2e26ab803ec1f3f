"""`key=a,b` with -m, as Hydra parses it: axes of a sweep, and cells composed of them."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from hydra.core.override_parser.overrides_parser import OverridesParser
from hydra.core.override_parser.types import ChoiceSweep, IntervalSweep
from hydra.errors import HydraException

from pipeline.config.files import reading
from pipeline.config.typed import parts
from pipeline.errors import UsageError
from pipeline.sweep import Axis, Combination, Sweep

Compose = Callable[[Sequence[str]], dict[str, Any]]
"""Overrides to settings; raises UsageError."""


def parsed(given: Sequence[str], compose: Compose) -> Sweep:
    """The sweep that overrides describe. `compose`'s settings say under `sweep` how it is made."""
    with reading() as loader:  # of which glob() asks what there is
        parser = OverridesParser.create(config_loader=loader)
        found = [(one, _axis(one, parser)) for one in given]
    axes = [axis for _, axis in found if axis]
    fixed = [one for one, axis in found if not axis]

    def of(options: Mapping[str, str]) -> Combination:
        try:
            settings = compose([*fixed, *(f"{key}={value}" for key, value in options.items())])
        except UsageError as error:
            return Combination(options=options, error=error)
        settings.pop("sweep", None)
        return Combination(options=options, settings=settings)

    return Sweep(axes=axes, how=_how(fixed, axes, compose), compose=of)


def first(given: Sequence[str]) -> list[str]:
    """Overrides with the first value of what each sweeps over."""
    sweep = parsed(given, lambda cell: {"given": cell})
    return sweep.compose({axis.option: _ends(axis)[0] for axis in sweep.axes}).settings["given"]


def _how(fixed: Sequence[str], axes: Sequence[Axis], compose: Compose) -> dict[str, Any]:
    """The settings of the sweep, as the first cell has them, or else the last, or else as given."""
    for place in (0, -1):
        with suppress(UsageError):
            ends = [f"{axis.option}={_ends(axis)[place]}" for axis in axes]
            return dict(compose([*fixed, *ends]).get("sweep") or {})
    chosen = [one for one in fixed if one.startswith(("sweep=", "sweep.", "+sweep."))]
    return dict(compose([*chosen, "dataset.name=-", "dataset.shards=-", "out=."])["sweep"])


def _ends(axis: Axis) -> Sequence[str]:
    if axis.values:
        return axis.values
    return [f"{int(end) if axis.whole else end}" for end in (axis.low, axis.high)]


def _axis(given: str, parser: OverridesParser) -> Axis | None:
    """What is tried of one option; None for a single value."""
    key, _, text = given.partition("=")
    try:
        (override,) = parser.parse_overrides([given])
    except HydraException:  # not of its grammar: text with accents, say
        values = [one for one in parts(text) if one]
        return Axis(option=key, values=values) if len(values) > 1 else None
    if not override.is_sweep_override():
        return None
    sweep: Any = override.value()
    if not isinstance(sweep, IntervalSweep):
        typed = isinstance(sweep, ChoiceSweep) and any(type(one) is float for one in sweep.list)
        return Axis(
            option=key, values=parts(text) if typed else [*override.sweep_string_iterator()]
        )
    if unknown := sorted(sweep.tags - {"log", "int"}):
        raise UsageError(f"{key}: tag {unknown[0]!r} says nothing; use log or int")
    low, high, log = sweep.start, sweep.end, "log" in sweep.tags
    if low is None or high is None or not low < high or (log and low <= 0):
        raise UsageError(f"{key}: interval({low},{high}): give low, high; above 0 for log")
    return Axis(option=key, low=low, high=high, log=log, whole="int" in sweep.tags)
