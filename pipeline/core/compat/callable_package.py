"""Keep both meanings of the name `pixel_quorum.repair`."""

import inspect
from importlib import import_module
from types import ModuleType
from typing import Any


class CallableRepairPackage(ModuleType):
    """Lets `pixel_quorum.repair` be both the package and the function `api.repair`.

    Python binds a package to its parent when it is imported, which would replace a plain function.
    """

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        """Run a repair."""
        return import_module("...api", self.__name__).repair(*args, **kwargs)

    @property
    def __signature__(self) -> inspect.Signature:
        return inspect.signature(import_module("...api", self.__name__).repair)

    def __getattr__(self, name: str) -> ModuleType:
        """Import the documented module `result` on first use."""
        if name != "result":
            raise AttributeError(f"module {self.__name__!r} has no attribute {name!r}")
        return import_module(".result", self.__name__)
