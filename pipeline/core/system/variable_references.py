"""Store the name of an environment variable in place of its secret value in a copy of some code.

The variable must then be set when the code is loaded. Secrets that the code itself spells out are
not searched for, so such a copy is private unless the user passes it on.
"""

import io
import os
import pickle
import pickletools
import re
import struct
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import IO, Any
from urllib.parse import quote

from ...errors import UsageError
from .credentials import find_secret_variables
from .missing_credentials import MissingCredential
from .secret_values import is_ordinary_name

PICKLE_PROTOCOL = 2
"""This protocol has no frames, and stores texts and bytes alike as BINUNICODE."""
_REFERENCE = re.compile(r"<pixel-quorum (variable|quoted variable|credential) ([^\s>]+)>")
_quote = partial(quote, safe="", errors="surrogateescape")
_referenced_names: set[str] = set()


def read_variable(name: str) -> str | None:
    """Return the value of a variable that stored code or settings name, and note it for workers."""
    _referenced_names.add(name)
    return os.environ.get(name)


def note_references(content: bytes) -> None:
    """Remember which variables a pickle needs, for `collect_referenced_variables`."""
    _referenced_names.update(name for _, name in _REFERENCE.findall(content.decode("latin-1")))


def collect_referenced_variables() -> dict[str, str]:
    """Return the variables that the code and the settings of this process need on the workers."""
    return {name: os.environ[name] for name in sorted(_referenced_names) if name in os.environ}


def hide_variables(text: str) -> str:
    """Replace the values of the secret variables in a text by references."""
    return _build_hider()(text)


def hide_variables_in_pickle(content: bytes) -> bytes:
    """Replace the values of the secret variables, wherever a pickle's objects hold them."""
    hide = _build_hider()
    replacements = {
        start: _encode_text(hidden)
        for start, text in _iter_pickled_texts(content)
        if (hidden := hide(text)) != text
    }
    return _replace_texts(content, replacements)


def restore_variables(text: str, escape: Callable[[str], str] = str, *, strict: bool = True) -> str:
    """Replace references by the present values.

    The reference of a missing credential stays. Without `strict`, so does that of any variable.
    """

    def look_up(match: re.Match[str]) -> str:
        kind, name = match.groups()
        if (value := read_variable(name)) is not None:
            return escape(_quote(value) if kind == "quoted variable" else value)
        if strict and kind != "credential":
            raise UsageError(
                f"Your code holds the value of the environment variable {name}, which may be a "
                f"secret and is therefore not stored. Set {name} for this command too."
            )
        return match[0]

    return _REFERENCE.sub(look_up, text)


class RestoringUnpickler(pickle.Unpickler):
    """Loads a result of `hide_variables_in_pickle`, or any other pickle."""

    def __init__(self, file: IO[bytes], **options: Any):
        content = file.read()
        if b"<pixel-quorum " in content:
            restored = {
                start: _encode_restored(text)
                for start, text in _iter_pickled_texts(content)
                if _REFERENCE.search(text)
            }
            content = _replace_texts(content, restored)
        super().__init__(io.BytesIO(content), **options)

    def find_class(self, module: str, name: str, /) -> Any:
        """Let a missing credential pass the function that rebuilds bytes from a text."""
        found = super().find_class(module, name)
        if (module, name) != ("_codecs", "encode"):
            return found
        return lambda text, *rest: text if type(text) is MissingCredential else found(text, *rest)


def _build_hider() -> Callable[[str], str]:
    """Return `hide_variables`. A password that is an ordinary word counts only as a whole text."""
    references = {}
    for name, value in sorted(find_secret_variables(by_value_too=True).items()):
        references[_quote(value)] = f"<pixel-quorum quoted variable {name}>"
        references[value] = f"<pixel-quorum variable {name}>"
    if not references:
        return str
    patterns = (
        rf"\A{re.escape(value)}\Z" if is_ordinary_name(value) else re.escape(value)
        for value in sorted(references, key=len, reverse=True)
    )
    return partial(re.compile("|".join(patterns)).sub, lambda match: references[match[0]])


def _iter_pickled_texts(content: bytes) -> Iterator[tuple[int, str]]:
    """Yield the position and the value of each string of a pickle."""
    for opcode, argument, start in pickletools.genops(content):
        if opcode.name == "BINUNICODE" and start is not None:
            yield start, str(argument)


def _encode_text(text: str) -> bytes:
    encoded = text.encode("utf-8", "surrogatepass")
    return pickle.BINUNICODE + struct.pack("<I", len(encoded)) + encoded


def _encode_restored(text: str) -> bytes:
    """Return the opcodes that create a restored text, or else a `MissingCredential`."""
    if not _REFERENCE.search(text := restore_variables(text)):
        return _encode_text(text)
    constructor = pickle.GLOBAL + f"{MissingCredential.__module__}\nMissingCredential\n".encode()
    return constructor + _encode_text(text) + pickle.TUPLE1 + pickle.REDUCE


def _replace_texts(content: bytes, opcodes_by_start: Mapping[int, bytes]) -> bytes:
    pieces, copied = [], 0
    for start, opcodes in opcodes_by_start.items():
        pieces += [content[copied:start], opcodes]
        copied = start + 5 + struct.unpack_from("<I", content, start + 1)[0]
    return b"".join([*pieces, content[copied:]])
