"""Merge the small parts of a run directory into large ones; the rows stay the same, each once.

Whenever it is stopped, no row is lost, and the same command does the rest.

    pixel-quorum compact out=runs/mine
"""

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from omegaconf import MISSING

from pipeline.components.limits import at_least, setting
from pipeline.config import entry_point
from pipeline.config.schema import LockConfig
from pipeline.errors import UsageError

if TYPE_CHECKING:
    from pipeline.storage import RunDir


@dataclass
class CompactConfig:
    """Settings: see conf/compact.yaml."""

    out: str = MISSING
    rows: int = setting(50_000, at_least(2))
    lock: LockConfig = field(default_factory=LockConfig)


@entry_point("compact", CompactConfig)
def main(settings: dict[str, Any]) -> None:
    """A line for each kind of rows."""
    from pipeline.run.lock import Lock
    from pipeline.storage import RunDir, Storage, writer
    from pipeline.storage.rewrite import Size, compact
    from pipeline.studies import row_kinds

    runs = [RunDir(settings["out"], kind) for kind in row_kinds()]
    if not any(run.sealed() or run.names("staging", run.kind.folder) for run in runs):
        raise UsageError(f"out={settings['out']}: no rows there; give out=<a run's directory>")
    with Lock(Storage(settings["out"]), wait_s=settings["lock"]["wait_s"]) as lock:
        for run in runs:
            writer.recover(run)
            if run.sealed():
                parts, rows = counted(run)
                for _ in compact(run, Size(settings["rows"])):
                    lock.check()
                left, kept = counted(run)
                print(
                    f"{run.kind.folder}: {parts} parts are {left} now; {kept:,} rows, "
                    f"{rows - kept:,} that lay there twice removed"
                )


def counted(run: "RunDir") -> tuple[int, int]:
    """Parts and rows in them."""
    from pipeline.storage.rewrite import extent

    extents = run.look(lambda path: extent(run, path))
    return len(extents), sum(e.rows for e in extents)


if __name__ == "__main__":
    main()
