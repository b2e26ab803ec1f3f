"""Keep credentials out of everything that a command records or prints.

No list of secrets can be complete, so the places that can hold one are hidden whole: the arguments
of a `pipe:` command, and the user information and the query of a URL. `secret_values` decides about
settings and environment variables. Stored settings must pass `hidden_settings.restore_settings`
before anything is computed from them.
"""

import hashlib
import os
import re
import shlex
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any
from urllib.parse import quote

from .pipe_permission import PIPE_PREFIX, get_allowed_pipes
from .secret_values import (
    ISSUED_TOKEN,
    MIN_SECRET_LENGTH,
    SECRET_WORD,
    find_variable,
    is_credential,
    is_ordinary_name,
    is_secret_variable_name,
)

REDACTED = "***"
VARIABLE_PREFIX = f"{REDACTED}$"
"""In stored settings, the name of the variable that held the hidden value follows this prefix."""
ASSIGNMENT = re.compile(
    rf"(?<![\w.-])(?!key=)(?P<name>[\w.-]*{SECRET_WORD})['\"]?=['\"]?"
    r"(?P<value>[^\s&;,'\"\])}]+(?:,[^\s&;,'\"\])}=:]+(?![^\s&;,'\"\])}]))*)",
    re.IGNORECASE,
)
"""The value may be the list of a sweep. A plain `key=` names an image."""
_RANDOM_WORD = re.compile(
    r"(?=[a-z\d]*\d)(?=[a-z\d]*[a-z])[a-z\d]{12}|[\da-f]{8}(?:-[\da-f]{4}){3}", re.IGNORECASE
)

_USER_INFORMATION = re.compile(
    r"(?<=://)(?:[^\s/@:'\"\[]*:(?!\d+/)[^\s@'\"]*@(?:[^\s/'\"]*@)?"
    r"|(?<!ssh://)(?<!sftp://)(?<!hf://)(?<!az://)(?<!abfs://)(?<!abfss://)[^\s/?'\"]+@)"
)
"""For SSH, Azure and the Hugging Face hub, a name before `@` is part of the address."""
_QUERY = re.compile(
    r"((?:https?://|(?<=url: )/)[^\s?'\"]*\?|://[^\s?'\"]*\?(?=[\w.-]+=))([^\s'\"]*?)"
    r"(?=[.,:;)\]]*(?:[\s'\"]|$)|,\w+://)"
)
"""Group 2 is the query. In a path of an object store, `?` alone is a wildcard."""
_PLAIN_PARAMETER = re.compile(
    r"[\w.-]+=(?:\d{0,3}|true|false|media|\{\d+\.\.\d+\}|[\w./%{}-]+\.(?:tar|tgz|gz|zip|jpe?g|png))"
)
"""A parameter that only chooses a file or its form. A later report needs it to read the images."""

_HIDDEN_PIPE = rf"{PIPE_PREFIX}[\w.-]* \*\*\*([0-9a-f]{{24}})"
_PIPE_IN_TEXT = re.compile(
    rf"(?<=(['\"]))(?!{_HIDDEN_PIPE}){PIPE_PREFIX}(?!\.\.\.).+(?=\1)"
    rf"|(?:(?<=[=\[,]){PIPE_PREFIX} *|(?<![\w`])(?!{_HIDDEN_PIPE}){PIPE_PREFIX})"
    rf"(?![\w.-]* \*\*\*|\.\.\.)[^\s<`].*",
    re.DOTALL,
)
"""The end of a command is unknown, so it is taken to be the last quote or the end of the text."""
_PLAIN_WORD = re.compile(
    r":|[\w-]+=|(?:--[a-z-]+=)?(?:"
    r"-[A-Za-z]{0,5}|--[a-z-]+|&+|\d{1,5}|[a-z]{1,7}|[a-z]{1,5}\d{1,2}|Bearer|[A-Za-z-]+:"
    r"|(?:[\w.-]+@)?[a-z][a-z\d-]*(?:\.[a-z][a-z\d-]*)+|\w+@[a-z][a-z\d-]*"
    r"|(?:\w+://|(?:[\w.@-]+:)?[.~]*/)\S*|[\w./*{},-]+\.(?:tar|t[gbx]z|gz|xz|zst|bz2|zip))"
)
"""A flag, a short name, a header's name, a host, a path, a URL or an archive."""


