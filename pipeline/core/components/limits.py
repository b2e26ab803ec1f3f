"""Declare the valid values of a setting beside its field, and check them before any work starts.

Example:
    >>> @dataclass(frozen=True, kw_only=True)
    ... class Blur(Component):
    ...     sigma: float = setting(5.0, above(0))
"""

import dataclasses
from collections.abc import Callable
from typing import Any, ClassVar, Literal, NamedTuple, get_args, get_origin

from ...errors import UsageError

MAX_SAMPLES = 1_000_000
"""The most random masks of a method or a metric for one image. They are all drawn at once."""
ADDED_LATER = {"added": "later"}
"""The metadata of a field that is newer than some stored rows. See `setting`."""

# The following choices are defined here so that job schemas can use them without importing PyTorch.
Objective = Literal["insertion", "deletion"]
OBJECTIVES: tuple[Objective, ...] = ("insertion", "deletion")
AUC_COLUMNS = ("auc_probability", "auc_top1")
"""The columns that hold an AUC between 0 and 1. Early stopping uses one of them."""
NORMALISED_AUC = "auc_normalised"
ROW_CHOICES = ("current", "last", "all")
"""The values of the setting `rows`, by which a command chooses among the stored rows."""
QUANTITIES = (*AUC_COLUMNS, "value", NORMALISED_AUC)
"""The quantities by which methods can be compared."""
MASK_CONTROLS = ("random", "shifted", "inverse_saliency", "full_blur", "greedy")
"""The control masks that an optimised mask of undesirable pixels is compared with."""


class Limit(NamedTuple):
    """A condition on the value of a setting. It is not applied to None.

    Attributes:
        description: The words that complete "The value must be ...".
        is_local: Whether the condition inspects this machine. Such a condition is skipped for jobs
            that will run elsewhere.
        explain: A function that returns further sentences about a value that is refused.
    """

    description: str
    holds: Callable[[Any], bool]
    is_local: bool = False
    explain: Callable[[Any], str] | None = None


def setting(
    default: Any = dataclasses.MISSING, limit: Limit | None = None, *, later: bool = False
) -> Any:
    """Declare a dataclass field with a default and a limit.

    Args:
        default: The default value. Without it, the setting is required.
        limit: The condition that `check_limits` enforces.
        later: Whether the field was added after rows of its class had been stored. It then enters
            the fingerprint only if it differs from its default, so those rows stay valid.

    Returns:
        The dataclass field.
    """
    metadata = {} if limit is None else {"limit": limit}
    return dataclasses.field(default=default, metadata=metadata | (ADDED_LATER if later else {}))


def at_least(low: float) -> Limit:
    """Require `value >= low`.

    Args:
        low: The smallest valid value.

    Returns:
        A limit for `setting`.
    """
    return Limit(f"at least {low:g}", lambda value: value >= low)


def above(low: float) -> Limit:
    """Require `value > low`.

    Args:
        low: The lower bound, which is itself invalid.

    Returns:
        A limit for `setting`.
    """
    return Limit(f"more than {low:g}", lambda value: value > low)


def between(low: float, high: float) -> Limit:
    """Require `low <= value <= high`.

    Args:
        low: The smallest valid value.
        high: The largest valid value.

    Returns:
        A limit for `setting`.
    """
    return Limit(f"a number from {low:,.10g} to {high:,.10g}", lambda value: low <= value <= high)


def inside(low: float, high: float) -> Limit:
    """Require `low < value < high`.

    Args:
        low: The lower bound, which is itself invalid.
        high: The upper bound, which is itself invalid.

    Returns:
        A limit for `setting`.
    """
    return Limit(f"more than {low:g} and less than {high:g}", lambda value: low < value < high)


def up_to(high: float) -> Limit:
    """Require `0 < value <= high`.

    Args:
        high: The largest valid value.

    Returns:
        A limit for `setting`.
    """
    return Limit(f"more than 0 and at most {high:g}", lambda value: 0 < value <= high)


def odd() -> Limit:
    """Return a limit that requires a positive odd number, such as the side of a centred kernel."""
    return Limit("an odd number above 0", lambda value: value > 0 and value % 2 == 1)


def one_of(*values: Any) -> Limit:
    """Require one of a fixed set of values.

    Args:
        *values: The valid values.

    Returns:
        A limit for `setting`.
    """
    return Limit(f"one of {', '.join(map(str, values))}", lambda value: value in values)


def check_limits(
    values: Any, prefix: str = "", schema: type | None = None, *, anywhere: bool = False
) -> None:
    """Check values against the limits and the `Literal` choices of their dataclass fields.

    Args:
        values: A dataclass instance, or a mapping of settings if `schema` is given.
        prefix: The dotted key of `values` in the settings, for error messages.
        schema: The dataclass that describes the mapping. Nested dataclasses are checked too.
        anywhere: Whether the job may run on another machine. Local limits are then skipped.
    """
    for field in dataclasses.fields(schema or values):
        value = values.get(field.name) if schema else getattr(values, field.name)
        full_key = f"{prefix}.{field.name}".lstrip(".")
        if schema and isinstance(field.type, type) and dataclasses.is_dataclass(field.type):
            check_limits(value or {}, full_key, field.type, anywhere=anywhere)
        is_choice = get_origin(field.type) is Literal
        limit = one_of(*get_args(field.type)) if is_choice else field.metadata.get("limit")
        if limit is None or value is None or (limit.is_local and anywhere):
            continue
        if not limit.holds(value):
            text = value if schema else repr(value)
            details = limit.explain(value) if limit.explain else ""
            message = f"{full_key}={text}: The value must be {limit.description}. {details}"
            raise UsageError(message.rstrip())


class Component:
    """The base class of components. It checks the limits of all fields on construction.

    Subclasses are frozen dataclasses. The class keyword `place`, as in
    `class Regions(Component, place="metric")`, is the key under which error messages name the
    fields. A `component_id` attribute makes the fingerprint independent of the class's import path.

    Attributes:
        version: Increase it when the class starts to compute something else. Only the rows of this
            class are then computed again.
    """

    version: ClassVar[int] = 1
    _settings_prefix = ""

    def __init_subclass__(cls, place: str = "") -> None:
        cls._settings_prefix = place or cls._settings_prefix

    def __post_init__(self) -> None:
        check_limits(self, self._settings_prefix)
