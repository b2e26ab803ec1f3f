"""Zip the working directory for a job on a Ray cluster. The same files always give the same zip.

The package holds the files that git tracks or would track. Outside a repository it holds every file
whose name does not begin with a dot. Tar files and the directories of data and results are left
out, and so are checkpoints unless the job may read them.
"""

import glob
import hashlib
import io
import os
import zipfile
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ...data.archive_names import is_pipe
from ...data.patterns import expand_braces
from ...errors import UsageError
from ..config.shorthands import CHECKPOINT_SUFFIXES
from .backend import Job
from .git_state import run_git
from .job_code import list_files_in_code
from .job_paths import iter_texts, list_job_paths

EXCLUDED_DIRECTORIES = ("runs", "data", "outputs", "multirun", "wandb")
"""The top-level directories that are sent only if `submit.include` names them."""
MODEL_SUFFIXES = (
    *CHECKPOINT_SUFFIXES,
    ".pt2",
    ".onnx",
    ".onnx.data",
    ".onnx_data",
    ".h5",
    ".keras",
)
MAX_LISTED_ENTRIES = 5
MAX_CHECKED_SHARDS = 100
"""The number of shards of a brace pattern that are looked for. They stand for the others."""
ZIP_TIMESTAMP = (1980, 1, 1, 0, 0, 0)
"""The modification time of every file in the zip, so that the zip depends only on the content."""


@dataclass(frozen=True)
class Package:
    """A zipped working directory.

    Attributes:
        folder: The absolute path of the directory.
        files: The size in bytes of each file, by its path in the directory.
    """

    folder: Path
    files: Mapping[str, int]
    content: bytes

    @property
    def name(self) -> str:
        """The file name for Ray's package store, which contains a hash of the content."""
        return f"_ray_pkg_{hashlib.sha256(self.content).hexdigest()[:16]}.zip"

    def format_summary(self) -> str:
        """Return a line with the number of files and their size before and after compression."""
        n_bytes = sum(self.files.values())
        return (
            f"package: {len(self.files)} files of {self.folder}, {n_bytes / 1e6:.1f} MB, "
            f"{len(self.content) / 1e6:.1f} MB compressed"
        )


def may_read_checkpoints(job: Job, folder: str) -> bool:
    """Check whether a job names a file of a directory by a relative path, or its code a model.

    Any such file may lead to a checkpoint, as the index of a model's shards or a baseline does.
    """
    root = Path(folder).resolve()
    in_code = (Path(file) for file in list_files_in_code(job.cells))
    return any(
        file.name.lower().endswith(MODEL_SUFFIXES) and file.resolve().is_relative_to(root)
        for file in in_code
    ) or any(
        not (is_output or os.path.isabs(path))
        and ((root / path).exists() or any(_iter_matches(path, root)))
        for _, path, is_output in list_job_paths(job)
    )


def build_package(
    folder: str, include: Sequence[str], max_mb: float, *, with_checkpoints: bool = True
) -> Package:
    """Select the files of a directory and zip them.

    `include` adds paths that would be left out. `max_mb` limits the size before compression.

    Raises:
        UsageError: If the directory or an included path does not exist, or the files are too large.
    """
    root = Path(folder).resolve()
    if not root.is_dir():
        raise UsageError(
            f"submit.working_dir={folder}: There is no such directory. Use an existing directory, "
            "or null to upload nothing."
        )
    names = sorted(_select_files(root, include, () if with_checkpoints else MODEL_SUFFIXES))
    files = {name: (root / name).stat().st_size for name in names}
    n_bytes = sum(files.values())
    if n_bytes > max_mb * 1e6:
        raise UsageError(
            f"submit.working_dir={folder}: The files take {n_bytes / 1e6:.1f} MB, which is more "
            f"than submit.most_mb={max_mb:g}. The largest entries are {_format_largest(files)}. "
            "Move them, add them to .gitignore, or raise submit.most_mb."
        )
    return Package(root, files, _zip_files(root, files))


