"""Write the heatmaps of all images of a run, for use in other programs.

    pixel-quorum export out=runs/mine what=heat format=npy only=[gradcam,moxi_insertion]
    pixel-quorum export out=runs/mine what=overlay

For a method that produces heatmaps, the map has values from -1 to 1 in the cells that the run
stores, which are at most 56 x 56. For a method that ranks regions (MoXI, SMDL), the map falls from
1 on the first region to 0 on the last region. Running the command again writes only the missing
maps. <to>/index is a Parquet table that lists all maps.
"""

from dataclasses import dataclass, field
from functools import partial
from typing import Any

from omegaconf import MISSING

from pixel_quorum.core.components.limits import (
    EXPORT_FORMATS,
    EXPORT_SIZES,
    ROW_CHOICES,
    at_least,
    one_of,
    setting,
)
from pixel_quorum.core.components.options import read_options
from pixel_quorum.errors import RunError
from pixel_quorum.runtime.config import entry_point
from pixel_quorum.runtime.config.schema import WRITABLE_DIRECTORY

ALL_FORMATS = dict.fromkeys(name for formats in EXPORT_FORMATS.values() for name in formats)


@dataclass
class ExportConfig:
    """The settings of `pixel-quorum export`. `conf/export.yaml` explains each field."""

    out: str = MISSING
    what: str = setting("heat", one_of(*EXPORT_FORMATS))
    format: str | None = setting(None, one_of(*ALL_FORMATS))
    only: list[str] = field(default_factory=list)
    to: str | None = setting(None, WRITABLE_DIRECTORY)
    size: str = setting("stored", one_of(*EXPORT_SIZES))
    workers: int = setting(4, at_least(1))
    shards: Any = None
    plugins: list[str] = field(default_factory=list)
    rows: str = setting("current", one_of(*ROW_CHOICES))


@entry_point("export", ExportConfig)
def main(settings: dict[str, Any]) -> None:
    """Export the maps, and print their number, size and destination."""
    from pixel_quorum.core.system.progress_bars import show_progress
    from pixel_quorum.curves.export import export

    config = read_options(ExportConfig, settings)
    result = export(
        config.out,
        config.what,
        config.format,
        only=config.only,
        to=config.to,
        size=config.size,
        workers=config.workers,
        plugins=config.plugins,
        rows=config.rows,
        progress=partial(show_progress, "exported", unit="maps"),
    )
    if result.failed:
        print(f"{result.failed:,} heatmaps were left out, because their rows have failed.")
    size = f"{result.size / 1e6:,.1f} MB"
    print(f"{result.maps:,} heatmaps, {result.written:,} of them new, {size}: {result.to}")
    if result.problems:
        raise RunError(
            f"{len(result.problems):,} heatmaps could not be drawn, and running the command again "
            f"retries only these. The first error was: {result.problems[0]}"
        )


if __name__ == "__main__":
    main()
