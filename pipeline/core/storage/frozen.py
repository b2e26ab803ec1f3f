"""Keep rows readable after later commands have rewritten their run directory."""

import os
import shutil
import tempfile
import weakref
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pyarrow as pa

from .directory import RunDir


class FrozenRows:
    """The present rows of a directory or a view, in temporary files that end with this object.

    A part is never changed in place, so a hard link keeps its rows without taking any space.
    """

    def __init__(self, run: RunDir):
        folder = tempfile.mkdtemp(prefix="pixel-quorum-rows-")
        weakref.finalize(self, shutil.rmtree, folder, ignore_errors=True)
        Path(folder, run.kind.folder).mkdir()

        def keep_part(path: str) -> None:
            target = Path(folder, run.kind.folder, Path(path).name)
            if run.is_local:
                with suppress(OSError):  # The folders may be on different file systems.
                    os.link(path, target)
            if not target.exists():
                run.fs.get_file(path, str(target))

        run.map_part_paths(keep_part)
        self._rows: RunDir | pa.Table = replace(run, out=folder)

    @property
    def directory(self) -> RunDir | None:
        """The temporary directory, which has nothing but the rows. A copy has None."""
        return self._rows if isinstance(self._rows, RunDir) else None

    def read(self) -> pa.Table:
        """Read all rows."""
        return self._rows.read() if isinstance(self._rows, RunDir) else self._rows

    def __getstate__(self) -> dict[str, pa.Table]:
        """Give a copy the rows themselves, because it may outlive the files."""
        return {"_rows": self.read()}
