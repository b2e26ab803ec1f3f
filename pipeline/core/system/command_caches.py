"""Caches that are valid for one command, of which a Python process can run many."""

from collections.abc import Callable
from functools import lru_cache
from typing import Any, cast

MAX_ENTRIES = 256
_clear_functions: list[Callable[[], None]] = []


def cache_for_command[Function: Callable[..., Any]](function: Function) -> Function:
    """Cache a function that reads the user's files, or that warns once."""
    cached = lru_cache(MAX_ENTRIES)(function)
    _clear_functions.append(cached.cache_clear)
    return cast(Function, cached)


def clear_command_caches() -> None:
    """Forget all results, because the files may change before the next command."""
    for clear in _clear_functions:
        clear()
