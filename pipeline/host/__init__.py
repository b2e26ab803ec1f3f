"""What a process of ours needs of its machine: files written whole or not at all, folders that can
be written on whatever disk there is, and imports that wait until they are needed.

torchvision, timm and PyTorch's counter of FLOPs each load PyTorch's compiler, to ask it something
or to leave a function out of what is compiled, and timm loads W&B for its training script. Nothing
here compiles or trains with these, and all that takes as long as PyTorch itself. Only our own
processes have that wait, commands and workers: a program that imports the library finds everything
as usual.
"""

import builtins
import errno
import os
import sys
import tempfile
import uuid
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cache, partial, wraps
from importlib import import_module
from importlib.abc import MetaPathFinder
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import find_spec
from types import ModuleType, SimpleNamespace
from typing import Any, ClassVar


@dataclass
class Counters:
    """What the engine has spent so far, here for those who add it up without PyTorch. `tokens` are
    those of forwards; `images` are done, which took the forwards `finished`."""

    forwards: int = 0
    tokens: int = 0
    flops: int = 0
    batches: int = 0
    seconds: float = 0.0
    images: int = 0
    finished: int = 0


UNABLE = {errno.EINVAL, errno.ENOSYS, errno.ENOTSUP, errno.EOPNOTSUPP, errno.EPERM, errno.EACCES}
"""How Windows shares and mounted drives say that they have no such operation."""
TROUBLE = {errno.ENOSPC, errno.EDQUOT, errno.EROFS, errno.EACCES, errno.EPERM, errno.EIO}
TROUBLE |= {errno.ESTALE, errno.ENOTCONN, errno.EMFILE, errno.ENFILE}
"""What only somebody at this machine can mend."""

KEPT = """HOME XDG_CACHE_HOME XDG_CONFIG_HOME XDG_DATA_HOME HF_HOME HF_HUB_CACHE TORCH_HOME
MPLCONFIGDIR WANDB_CACHE_DIR WANDB_CONFIG_DIR WANDB_DATA_DIR""".split()
"""Variables that name folders where libraries keep fonts, models, tokens."""
SHARED = """.cache .config .local share .ray huggingface hub torch checkpoints matplotlib wandb logs
artifacts staging pixel-quorum""".split()
"""Folders in these that several programs write into."""


def write(path: str, content: bytes, *, new: bool = False) -> None:
    """Write a whole file or nothing, durably: under a dot name, fsynced, renamed, its folder
    fsynced. `new`: of many who write it at once, one succeeds; raises FileExistsError for the
    others."""
    folder, name = os.path.split(path)
    os.makedirs(folder, exist_ok=True)
    temporary = os.path.join(folder, f".{name}.{uuid.uuid4().hex}")
    try:
        with open(temporary, "wb") as file:
            file.write(content)
            file.flush()
            _sync(file.fileno())
        try:
            (os.link if new else os.replace)(temporary, path)
        except OSError as error:  # exFAT, Windows shares and mounted drives have no hard links
            if not new or isinstance(error, FileExistsError | FileNotFoundError):
                raise
            _rename_once(temporary, path)
    except OSError as error:
        if error.errno and not error.filename:
            error.filename = path  # which a full disk does not say
        raise
    finally:
        with suppress(FileNotFoundError):
            os.unlink(temporary)
    try:
        handle = os.open(folder, os.O_RDONLY)
    except PermissionError:  # it may be written, not read
        return
    try:
        _sync(handle)
    finally:
        os.close(handle)


def can_write(folder: str) -> bool:
    """Whether a folder takes files, or can be made: a disk that is full or read-only shows it only
    when somebody writes."""
    there = os.path.abspath(folder)
    while not os.path.lexists(there):
        there = os.path.dirname(there)
    try:
        with tempfile.TemporaryFile(dir=there, buffering=0) as file:
            return file.write(bytes(4096)) == 4096
    except OSError:
        return False


def settle() -> None:
    """Have this process and those that it starts find folders that can be written. Containers may
    have no home, or one that is read-only, and sudo leaves folders behind that are root's."""
    os.environ["HOME"] = os.path.expanduser("~")
    for variable in KEPT:
        if folder := os.environ.get(variable):
            os.environ[variable] = writable(os.path.expanduser(folder))
    if "TMPDIR" in os.environ:
        with suppress(FileNotFoundError):  # nothing can be written anywhere
            os.environ["TMPDIR"] = tempfile.gettempdir()


@cache
def writable(folder: str) -> str:
    """A folder in which all can be written, else one in the temporary folder with links to what
    is there."""
    shared = [folder]
    for place in shared:  # and those in it that several programs write into
        shared += filter(os.path.isdir, (os.path.join(place, name) for name in SHARED))
    if folder[:1] != "~" and all(map(can_write, shared)):
        return folder
    name = folder.strip("/~").replace("/", "-") or "home"
    with suppress(OSError):
        ours = os.path.join(tempfile.gettempdir(), f"pixel-quorum-{os.getuid()}")
        os.makedirs(ours, 0o700, exist_ok=True)
        if os.lstat(ours).st_uid != os.getuid():  # somebody else was there first
            ours = tempfile.mkdtemp()
        for place in shared:
            here = os.path.join(ours, name, os.path.relpath(place, folder))
            os.makedirs(here, exist_ok=True)
            _, folders, files = next(os.walk(place if place != "/" else ""), ("", [], []))
            for entry in {*folders, *files} - {*SHARED}:
                with suppress(FileExistsError):
                    os.symlink(os.path.join(place, entry), os.path.join(here, entry))
        return os.path.join(ours, name)
    return folder


