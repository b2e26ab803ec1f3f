"""Import the user's modules from a snapshot of their text, so that later edits reach no worker."""

import ast
import sys
import warnings
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from importlib.util import decode_source, resolve_name
from pathlib import Path
from types import ModuleType
from typing import NamedTuple

from ...system.variable_references import hide_credentials_in_source, parse_restored_source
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

    def hide_credentials(self) -> Source:
        """Return the source without its credentials, and without the script that no import runs."""
        return self._replace(text=hide_credentials_in_source(_remove_script(self.text)))


class SourceImporter(MetaPathFinder, Loader):
    """Serves modules from `sources` inside `activate`, and hides them from all other code.

    Two functions can therefore each have a `helpers.py` of their own.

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
        if file.name == "__init__.py":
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


def _remove_script(text: str) -> str:
    """Empty each block below `if __name__ == "__main__":`. All other lines keep their numbers."""
    lines = text.split("\n")
    with suppress(SyntaxError), warnings.catch_warnings(action="ignore"):
        for node in ast.parse(text).body:
            if isinstance(node, ast.If) and ast.unparse(node.test) == "__name__ == '__main__'":
                start, end = node.lineno - 1, node.body[-1].end_lineno or node.lineno
                lines[start:end] = ["if False: pass", *[""] * (end - start - 1)]
    return "\n".join(lines)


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
