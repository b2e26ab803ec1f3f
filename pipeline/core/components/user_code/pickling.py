"""Pickle an object together with the user's code and values, as they are in the caller's memory.

This module imports PyTorch, so commands must import it lazily.
"""

import io
import pickle
import sys
import threading
from annotationlib import Format, get_annotations
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from functools import lru_cache, partial
from importlib import import_module
from types import FunctionType, ModuleType, SimpleNamespace
from typing import Any

import cloudpickle
import torch

from ...system.variable_references import (
    PICKLE_PROTOCOL,
    RestoringUnpickler,
    hide_variables_in_pickle,
)
from .description import is_importable

_MODULE_ATTRIBUTES = ("__package__", "__file__")
_TARGET_DEVICE = ContextVar("target_device", default="cpu")
_CACHED_FUNCTION = type(lru_cache(print))
_LOCK_FACTORIES: dict[type, Any] = {
    type(create()): create for create in (threading.Lock, threading.RLock)
}


def pickle_by_value(value: Any, modules: Mapping[ModuleType, Collection[str]]) -> bytes:
    """Pickle an object with copies of the listed attributes of the user's modules.

    The classes of layers are stored by name if possible, as they are in a saved network. Otherwise
    `isinstance` would not recognise that network's layers.
    """
    modules = {module: names for module, names in modules.items() if module.__name__ != "__main__"}

    class Pickler(ClassKeepingPickler):
        def __init__(self, *args: Any, **kwargs: Any):
            super().__init__(*args, **kwargs)
            # A function must see what other code assigns to the attributes of its module.
            self.globals_ref.update({id(vars(module)): _GlobalsOf(module) for module in modules})

        def reducer_override(self, obj: Any) -> Any:
            if isinstance(obj, ModuleType) and obj in modules:
                attributes = {name: vars(obj).get(name) for name in _MODULE_ATTRIBUTES}
                if "__path__" in vars(obj):
                    attributes["__path__"] = list(obj.__path__)
                return _create_module, (obj.__name__, attributes)
            if type(obj) is _CACHED_FUNCTION and obj.__module__ in own_names:
                return _cache_function, (obj.__wrapped__, obj.cache_parameters())
            if isinstance(obj, torch.device) and obj.type not in ("cpu", "meta"):
                return _get_target_device, ()
            if type(obj) in _LOCK_FACTORIES:
                return _LOCK_FACTORIES[type(obj)], ()
            if _is_importable_layer(obj) and obj not in type(value).__mro__:
                return NotImplemented
            return super().reducer_override(obj)

    own_names = {"__main__", *(module.__name__ for module in modules)}
    attributes = {
        module: {name: vars(module)[name] for name in names if name in vars(module)}
        for module, names in modules.items()
    }
    with ExitStack() as stack:
        for module in modules:
            is_imported = sys.modules.get(module.__name__) is module
            if is_imported and module.__name__ not in cloudpickle.list_registry_pickle_by_value():
                cloudpickle.register_pickle_by_value(module)
                stack.callback(cloudpickle.unregister_pickle_by_value, module)
        return save_object((value, attributes), Pickler)


def save_object(value: Any, pickler: type[ClassKeepingPickler] | None = None) -> bytes:
    """Do what `torch.save` does, but store the code too, and no secret variable."""
    buffer = io.BytesIO()
    module = SimpleNamespace(__name__=cloudpickle.__name__, Pickler=pickler or ClassKeepingPickler)
    torch.save(value, buffer, pickle_module=module, pickle_protocol=PICKLE_PROTOCOL)
    return buffer.getvalue()


def load_object(file: Any, map_location: Any) -> Any:
    """Load a result of `save_object` from a path or a stream. This can run any code."""
    module = SimpleNamespace(__name__="pickle", Unpickler=RestoringUnpickler, load=pickle.load)
    return torch.load(file, map_location, pickle_module=module, weights_only=False)


def unpickle(content: bytes, device: str) -> tuple[Any, dict[str, ModuleType]]:
    """Return the object and the copies of its modules. `device` replaces every GPU."""

    def move(storage: Any, location: str) -> Any:
        target = "cpu" if location == "cpu" else device
        return torch.serialization.default_restore_location(storage, target)

    _TARGET_DEVICE.set(device)
    value, attributes = load_object(io.BytesIO(content), move)
    for module, values in attributes.items():
        vars(module).update(values)
    return value, {module.__name__: module for module in attributes}


class _GlobalsOf:
    """Is unpickled as the globals of a module's copy."""

    def __init__(self, module: ModuleType):
        self._module = module

    def __reduce__(self) -> tuple[Any, ...]:
        return vars, (self._module,)


def _is_importable_layer(value: Any) -> bool:
    return isinstance(value, type) and issubclass(value, torch.nn.Module) and is_importable(value)


def _create_module(name: str, attributes: Mapping[str, Any]) -> ModuleType:
    """Create an empty module. Stored functions refer to this function."""
    module = ModuleType(name)
    vars(module).update(attributes)
    return module


def _get_target_device() -> torch.device:
    """Return the device that replaces the caller's GPU. Stored pickles name this function."""
    return torch.device(_TARGET_DEVICE.get())


def _cache_function(function: Callable[..., Any], parameters: Mapping[str, Any]) -> Any:
    """Give a function an empty cache. Stored functions refer to this function."""
    return lru_cache(**parameters)(function)


class ClassKeepingPickler(cloudpickle.Pickler):
    """A cloudpickler whose output does not modify existing classes when this process loads it.

    cloudpickle would replace their methods with copies that no longer see the caller's globals.
    The values of secret variables are replaced by their names.
    """

    def __init__(self, file: Any, *args: Any, **kwargs: Any):
        self._file, self._buffer = file, io.BytesIO()
        super().__init__(self._buffer, *args, **kwargs)

    def dump(self, obj: Any) -> None:
        """Write an object to the file. A pickler is used only once."""
        super().dump(obj)
        self._file.write(hide_variables_in_pickle(self._buffer.getvalue()))

    def reducer_override(self, obj: Any) -> Any:
        """Return cloudpickle's reduction. For a class, its last entry sets the attributes."""
        if isinstance(obj, ModuleType) and type(obj) is not ModuleType:  # As torch.backends is.
            return import_module, (obj.__name__,)
        with _quote_annotations(obj):
            reduction: Any = super().reducer_override(obj)
        if isinstance(obj, type) and isinstance(reduction, tuple) and callable(reduction[-1]):
            return (*reduction[:-1], partial(_fill_new_class, reduction[-1]))
        return reduction


@contextmanager
def _quote_annotations(value: Any) -> Iterator[None]:
    """Give a function its annotations as text in a block. They may name what is not imported."""
    if not (isinstance(value, FunctionType) and (annotate := value.__annotate__)):
        yield
        return
    value.__annotations__ = get_annotations(value, format=Format.STRING)
    try:
        yield
    finally:
        value.__annotate__ = annotate


def _fill_new_class(set_state: Callable[[type, Any], Any], cls: type, state: Any) -> None:
    """Set the attributes of a class unless it has them. Stored pickles refer to this function."""
    attributes, _ = state
    if attributes.keys() - vars(cls).keys() - {"__slots__"}:
        set_state(cls, state)
