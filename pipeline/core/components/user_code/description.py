"""Describe the user's own code and values that an object can reach.

The description follows globals, closures, defaults, imports, base classes and attributes. Functions
and classes of libraries count by their names. File names and line numbers are not part of it.
"""

import copyreg
import hashlib
import io
import logging
import os
import sys
import weakref
from collections import Counter, deque
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property, partial
from importlib import import_module
from importlib.util import find_spec, resolve_name
from pathlib import PurePath
from types import FunctionType, MappingProxyType, MethodType, ModuleType
from typing import Any

from ..fingerprints import compute_fingerprint, get_component_id
from .function_code import is_stale, iter_imports, list_global_reads, normalize_code
from .ownership import find_project_root, is_own_namespace

ROOT_PART = "its arguments or attributes"
MAX_NAMED_PARTS = 4
VERSION_ATTRIBUTE = "code_version"
"""The attribute by which a function or a class declares its version, whatever its code is."""
_IGNORED_ATTRIBUTES = frozenset(
    {
        *("__doc__", "__module__", "__dict__", "__weakref__", "__slotnames__", "_abc_impl"),
        *("__annotations__", "__annotate_func__", "__annotations_cache__", "__firstlineno__"),
        *("__dataclass_fields__", "__dataclass_params__", "__static_attributes__", "__repr__"),
    }
)
_STATELESS_TYPES = (io.IOBase, logging.Logger, type(os.environ))
"""The state of these objects belongs to the process, and says nothing about a computation."""


@dataclass(frozen=True)
class CodeDescription:
    """The result of `describe_code`.

    Attributes:
        parts: A hash of each function, class and variable, by its name.
        modules: The user's modules that were reached, each with the attributes read from it.
        has_own_code: Whether any function or class of the user was reached.
        stale_files: The files whose functions have been edited since they were imported.
    """

    parts: Mapping[str, str]
    modules: Mapping[ModuleType, Collection[str]]
    has_own_code: bool
    stale_files: Collection[str]

    @property
    def digest(self) -> str:
        """A hash of all parts."""
        return compute_fingerprint(self.parts)


def describe_code(
    value: Any, *, packages: Collection[str] = (), opaque: Collection[Any] = ()
) -> CodeDescription:
    """Describe any object, as it is in memory now. Call this before it runs and fills its caches.

    The user's modules that a function imports in its body are imported.

    Args:
        value: A function, class, instance or container.
        packages: Top-level packages that count as the user's own although they are installed.
        opaque: Objects that count only by their position in this collection.
    """
    walk = _Walk(packages, opaque)
    parts = {ROOT_PART: walk.hash_value(value)}
    while walk.pending:
        label, walk.file, list_content = walk.pending.popleft()
        parts[label] = walk.hash_value(list_content())
    return CodeDescription(parts, walk.modules, len(parts) > 1, walk.stale_files)


def name_changed_parts(old_parts: Mapping[str, str], new_parts: Mapping[str, str]) -> str:
    """Name the first functions and values that differ between two descriptions, if any."""
    labels = [label for label, part in new_parts.items() if old_parts.get(label) != part]
    changed = list(dict.fromkeys(label.partition("#")[0] for label in labels))
    if len(changed) > MAX_NAMED_PARTS:
        changed[MAX_NAMED_PARTS:] = [f"and {len(changed) - MAX_NAMED_PARTS} more"]
    return ", ".join(changed)


def is_importable(definition: Any) -> bool:
    """Check whether the name of a function or a class leads to that same object."""
    found = sys.modules.get(definition.__module__)
    for name in definition.__qualname__.split("."):
        found = getattr(found, name, None)
    return found is definition and definition.__module__ != "__main__"


