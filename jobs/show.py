"""Draw one image's orders over its photograph, and their curves, as a PNG.

pixel-quorum show out=runs/mine key=n01440764_10026
"""

import io
import warnings
from dataclasses import dataclass, field
from typing import Any

from omegaconf import MISSING

from pipeline.components.limits import at_least, setting
from pipeline.config import entry_point
from pipeline.errors import UsageError


@dataclass
class ShowConfig:
    """Settings: see conf/show.yaml."""

    out: str = MISSING
    key: str = MISSING
    shard: str | None = None
    only: list[str] = field(default_factory=list)
    file: str | None = None
    dpi: int = setting(130, at_least(20))
    plugins: list[str] = field(default_factory=list)


@entry_point("show", ShowConfig)
def main(settings: dict[str, Any]) -> None:
    """Says where the picture is."""
    from pipeline.evaluation.report.image_figure import build_panels, draw_image_figure
    from pipeline.evaluation.rows import CURVES
    from pipeline.report.gallery import Gallery, read_image_rows
    from pipeline.report.tables import key_to_file_name
    from pipeline.storage import RunDir, Storage
    from pipeline.studies.titles import build_group_names

    run, key = RunDir(settings["out"], CURVES), settings["key"]
    rows = read_image_rows(run, key, settings["shard"])
    asked = settings["only"] or list(dict.fromkeys(row["method"] for row in rows))
    if lacking := sorted(set(asked) - {row["method"] for row in rows}):
        known = ", ".join(sorted({row["method"] for row in rows}))
        raise UsageError(f"only: no row of {key} is of {', '.join(lacking)}; there are {known}")
    mine = [row for row in rows if row["method"] in asked]
    gallery = Gallery(run, build_group_names(mine, run.read_all_metadata()), settings["plugins"])
    exhibit = gallery.build_entry(mine, build_panels)
    if not any(view.items for view in exhibit.views):
        raise UsageError(f"key={key}: nothing to draw: {'; '.join(exhibit.errors)}")
    buffer = io.BytesIO()
    with warnings.catch_warnings():  # a letter that the font lacks is a box in the title
        warnings.filterwarnings("ignore", "Glyph .* missing")
        draw_image_figure(exhibit).savefig(buffer, format="png", dpi=settings["dpi"])
    place = settings["file"] or run.path("shown", f"{key_to_file_name(key)}.png")
    Storage(settings["out"]).write(place, buffer.getvalue())
    for error in exhibit.errors:
        print(error)
    print(place)


if __name__ == "__main__":
    main()
