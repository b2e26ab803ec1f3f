"""A user's function with all of the user's code that it needs, as one file for the workers."""

import inspect
import io
import json
import logging
import sys
import sysconfig
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, field, fields, is_dataclass, replace
from functools import partial
from importlib import import_module, invalidate_caches
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from ....errors import UsageError
from ...system.error_messages import end_sentence, format_one_line, translate_errors
from ...system.signatures import read_parameters
from ...system.variable_references import hide_variables, note_references, restore_variables
from ..fingerprints import compute_fingerprint
from ..names import get_component_name
from ..plugin_errors import is_plugin
from ..suggestions import suggest_names
from .debugging import locate_own_lines
from .description import VERSION_ATTRIBUTE, CodeDescription, describe_code
from .ownership import find_import_root
from .sources import Source, SourceImporter

logger = logging.getLogger(__name__)

METHOD_TRAITS = ("searches", "scored", "has_separate_orders", "uses_run_masking", "is_stored")
"""The attributes of a method that reports read."""


@dataclass(frozen=True, kw_only=True)
class Snapshot:
    """A function from a file is imported again from `sources`. An object in memory is pickled.

    Attributes:
        parts: Those of the function's `CodeDescription`.
        declared_version: The function's attribute `code_version`.
        parameters: The names of its parameters. `**` stands for any name.
        defaults: The numbers and booleans that parameters have unless a command sets them.
        traits: The attributes of a plugin's method that reports read. It is None for a function.
        settings: The settings that build an instance of one of our own classes, if it is one.
        entry: The `module:attribute` of a function from a file.
        python: The version of Python whose bytecode `pickled` holds.
    """

    parts: dict[str, str]
    declared_version: str | None
    parameters: list[str]
    traits: dict[str, Any] | None
    settings: dict[str, Any] | None
    sources: dict[str, Source] = field(repr=False)
    defaults: dict[str, bool | int | float] = field(default_factory=dict)
    entry: str = ""
    python: str = ""
    pickled: bytes = field(default=b"", repr=False)

    @property
    def digest(self) -> str:
        """The hash of the code and its values."""
        return compute_fingerprint(self.parts)

    def to_manifest(self) -> dict[str, Any]:
        """Return all but the pickle, with only those parts of the sources that an import runs."""
        sources = {name: source.remove_script() for name, source in self.sources.items()}
        return asdict(self) | {"sources": sources, "pickled": None}

    def encode(self) -> bytes:
        """Return a zip file, whose bytes do not depend on the time."""
        manifest = hide_variables(json.dumps(self.to_manifest()))
        buffer = io.BytesIO()
        with zipfile.ZipFile(buffer, "w") as archive:
            archive.writestr(zipfile.ZipInfo("manifest.json"), manifest, zipfile.ZIP_DEFLATED)
            archive.writestr(zipfile.ZipInfo("object.pickle"), self.pickled)
        return buffer.getvalue()

    @classmethod
    def decode(cls, content: bytes) -> Snapshot:
        """Read a result of `encode`, without running any of its code."""
        with zipfile.ZipFile(io.BytesIO(content)) as archive:
            manifest = load_hidden_json(archive.read("manifest.json"))
            note_references(pickled := archive.read("object.pickle"))
            sources = {name: Source(*source) for name, source in manifest["sources"].items()}
            return cls(**manifest | {"sources": sources, "pickled": pickled})

    def load(self, name: str, device: str) -> tuple[Any, SourceImporter]:
        """Run the code, and return the object with the importer that its calls need."""
        from .pickling import unpickle

        if self.pickled and self.python != sysconfig.get_python_version():
            raise UsageError(
                f"{name}: This function was saved by Python {self.python}, and cannot run in "
                "another version. Repeat the Python call that has passed it. For a baseline, "
                "promote that run again."
            )
        for _, text in self.sources.values():
            restore_variables(text)  # This names a variable that was missing in `decode`.
        importer = SourceImporter(self.sources)
        with _run_user_modules(name), importer.activate():
            if self.entry:
                return _import_entry(self.entry, name), importer
            value, modules = unpickle(self.pickled, device)
        importer.modules |= modules
        return value, importer


def load_hidden_json(content: bytes) -> Any:
    """Parse JSON that has passed `hide_variables`, and restore the variables that are set."""
    text = restore_variables(content.decode(), lambda value: json.dumps(value)[1:-1], strict=False)
    return json.loads(text)


def capture_reference(reference: str) -> Snapshot:
    """Import `file.py:name` or `package.module:name`, and take its snapshot."""
    module_name, _, attribute = reference.rpartition(":")
    importer, folders = SourceImporter({}, records=True), []
    invalidate_caches()
    if module_name.endswith(".py"):
        file = Path(module_name).expanduser().resolve()
        if not file.is_file():
            raise UsageError(f"{reference}: There is no file {file}. Check the path.")
        root = find_import_root(file)
        folders = list(dict.fromkeys([str(root), str(file.parent)]))
        module_name = _choose_module_name(file, root)
        importer.sources[module_name] = Source.read(file)
    entry = f"{module_name}:{attribute}"
    with _run_user_modules(reference), importer.activate(*folders):
        value = _import_entry(entry, reference)
        description = describe_code(value, packages=[module_name.partition(".")[0]])
        return replace(_build_snapshot(value, description, importer), entry=entry)


