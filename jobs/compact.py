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
    from pipeline.storage.rewrite import PartSizeLimit, compact_parts
    from pipeline.studies import load_row_kinds

    runs = [RunDir(settings["out"], kind) for kind in load_row_kinds()]
    if not any(run.list_parts() or run.list_names("staging", run.kind.folder) for run in runs):
        raise UsageError(f"out={settings['out']}: no rows there; give out=<a run's directory>")
    with Lock(Storage(settings["out"]), wait_s=settings["lock"]["wait_s"]) as lock:
        for run in runs:
            writer.recover_staging(run)
            if run.list_parts():
                parts, rows = count_parts_and_rows(run)
                for _ in compact_parts(run, PartSizeLimit(settings["rows"])):
                    lock.check()
                left, kept = count_parts_and_rows(run)
                print(
                    f"{run.kind.folder}: {parts} parts are {left} now; {kept:,} rows, "
                    f"{rows - kept:,} that lay there twice removed"
                )


def count_parts_and_rows(run: "RunDir") -> tuple[int, int]:
    """Parts and rows in them."""
    from pipeline.storage.rewrite import read_part_summary

    extents = run.map_part_paths(lambda path: read_part_summary(run, path))
    return len(extents), sum(e.rows for e in extents)


if __name__ == "__main__":
    main()
