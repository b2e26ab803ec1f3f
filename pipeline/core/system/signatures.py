"""Read the parameters of a function without evaluating its annotations."""

import inspect
from annotationlib import Format
from collections.abc import Callable, Mapping
from typing import Any


def read_parameters(function: Callable[..., Any]) -> Mapping[str, inspect.Parameter]:
    """Return the parameters by name, even if an annotation names a class that is not imported."""
    return inspect.signature(function, annotation_format=Format.FORWARDREF).parameters
