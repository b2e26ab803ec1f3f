"""Name a user's function in settings, keep its snapshot, and load it on a worker.

Settings hold only the hash of a function's snapshot. A process can run a snapshot only after it has
admitted it: a command admits what its arguments name, and a worker what its driver sends. A command
that reads stored settings admits nothing, so it can build their components but never runs them.
"""

import base64
import dataclasses
import json
import logging
import os
import re
import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Any
from urllib.parse import quote, unquote
from weakref import WeakKeyDictionary

from ....errors import UsageError
from ...system.error_messages import translate_errors
from ...system.variable_references import hide_variables
from ..limits import Component
from ..suggestions import suggest_names
from .description import describe_code, name_changed_parts
from .snapshot import (
    Snapshot,
    capture_object,
    capture_reference,
    is_method_object,
    load_hidden_json,
)
from .snapshot_files import (
    CODE_FOLDER,
    DIGEST_PATTERN,
    SUBMITTED_OWNER,
    Directory,
    keep_snapshot,
    list_private_networks,
    read_defaults,
    read_snapshot,
    write_private_snapshot,
)
from .sources import Source, SourceImporter

logger = logging.getLogger(__name__)

FUNCTIONS_FLAG = "--functions="
"""The start of the argument in which `submit` sends snapshots to a job."""
_REFERENCE = re.compile(r"(?:.+\.py|[\w.]+):[\w.]+")
_STORED_REFERENCE = re.compile(rf"{CODE_FOLDER}/({DIGEST_PATTERN})\.zip:([\w%.~-]+)")
_ADMITTED: dict[str, Snapshot] = {}
_CAPTURED: dict[str, Snapshot] = {}
"""The snapshot of each reference in this command, so that all cells of a sweep get the same."""


@dataclass
class LentFunction:
    """A caller's own object, which a command in the caller's process runs instead of a copy.

    Attributes:
        state_by_network: What all components that call the function share between their calls.
    """

    value: Any
    state_by_network: dict[Any, Any] = field(default_factory=dict)


_LENT: dict[str | None, LentFunction] = {}


@dataclass(frozen=True, kw_only=True)
class UserFunction(Component):
    """The base class of components that run a user's function. Building one runs no code."""

    # The function, as file.py:name or package.module:name. In Python, it can be the object itself.
    function: Any = field(hash=False)
    name: str = ""  # The name in the results.
    arguments: dict[str, Any] = field(default_factory=dict, hash=False)  # Its keyword arguments.
    # The rows are kept for as long as this text stays the same. null is a hash of the code.
    code_version: str | None = None
    snapshot: str | None = None  # The command sets this to the name of its copy of the code.

    @property
    def identity(self) -> dict[str, Any]:
        """What enters the fingerprint. A subclass adds its own settings."""
        code = self.code_version or self.snapshot
        if not re.fullmatch(
            DIGEST_PATTERN, str(code)
        ):  # Different functions may declare one version.
            code = [self.name, code]
        return {"code": code, "arguments": self.arguments}

    @property
    def is_admitted(self) -> bool:
        """Whether this process may run the function."""
        return not isinstance(self.function, str) or self.snapshot in _ADMITTED

    @property
    def lent(self) -> LentFunction | None:
        """The object from which the snapshot was taken, inside `lend_functions`."""
        return _LENT.get(self.snapshot)

    @contextmanager
    def open(self, device: Any = "cpu") -> Iterator[Any]:
        """Yield the user's object with `arguments` applied. Its imports work inside the block.

        A class is instantiated. Tensors that the caller had on a GPU are on `device`.
        """
        if str(device) not in self._loaded:
            self._loaded[str(device)] = self._load(str(device))
        value, importer = self._loaded[str(device)]
        with importer.activate():
            yield value

    @cached_property
    def state_by_network(self) -> WeakKeyDictionary[Any, Any]:
        """What the code that calls the function keeps between its calls."""
        return WeakKeyDictionary()

    @cached_property
    def observations(self) -> set[str]:
        """What the function's calls have shown about a network of its own, for its trial."""
        return set()

    @cached_property
    def _loaded(self) -> dict[str, tuple[Any, SourceImporter]]:
        return {}

    def _load(self, device: str) -> tuple[Any, SourceImporter]:
        value, importer = self.function, SourceImporter({})
        if self.lent and is_method_object(self.lent.value):
            value = self.lent.value
        elif isinstance(value, str):
            value, importer = get_snapshot(vars(self)).load(self.name, device)
        if isinstance(value, type):
            with importer.activate():
                return value(**self.arguments), importer
        apply: Any = dataclasses.replace if is_method_object(value) else partial
        return apply(value, **self.arguments) if self.arguments else value, importer


