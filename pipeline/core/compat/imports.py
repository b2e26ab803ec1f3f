"""Resolve the other names under which our modules, classes and functions can be imported.

Every module is loaded once, as `pixel_quorum.<module>`. One finder on `sys.meta_path` serves:

- the package names `pipeline` and `jobs`, unless they belong to the user's own project;
- the module names of earlier releases;
- the class, function and constant names of earlier releases.

The old names are listed in `old_names.toml`.
"""

import sys
import tomllib
from collections.abc import Mapping, Sequence
from functools import partial
from importlib import import_module
from importlib.abc import MetaPathFinder
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import find_spec, spec_from_file_location
from pathlib import Path
from types import ModuleType
from typing import Any

PACKAGE = "pixel_quorum"
PACKAGE_ALIASES = {"pipeline": PACKAGE, "jobs": f"{PACKAGE}.jobs"}

_TABLE = tomllib.loads(Path(__file__).with_name("old_names.toml").read_text(encoding="utf-8"))
_UNMOVED_PATHS = {f"pipeline.{new}": f"pipeline.{old}" for old, new in _TABLE["moved"].items()}
OLD_MODULES: Mapping[str, str] = _TABLE["moved"] | _TABLE["modules"]
OLD_ATTRIBUTES: Mapping[str, Mapping[str, str]] = _TABLE["attributes"]
OLD_MEMBERS: Mapping[str, Mapping[str, str]] = _TABLE["members"]
REMOVED_MEMBERS: Mapping[str, Mapping[str, Any]] = _TABLE["removed_members"]


def resolve_module_name(name: str) -> str:
    """Return the name under which a module is loaded today.

    For example, `pipeline.judges.regions` becomes `pixel_quorum.attribution.metrics.regions`. The
    name of another package's module is returned unchanged.
    """
    package, *parts = name.split(".")
    if package == "jobs":
        return f"{PACKAGE}.{name}"
    if package not in (PACKAGE, "pipeline"):
        return name
    # `from pipeline.game import arena` asks for the old module below the package's current name.
    _, *parts = restore_unmoved_path(".".join(["pipeline", *parts])).split(".")
    for length in range(len(parts), 0, -1):
        if new_name := OLD_MODULES.get(".".join(parts[:length])):
            resolved = ".".join([PACKAGE, new_name, *parts[length:]])
            # A module may have moved again since its package got the new name.
            return name if resolved == name else resolve_module_name(resolved)
    return ".".join([PACKAGE, *parts])


def resolve_class_path(path: str) -> str:
    """Spell the class path of a `_target_` as `conf/` does today, without importing anything.

    For example, `pixel_quorum.judges.regions.Regions` becomes
    `pipeline.attribution.metrics.regions.Regions`. The path of a plugin's class is returned
    unchanged.
    """
    module_name, _, class_name = path.rpartition(".")
    if module_name.partition(".")[0] not in (PACKAGE, "pipeline") or "." not in module_name:
        return path
    module_name = resolve_module_name(module_name).removeprefix(f"{PACKAGE}.")
    return f"pipeline.{_resolve_attribute(module_name, class_name)}"


def restore_unmoved_path(path: str) -> str:
    """Spell a path below `pipeline` as it was before its package or module moved."""
    prefix = path
    while prefix := prefix.rpartition(".")[0]:
        if prefix in _UNMOVED_PATHS:
            return _UNMOVED_PATHS[prefix] + path.removeprefix(prefix)
    return path


def get_job_module_arguments(job: str) -> list[str]:
    """Return the arguments after `python -m` that start a job.

    They are `jobs.<job>` if this process imported us as `jobs` or `pipeline`. Otherwise they are
    `pixel_quorum <job>`, which also works in a project that has a `jobs` package of its own.
    """
    return [f"jobs.{job}"] if any(map(_is_our_alias, PACKAGE_ALIASES)) else [PACKAGE, job]


def install_finder() -> None:
    """Make our old module names importable, by putting a finder first on `sys.meta_path`."""
    sys.meta_path.insert(0, _AliasFinder())


class _AliasFinder(MetaPathFinder):
    """Finds our modules by their other names, and ignores the modules of all other packages."""

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return the spec of an alias or of a module with old attributes, and otherwise None."""
        package = fullname.partition(".")[0]
        if package != PACKAGE and not _is_our_alias(package):
            return None
        current_name = resolve_module_name(fullname)
        if current_name != fullname:
            return _build_alias_spec(fullname, current_name)
        if fullname.removeprefix(f"{PACKAGE}.") not in OLD_ATTRIBUTES:
            return None
        spec = PathFinder.find_spec(fullname, path, target)
        if spec and isinstance(spec.loader, SourceFileLoader):
            spec.loader = _OldAttributeLoader(fullname, spec.loader.path)
        return spec


class _AliasLoader(SourceFileLoader):
    """Registers a module under a second name. `python -m` reads the module's source through it."""

    def exec_module(self, module: ModuleType) -> None:
        """Import the module by its current name, and put it in place of the empty `module`."""
        sys.modules[self.name] = import_module(resolve_module_name(self.name))


class _OldAttributeLoader(SourceFileLoader):
    """Loads a module as usual, but gives it a `__getattr__` (PEP 562) that serves old names."""

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        """Create an empty module whose `__getattr__` looks up old names."""
        module = ModuleType(spec.name)
        vars(module)["__getattr__"] = partial(_get_old_attribute, spec.name)
        return module


def _is_our_alias(package: str) -> bool:
    """Return whether `package` is `pipeline` or `jobs` and was imported from this project."""
    if package not in PACKAGE_ALIASES:
        return False
    return getattr(sys.modules.get(package), "__name__", None) == PACKAGE_ALIASES[package]


def _build_alias_spec(alias: str, current_name: str) -> ModuleSpec | None:
    """Return a spec that imports `current_name` as `alias`, or None if there is no such module."""
    spec = find_spec(current_name)
    if spec is None or spec.origin is None:
        return None
    return spec_from_file_location(alias, spec.origin, loader=_AliasLoader(alias, spec.origin))


def _resolve_attribute(module_name: str, name: str) -> str:
    """Return the current path of a module's attribute. Paths are relative to the package."""
    current = OLD_ATTRIBUTES.get(module_name, {}).get(name, name)
    return current if "." in current else f"{module_name}.{current}"


def _get_old_attribute(module_name: str, name: str) -> Any:
    """Return the object that was called `name` in an earlier release of the module."""
    relative_name = module_name.removeprefix(f"{PACKAGE}.")
    if name not in OLD_ATTRIBUTES[relative_name]:
        if f"{relative_name}.{name}" in OLD_MODULES:
            return import_module(f"{module_name}.{name}")
        raise AttributeError(f"module {module_name!r} has no attribute {name!r}")
    current_module, _, current_name = _resolve_attribute(relative_name, name).rpartition(".")
    return getattr(import_module(f"{PACKAGE}.{current_module}"), current_name)
