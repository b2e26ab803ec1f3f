"""The images that drifted most, side by side: each run's photograph and its orders on it."""

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import pyarrow as pa
from markupsafe import Markup

from pipeline.comparison.agreement import Agreement, build_agreement_table
from pipeline.comparison.drift import find_most_drifted_images
from pipeline.report import GroupName, Section, encoding
from pipeline.report.gallery import DrawItems, Gallery
from pipeline.report.tables import render_template
from pipeline.storage import RunDir, parts

DRAWN = 3
"""Rows of an image that are drawn, the most drifted ones."""


def build_comparison_section(
    runs: tuple[RunDir, RunDir],
    drift: pa.Table,
    agreements: Sequence[Agreement],
    *,
    names: tuple[str, str],
    draw: DrawItems,
    gallery: int,
    plugins: Sequence[str],
    notes: Sequence[str] = (),
) -> Section:
    """How far two runs agree, and so many images; `names`: what the runs are called; `draw`: makes
    of rows of an image the photograph and then each order over it, as `picture_HWC` with a `title`
    and a `caption`."""
    lines = build_agreement_table(agreements)
    changed = find_most_drifted_images(drift, len(drift))
    html = render_template(
        Path(__file__).with_name("section.html"),
        names=names,
        outs=[run.out for run in runs],
        table_of=lines,
        notes=notes,
        changed=len(changed),
        images=len(drift.group_by(["shard", "key"]).aggregate([])),
        exhibits=list(iter_image_comparisons(runs, changed[:gallery], names, draw, plugins)),
    )
    labels = [line.labels for line in agreements]
    models = dict.fromkeys(str(one[c]) for one in labels for c in ("model", "against_model"))
    datasets = dict.fromkeys(str(one["dataset"]) for one in labels)
    return Section(html=Markup(html), models=list(models), datasets=list(datasets))


def iter_image_comparisons(
    runs: tuple[RunDir, RunDir],
    shown: Sequence[tuple[tuple[str, str], list[dict[str, Any]]]],
    names: tuple[str, str],
    draw: DrawItems,
    plugins: Sequence[str],
) -> Iterator[dict[str, Any]]:
    """Each image for the page: `tiles`, what both runs see and predict, then orders in pairs, and
    the `errors` of both."""
    known = dict[str, GroupName](), dict[str, GroupName]()
    galleries = [
        Gallery(run, mine, plugins) for run, mine in zip(runs, known, strict=True) if shown
    ]
    for (shard, key), rows in shown:
        photographs, orders, errors = list[dict](), list[dict](), dict[str, None]()
        for n, row in enumerate(rows[:DRAWN]):
            for side, column in ((1, "against_fingerprint"), (0, "fingerprint")):
                where = {"shard": shard, "key": key, "objective": row["objective"]}
                record = _row(runs[side], where | {"fingerprint": row[column]})
                model = record["model"] or "the model"
                known[side][row[column]] = GroupName(
                    method=record["method"], variant="", model=model
                )
                exhibit = galleries[side].build_entry([record], draw)
                tiles = [
                    {
                        "picture": encoding.encode_rgb_image(item["picture_HWC"]),
                        "title": f"{names[side]}: {item['title']}",
                        "caption": item["caption"],
                    }
                    for view in exhibit.views
                    for item in view.items
                ]
                photographs += tiles[:1] if n == 0 else []
                orders += tiles[1:2]
                errors |= dict.fromkeys(exhibit.errors)
        title = f"{key}: {_said(rows[0])}"
        yield {"title": title, "tiles": [*photographs, *orders], "errors": list(errors)}


def _row(run: RunDir, where: Mapping[str, Any]) -> dict[str, Any]:
    """The one row with these values."""
    tables = run.map_part_paths(lambda path: (path, run.read_part(path, where=where)))
    (row,) = parts.merge_tables(tables, run.kind.schema).slice(0, 1).to_pylist()
    return row


def _said(row: Mapping[str, Any]) -> str:
    """What has changed most, in a line."""
    changes = [f"{row['method']}, {row['objective']}"]
    if row["difference"] is not None:
        changes.append(f"{row['measure']} {row['difference']:+.3f}")
    if row["iou"] is not None:
        changes.append(f"IoU of flip sets {row['iou']:.2f}")
    if row["flipped"]:
        changes.append(f"prediction {row['against_prediction']} is now {row['prediction']}")
    return "; ".join(changes)
