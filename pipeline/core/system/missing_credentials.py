"""Load the snapshots of versions 0.6 and 0.7, which left out the credentials that they recognised.

Such a credential is read from the variable that its reference names. Without that variable, only
code that uses the credential has to stop.
"""

import ast
import re
from typing import NoReturn

from ...errors import UsageError

CREDENTIAL_REFERENCE = re.compile(r"<pixel-quorum credential ([^\s>]+)>")


class MissingCredential:
    """Stands for a credential that was not stored. Every use raises `UsageError`."""

    def __init__(self, text: str):
        self._text = text

    def _refuse(self, *_: object) -> NoReturn:
        name = CREDENTIAL_REFERENCE.findall(self._text)[0]
        raise UsageError(
            "Your code reads a credential that it held itself, and which is therefore not stored. "
            f"Set the environment variable {name} to that credential."
        )

    def __getattr__(self, name: str) -> NoReturn:
        if name.startswith("__"):  # Copying the object that holds a credential is no use of it.
            raise AttributeError(name)
        self._refuse()

    __getitem__ = __iter__ = __len__ = __contains__ = __hash__ = __eq__ = _refuse
    __repr__ = __format__ = __bytes__ = __fspath__ = __add__ = __radd__ = __mod__ = _refuse


def parse_restored_source(source: str, file: str) -> ast.Module:
    """Parse a module. A string with the reference of a credential becomes a `MissingCredential`."""

    class Marker(ast.NodeTransformer):
        def visit_Expr(self, node: ast.Expr) -> ast.AST:
            is_docstring = isinstance(node.value, ast.Constant)
            return node if is_docstring else self.generic_visit(node)

        def visit_Constant(self, node: ast.Constant) -> ast.AST:
            if not CREDENTIAL_REFERENCE.search(text := repr(node.value)):
                return node
            module = f"__import__({__name__!r}, fromlist=['*'])"
            call = ast.parse(f"{module}.MissingCredential({text!r})", mode="eval").body
            return ast.increment_lineno(call, node.lineno - 1)

    return Marker().visit(ast.parse(source, file))
