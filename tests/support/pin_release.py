"""Write the archive of a release: `python -m tests.support.pin_release <commit>`.

The function `write_runs` of `tests/migrations/test_release_<commit>.py` makes the run directories.
"""

import shutil
import sys
import tarfile
import tomllib
from collections.abc import Callable
from importlib import import_module
from importlib.metadata import version
from pathlib import Path

from tests.support.processes import ROOT
from tests.support.releases import get_archive_path, unpack_archive

RELEASE_WITH_INPUTS = "d8debf47"
INPUTS = ("pets", "masks", "pets.pth", "swapped.pth", "vit.pth", "mine.py")
LEFT_OUT = (
    *("report", "lock", "progress*", "reported.json", "__pycache__"),
    *(f"{name}.parquet" for name in ("curves", "ranks", "standings", "profiles", "agreement")),
)
"""No test reads these files, and they would triple the size of an archive."""


def write_archive(commit: str, write_runs: Callable[[], None], archive_path: Path) -> None:
    """Call `write_runs` beside the inputs, in the directory in which the tests will unpack them."""
    with unpack_archive(commit, get_archive_path(RELEASE_WITH_INPUTS)):
        for path in Path().iterdir():
            if path.name not in INPUTS:
                shutil.rmtree(path)
        write_runs()
        with tarfile.open(archive_path, "w:xz") as archive:
            for path in sorted(Path().iterdir()):
                archive.add(path, filter=lambda entry: entry if _is_kept(entry.name) else None)


def _is_kept(name: str) -> bool:
    path = Path(name)
    if path.parent.name == "tables":
        return path.name in ("results.csv", "custom")
    return not any(map(path.match, LEFT_OUT))


if __name__ == "__main__":
    (commit,) = sys.argv[1:]
    expected = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    if (installed := version("pixel-quorum")) != expected:
        sys.exit(f"The rows would record version {installed}, not {expected}. Run `make setup`.")
    test_module = import_module(f"tests.migrations.test_release_{commit}")
    write_archive(commit, test_module.write_runs, get_archive_path(commit))
