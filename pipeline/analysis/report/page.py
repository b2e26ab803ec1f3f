"""Write the report's HTML page: the overview, images, mistakes, failures and provenance.

The page contains its styles, scripts, numbers and the first `MAX_INLINE_IMAGES` images. Further
images are written to chunk files beside it and are loaded on demand. The chunks are scripts,
because a page that is opened from disk may load scripts but may not fetch data.
"""

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import batched, chain, islice
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow.compute as pc
from markupsafe import Markup

from ...core.storage import Storage
from ...core.system.credentials import redact_secrets
from ...core.system.failures import group_failure_reasons
from ..statistics.groups import IMAGE_COLUMNS
from . import overlays
from .bundle import bundle_scripts, read_style_sheets, read_uplot_script
from .content import CurveChart, GalleryEntry, Section
from .encoding import encode_unit_uint8
from .glossary import select_glossary
from .method_styles import COLOURS
from .provenance import collect_provenance
from .tables import Table
from .templates import render_template

MAX_INLINE_IMAGES = 200
IMAGES_PER_CHUNK = 50
MAX_EXAMPLES_PER_GROUP = 50
SIGNED_COLORMAP = "RdBu_r"
"""A colour map from -1 (blue) over 0 (white) to 1 (red)."""


def write_report(
    run: Storage,
    sections: Sequence[Section],
    *,
    confidence: float,
    notes: Sequence[str] = (),
    title: str = "",
    name: str = "index",
    arguments: Sequence[str] = (),
    tables: Mapping[str, Table] | None = None,
) -> str:
    """Write `<out>/report/<name>.html` and its image chunks, and return the page's location.

    `notes` are warnings at the top. Without a `title`, the models and datasets are the heading.
    `arguments` are those with which `aggregate` gives these sections. `tables` are the files in
    `<out>/tables` by their stems, which an element with the attribute `data-table` offers.
    """
    entries = _merge_galleries(sections)
    index: list[dict[str, Any]] = []
    inline_chunk = _build_chunk(islice(entries, MAX_INLINE_IMAGES), 0, index)
    _write_chunk_files(run, entries, index)

    n_images = max([len(index), *(section.n_images for section in sections)])
    n_listed_mistakes = sum(image["mistaken"] or image["right"] is False for image in index)
    row_sets = [section.run for section in sections if section.run is not None]
    ordered_sections = sorted(sections, key=lambda section: not section.show_first)
    html = render_template(
        Path(__file__).with_name("page.html"),
        title=title,
        out=redact_secrets(run.out),
        models=list(dict.fromkeys(model for section in sections for model in section.models)),
        datasets=list(dict.fromkeys(data for section in sections for data in section.datasets)),
        confidence_percent=f"{100 * confidence:g}",
        notes=notes,
        sections=[section.html for section in ordered_sections],
        n_mistakes=max([n_listed_mistakes, *(section.n_mistakes for section in sections)]),
        explains_other_classes=any(image["mistaken"] for image in index),
        glossary=select_glossary(section.html for section in sections),
        has_charts=any(section.charts for section in sections),
        n_images=n_images,
        has_rows=bool(row_sets),
        failures=[group for section in sections for group in group_failures(section)],
        image_errors=[(image["id"], error) for image in index for error in image["errors"]],
        provenance=collect_provenance(run, row_sets, arguments),
        tables=to_script_json(_format_offered_tables(sections, tables or {})),
        style=Markup(read_style_sheets()),
        uplot=Markup(read_uplot_script()),
        script=Markup(bundle_scripts()),
        data=to_script_json(_build_page_data(sections, index, n_images, confidence)),
        inline_images=[to_script_json(image) for image in inline_chunk["images"]],
        regions=to_script_json(inline_chunk["regions"]),
    )
    run.write(run.path("report", f"{name}.html"), html.encode())
    return run.location("report", f"{name}.html")


def _format_offered_tables(
    sections: Sequence[Section], tables: Mapping[str, Table]
) -> dict[str, dict[str, str]]:
    """Return the LaTeX and the CSV of each table that a section offers to its reader."""
    stems = {x for section in sections for x in re.findall('data-table="(.*?)"', section.html)}
    formats = {stem: table.to_all_formats() for stem, table in tables.items() if stem in stems}
    return {stem: {"tex": own["tex"], "csv": own["csv"]} for stem, own in formats.items()}


def _merge_galleries(sections: Sequence[Section]) -> Iterator[GalleryEntry]:
    """Yield each image once, with the views of all sections. The first gallery is read lazily."""
    galleries = [section.gallery_entries for section in sections if section.gallery_entries]
    later: dict[tuple[str, str, str], GalleryEntry] = {}
    for entry in chain.from_iterable(galleries[1:]):
        image = (entry.dataset, entry.shard, entry.key)
        later[image] = _join_entries(later[image], entry) if image in later else entry
    for entry in chain.from_iterable(galleries[:1]):
        image = (entry.dataset, entry.shard, entry.key)
        yield _join_entries(entry, later.pop(image)) if image in later else entry
    yield from later.values()


def _join_entries(first: GalleryEntry, second: GalleryEntry) -> GalleryEntry:
    """Combine two entries of the same image."""
    return replace(
        first,
        views=[*first.views, *second.views],
        errors=list(dict.fromkeys([*first.errors, *second.errors])),
        regions={**first.regions, **second.regions},
        scores=[*first.scores, *second.scores],
    )


