"""Import the user's modules from a snapshot of their text, so that later edits reach no worker."""

import ast
import sys
import warnings
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import cached_property
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from importlib.util import decode_source, resolve_name
from pathlib import Path
from types import ModuleType
from typing import NamedTuple

from ...system.cache_directory import open_private_directory
from ...system.file_names import key_to_path
from ...system.files import write_atomically
from ...system.missing_credentials import parse_restored_source
from ..fingerprints import compute_fingerprint
from .function_code import iter_imports
from .ownership import is_own_file, is_own_namespace


class Source(NamedTuple):
    """The text of a module, and the file that it was read from."""

    file: str
    text: str

    @classmethod
    def read(cls, file: str | Path) -> Source:
        """Read a file in the encoding that it declares."""
        return cls(str(file), decode_source(Path(file).read_bytes()))

    def remove_script(self) -> Source:
        """Empty each block below `if __name__ == "__main__":`. Other lines keep their numbers."""
        lines = self.text.split("\n")
        with suppress(SyntaxError), warnings.catch_warnings(action="ignore"):
            for node in ast.parse(self.text).body:
                if isinstance(node, ast.If) and ast.unparse(node.test) == "__name__ == '__main__'":
                    start, end = node.lineno - 1, node.body[-1].end_lineno or node.lineno
                    lines[start:end] = ["if False: pass", *[""] * (end - start - 1)]
        return self._replace(text="\n".join(lines))

    @property
    def is_package(self) -> bool:
        """Whether this is the `__init__.py` of a package."""
        return Path(self.file).name == "__init__.py"

    def name_file(self, module: str) -> str:
        """Return the relative path from which Python imports this source as a module."""
        return module.replace(".", "/") + ("/__init__.py" if self.is_package else ".py")


class SourceImporter(MetaPathFinder, Loader):
    """Serves modules from `sources` inside `activate`, and hides them from all other code.

    Two functions can therefore each have a `helpers.py` of their own. A process that the code
    starts inherits `sys.path`, and finds a private copy of the snapshot at its beginning.

    Attributes:
        sources: The snapshot, by the names of the modules.
        modules: The modules that have been imported from it.
        records: Whether the user's further modules are added to the snapshot when imported.
    """

    def __init__(self, sources: dict[str, Source], *, records: bool = False):
        self.sources = sources
        self.modules: dict[str, ModuleType] = {}
        self.records = records

    @contextmanager
    def activate(self, *folders: str) -> Iterator[None]:
        """Serve imports in the block, and search `folders` first. Imported modules are kept."""
        if self.sources and not self.records:
            folders = (self._folder_for_children, *folders)
        absent = self.modules.keys() - sys.modules.keys()
        sys.modules.update({name: self.modules[name] for name in absent})
        sys.meta_path.insert(0, self)
        sys.path[:0] = folders
        try:
            yield
        finally:
            sys.meta_path.remove(self)
            for folder in folders:
                sys.path.remove(folder)
            for name, module in self.modules.items():
                if sys.modules.get(name) is module:
                    del sys.modules[name]

    @cached_property
    def _folder_for_children(self) -> str:
        return _write_modules(self.sources)

    def find_spec(
        self, fullname: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return the specification of a module in the snapshot, or None for any other module."""
        if self.records and fullname not in self.sources:
            self._record(fullname, path)
        if fullname not in self.sources:
            return None
        file = Path(self.sources[fullname].file)
        spec = ModuleSpec(fullname, self, origin=str(file))
        spec.has_location = True
        if self.sources[fullname].is_package:
            spec.submodule_search_locations = [str(file.parent)]
        return spec

    def exec_module(self, module: ModuleType) -> None:
        """Run a module's text. Python's cache of bytecode could miss a quick edit."""
        file, text = self.sources[module.__name__]
        tree = parse_restored_source(text, file)
        exec(compile(tree, file, "exec", dont_inherit=True), vars(module))
        self.modules[module.__name__] = module

    def get_source(self, fullname: str) -> str:
        """Return a module's text, for tracebacks on a host that lacks the file."""
        return self.sources[fullname].text

    def add_imported(self, name: str) -> None:
        """Add an imported module of the user, its packages, and the modules that they import."""
        module = sys.modules.get(name)
        if name in (*self.sources, "__main__") or not module or not is_own_namespace(vars(module)):
            return
        with suppress(OSError, SyntaxError, ImportError):  # The file is gone, or is being edited.
            if source := _read_source(module.__spec__):
                self.sources[name] = source
                self.add_imported(name.rpartition(".")[0])
                for imported, attributes in iter_imports(compile(source.text, source.file, "exec")):
                    parent = resolve_name(imported, module.__package__)
                    for suffix in ("", *(f".{attribute}" for attribute in attributes)):
                        self.add_imported(parent + suffix)

    def _record(self, name: str, path: Sequence[str] | None) -> None:
        """Add a module if Python would import it from the user's files."""
        for finder in sys.meta_path:
            if not isinstance(finder, SourceImporter) and (spec := finder.find_spec(name, path)):
                if source := _read_source(spec):
                    self.sources[name] = source
                return


def _write_modules(sources: Mapping[str, Source]) -> str:
    """Write modules to a private folder, and return it. Each still sees its own file's path."""
    folder = open_private_directory() / f"modules-{compute_fingerprint(dict(sources))}"
    for name, source in sources.items():
        lines = [f"__file__ = {source.file!a}"]
        if source.is_package:
            lines.append(f"__path__.append({str(Path(source.file).parent)!a})")
        lines.append(f"exec(compile({source.text!a}, __file__, 'exec'))")
        if not (path := folder / key_to_path(source.name_file(name))).exists():
            write_atomically(str(path), "\n".join(lines).encode())
    return str(folder)


def _read_source(spec: ModuleSpec | None) -> Source | None:
    """Read a module of the user. A folder without `__init__.py` becomes an empty package."""
    if spec is None:
        return None
    if spec.origin:
        is_own = spec.origin.endswith(".py") and is_own_file(spec.origin)
        return Source.read(spec.origin) if is_own else None
    folders = list(spec.submodule_search_locations or ())
    if folders and all(map(is_own_file, folders)):
        return Source(str(Path(folders[0], "__init__.py")), "")
    return None