class _Walk:
    """Hashes values. A named part stands in a hash as its label, and is described later.

    Attributes:
        pending: The label, the file and the content of each part that is not yet described.
        file: The file of the current part. Paths inside its project count as relative paths.
    """

    def __init__(self, packages: Collection[str], opaque: Collection[Any]):
        self.pending: deque[tuple[str, str | None, Callable[[], Any]]] = deque()
        self.modules: dict[ModuleType, set[str]] = {}
        self.stale_files: set[str] = set()
        self.file: str | None = None
        self._packages = packages
        self._labels: dict[Any, str] = {}
        self._name_counts: Counter[str] = Counter()
        # Each value is kept, so that no other value can get its id.
        self._hashes = {id(value): (value, f"opaque {n}") for n, value in enumerate(opaque)}

    def hash_value(self, value: Any) -> str:
        """Return a text that is equal for values with equal content."""
        if type(value) is str or isinstance(value, PurePath):
            return repr(self._remove_project_root(str(value)))
        if value is None or type(value) in (bool, int, float, complex):
            return repr(value)
        if type(value) in (bytes, bytearray):
            return hashlib.sha256(value).hexdigest()
        if id(value) not in self._hashes:
            self._hashes[id(value)] = (value, "cycle")
            hashes = [self.hash_value(item) for item in self._list_content(value)]
            self._hashes[id(value)] = (value, compute_fingerprint(hashes))
        return self._hashes[id(value)][1]

    def _list_content(self, value: Any) -> Sequence[Any]:
        """Split a value into the simpler values that determine it."""
        value_type = type(value)
        if value_type in (list, tuple):
            return [value_type.__name__, *value]
        if value_type in (dict, MappingProxyType):
            return ["dict", *value.items()]
        if value_type in (set, frozenset):
            return ["set", *sorted(map(self.hash_value, value))]
        if isinstance(value, ModuleType):
            return self._list_module(value)
        if isinstance(value, type):
            return self._refer_to_class(value)
        if isinstance(value, FunctionType):
            return self._refer_to_function(value)
        if isinstance(value, MethodType):
            return [value.__func__, value.__self__]
        if isinstance(value, staticmethod | classmethod):
            return [value_type, value.__func__]
        if isinstance(value, property):
            return [value.fget, value.fset]
        if isinstance(value, cached_property):
            return [value.func]
        if isinstance(value, weakref.ref):
            return [value()]
        if isinstance(value, _STATELESS_TYPES):
            return []
        return [value_type, *(_list_torch_state(value) or _list_state(value))]

    def _refer_to_function(self, function: FunctionType) -> Sequence[Any]:
        code, namespace = function.__code__, function.__globals__
        is_generated = code.co_filename.startswith("<string")  # Such as a dataclass's `__init__`.
        if self._is_own(namespace):
            name = function.__qualname__ if is_generated else code.co_qualname
            content = partial(self._list_function, function)
            return [self._add_part(id(function), name, namespace, content)]
        if is_importable(function) and not self._is_own(vars(sys.modules[function.__module__])):
            return [function.__module__, function.__qualname__]
        if original := getattr(function, "_torchdynamo_orig_callable", None):
            return [original]
        # A decorator or a factory of a library may hold the user's functions and values.
        return [namespace.get("__name__"), code.co_qualname, *_read_closure(function).values()]

    def _list_function(self, function: FunctionType) -> Sequence[Any]:
        code, namespace = function.__code__, function.__globals__
        content = [normalize_code(code), function.__defaults__, function.__kwdefaults__]
        content.append(_select_attributes(function))
        if is_stale(code):
            self.stale_files.add(code.co_filename)
        for name, value in _read_closure(function).items():
            content.append(self._refer_to_variable(id(function), name, namespace, value))
        for path in list_global_reads(code):
            content.append(self._read_path(namespace, path))
            if path[0] in ("globals", "eval") and namespace.get("__name__") != "__main__":
                content.append(sys.modules.get(namespace.get("__name__", "")))
        for name, attributes in iter_imports(code):
            with suppress(ImportError, ValueError):  # The function may never reach this import.
                absolute_name = resolve_name(name, namespace.get("__package__"))
                content += self._list_import(absolute_name, attributes)
        return content

    def _list_import(self, name: str, attributes: Sequence[str]) -> list[Any]:
        spec = find_spec(name.partition(".")[0])
        if spec is None or not self._is_own(
            {
                "__name__": spec.name,
                "__file__": spec.origin if spec.has_location else None,
                "__path__": spec.submodule_search_locations,
            }
        ):
            return []
        __import__(name, fromlist=attributes)
        module = import_module(name)
        self.modules.setdefault(module, set()).update(attributes)
        return [self._read_path(vars(module), [attribute]) for attribute in attributes] or [module]

    def _read_path(self, namespace: Mapping[str, Any], path: Sequence[str]) -> Any:
        """Follow `module.attribute`, so that the rest of the user's module does not count."""
        name, *attributes = path
        if name not in namespace or name in ("__name__", "__doc__"):
            return None
        value = namespace[name]
        is_own_module = isinstance(value, ModuleType) and self._is_own(vars(value))
        if is_own_module and attributes and attributes[0] in vars(value):
            self.modules.setdefault(value, set()).add(attributes[0])
            return self._read_path(vars(value), attributes)
        return self._refer_to_variable(id(namespace), name, namespace, value)

    def _refer_to_variable(
        self, owner: int, name: str, namespace: Mapping[str, Any], value: Any
    ) -> Any:
        if isinstance(value, FunctionType | type | ModuleType):
            return value
        return self._add_part((owner, name), name, namespace, lambda: [value])

    def _refer_to_class(self, cls: type) -> Sequence[Any]:
        module = sys.modules.get(cls.__module__)
        namespaces = [vars(module)] if module else []
        if not is_importable(cls):
            methods = [value for value in vars(cls).values() if isinstance(value, FunctionType)]
            namespaces += [method.__globals__ for method in methods]
        if namespace := next(filter(self._is_own, namespaces), None):
            content = [cls.__bases__, type(cls), _select_attributes(cls)]
            return [self._add_part(id(cls), cls.__qualname__, namespace, lambda: content)]
        if "component_id" in vars(cls):
            return [get_component_id(cls), getattr(cls, "version", 1)]
        # Libraries move their classes between private modules, and derive some from the user's.
        bases = () if is_importable(cls) else cls.__bases__
        return [str(cls.__module__).partition(".")[0], cls.__qualname__, *bases]

    def _list_module(self, module: ModuleType) -> Sequence[Any]:
        """List all that a module of the user holds, because any of it may be read."""
        if not self._is_own(vars(module)):
            return [module.__name__]
        names = sorted(name for name in vars(module) if not name.startswith("__"))
        self.modules.setdefault(module, set()).update(names)
        return [(name, self._read_path(vars(module), [name])) for name in names]

    def _add_part(
        self, key: Any, name: str, namespace: Mapping[str, Any], content: Callable[[], Any]
    ) -> str:
        """Queue a part unless it is known, and return its unique label."""
        if key not in self._labels:
            name = name.replace("<locals>.", "")
            self._name_counts[name] += 1
            self._labels[key] = f"{name}#{self._name_counts[name]}"
            self.pending.append((self._labels[key], namespace.get("__file__"), content))
            module = sys.modules.get(namespace.get("__name__", ""))
            if module and self._is_own(vars(module)):
                self.modules.setdefault(module, set())
        return self._labels[key]

    def _is_own(self, namespace: Mapping[str, Any]) -> bool:
        package = str(namespace.get("__name__")).partition(".")[0]
        return package in self._packages or is_own_namespace(namespace)

    def _remove_project_root(self, text: str) -> str:
        if not os.path.isabs(text):
            return text
        root = str(find_project_root(self.file or os.path.abspath("notebook")))
        is_inside = f"{text}{os.sep}".startswith(f"{root}{os.sep}")
        return f"<project>{text.removeprefix(root)}" if is_inside else text