def capture_object(value: Any, name: str) -> Snapshot:
    """Take the snapshot of an object in memory. Errors start with `name`."""
    from .pickling import pickle_by_value

    description = describe_code(value)
    for file in description.stale_files:
        logger.warning(
            "%s: %s has been edited since it was imported, and the imported code runs. Reload the "
            "module, or restart Python.",
            name,
            file,
        )
    with translate_errors(
        f"{name} cannot be sent to the workers",
        "Create that value inside the function, or name the function as 'file.py:function'.",
    ):
        pickled = pickle_by_value(value, description.modules)
    snapshot = _build_snapshot(value, description, SourceImporter({}))
    return replace(snapshot, pickled=pickled, python=sysconfig.get_python_version())


def is_method_object(value: Any) -> bool:
    """Check whether a class or an instance follows the protocol of methods, unlike a function."""
    explain = getattr(value, "explain", None)
    has_protocol = hasattr(value, "most_forwards") or inspect.isgeneratorfunction(explain)
    return explain is not None and (has_protocol or not callable(value))


def _build_snapshot(value: Any, description: CodeDescription, importer: SourceImporter) -> Snapshot:
    for module in description.modules:
        importer.add_imported(module.__name__)
    is_method = is_method_object(value)
    parameters = ["**"]
    values: dict[str, Any] = {}
    with suppress(TypeError, ValueError):  # Some compiled functions have no signature.
        is_instance = is_method and not isinstance(value, type)
        signature = read_parameters(type(value) if is_instance else value)
        parameters = [
            "**" if parameter.kind is parameter.VAR_KEYWORD else name
            for name, parameter in signature.items()
        ]
        values = {
            name: getattr(value, name, None) if is_instance else parameter.default
            for name, parameter in signature.items()
        }
    settings = None
    with suppress(TypeError):
        settings = _convert_to_settings(value) if is_method else None
    return Snapshot(
        settings=settings,
        parts=dict(description.parts),
        declared_version=_read_declared_version(value),
        parameters=parameters,
        # Reports show these values, so text is left out. It may be a path or a secret.
        defaults={name: x for name, x in values.items() if type(x) in (bool, int, float)},
        traits=_read_traits(value) if is_method else None,
        sources=importer.sources,
    )


def _read_declared_version(value: Any) -> str | None:
    """Return `code_version`. If it is inherited, the object's own arguments still count."""
    state = getattr(value, "__dict__", {})
    owner = value.func if isinstance(value, partial) else value
    version = state.get(VERSION_ATTRIBUTE, getattr(owner, VERSION_ATTRIBUTE, None))
    if version is None:
        return None
    if isinstance(value, partial):
        return f"{version}-{describe_code([value.args, value.keywords]).digest}"
    if isinstance(value, type) or VERSION_ATTRIBUTE in state:
        return str(version)
    return f"{version}-{describe_code(state).digest}"


def _convert_to_settings(value: Any) -> Any:
    """Return the settings of our own components, or raise TypeError for any other object."""
    if not is_dataclass(value) or is_plugin(value):
        if isinstance(value, list | tuple):
            return list(map(_convert_to_settings, value))
        return json.loads(json.dumps(value))
    return {"_target_": f"{type(value).__module__}.{type(value).__name__}"} | {
        entry.name: _convert_to_settings(getattr(value, entry.name))
        for entry in fields(value)
        if entry.init and getattr(value, entry.name) is not entry.default
    }


def _read_traits(method: Any) -> dict[str, Any]:
    traits: dict[str, Any] = {
        name: value for name in METHOD_TRAITS if type(value := getattr(method, name, None)) is bool
    }
    if isinstance(maskings := getattr(method, "other_maskings", None), tuple | list):
        traits["other_maskings"] = list(map(get_component_name, maskings))
    return traits


def _choose_module_name(file: Path, root: Path) -> str:
    """Return the name under which a file is imported, unless another module has taken it."""
    if file.parent != root:
        return ".".join(file.relative_to(root).with_suffix("").parts).removesuffix(".__init__")
    name = file.stem.replace(".", "_")
    spec = getattr(sys.modules[name], "__spec__", None) if name in sys.modules else find_spec(name)
    is_free = spec is None and name not in sys.modules
    is_same = spec is not None and Path(spec.origin or "").resolve() == file
    return name if is_free or is_same else f"{name}_py"


def _import_entry(entry: str, name: str) -> Any:
    module_name, _, path = entry.partition(":")
    value: Any = import_module(module_name)
    for attribute in path.split("."):
        if not hasattr(value, attribute):
            public = [key for key in dir(value) if key[0] != "_" and callable(getattr(value, key))]
            raise UsageError(
                f"{name}: There is no function {attribute}. {suggest_names(attribute, public)}"
            )
        value = getattr(value, attribute)
    if not callable(value) and not is_method_object(value):
        raise UsageError(f"{name}: This is of type {type(value).__name__}. Name a function.")
    return value


@contextmanager
def _run_user_modules(name: str) -> Iterator[None]:
    """Give modules the same random constants in each process, and name the line of an error."""
    from ...system.torch_state import preserve_torch_settings, seed_global_generators

    try:
        with seed_global_generators(0), preserve_torch_settings():
            yield
    except UsageError:
        raise
    except SystemExit:
        raise UsageError(
            f"{name}: The file ends the program when it is imported. Put its script below "
            '`if __name__ == "__main__":`.'
        ) from None
    except Exception as error:
        location = f" in {line}" if (line := locate_own_lines(error)) else ""
        cause = end_sentence(format_one_line(error))
        raise UsageError(
            f"{name}: Loading the code raised {type(error).__name__}{location}: {cause}"
        ) from error
