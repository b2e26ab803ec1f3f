"""Parse the overrides of a sweep (`-m key=a,b`) into axes, and compose its cells' settings."""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import islice
from typing import Any

from hydra.core.override_parser.overrides_parser import OverridesParser
from hydra.core.override_parser.types import ChoiceSweep, IntervalSweep, RangeSweep
from hydra.core.override_parser.types import Sweep as HydraSweep
from hydra.errors import HydraException

from ...core.components import build_component
from ...errors import UsageError
from ..sweep import Axis, Combination, Sweep
from ..sweep.definition import MAX_CELLS, list_corners
from ..sweep.grid import iterate_combinations
from .function_choices import list_file_references
from .hydra_settings import reject_hydra_plugins
from .override_values import split_at_commas
from .yaml_files import SEARCH_PATH_PREFIX, hydra_context

ComposeSettings = Callable[[Sequence[str]], dict[str, Any]]
"""A function that turns overrides into settings, or raises UsageError."""


def parse_sweep(overrides: Sequence[str], compose: ComposeSettings) -> Sweep:
    """Build the sweep that a command line describes.

    A cell of a sweep is one combination of the swept values. A cell whose settings are invalid
    carries its error instead of raising it. A sweep beyond `MAX_CELLS` raises UsageError.
    """
    reject_hydra_plugins(overrides)
    with hydra_context() as loader:  # Hydra's `glob(...)` needs the loader to list the presets.
        parser = OverridesParser.create(config_loader=loader)
        parsed = [(override, _parse_axis(override, parser)) for override in overrides]
    axes = [axis for _, axis in parsed if axis]
    fixed_overrides = [override for override, axis in parsed if not axis]

    def compose_cell(options: Mapping[str, str]) -> Combination:
        """Compose the settings for one value of each axis."""
        cell_overrides = [f"{key}={value}" for key, value in options.items()]
        try:
            settings = compose([*fixed_overrides, *cell_overrides])
        except UsageError as error:
            return Combination(options=options, error=error)
        settings.pop("sweep", None)
        return Combination(options=options, settings=settings)

    strategy = _compose_strategy_settings(fixed_overrides, axes, compose)
    if not _is_adaptive(strategy):
        _check_grid_size(axes)
    return Sweep(axes=axes, strategy=strategy, compose=compose_cell)


def iterate_possible_cells(sweep: Sweep) -> Iterator[Combination]:
    """Compose every combination of the swept values. An interval stands for its two bounds."""
    axes = [replace(axis, values=axis.list_values_or_bounds()) for axis in sweep.axes]
    return map(sweep.compose, iterate_combinations(axes))


def iterate_valid_settings(sweep: Sweep) -> Iterator[Mapping[str, Any]]:
    """Yield the settings of the valid cells of a grid, or of the two corners of a search."""
    cells = iterate_possible_cells(sweep)
    if _is_adaptive(sweep.strategy):  # Its possible cells may be far too many to compose.
        cells = map(sweep.compose, list_corners(sweep.axes))
    return (cell.settings for cell in cells if cell.error is None)


def _is_adaptive(strategy: Mapping[str, Any]) -> bool:
    """Check whether these `sweep` settings describe a search, or raise UsageError if invalid."""
    return bool(strategy) and build_component(strategy, "sweep").adaptive


def _compose_strategy_settings(
    fixed_overrides: Sequence[str], axes: Sequence[Axis], compose: ComposeSettings
) -> dict[str, Any]:
    """Return the `sweep` settings of the first or last cell, or compose them alone if both fail."""
    for options in list_corners(axes):
        with suppress(UsageError):
            values = [f"{key}={value}" for key, value in options.items()]
            return dict(compose([*fixed_overrides, *values]).get("sweep") or {})
    prefixes = ("sweep=", "sweep.", "+sweep.", SEARCH_PATH_PREFIX)
    strategy_overrides = [override for override in fixed_overrides if override.startswith(prefixes)]
    placeholders = ["dataset.name=-", "dataset.shards=-", "out=."]
    return dict(compose([*strategy_overrides, *placeholders])["sweep"])


def _check_grid_size(axes: Sequence[Axis]) -> None:
    """Raise UsageError if the product of the axes has more than `MAX_CELLS` cells."""
    sizes = {axis.option: len(set(axis.list_values_or_bounds())) for axis in axes}
    if (n_cells := math.prod(sizes.values())) > MAX_CELLS:
        factors = " x ".join(f"{size:,} of {option}" for option, size in sizes.items())
        raise UsageError(
            f"-m: The sweep has {n_cells:,} cells ({factors}), but the limit is {MAX_CELLS:,}. "
            "Give fewer values, or let sweep=optuna choose among them."
        )


def _check_range(text: str, sweep: RangeSweep) -> None:
    """Raise UsageError unless a range has from 1 to `MAX_CELLS` values, without listing more."""
    try:
        n_values = sum(1 for _ in islice(sweep.range(), MAX_CELLS + 1))
    except ArithmeticError, HydraException, ValueError:  # The step is 0, or a bound is NaN.
        n_values = 0
    if not n_values:
        raise UsageError(f"{text}: This range has no values. Write range(<start>,<stop>,<step>).")
    if n_values > MAX_CELLS:
        raise UsageError(
            f"{text}: This range has more values than the limit of {MAX_CELLS:,} for a sweep. Give "
            "fewer values, or let sweep=optuna choose from an interval(<low>,<high>)."
        )


def _parse_axis(text: str, parser: OverridesParser) -> Axis | None:
    """Return the axis that an override sweeps over, or None if it has a single value."""
    key, _, value_text = text.partition("=")
    try:
        (override,) = parser.parse_overrides([text])
    except HydraException:  # Hydra's grammar rejects some ordinary text, such as accents.
        values = [value for value in split_at_commas(value_text) if value]
        return Axis(option=key, values=values) if len(values) > 1 else None
    if not override.is_sweep_override():
        return None
    sweep: Any = override.value()
    if isinstance(sweep, IntervalSweep):
        return _build_interval_axis(key, sweep)
    if isinstance(sweep, RangeSweep):
        _check_range(text, sweep)
    if isinstance(sweep, ChoiceSweep) and any(isinstance(x, HydraSweep) for x in sweep.list):
        raise UsageError(f"{text}: Give either one function such as range(), or a list of values.")
    if isinstance(sweep, ChoiceSweep) and any(type(value) is float for value in sweep.list):
        return Axis(option=key, values=split_at_commas(value_text))  # This keeps 1.10 as typed.
    if list_file_references([text], {}):  # Hydra would escape the colon of mine.py:ours.
        return Axis(option=key, values=split_at_commas(value_text))
    if not (values := [*override.sweep_string_iterator()]):
        raise UsageError(f"{text}: No preset matches this pattern. Give another pattern.")
    return Axis(option=key, values=values)


def _build_interval_axis(key: str, interval: IntervalSweep) -> Axis:
    """Validate the bounds and tags of Hydra's `interval(...)`, and convert it to an axis."""
    if unknown_tags := sorted(interval.tags - {"log", "int"}):
        raise UsageError(f"{key}: The tag {unknown_tags[0]!r} is unknown. Use log or int.")
    low, high = interval.start, interval.end
    is_log = "log" in interval.tags
    if low is None or high is None or not low < high or (is_log and low <= 0):
        raise UsageError(
            f"{key}: interval({low},{high}) is invalid. Give the lower bound first. With the tag "
            "log, it must be above 0."
        )
    return Axis(option=key, low=low, high=high, log=is_log, whole="int" in interval.tags)