def _select_attributes(owner: Any) -> list[tuple[str, Any]]:
    attributes = getattr(owner, "__dict__", {})
    return [(name, attributes[name]) for name in sorted(attributes.keys() - _IGNORED_ATTRIBUTES)]


def _read_closure(function: FunctionType) -> dict[str, Any]:
    values = {}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # The variable has no value yet.
            values[name] = cell.cell_contents
    return values


def _list_state(value: Any) -> list[Any]:
    """Return what a pickle of an object would hold, or else the object's attributes."""
    if isinstance(value, partial):  # Its pickle depends on whether `__dict__` was ever read.
        return [value.func, value.args, sorted(value.keywords.items()), _select_attributes(value)]
    if "__wrapped__" in getattr(value, "__dict__", {}):
        return _select_attributes(value)
    try:
        reduce = copyreg.dispatch_table.get(type(value))
        reduction = reduce(value) if reduce else value.__reduce_ex__(4)
    except Exception:  # Objects refuse to be pickled with errors of every type.
        return _select_attributes(value)
    if isinstance(reduction, str):
        return [getattr(value, "__module__", None), reduction]
    return [list(item) if isinstance(item, Iterator) else item for item in reduction]


def _list_torch_state(value: Any) -> list[Any]:
    """Describe an object of PyTorch without its device and IDs. Other values give no entries."""
    torch: Any = sys.modules.get("torch")
    if torch is None:
        return []
    if isinstance(value, torch.Tensor):
        if value.is_meta or torch.nn.parameter.is_lazy(value):
            return ["empty"]
        dense = (value.dequantize() if value.is_quantized else value).detach().cpu().to_dense()
        flat = dense.new_empty(dense.numel()).copy_(dense.flatten())
        content = hashlib.sha256(flat.view(torch.uint8).numpy()).hexdigest()
        return [str(value.dtype), list(value.shape), content]
    if isinstance(value, torch.utils.hooks.RemovableHandle):
        return ["handle"]
    if isinstance(value, torch.fx.GraphModule):
        return [value.code, dict(value.state_dict()), list(value.children())]
    if isinstance(value, torch.nn.Module):
        return [
            (name, list(item.values()) if "_hooks" in name and isinstance(item, dict) else item)
            for name, item in _select_attributes(value)
            if name not in ("_is_full_backward_hook", "_compiled_call_impl")
        ]
    return []