def is_reference(text: str) -> bool:
    """Check whether a text names a user's function instead of a preset."""
    return bool(_REFERENCE.fullmatch(text)) or is_stored_reference(text)


def is_stored_reference(text: str) -> bool:
    """Check whether a text is a result of `store_function`."""
    return bool(_STORED_REFERENCE.fullmatch(text))


def get_function_name(value: Any) -> str:
    """Return the name of a function, of the function in a `partial`, or of an object's class."""
    while isinstance(value, partial) and not hasattr(value, "__name__"):
        value = value.func
    return str(getattr(value, "__name__", type(value).__name__)).strip("<>")


def store_function(value: Any, directory: Directory, name: str = "") -> str:
    """Keep an object of the caller for a run directory, and return its reference for a command."""
    name = name or get_function_name(value)
    snapshot = capture_object(value, name)
    keep_snapshot(snapshot, directory)
    return f"{CODE_FOLDER}/{snapshot.digest}.zip:{quote(name, safe='')}"


@contextmanager
def lend_functions(functions: Mapping[str, Any]) -> Iterator[None]:
    """Let a command in this process run the objects behind some results of `store_function`.

    Afterwards, the process forgets the snapshots that the command has admitted.
    """
    matches = filter(None, map(_STORED_REFERENCE.fullmatch, functions))
    lent = {match[1]: LentFunction(functions[match[0]]) for match in matches}
    admitted_before = set(_ADMITTED)
    _LENT.update(lent.items())
    try:
        yield
        for digest in lent.keys() & _ADMITTED.keys():
            _warn_of_changed_values(lent[digest].value, _ADMITTED[digest])
    finally:
        _LENT.clear()
        for digest in _ADMITTED.keys() - admitted_before:
            del _ADMITTED[digest]


def build_function_settings(target: str, reference: str, name: str = "") -> dict[str, Any]:
    """Return the settings of the subclass `target` of `UserFunction`, for `admit_functions`."""
    return {
        "_target_": target,
        "function": reference,
        "name": name or unquote(reference.rpartition(":")[2]),
        "arguments": {},
        "code_version": None,
        "snapshot": None,
    }


def is_function_settings(node: Any) -> bool:
    """Check whether a value holds the settings of a `UserFunction`."""
    return isinstance(node, dict) and {"_target_", "function", "snapshot"} <= node.keys()


def iter_function_settings(tree: Any, key: str = "") -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the dotted key and the settings of each user's function in nested settings."""
    if is_function_settings(tree):
        yield key, tree
    elif isinstance(tree, Mapping | list):
        for name, value in tree.items() if isinstance(tree, Mapping) else enumerate(tree):
            yield from iter_function_settings(value, f"{key}.{name}".lstrip("."))


def admit_functions(settings: Any, directory: Directory) -> None:
    """Take the snapshots of the functions that a command names, and complete their settings.

    An argument that a function does not name moves to the component's setting of that name.
    """
    for key, node in iter_function_settings(settings):
        if stored := _STORED_REFERENCE.fullmatch(node["function"]):
            snapshot = read_snapshot(stored[1], [directory])
        else:
            snapshot = _capture_once(node["function"])
        _ADMITTED[snapshot.digest] = snapshot
        for name in [name for name in node["arguments"] if name not in snapshot.parameters]:
            if name in node:
                node[name] = node["arguments"].pop(name)
            elif "**" not in snapshot.parameters:
                suggestion = suggest_names(name, snapshot.parameters)
                raise UsageError(f"{key}.{name}: {node['name']} has no such argument. {suggestion}")
        version = node["code_version"]
        node["code_version"] = snapshot.declared_version if version is None else str(version)
        node["snapshot"] = snapshot.digest


def admit_stored_functions(settings: Any, directory: Directory) -> None:
    """Let this process run the snapshots of a run directory that trusted settings name."""
    for _, node in iter_function_settings(settings):
        _ADMITTED[node["snapshot"]] = read_snapshot(node["snapshot"], [directory])


