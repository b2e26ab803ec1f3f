"""Allowed values of settings, declared beside each field and checked before any work starts."""

import dataclasses
from collections.abc import Callable
from typing import Any, ClassVar, Literal, NamedTuple, get_args, get_origin

from pipeline.components import LATER
from pipeline.errors import UsageError


class Limit(NamedTuple):
    """What a value has to be, in words and as a test; null is left to the field's type."""

    words: str
    holds: Callable[[Any], bool]
    here: bool = False  # it asks this machine, which may not be the one that computes


def setting(
    default: Any = dataclasses.MISSING, limit: Limit | None = None, *, later: bool = False
) -> Any:
    """A dataclass field with a default and a limit. `later`: it was added when rows of the class
    were already stored, which have the default."""
    metadata = {} if limit is None else {"limit": limit}
    return dataclasses.field(default=default, metadata=metadata | (LATER if later else {}))


def at_least(low: float) -> Limit:
    """`low` or more."""
    return Limit(f"at least {low:g}", lambda value: value >= low)


def above(low: float) -> Limit:
    """More than `low`."""
    return Limit(f"more than {low:g}", lambda value: value > low)


def between(low: float, high: float) -> Limit:
    """Both ends included."""
    return Limit(f"a number from {low:g} to {high:g}", lambda value: low <= value <= high)


def inside(low: float, high: float) -> Limit:
    """Neither end included."""
    return Limit(f"a number between {low:g} and {high:g}", lambda value: low < value < high)


def up_to(high: float) -> Limit:
    """More than 0, up to `high`."""
    return Limit(f"more than 0, at most {high:g}", lambda value: 0 < value <= high)


def odd() -> Limit:
    """Such as the side of a kernel, which has a middle."""
    return Limit("an odd number above 0", lambda value: value > 0 and value % 2 == 1)


def one_of(*values: Any) -> Limit:
    """One of these."""
    return Limit(f"one of {', '.join(map(str, values))}", lambda value: value in values)


def check(
    given: Any, place: str = "", schema: type | None = None, *, anywhere: bool = False
) -> None:
    """Hold a component, in `__post_init__`, or settings of a `schema` against the limits of their
    fields and the choices of a `Literal`; `anywhere`: but for those that ask this machine. Raises
    UsageError that names the field, at its `place` among settings."""
    for field in dataclasses.fields(schema or given):
        value = given.get(field.name) if schema else getattr(given, field.name)
        name, limit = f"{place}.{field.name}".lstrip("."), field.metadata.get("limit")
        if schema and isinstance(field.type, type) and dataclasses.is_dataclass(field.type):
            check(value or {}, name, field.type, anywhere=anywhere)
        if get_origin(field.type) is Literal:
            limit = one_of(*get_args(field.type))
        if limit is None or value is None or (limit.here and anywhere):
            continue
        if not limit.holds(value):
            raise UsageError(f"{name}={value if schema else repr(value)}: give {limit.words}")


Objective = Literal["insertion", "deletion"]
OBJECTIVES: tuple[Objective, ...] = ("insertion", "deletion")

AUCS = ("auc_probability", "auc_top1")
"""Areas under curves of rows, between 0 and 1: early decisions are about one of these."""
NORMALISED = "auc_normalised"
QUANTITIES = (*AUCS, "value", NORMALISED)
"""What methods can be compared by."""

CONTROLS = ("random", "shifted", "inverse_saliency", "full_blur", "greedy")
"""What else blurs as much as an optimised mask."""

FORMATS = {"heat": ("npy", "png", "zarr"), "order": ("npy", "zarr"), "overlay": ("png",)}
"""What of a map can be written how."""
SIZES = ("input", "image")
"""How large a map is written."""


class Component:
    """Base of components, which are frozen dataclasses: their fields are held against `check`.
    `version`: raised by whoever changes what it computes; only its rows are then computed anew."""

    version: ClassVar[int] = 1
    _place = ""

    def __init_subclass__(cls, place: str = "") -> None:
        """`place`: where it stands among settings, as messages say it."""
        cls._place = place or cls._place

    def __post_init__(self):
        check(self, self._place)
