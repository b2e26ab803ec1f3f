"""Store the name of an environment variable in place of each credential in a user's code.

A function or module is stored with its source and the values that it holds. A value from the
environment becomes a reference to its variable, which must be set when the code is loaded. Any
other credential gets a new variable, which this process and its workers know. In a later process
it is a `MissingCredential`, so that only code that reads the credential has to stop.
"""

import ast
import io
import os
import pickle
import re
import struct
from collections.abc import Callable, Mapping
from functools import partial
from typing import IO, Any, NoReturn
from urllib.parse import quote

from ...errors import UsageError
from .credentials import find_secret_variables, hash_text
from .held_credentials import find_credentials, list_pickled_texts, list_source_texts
from .secret_values import HELD_CREDENTIALS, is_ordinary_name

PICKLE_PROTOCOL = 2
"""This protocol has no frames, and stores texts and bytes alike as BINUNICODE."""
_REFERENCE = re.compile(r"<pixel-quorum (variable|quoted variable|credential) ([^\s>]+)>")
_quote = partial(quote, safe="", errors="surrogateescape")
_referenced_names: set[str] = set()


class MissingCredential:
    """Stands for a credential that was not stored. Every use raises `UsageError`."""

    def __init__(self, text: str):
        self._text = text

    def _refuse(self, *_: object) -> NoReturn:
        _, name = _REFERENCE.findall(self._text)[0]
        raise UsageError(
            f"Your code reads a credential that it held itself, and which is therefore not stored. "
            f"Set the environment variable {name} to that credential."
        )

    def __getattr__(self, name: str) -> NoReturn:
        if name.startswith("__"):  # Copying the object that holds a credential is no use of it.
            raise AttributeError(name)
        self._refuse()

    __getitem__ = __iter__ = __len__ = __contains__ = __hash__ = __eq__ = _refuse
    __repr__ = __format__ = __bytes__ = __fspath__ = __add__ = __radd__ = __mod__ = _refuse


def read_variable(name: str) -> str | None:
    """Return the value of a variable that stored code or settings name, and note it for workers."""
    _referenced_names.add(name)
    return HELD_CREDENTIALS.get(name, os.environ.get(name))


def note_references(content: bytes) -> None:
    """Remember which variables a pickle needs, for `collect_referenced_variables`."""
    _referenced_names.update(name for _, name in _REFERENCE.findall(content.decode("latin-1")))


def collect_referenced_variables() -> dict[str, str]:
    """Return the variables that the code and the settings of this process need on the workers."""
    named = {name: os.environ[name] for name in sorted(_referenced_names) if name in os.environ}
    return named | HELD_CREDENTIALS


def hide_variables(text: str) -> str:
    """Replace the values of the secret variables in a text by references."""
    return _build_hider()(text)


def hide_credentials_in_source(source: str) -> str:
    """Replace the secret variables, and the credentials in strings and comments, by references."""
    source = hide_variables(source)
    for text, credentials in reversed(find_credentials(list_source_texts(source)).items()):
        end = text.start + len(text.value)
        source = source[: text.start] + _replace_credentials(text.value, credentials) + source[end:]
    return source


def hide_credentials_in_pickle(content: bytes) -> bytes:
    """Replace the secret variables and other credentials, wherever a pickle's objects hold them."""
    hide, originals = _build_hider(), list_pickled_texts(content)
    texts = [text._replace(value=hide(text.value)) for text in originals]
    found = find_credentials(texts)
    replacements = {
        text.start: _encode_text(hidden)
        for text, original in zip(texts, originals, strict=True)
        if (hidden := _replace_credentials(text.value, found.get(text, {}))) != original.value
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


def parse_restored_source(source: str, file: str) -> ast.Module:
    """Parse a result of `restore_variables`. An incomplete string becomes a `MissingCredential`."""

    class Marker(ast.NodeTransformer):
        def visit_Expr(self, node: ast.Expr) -> ast.AST:
            is_docstring = isinstance(node.value, ast.Constant)
            return node if is_docstring else self.generic_visit(node)

        def visit_Constant(self, node: ast.Constant) -> ast.AST:
            if not _REFERENCE.search(text := repr(node.value)):
                return node
            module = f"__import__({__name__!r}, fromlist=['*'])"
            call = ast.parse(f"{module}.MissingCredential({text!r})", mode="eval").body
            return ast.increment_lineno(call, node.lineno - 1)

    return Marker().visit(ast.parse(source, file))


class RestoringUnpickler(pickle.Unpickler):
    """Loads a result of `hide_credentials_in_pickle`, or any other pickle."""

    def __init__(self, file: IO[bytes], **options: Any):
        content = file.read()
        if b"<pixel-quorum " in content:
            texts = [text for text in list_pickled_texts(content) if _REFERENCE.search(text.value)]
            content = _replace_texts(content, {x.start: _encode_restored(x.value) for x in texts})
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


def _replace_credentials(text: str, credentials: Mapping[str, str]) -> str:
    """Replace each credential in a text by a reference to a variable with a unique name."""
    for value in sorted(credentials, key=len, reverse=True):
        name = re.sub(r"\W", "_", f"{credentials[value]}_{hash_text(value)[:4]}").upper()
        HELD_CREDENTIALS[name] = value
        text = text.replace(value, f"<pixel-quorum credential {name}>")
    return text


def _encode_text(text: str) -> bytes:
    encoded = text.encode("utf-8", "surrogatepass")
    return pickle.BINUNICODE + struct.pack("<I", len(encoded)) + encoded


def _encode_restored(text: str) -> bytes:
    """Return the opcodes that create a restored text, or else a `MissingCredential`."""
    if not _REFERENCE.search(text := restore_variables(text)):
        return _encode_text(text)
    constructor = pickle.GLOBAL + f"{__name__}\nMissingCredential\n".encode()
    return constructor + _encode_text(text) + pickle.TUPLE1 + pickle.REDUCE


def _replace_texts(content: bytes, opcodes_by_start: Mapping[int, bytes]) -> bytes:
    pieces, copied = [], 0
    for start, opcodes in opcodes_by_start.items():
        pieces += [content[copied:start], opcodes]
        copied = start + 5 + struct.unpack_from("<I", content, start + 1)[0]
    return b"".join([*pieces, content[copied:]])
