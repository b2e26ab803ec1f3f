"""Merge the small Parquet files of a run directory into large files, and remove duplicate rows.

No row is lost if the command is interrupted. Run it again to finish.

    pixel-quorum compact out=runs/mine
    pixel-quorum compact out=runs/mine withdraw=true   # also gives up the runs that were stopped
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from omegaconf import MISSING

from pixel_quorum.core.components.limits import at_least, setting
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.config import entry_point
from pixel_quorum.runtime.config.schema import LockConfig

if TYPE_CHECKING:
    from pixel_quorum.core.storage import RunDir


@dataclass(frozen=True)
class CompactConfig:
    """The settings of `compact`. conf/compact.yaml describes each setting."""

    out: str = MISSING
    rows: int = setting(50_000, at_least(2))
    withdraw: bool = False
    lock: LockConfig = field(default_factory=LockConfig)


@entry_point("compact", CompactConfig)
def main(config: CompactConfig) -> None:
    """Compact every table of a run directory under its lock, and print a line for each table."""
    from pixel_quorum.core.storage import RunDir, Storage
    from pixel_quorum.core.storage.requests import withdraw_open_requests
    from pixel_quorum.core.storage.writer import recover_staging
    from pixel_quorum.runtime.run.reuse.lock import Lock
    from pixel_quorum.studies.base import load_row_kinds

    runs = [RunDir(config.out, kind) for kind in load_row_kinds()]
    if not any(run.list_parts() or run.list_names("staging", run.kind.folder) for run in runs):
        raise UsageError(
            f"out={config.out}: The directory has no rows. Set out to a run directory."
        )
    with Lock(Storage(config.out), wait_s=config.lock.wait_s) as lock:
        for run in runs:
            recover_staging(run)
            if config.withdraw and (withdrawn := withdraw_open_requests(run)):
                methods = ", ".join(sorted({request.method for request in withdrawn}))
                print(f"{run.kind.folder}: The stopped requests for {methods} are withdrawn.")
            if run.list_parts():
                _compact_table(run, config.rows, lock.check)


def _compact_table(run: RunDir, max_rows: int, check_lock: Callable[[], object]) -> None:
    """Merge the Parquet files of one table, and print how many files and rows remain.

    `check_lock` is called after each rewrite, and raises an error if the lock has been lost.
    """
    from pixel_quorum.core.storage.compaction import PartSizeLimit, compact_parts

    parts_before, rows_before = count_parts_and_rows(run)
    for _ in compact_parts(run, PartSizeLimit(max_rows)):
        check_lock()
    parts_after, rows_after = count_parts_and_rows(run)
    print(
        f"{run.kind.folder}: {parts_before} parts became {parts_after}. They hold {rows_after:,} "
        f"rows. Duplicate rows removed: {rows_before - rows_after:,}."
    )


def count_parts_and_rows(run: RunDir) -> tuple[int, int]:
    """Count the Parquet files (parts) and the rows of one table, reading only the footers.

    Duplicate rows are counted too.
    """
    from pixel_quorum.core.storage.compaction import read_part_summary

    summaries = run.map_part_paths(lambda path: read_part_summary(run, path))
    return len(summaries), sum(summary.rows for summary in summaries)


if __name__ == "__main__":
    main()
