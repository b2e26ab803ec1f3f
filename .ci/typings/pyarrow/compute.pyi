# pyarrow creates the functions of this module at run time.
from typing import Any

def __getattr__(name: str) -> Any: ...
