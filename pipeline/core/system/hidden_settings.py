"""Give stored settings their credentials back before anything is computed from them."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Any

from ...errors import UsageError
from .command_caches import cache_for_command
from .credentials import (
    REDACTED,
    VARIABLE_PREFIX,
    list_secret_values,
    read_pipe_hash,
    redact_secrets,
)
from .variable_references import read_variable


def remember_given_settings(settings: Mapping[str, Any]) -> None:
    """Let the present command restore its own credentials when it reads its settings back."""
    secrets = list_secret_values()
    for name, value in _iter_leaves(settings):
        if REDACTED in (stored := repr(redact_secrets({name: value}, secrets)[name])):
            _get_given_values()[name, stored][repr(value)] = value


def restore_settings(value: Any, setting: str = "") -> Any:
    """Copy nested settings with the credentials that the command or the environment provides.

    `setting` is the dotted key of `value`. A hidden `pipe:` command stays, as it names its copy in
    the cache.

    Raises:
        UsageError: If a hidden value is not available.
    """
    if isinstance(value, Mapping):
        return {
            name: restore_settings(item, f"{setting}.{name}".lstrip("."))
            for name, item in value.items()
        }
    if REDACTED not in repr(value) or (isinstance(value, str) and read_pipe_hash(value)):
        return value
    given = _get_given_values()[setting.rpartition(".")[2], repr(value)]
    if len(given) == 1:  # The cells of a sweep may differ in nothing but their credentials.
        return next(iter(given.values()))
    if isinstance(value, list | tuple):
        return [restore_settings(item, setting) for item in value]
    return _read_named_variable(value, setting.replace(".arguments.", "."))


def _iter_leaves(settings: Mapping[str, Any]) -> Iterator[tuple[str, Any]]:
    """Yield the name and the value of every nested setting that is not a mapping itself."""
    for name, value in settings.items():
        if isinstance(value, Mapping):
            yield from _iter_leaves(value)
        else:
            yield name, value


def _read_named_variable(stored: str, setting: str) -> str:
    if not stored.startswith(VARIABLE_PREFIX):
        raise UsageError(
            f"{setting}: This setting is stored as {stored}, because it may hold a credential. "
            f"Give {setting} again, or repeat the command that has set it, and promote a baseline "
            "again. Later commands can read a credential that is also in an environment variable."
        )
    name = stored.removeprefix(VARIABLE_PREFIX)
    if (value := read_variable(name)) is None:
        raise UsageError(
            f"{setting}: This setting had the value of the environment variable {name}, which is "
            f"not stored. Set {name} for this command too."
        )
    return value


@cache_for_command
def _get_given_values() -> defaultdict[tuple[str, str], dict[str, Any]]:
    """Return the distinct values that this command has for each setting's name and stored form."""
    return defaultdict(dict)