def redact_secrets(value: Any, secrets: Sequence[str] | None = None) -> Any:
    """Copy text, or nested mappings and lists, with `***` in place of credentials.

    Tuples become lists. `secrets` must be sorted longest first, and defaults to those in the
    environment. A setting that is hidden whole names the variable that has its value, if any.
    """
    if secrets is None:
        secrets = list_secret_values()
    if isinstance(value, str):
        return redact_words(_hide_pipes(value) if PIPE_PREFIX in value else value, secrets)
    if isinstance(value, Mapping):
        return {key: _redact_setting(str(key), item, secrets) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [redact_secrets(item, secrets) for item in value]
    return value


def redact_words(text: str, secrets: Sequence[str] | None = None) -> str:
    """Hide the credentials in URLs, in assignments like `token=...` and from the environment."""
    for secret in list_secret_values() if secrets is None else secrets:
        if secret in text:
            text = re.sub(rf"([^\s'\"=,\[]*?){re.escape(secret)}", _hide_unless_path, text)
    if "/" in text:
        text = _QUERY.sub(_hide_query, _USER_INFORMATION.sub(f"{REDACTED}@", text))
    text = ISSUED_TOKEN.sub(REDACTED, text)
    return ASSIGNMENT.sub(_hide_assignment, text) if "=" in text else text


def hide_pipe(command: str, digest: str | None = None) -> str:
    """Reduce a `pipe:` command to its program and a hash.

    The default hash leaves out the recognised credentials, so that renewing one does not change it.
    """
    if read_pipe_hash(command):
        return command
    words = []
    with suppress(ValueError):  # A quote is not closed.
        words = [word for word in shlex.split(command.removeprefix(PIPE_PREFIX)) if "=" not in word]
    program = words[0].rpartition("/")[2] if words else ""
    digest = digest or hash_text(redact_words(command))
    return (
        f"{PIPE_PREFIX}{program if re.fullmatch(r'[A-Za-z0-9_.-]+', program) else ''} ***{digest}"
    )


def read_pipe_hash(source: str) -> str | None:
    """Return the hash in a result of `hide_pipe`, which a file name may follow, or else None."""
    match = re.fullmatch(rf"{_HIDDEN_PIPE}(?: '[^']*')?", source)
    return match and match[1]


def list_doubtful_words(command: str) -> list[str]:
    """List the words of a `pipe:` command that may be secrets, by leaving out the usual others."""
    words = re.findall(r"""[^\s'"|;()<>]+""", command.removeprefix(PIPE_PREFIX))
    return [
        word
        for index, word in enumerate(words)
        if redact_words(word) != word
        or not (_PLAIN_WORD.fullmatch(word) or (index == 0 and "=" not in word))
    ]


def hash_text(text: str) -> str:
    """Derive 24 hexadecimal digits from a text that may contain secrets or any other characters."""
    return hashlib.blake2b(text.encode(errors="surrogateescape"), digest_size=12).hexdigest()


def find_secret_variables(*, by_value_too: bool = False) -> dict[str, str]:
    """Return the environment variables whose names say that they hold a secret.

    `by_value_too` adds all that look random or hold a URL with credentials. These include harmless
    values, such as a commit's hash, so they must be hidden only in a way that can be undone.
    """
    return {
        name: value
        for name, value in os.environ.items()
        if len(value) >= MIN_SECRET_LENGTH
        and (
            is_secret_variable_name(name)
            or ((by_value_too or re.search(SECRET_WORD, name, re.I)) and _looks_secret(value))
        )
    }


def _looks_secret(value: str) -> bool:
    if "://" in value:
        return redact_words(value, ()) != value
    is_path = value.startswith(("/", "~", ".")) or re.search(r"\.[a-z]{2,11}$", value)
    return not is_path and _RANDOM_WORD.search(value) is not None


def list_secret_values(*, in_error: bool = False) -> list[str]:
    """Return the plain and URL-encoded values of secret environment variables.

    The longest value comes first, because a shorter one may be a part of it. A password such as
    `research` is left out, because the same word in a path or a table is no credential.
    `in_error` includes it, for the errors of other code.
    """
    values = set(find_secret_variables().values())
    if not in_error:
        values = {value for value in values if not is_ordinary_name(value)}
    encoded_values = {quote(value, safe="", errors="surrogateescape") for value in values}
    return sorted(values | encoded_values, key=len, reverse=True)


def _hide_pipes(text: str) -> str:
    """Hide the commands in a text. Those that the user has typed are found exactly."""
    for command in sorted(get_allowed_pipes(), key=len, reverse=True):
        text = text.replace(command, hide_pipe(command))
    if text.startswith(PIPE_PREFIX) and not re.match(_HIDDEN_PIPE, text):
        return hide_pipe(text)
    return _PIPE_IN_TEXT.sub(lambda match: hide_pipe(match[0]), text)


def _hide_query(match: re.Match[str]) -> str:
    is_plain = not match[2] or all(map(_PLAIN_PARAMETER.fullmatch, match[2].split("&")))
    return match[0] if is_plain else match[1] + REDACTED


def _hide_unless_path(match: re.Match[str]) -> str:
    """Keep a secret where it is the name of an existing file or folder."""
    return match[0] if os.path.exists(match[0]) else match[1] + REDACTED


def _hide_assignment(match: re.Match[str]) -> str:
    if not any(is_credential(match["name"], value) for value in match["value"].split(",")):
        return match[0]
    return match[0].removesuffix(match["value"]) + REDACTED


def _redact_setting(name: str, value: Any, secrets: Sequence[str]) -> Any:
    if isinstance(value, list | tuple):
        return [_redact_setting(name, item, secrets) for item in value]
    if not isinstance(value, str):
        return redact_secrets(value, secrets)
    if re.fullmatch(rf"{re.escape(VARIABLE_PREFIX)}\w+", value):
        return value
    redacted = REDACTED if is_credential(name, value) else redact_secrets(value, secrets)
    variable = find_variable(value) if redacted == REDACTED else None
    return VARIABLE_PREFIX + variable if variable else redacted
