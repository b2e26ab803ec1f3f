"""What a process of ours needs of its machine: files written whole or not at all, folders that can
be written on whatever disk there is, and imports that wait until they are needed.

torchvision, timm and PyTorch's counter of FLOPs each load PyTorch's compiler, to ask it something
or to leave a function out of what is compiled, and timm loads W&B for its training script. Nothing
here compiles or trains with these, and all that takes as long as PyTorch itself. Only our own
processes have that wait, commands and workers: a program that imports the library finds everything
as usual.
"""

import errno
import os
import tempfile
import uuid
from contextlib import suppress
from functools import cache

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