def collect_snapshots(settings: Any) -> list[Snapshot]:
    """Return the admitted snapshots that some settings name, which a driver sends to a worker."""
    return [get_snapshot(node) for _, node in iter_function_settings(settings)]


def admit_snapshots(snapshots: Iterable[Snapshot]) -> None:
    """Let a worker run the snapshots that its driver has sent."""
    _ADMITTED.update((snapshot.digest, snapshot) for snapshot in snapshots)


def read_arguments(settings: Mapping[str, Any], directory: Directory) -> dict[str, Any]:
    """Return the arguments of a user's function with its defaults, without running any code.

    Other components have none. Without a readable snapshot, the defaults are left out.
    """
    if not settings.get("snapshot"):
        return {}
    return {**read_defaults(settings["snapshot"], directory), **(settings.get("arguments") or {})}


def save_functions(settings: Any, directory: Directory) -> None:
    """Keep the admitted snapshots of some settings for the later commands on a run directory."""
    for snapshot in collect_snapshots(settings):
        keep_snapshot(snapshot, directory)


def copy_user_code(
    settings: Sequence[Mapping[str, Any]], sources: Sequence[Directory], destination: Directory
) -> list[str]:
    """Copy the functions and private modules of stored settings, and return their names.

    The first of `sources` is their run directory. No code is run.
    """
    nodes = {node["snapshot"]: node for _, node in iter_function_settings(list(settings))}
    files = {f"{digest}.zip": read_snapshot(digest, sources).encode() for digest in nodes}
    networks = list_private_networks(settings)
    files |= {file.name: file.read_bytes() for file in networks}
    for name, content in files.items():
        destination.write_with_retries(destination.path(CODE_FOLDER, name), content)
    names = [node["name"] for node in nodes.values()]
    return [*names, "the network"] if networks else names


def get_snapshot(node: Mapping[str, Any]) -> Snapshot:
    """Return the snapshot that a function's settings name, which must have been admitted."""
    if node["snapshot"] not in _ADMITTED:
        raise UsageError(
            f"{node['name']}: This command does not run the functions that a run directory stores. "
            "Repeat the command that names the function."
        )
    return _ADMITTED[node["snapshot"]]


def pack_functions(references: Iterable[str]) -> str:
    """Return the argument with which a command needs none of the files that references name."""
    snapshots = {}
    for reference in references:
        write_private_snapshot(_capture_once(reference), SUBMITTED_OWNER)  # For a promotion.
        snapshots[reference] = _capture_once(reference).to_manifest()
    content = zlib.compress(hide_variables(json.dumps([os.getcwd(), snapshots])).encode(), 9)
    return FUNCTIONS_FLAG + base64.urlsafe_b64encode(content).decode()


def unpack_functions(arguments: Sequence[str]) -> list[str]:
    """Begin a command with only the snapshots of `pack_functions`, and return its other arguments.

    Files in the sender's working directory count as files in that of this process.
    """
    _CAPTURED.clear()
    packed = [word for word in arguments if word.startswith(FUNCTIONS_FLAG)]
    for word in packed:
        with translate_errors(f"{FUNCTIONS_FLAG} is damaged", "Submit the job again."):
            content = base64.urlsafe_b64decode(word.removeprefix(FUNCTIONS_FLAG))
            folder, snapshots = load_hidden_json(zlib.decompress(content))
        for reference, values in snapshots.items():
            sources = {
                name: Source(os.path.abspath(file.removeprefix(folder + os.sep)), text)
                for name, (file, text) in values["sources"].items()
            }
            _CAPTURED[reference] = Snapshot(**values | {"sources": sources, "pickled": b""})
    return hide_packed_functions(arguments)


def hide_packed_functions(arguments: Sequence[str]) -> list[str]:
    """Return a command line without the code that `pack_functions` has put into it."""
    return [word for word in arguments if not word.startswith(FUNCTIONS_FLAG)]


def _warn_of_changed_values(value: Any, snapshot: Snapshot) -> None:
    if changed := name_changed_parts(snapshot.parts, describe_code(value).parts):
        logger.warning(
            "%s has changed values that it uses (%s). The next call starts from them and, without "
            "a code_version, takes that for an edit. Reset any that hold the model or its results.",
            get_function_name(value),
            changed,
        )


def _capture_once(reference: str) -> Snapshot:
    if reference not in _CAPTURED:
        _CAPTURED[reference] = capture_reference(reference)
    return _CAPTURED[reference]