def find_unpackaged_files(settings: Any, package: Package) -> Iterator[str]:
    """Yield a phrase for each setting that names a file which the package leaves out.

    Only files in the working directory count.
    """
    for key, text in iter_texts(settings):
        if path := _find_unpackaged_path(text, package):
            yield f"{key}={text} ({path} is not in the package)"


def _find_unpackaged_path(value: str, package: Package) -> str | None:
    """Return an existing path that a relative path or pattern matches and the package lacks.

    The result is None if there is no such path, and for URLs, commands, absolute paths and values
    without a "/".
    """
    if "/" not in value or "://" in value or os.path.isabs(value) or is_pipe(value):
        return None
    for path in _iter_matches(value, package.folder):
        if not any(file == path or file.startswith(f"{path}/") for file in package.files):
            return path
    return None


def _iter_matches(value: str, root: Path) -> Iterator[str]:
    """Yield the paths that match one of the first `MAX_CHECKED_SHARDS` expansions of a pattern."""
    for pattern in expand_braces(value)[:MAX_CHECKED_SHARDS]:
        yield from map(os.path.normpath, sorted(glob.glob(pattern, root_dir=root)))


def _select_files(root: Path, include: Sequence[str], skipped: tuple[str, ...]) -> Iterator[str]:
    """Yield the relative path of each file to package: the default files, then the included.

    The default files are those that git does not ignore, or the directory's files if git cannot
    list them, minus the excluded names and the `skipped` suffixes. A path may be yielded twice.
    `UsageError` is raised if an entry of `include` does not exist or is not inside `root`.
    """
    listing = run_git(root, "ls-files", "-z", "--cached", "--others", "--exclude-standard")
    names = _walk_files(root, root) if listing is None else os.fsdecode(listing).split("\0")
    for name in names:
        if (root / name).is_file() and not (_is_excluded(name) or name.lower().endswith(skipped)):
            yield name
    for name in include:
        path = root / name
        if not path.exists() or root not in path.resolve().parents:
            raise UsageError(
                f"submit.include: {name} is not a file or directory inside {root}. Use a path "
                "relative to that directory."
            )
        if path.is_file():
            yield os.path.normpath(name)
        else:
            yield from _walk_files(root, path)


def _walk_files(root: Path, top: Path) -> Iterator[str]:
    """Yield the files below `top` relative to `root`, without hidden files and bytecode caches."""
    for directory, subdirectories, names in os.walk(top):
        subdirectories[:] = [
            name for name in subdirectories if not name.startswith(".") and name != "__pycache__"
        ]
        for name in names:
            if not name.startswith("."):
                yield os.path.relpath(os.path.join(directory, name), root)


def _is_excluded(path: str) -> bool:
    """Return whether a relative path is a tar file or lies in one of `EXCLUDED_DIRECTORIES`."""
    top, separator, _ = path.partition("/")
    return (bool(separator) and top in EXCLUDED_DIRECTORIES) or path.endswith((".tar", ".tar.gz"))


def _zip_files(root: Path, files: Mapping[str, int]) -> bytes:
    """Return a zip of the files that keeps only their paths, contents and executable bits."""
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w", zipfile.ZIP_DEFLATED) as archive:
        for name in files:
            info = zipfile.ZipInfo(name, ZIP_TIMESTAMP)
            is_executable = os.access(root / name, os.X_OK)
            info.external_attr = (0o100755 if is_executable else 0o100644) << 16
            info.compress_type = zipfile.ZIP_DEFLATED
            archive.writestr(info, (root / name).read_bytes())
    return buffer.getvalue()


def _format_largest(files: Mapping[str, int]) -> str:
    """List the largest top-level files and directories with their sizes."""
    sizes: Counter[str] = Counter()
    for name, size in files.items():
        sizes[name.split("/")[0]] += size
    largest = sizes.most_common(MAX_LISTED_ENTRIES)
    return ", ".join(f"{name} {size / 1e6:.1f} MB" for name, size in largest)
