"""Show two runs side by side: their agreement, and the images that drifted most."""

from collections.abc import Sequence

import pyarrow as pa

from ...analysis.report import GroupName, encoding
from ...analysis.report.document import Document, Output, Pictures, Text
from ...analysis.report.gallery import DrawItems
from ...core.storage import RunDir
from ...core.system.credentials import redact_secrets
from ..report.gallery_tiles import OrderGallery
from ..report.image_figure import build_panels
from .agreement import Agreement, build_agreement_blocks
from .drift import DriftedImage, DriftRow, count_changed_images, find_most_drifted_images
from .matching import MatchedRows
from .names import DriftNames

MAX_ROWS_PER_IMAGE = 3
"""The number of an image's most drifted rows that are drawn."""
RUN_NAMES = ("out", "against")
Drawing = tuple[list[dict[str, str]], Sequence[str]]
"""The tiles of the plain image and of a row's order, and any error messages."""


def build_comparison_document(
    pairs: MatchedRows,
    drift: pa.Table,
    agreements: Sequence[Agreement],
    names: DriftNames,
    notes: Sequence[str],
    gallery: int,
) -> Document:
    """Return the result of `compare`, with at most `gallery` images."""
    out, against = redact_secrets([side.run.out for side in pairs.sides])
    legend = (
        f"“out” is {out}, and “against” is {against}. A difference is “out” minus “against”, "
        "paired by image, with its confidence interval. Overlap compares the top regions, and IoU "
        "compares the regions up to the flip."
    )
    n_images = len(drift.group_by(["shard", "key"]).aggregate([]))
    changes = (
        f"{count_changed_images(drift)} of {n_images} images changed by more than a rounding "
        "error. The images with the largest difference in any row come first. A region is brighter "
        "the earlier it was picked, and the regions after the flip are dark."
    )
    warnings = "\n".join(note for note in notes if note.startswith("warning"))
    remarks = "\n".join(note for note in notes if not note.startswith("warning"))
    changed_images = find_most_drifted_images(drift, gallery)
    return Document(
        warnings=Text(warnings, Output.SCREENS, style="error", is_wrapped=False),
        legend=Text(legend, Output.PAGE, style="quiet"),
        **build_agreement_blocks(agreements, names, RUN_NAMES, Output.SCREENS),
        remarks=Text(remarks, Output.SCREENS, is_wrapped=False),
        changes=Text(changes, Output.PAGE, style="quiet", heading="Images that drifted most"),
        **draw_changed_images(pairs, changed_images, names, RUN_NAMES, build_panels),
    )


def draw_changed_images(
    pairs: MatchedRows,
    images: Sequence[DriftedImage],
    names: DriftNames,
    run_names: tuple[str, str],
    draw: DrawItems,
) -> Document:
    """Draw each run's input and prediction for some images, and then their orders in pairs.

    `run_names` lists `out` before `against`, but the `against` run is drawn first. `draw` yields
    the plain image and then each row's order, with "picture_HWC", "title" and "caption".
    """
    document = Document()
    if not (shown := [row for _, rows in images for row in rows[:MAX_ROWS_PER_IMAGE]]):
        return document
    columns = ("fingerprint", "against_fingerprint")
    now, before = (
        _draw_rows(
            side.run,
            name,
            [(x["shard"], x["key"], x[column], x["objective"]) for x in shown],
            names,
            draw,
            pairs.plugins,
        )
        for side, name, column in zip(pairs.sides, run_names, columns, strict=True)
    )
    for (shard, key), rows in images:
        own = [i for i, row in enumerate(shown) if (row["shard"], row["key"]) == (shard, key)]
        drawings = [side[index] for index in own for side in (before, now)]
        tiles = [tile for drawn, _ in drawings[:2] for tile in drawn[:1]]
        tiles += [tile for drawn, _ in drawings for tile in drawn[1:2]]
        errors = dict.fromkeys(error for _, messages in drawings for error in messages)
        heading = f"{key}: {_describe_change(rows[0], names)}"
        document[f"images/{shard}/{key}"] = Pictures(
            lambda _, tiles=tiles: tiles, Output.PAGE, heading=heading, style="tiles"
        )
        document[f"images/{shard}/{key}/errors"] = Text(
            "\n".join(errors), Output.PAGE, style="error"
        )
    return document


def _draw_rows(
    run: RunDir,
    run_name: str,
    identities: Sequence[tuple[str, ...]],
    names: DriftNames,
    draw: DrawItems,
    plugins: Sequence[str],
) -> list[Drawing]:
    """Draw some rows of one run, which are read in one pass over the files."""
    columns = run.kind.identity_columns
    where = {name: list({row[i] for row in identities}) for i, name in enumerate(columns)}
    rows = {tuple(x[name] for name in columns): x for x in run.read(None, **where).to_pylist()}
    group_names = {
        row["fingerprint"]: GroupName(
            method=names.styles.format_title(row["method"]),
            variant="",
            model=row["model"] or "the model",
        )
        for row in rows.values()
    }
    gallery = OrderGallery(run, group_names, plugins)
    drawings: list[Drawing] = []
    for identity in identities:
        entry = gallery.build_entry([rows[identity]], draw)
        tiles = []
        for item in (item for view in entry.views for item in view.items):
            title = f"{run_name}: {item['title']}".removesuffix(f": {entry.key}")
            picture = encoding.encode_rgb_image(item["picture_HWC"])
            tiles.append({title: picture, "title": title, "caption": item["caption"]})
        drawings.append((tiles, entry.errors))
    return drawings


def _describe_change(row: DriftRow, names: DriftNames) -> str:
    """Summarise a drift row in one line, for the heading of its image."""
    changes = [f"{names.styles.format_title(row['method'])}, {names.get_title(row)}"]
    if row["difference"] is not None:
        changes[0] += f" {row['difference']:+.3f}"
    if row["iou"] is not None:
        changes.append(f"IoU of the regions up to the flip {row['iou']:.2f}")
    if row["flipped"]:
        changes.append(f"prediction {row['against_prediction']} is now {row['prediction']}")
    return "; ".join(changes)
