"""Decode pickled NumPy values from their bytes, without the functions that their pickle names."""

import math
import re
from typing import Any

import numpy as np

PLAIN_DTYPE = re.compile(r"[biufSU]\d+")
"""Booleans, numbers and texts. The bytes of any other type are never interpreted."""
MAX_ITEMS = 100_000
"""A longer array is no list of classes."""


class PickledDtype:
    """Replaces `numpy.dtype`, and keeps only its code, such as `f4`, and its byte order."""

    def __init__(self, code: Any, *flags: Any):
        self.code, self.is_big_endian = str(code), False

    def __setstate__(self, state: Any) -> None:
        self.is_big_endian = state[1] == ">"

    def decode(self, content: Any) -> list[Any] | None:
        """Return the values that some bytes hold, or None if they have no plain type."""
        if not (PLAIN_DTYPE.fullmatch(self.code) and isinstance(content, bytes) and content):
            return None
        values = np.frombuffer(content, "<>"[self.is_big_endian] + self.code)
        if values.dtype.kind == "f":  # The float32 of 0.485 becomes 0.485, not 0.48500001.
            return [float(str(value)) for value in values]
        return (np.char.decode(values, "utf-8") if values.dtype.kind == "S" else values).tolist()


class PickledArray:
    """Replaces an array. Its bytes are decoded on demand, because most arrays are no options."""

    __slots__ = ("_state",)

    def __init__(self, *args: Any):
        self._state: Any = ()

    def __setstate__(self, state: Any) -> None:
        self._state = state

    def decode(self) -> Any:
        """Return a single value or a flat list. It is None for a matrix or an unknown type."""
        try:
            _, shape, dtype, _, content = self._state
            if sum(side > 1 for side in shape) > 1 or math.prod(shape) > MAX_ITEMS:
                return None
            values = content if isinstance(content, list) else dtype.decode(content)
            return [] if 0 in shape else values if shape else values[0]
        except AttributeError, LookupError, TypeError, ValueError:
            return None


def decode_scalar(dtype: PickledDtype, content: Any = None) -> Any:
    """Return a scalar as a plain value, because it may be the key of a dictionary."""
    try:
        return (dtype.decode(content) or [PickledArray()])[0]
    except TypeError, ValueError:
        return PickledArray()


NUMPY_REPLACEMENTS = {
    "numpy.dtype": PickledDtype,
    **{f"numpy.{core}.multiarray._reconstruct": PickledArray for core in ("core", "_core")},
    **{f"numpy.{core}.multiarray.scalar": decode_scalar for core in ("core", "_core")},
}
"""What stands for each name that the pickles of NumPy 1 and NumPy 2 call."""
