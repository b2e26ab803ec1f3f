"""Write the heat maps of all images of a run, at full size, for other programs.

    pixel-quorum export out=runs/mine what=heat format=npy only=[gradcam,moxi_insertion]
    pixel-quorum export out=runs/mine what=overlay

Methods that rank pixels have smooth maps, from -1 to 1, of the 56 x 56 cells that a run keeps.
Methods that order players (MoXI, SMDL) have their rank as heat: 1 on the first player, down to 0.
The same command again writes what is missing. <to>/index is a Parquet table of all maps.
"""

from dataclasses import dataclass, field
from functools import partial
from typing import Any

from omegaconf import MISSING

from jobs.pack import show_progress
from pipeline.components.limits import EXPORT_FORMATS, EXPORT_SIZES, at_least, one_of, setting
from pipeline.config import entry_point
from pipeline.config.schema import WRITABLE_DIRECTORY
from pipeline.errors import RunError

FORMS = dict.fromkeys(form for forms in EXPORT_FORMATS.values() for form in forms)


@dataclass
class ExportConfig:
    """Settings: see conf/export.yaml."""

    out: str = MISSING
    what: str = setting("heat", one_of(*EXPORT_FORMATS))
    format: str | None = setting(None, one_of(*FORMS))
    only: list[str] = field(default_factory=list)
    to: str | None = setting(None, WRITABLE_DIRECTORY)
    size: str = setting("input", one_of(*EXPORT_SIZES))
    workers: int = setting(4, at_least(1))
    plugins: list[str] = field(default_factory=list)


@entry_point("export", ExportConfig)
def main(settings: dict[str, Any]) -> None:
    """Says how many maps there are, how large and where."""
    from pipeline.export import export

    found = export(**settings, progress=partial(show_progress, "exported", unit="maps"))
    if found.failed:
        print(f"{found.failed:,} maps left out: their rows have failed")
    size = f"{found.size / 1e6:,.1f} MB"
    print(f"{found.maps:,} maps, {found.written:,} of them new, {size}: {found.to}")
    if found.problems:
        raise RunError(f"{len(found.problems):,} maps could not be drawn: {found.problems[0]}")


if __name__ == "__main__":
    main()