def _write_chunk_files(
    run: Storage, entries: Iterator[GalleryEntry], index: list[dict[str, Any]]
) -> None:
    """Write the remaining entries to `report/images/<number>.js`, and append them to `index`."""
    for chunk_number, chunk_entries in enumerate(
        batched(entries, IMAGES_PER_CHUNK, strict=False), 1
    ):
        chunk = _build_chunk(chunk_entries, chunk_number, index)
        script = f"pixelQuorum.chunk({chunk_number}, {to_script_json(chunk)});\n"
        run.write(run.path("report", "images", f"{chunk_number}.js"), script.encode())


def _build_chunk(
    entries: Iterable[GalleryEntry], chunk_number: int, index: list[dict[str, Any]]
) -> dict[str, Any]:
    """Return the views and distinct regions of some images, and append the images to `index`."""
    images: list[dict[str, Any]] = []
    regions: dict[str, str] = {}
    for entry in entries:
        index.append(_build_index_entry(entry, chunk_number, len(images)))
        images.append({"views": [vars(view) for view in entry.views], "errors": entry.errors})
        regions |= entry.regions
    return {"images": images, "regions": regions}


def _build_index_entry(entry: GalleryEntry, chunk_number: int, position: int) -> dict[str, Any]:
    """Summarise an image so that the page can list, filter and sort it without its chunk."""
    classes = entry.views[0].classes if entry.views else {}
    label = classes.get("label")
    items = [item for view in entry.views for item in view.items]
    answer_titles = dict.fromkeys(view.answer["title"] for view in entry.views if view.answer)
    is_right = None if label is None else label == classes.get("predicted")
    # Another class than the prediction, such as the runner-up, does not show a mistake by itself.
    may_be_mistake = is_right is False or bool(answer_titles)
    return {
        "id": f"{entry.dataset}/{entry.shard}/{entry.key}",
        "key": entry.key,
        "chunk": chunk_number,
        "place": position,
        "errors": entry.errors,
        "target": classes.get("target", ""),
        "predicted": classes.get("predicted", ""),
        "label": label or "",
        "said": "; ".join(answer_titles),
        "right": is_right,
        "mistaken": may_be_mistake and any(view.mistaken for view in entry.views),
        "cured": any((item.get("region") or {}).get("cured") for item in items),
        "scores": entry.scores,
        "titles": list(dict.fromkeys(item["title"] for item in items)),
    }


def _build_page_data(
    sections: Sequence[Section], index: list[dict[str, Any]], n_images: int, confidence: float
) -> dict[str, Any]:
    """Return the charts, image index and colours that the page's scripts read as `pageData`."""
    return {
        "charts": [_chart_to_dict(chart) for section in sections for chart in section.charts],
        "index": index,
        "colours": COLOURS,
        "methods": {
            title: style for section in sections for title, style in section.methods.items()
        },
        "columns": [vars(column) for section in sections for column in section.score_columns],
        "groups": {
            title: images for section in sections for title, images in section.image_groups.items()
        },
        "images": n_images,
        "heat": encode_unit_uint8(overlays.colour_map(np.arange(256), overlays.HEAT_COLORMAP)),
        "signed": encode_unit_uint8(overlays.colour_map(np.arange(256), SIGNED_COLORMAP)),
        "confidence": 100 * confidence,
    }


def _chart_to_dict(chart: CurveChart) -> dict[str, Any]:
    """Return a chart as JSON-compatible values, with an entry for each curve of each line."""
    curves = [
        {
            "name": line.name,
            "show": line.is_shown,
            "title": curve.name.title,
            "n": curve.n,
            "quantity": curve.quantity,
            "subset": curve.subset,
            "mark": "coarse estimate" if curve.is_coarse else "estimate" * curve.is_estimate,
            "x": curve.x_G.round(4).tolist(),
            **curve.band.to_chart_data(),
        }
        for line in chart.lines
        for curve in line.curves
    ]
    return {
        "heading": chart.heading,
        "objective": chart.objective,
        "quantity": chart.quantity,
        "curves": curves,
    }


def to_script_json(value: Mapping[str, Any]) -> Markup:
    """Return JSON that cannot close its `<script>` element or start an HTML comment."""
    text = json.dumps(value, separators=(",", ":"), allow_nan=False)
    return Markup(text.replace("<", "\\u003c").replace("\u2028", "\\u2028"))


@dataclass(frozen=True)
class FailedRows:
    """Failed rows whose error messages are similar.

    Attributes:
        message: The error message of the first row.
        n_rows: The number of rows in the group.
        examples: The image (`<dataset>/<shard>/<key>`), method and message of the first rows.
    """

    message: str
    n_rows: int
    examples: Sequence[tuple[str, str, str]]


def group_failures(section: Section) -> Iterator[FailedRows]:
    """Group the failed rows of a section by similar error messages, the largest group first."""
    if section.run is None:
        return
    if (failed_rows := section.failed_rows) is None:
        rows = section.run.read([*IMAGE_COLUMNS, "method", "status", "error"])
        failed_rows = rows.filter(pc.not_equal(rows["status"], "ok"))
    failed_rows = failed_rows.sort_by([(name, "ascending") for name in (*IMAGE_COLUMNS, "method")])
    failures_by_reason: dict[str, list[tuple[str, str, str]]] = {}
    for row in failed_rows.to_pylist():
        message = str(row["error"])
        ((reason, _),) = group_failure_reasons({message: 1})
        image = "/".join(str(row[column]) for column in IMAGE_COLUMNS)
        failures_by_reason.setdefault(reason, []).append((image, str(row["method"]), message))
    for failures in sorted(failures_by_reason.values(), key=len, reverse=True):
        _, _, first_message = failures[0]
        yield FailedRows(first_message, len(failures), failures[:MAX_EXAMPLES_PER_GROUP])