def _sync(handle: int) -> None:
    """Wait until it is on the disk, where the disk can say so."""
    try:
        os.fsync(handle)
    except OSError as error:
        if error.errno not in UNABLE:
            raise


def _rename_once(there: str, path: str) -> None:
    """Give a file a name that none has, which a renaming would replace, without a hard link."""
    os.close(os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY))  # empty for a moment
    try:
        os.replace(there, path)
    except OSError:
        os.unlink(path)
        raise


LATER: Mapping[str, str] = {
    "torchvision.ops.roi_align": "torch._dynamo.utils",
    "timm.utils.summary": "wandb",
    "torch.utils.flop_counter": "triton.runtime.jit",
}
"""A module, and what it has no need of while it is imported. It may use functions of it, and ask
whether something is of its classes, which nothing is that we have."""


class _Unloaded(ModuleType):
    """Stands for a module that is imported with the first look at what it holds."""

    def __getattr__(self, name: str) -> Any:
        return getattr(import_module(self.__name__), name)


def _call(module: str, name: str, /, *arguments: Any, **named: Any) -> Any:
    """A function of a module that is imported only now."""
    return getattr(import_module(module), name)(*arguments, **named)


def not_compiled(function: Callable[..., Any]) -> Callable[..., Any]:
    """What `torch.compiler.disable` makes of a function, made once somebody may compile."""
    disabled: list[Callable[..., Any]] = []

    @wraps(function)
    def call(*arguments: Any, **named: Any) -> Any:
        if "torch._dynamo" not in sys.modules:
            return function(*arguments, **named)
        if not disabled:
            disabled.append(sys.modules["torch"].compiler.disable(function))
        return disabled[0](*arguments, **named)

    return call


MENDED = {"timm.layers.typing", "torch.utils.flop_counter", "pyarrow"}
"""Modules that load the compiler to leave something out of what is compiled: timm has a decorator
for it, and PyTorch wraps the method of each dispatch mode. And Arrow, which loads pandas to ask
whether its first array is one of that: here it does so once somebody else has."""


def _import(
    later: str,
    name: str,
    globals: Mapping[str, Any] | None = None,
    locals: Mapping[str, Any] | None = None,
    fromlist: Sequence[str] | None = (),
    level: int = 0,
) -> Any:
    """What an import statement does in a module that needs `later` later."""
    if name == later and name not in sys.modules:
        if fromlist:
            classes = {one: type(one, (), {}) for one in fromlist if one.lstrip("_")[:1].isupper()}
            return SimpleNamespace(**{one: partial(_call, name, one) for one in fromlist} | classes)
        if "." not in name and find_spec(name) is not None:
            return _Unloaded(name)
    return builtins.__import__(name, globals, locals, fromlist or (), level)


class _Loader(SourceFileLoader):
    def exec_module(self, module: ModuleType) -> None:
        if later := LATER.get(module.__name__):
            # Python takes import statements from there, see its documentation of exec()
            own = {"__import__": partial(_import, later)}
            vars(module)["__builtins__"] = vars(builtins) | own
        super().exec_module(module)
        if module.__name__ not in MENDED:
            return
        if module.__name__ == "pyarrow" and "pandas" not in sys.modules:
            _Finder.absent = "pandas"
            try:
                module.array([])
            finally:
                _Finder.absent = ""
            MENDED.add("pandas")
        if module.__name__ == "pandas":
            with suppress(ImportError):  # too old a release
                _ = sys.modules["pyarrow"].lib._pandas_api.pd  # it looks again
        if hasattr(module, "disable_compiler"):
            vars(module)["disable_compiler"] = not_compiled
        for kind in [one for one in vars(module).values() if isinstance(one, type)]:
            method = vars(kind).get("__torch_dispatch__")
            if plain := getattr(method, "__wrapped__", None):
                kind.__torch_dispatch__ = not_compiled(plain)  # type: ignore[attr-defined]


class _Finder(MetaPathFinder):
    absent: ClassVar[str] = ""
    """A module that nobody finds."""

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if fullname == self.absent:
            raise ModuleNotFoundError(fullname)
        if fullname not in LATER and fullname not in MENDED:
            return None
        spec = PathFinder.find_spec(fullname, path, target)
        if spec and type(spec.loader) is SourceFileLoader:
            spec.loader = _Loader(fullname, spec.loader.path)
        return spec


def install() -> None:
    """Have these modules wait, unless they are loaded already."""
    if not any(isinstance(one, _Finder) for one in sys.meta_path):
        sys.meta_path.insert(0, _Finder())
