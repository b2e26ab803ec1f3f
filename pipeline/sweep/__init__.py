"""A sweep: one command over many combinations of settings, its cells.

Every cell is a run like any other, one after another in one `RunSession`: a run directory's lock,
Ray and the actors that hold the model are kept between them, and rows and orders are found where
cells before have left them. An adaptive search chooses the next by what came out of those before.
"""

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from typing import TYPE_CHECKING, Any

from pipeline.errors import RunError, UsageError
from pipeline.system.retry import call_with_retries

if TYPE_CHECKING:
    from pipeline.storage import Storage

CELL_RECORDS_FILE = "sweep.json"
"""Of a run directory: the cells of all its sweeps."""


@dataclass(frozen=True, kw_only=True)
class Axis:
    """An option that is swept and what it may be: one of `values`, written as on a command line, or
    a number from `low` to `high`, drawn on a `log` scale, a `whole` one."""

    option: str
    values: Sequence[str] = ()
    low: float = 0.0
    high: float = 0.0
    log: bool = False
    whole: bool = False


@dataclass(frozen=True, kw_only=True)
class Combination:
    """A cell as it is asked for: a value for each swept option, and the settings that they make, or
    what is wrong with them."""

    options: Mapping[str, str]
    settings: Mapping[str, Any] = field(default_factory=dict)
    error: UsageError | RunError | None = None

    @property
    def name(self) -> str:
        """Its options as they are given."""
        return format_options(self.options)


@dataclass(frozen=True, kw_only=True)
class Sweep:
    """What a command line sweeps over. `how`: the settings of the sweep itself, a component;
    `compose` makes a combination of values, which has an error where they cannot work."""

    axes: Sequence[Axis]
    strategy: Mapping[str, Any]
    compose: Callable[[Mapping[str, str]], Combination]


def format_options(options: Mapping[str, str]) -> str:
    """Options as they are given on a command line."""
    return " ".join(f"{option}={value}" for option, value in options.items())


@dataclass(frozen=True)
class CellRecord:
    """A cell: a value for each option, the fingerprint of each method's rows."""

    options: Mapping[str, str]
    fingerprints: Mapping[str, str]


def save_cell_records(place: "Storage", cells: Sequence[CellRecord]) -> None:
    """Remember cells beside those of earlier sweeps."""
    known = {
        json.dumps(asdict(cell), sort_keys=True): cell
        for cell in [*load_cell_records(place), *cells]
    }
    content = json.dumps({"cells": [asdict(cell) for cell in known.values()]}, indent=1)
    call_with_retries(lambda: place.write(place.path(CELL_RECORDS_FILE), content.encode()))


def load_cell_records(place: "Storage") -> list[CellRecord]:
    """Cells of all sweeps; none where there was none. Raises UsageError for a damaged file."""
    path = place.path(CELL_RECORDS_FILE)
    try:
        content: Any = call_with_retries(lambda: place.fs.cat_file(path))
        return [CellRecord(**cell) for cell in json.loads(content)["cells"]]
    except FileNotFoundError:
        return []
    except (ValueError, TypeError, KeyError):
        raise UsageError(f"{path} is damaged; remove it and run the sweep again") from None
