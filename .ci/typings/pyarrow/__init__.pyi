# This file makes compute.pyi part of a package. The classes of pyarrow are compiled, and untyped.
from typing import Any

def __getattr__(name: str) -> Any: ...
