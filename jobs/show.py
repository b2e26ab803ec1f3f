"""Draw the orders of one image over that image, with their curves, and save the figure.

For a search of MoXI, the command also draws and prints the gain of each of the first steps, split
into the region's own value and its interaction with the earlier regions. For `banzhaf_pairs`, it
prints the strongest pairs, and draws the confirmed pairs as links.

    pixel-quorum show out=runs/mine key=n01440764_10026
    pixel-quorum show out=runs/mine key=n01440764_10026 file=tench.pdf
"""

from dataclasses import dataclass, field
from pathlib import PurePosixPath
from typing import Any

from omegaconf import MISSING

from pixel_quorum.core.components.limits import ROW_CHOICES, at_least, one_of, setting
from pixel_quorum.core.system.error_messages import end_sentence
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.config import entry_point


@dataclass(frozen=True)
class ShowConfig:
    """The settings of `pixel-quorum show`. conf/show.yaml explains each of them."""

    out: str = MISSING
    key: str = MISSING
    shard: str | None = None
    only: list[str] = field(default_factory=list)
    file: str | None = None
    dpi: int = setting(130, at_least(20))
    shards: Any = None
    plugins: list[str] = field(default_factory=list)
    rows: str = setting("current", one_of(*ROW_CHOICES))


@entry_point("show", ShowConfig)
def main(config: ShowConfig) -> None:
    """Draw the figure of one image, and print the path of the file."""
    from pixel_quorum.analysis.report import figures
    from pixel_quorum.analysis.report.file_names import key_to_file_name
    from pixel_quorum.analysis.report.image_reader import read_image_rows
    from pixel_quorum.analysis.report.method_styles import MethodStyles
    from pixel_quorum.core.storage import open_rows, write_output
    from pixel_quorum.curves.report import image_figure
    from pixel_quorum.curves.report.gallery_tiles import OrderGallery
    from pixel_quorum.curves.rows import CURVES
    from pixel_quorum.data.source_changes import check_images
    from pixel_quorum.studies.base.titles import build_group_names

    extension = PurePosixPath(config.file or "").suffix.lower().lstrip(".") or "png"
    if extension not in figures.METADATA_WITHOUT_DATE:
        formats = ", ".join(f".{name}" for name in figures.METADATA_WITHOUT_DATE)
        raise UsageError(f"file={config.file}: Give a name that ends in one of {formats}.")
    run = open_rows(config.out, CURVES, config.rows)
    all_rows = read_image_rows(run, config.key, config.shard)
    rows = _select_methods(all_rows, config.only, config.key)
    check_images(run, [(x["dataset"], x["shard"], x["key"]) for x in rows], config.plugins)
    styles = MethodStyles.load_for_runs([run])
    gallery = OrderGallery(run, build_group_names(rows, run.read_stored_settings()), config.plugins)
    entry = gallery.build_entry(rows, image_figure.build_panels)
    if not any(view.items for view in entry.views):
        causes = " ".join(end_sentence(error) for error in entry.errors)
        raise UsageError(
            f"key={config.key}: There is nothing to draw. {causes} Fix the cause, or choose "
            "another image."
        )

    figure = image_figure.draw_image_figure(entry, styles)
    content = figures.render_figure(figure, extension, config.dpi)
    path = config.file or run.path("shown", f"{key_to_file_name(config.key)}.png")
    (write_output if config.file else run.write)(path, content)
    for table in image_figure.build_image_tables(entry, styles):
        print(table.to_text(), end="\n\n")
    for error in entry.errors:
        print(error)
    print(path)


def _select_methods(rows: list[Any], methods: list[str], key: str) -> list[Any]:
    """Keep the rows of the given methods, or all rows if no method is given."""
    available = {row["method"] for row in rows}
    if missing := sorted(set(methods) - available):
        raise UsageError(
            f"only: The image {key} has no row of {', '.join(missing)}. Choose among "
            f"{', '.join(sorted(available))}."
        )
    return [row for row in rows if not methods or row["method"] in methods]


if __name__ == "__main__":
    main()
