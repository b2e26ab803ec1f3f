"""Write the steps, pairs, masks or heatmaps of a run, for use in other programs.

    pixel-quorum export out=runs/mine what=steps
    pixel-quorum export out=runs/mine what=mask top=4
    pixel-quorum export out=runs/mine what=masked top=flip format=tar
    pixel-quorum export out=runs/mine what=heat format=npy only=[gradcam,moxi_fast]
    pixel-quorum export out=runs/mine what=code to=for-coauthor

`steps` and `pairs` are Parquet tables. `code` holds your functions and the list of the images.
For all other exports, <to>/index is a Parquet table that lists the files. Running the command again
writes the missing and outdated files, and deletes those whose rows are gone. The files of methods
that `only` leaves out stay. docs/exports.md explains the columns.
"""

from dataclasses import dataclass, field
from functools import partial
from typing import Any

from omegaconf import MISSING

from pixel_quorum.core.components.limits import ROW_CHOICES, at_least, one_of, setting
from pixel_quorum.core.system.counts import format_count
from pixel_quorum.curves.export_options import FORMATS, SIZES, TABLE_KINDS, ExportOptions
from pixel_quorum.errors import RunError
from pixel_quorum.runtime.config import entry_point
from pixel_quorum.runtime.config.schema import WRITABLE_DIRECTORY, LockConfig

ALL_FORMATS = dict.fromkeys(name for formats in FORMATS.values() for name in formats)
NOUNS = {"mask": "masks", "masked": "masked images", "steps": "steps", "pairs": "pairs"}


@dataclass(frozen=True)
class ExportConfig:
    """The settings of `pixel-quorum export`. `conf/export.yaml` explains each field."""

    out: str = MISSING
    what: str = setting("heat", one_of(*FORMATS))
    format: str | None = setting(None, one_of(*ALL_FORMATS))
    top: Any = None
    only: list[str] = field(default_factory=list)
    to: str | None = setting(None, WRITABLE_DIRECTORY)
    size: str = setting("stored", one_of(*SIZES))
    workers: int = setting(4, at_least(1))
    shards: Any = None
    plugins: list[str] = field(default_factory=list)
    rows: str = setting("current", one_of(*ROW_CHOICES))
    lock: LockConfig = field(default_factory=LockConfig)


@entry_point("export", ExportConfig)
def main(config: ExportConfig) -> None:
    """Export the maps or the table, and print their number, size and destination."""
    ExportOptions.resolve(config.what, config.format, config.size, config.top)

    from pixel_quorum.core.system.progress_bars import show_progress
    from pixel_quorum.curves.export import export

    noun, is_table = NOUNS.get(config.what, "heatmaps"), config.what in TABLE_KINDS
    result = export(
        config.out,
        config.what,
        config.format,
        only=config.only,
        to=config.to,
        size=config.size,
        top=config.top,
        workers=config.workers,
        plugins=config.plugins,
        rows=config.rows,
        wait_s=config.lock.wait_s,
        progress=partial(show_progress, "exported", unit="orders" if is_table else "maps"),
    )
    if config.what == "code":
        print(f"{result.to} lists the images, and holds any code of yours with the secrets in it.")
        return
    if result.failed:
        left_out = "orders" if is_table else noun
        print(f"{result.failed:,} {left_out} were left out, because their rows have failed.")
    if result.undecided:
        print(
            f"The export leaves out {format_count(result.undecided, noun)} whose curve never flips "
            "or is not stored whole. A size such as top=4 includes all images."
        )
    new = "" if is_table else f" {result.written:,} of them new,"
    print(f"{result.maps:,} {noun},{new} {result.size / 1e6:,.1f} MB: {result.to}")
    if result.problems:
        raise RunError(
            f"{len(result.problems):,} {noun} could not be drawn, and running the command again "
            f"retries them. The first error was: {result.problems[0]}"
        )


if __name__ == "__main__":
    main()
