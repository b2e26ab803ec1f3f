"""Build the report's section on evidence, its gallery, and the examples for a tracker."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import quote

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...analysis.report import Section, encoding, overlays
from ...analysis.report.gallery import Gallery
from ...analysis.report.image_reader import GalleryRow, RunImageReader
from ...analysis.report.templates import render_template
from ...analysis.statistics.groups import IMAGE_COLUMNS, count_images
from ...core.storage import RunDir
from .class_maps import ClassMap, build_object_locator, draw_class_map
from .rows import Outcome
from .sentences import describe_fill_choice, format_headline, list_results, name_players
from .statistics import AuditAggregate

MAX_EXAMPLES = 8
"""The number of images whose sets the overview shows. They fill one row of the page."""
MAX_MAPS = 16
NO_EVIDENCE_CAPTIONS = {
    Outcome.NOT_FOUND: "no small set was found that gives the class",
    Outcome.DEFAULT_CLASS: "no sufficient subset, because a blank image already gives the class",
    Outcome.NO_PREDICTION: "no sufficient subset, because the model predicts no label",
}
TRACKED_COLUMNS = ("key", "label", "prediction", "probability", "evidence_probability")


def build_section(
    run: RunDir,
    aggregate: AuditAggregate,
    plugins: Sequence[str],
    gallery_size: int,
    linked_images: Sequence[tuple[str, ...]] = (),
) -> Section:
    """Render the results with example images, and prepare the sets for the report's gallery.

    The gallery shows `gallery_size` images, up to as many misclassified images, and the
    `linked_images` that other sections refer to.
    """
    gallery = Gallery(run, aggregate.names, plugins)
    rows = aggregate.rows
    mistakes = rows.filter(pc.not_equal(rows["prediction"], rows["label"]))
    shown = [_spread(rows, gallery_size), _spread(mistakes, gallery_size)]
    groups = []
    for summary, group_rows, choice, class_maps in aggregate.groups:
        shown.append(_spread(_select_found(group_rows), min(MAX_EXAMPLES, gallery_size)))
        examples = [_build_example(*drawn) for drawn in _draw_sets(gallery, shown[-1])]
        trial = [("Trial of the masking", describe_fill_choice(choice))] if choice else []
        groups.append(
            {
                "title": summary["title"],
                "headline": format_headline(summary),
                "noun": name_players(summary["players"]),
                "results": [*list_results(summary), *trial],
                "maps": list(_draw_class_maps(run, gallery, class_maps[:MAX_MAPS])),
                "n_maps": len(class_maps),
                "examples": examples,
            }
        )
    images = {*map(tuple, linked_images), *_list_images(pa.concat_tables(shown))}
    gallery_rows = rows.filter(pa.array([image in images for image in _list_images(rows)]))
    return Section(
        html=render_template(Path(__file__).with_name("section.html"), groups=groups),
        models=list(dict.fromkeys(name.model for name in aggregate.names.values())),
        datasets=list(dict.fromkeys(group.summary["dataset"] for group in aggregate.groups)),
        run=run,
        n_images=count_images(rows),
        n_mistakes=count_images(mistakes),
        gallery_entries=gallery.iter_entries(gallery_rows, build_gallery_items, len(images)),
    )


def build_tracker_samples(
    run: RunDir, aggregate: AuditAggregate, plugins: Sequence[str], limit: int
) -> Iterator[dict[str, Any]]:
    """Build a table of examples from images that are spread over the run.

    Each readable image with evidence gives a row with its two sets and its main columns.
    """
    gallery = Gallery(run, aggregate.names, plugins)
    for row, _, pictures in _draw_sets(gallery, _spread(_select_found(aggregate.rows), limit)):
        pixels = {
            name: (255 * picture).round().astype(np.uint8) for name, picture in pictures.items()
        }
        yield pixels | {column: row[column] for column in TRACKED_COLUMNS}


def build_gallery_items(
    rows: Sequence[GalleryRow], reader: RunImageReader
) -> Iterable[Mapping[str, Any]]:
    """Describe the sets of one image for the scripts of the report.

    The evidence and the removal set get one item each. An image without evidence is shown whole,
    with the reason.
    """
    for row in rows:
        n_players = row["n_players"]
        shared = {
            "title": row["title"],
            "n": n_players,
            "regions": reader.register_regions(reader.compute_regions(row)),
        }
        variant = row["title"].removeprefix(row["method"])
        evidence = row["evidence"] or range(n_players)
        yield shared | {
            "heading": f"sufficient subset{variant}",
            "objective": "insertion",
            "order": encoding.encode_integers(evidence),
            "flip": len(evidence),
            "summary": _summarize_evidence(row),
            "caption": _describe_evidence(row),
        }
        if row["removal"]:
            yield shared | {
                "heading": f"removal set{variant}",
                "objective": "deletion",
                "order": encoding.encode_integers(row["removal"]),
                "flip": len(row["removal"]),
                "caption": _describe_removal(row, reader),
            }


def _select_found(rows: pa.Table) -> pa.Table:
    """Return the rows that have evidence."""
    return rows.filter(rows["evidence"].is_valid())


def _spread(rows: pa.Table, count: int) -> pa.Table:
    """Return at most `count` rows at even distances, so that they come from many class folders."""
    count = min(count, len(rows))
    return rows.take(pa.array(np.arange(count) * len(rows) // max(count, 1)))


def _list_images(rows: pa.Table) -> Iterator[tuple[str, ...]]:
    """Yield the dataset, shard and key of each row."""
    return zip(*(rows[column].to_pylist() for column in IMAGE_COLUMNS), strict=True)


def _draw_sets(
    gallery: Gallery, rows: pa.Table
) -> Iterator[tuple[GalleryRow, RunImageReader, dict[str, np.ndarray]]]:
    """Yield each row with its reader and the pictures of its sets, with values from 0 to 1.

    An image that cannot be read is skipped, because the gallery lists the cause.
    """
    for row in rows.to_pylist():
        reader = gallery.get_image_reader(row)
        try:
            reader.read(row["shard"], row["key"])
            regions_HW = reader.compute_regions(row)
        except ValueError, OSError:
            continue
        visible = {"evidence": np.isin(regions_HW, row["evidence"])}
        if row["removal"]:
            visible["removal"] = ~np.isin(regions_HW, row["removal"])
        pictures = {
            name: overlays.highlight_image(reader.pixels_HWC, visible_HW)
            for name, visible_HW in visible.items()
        }
        yield row, reader, pictures


def _draw_class_maps(
    run: RunDir, gallery: Gallery, class_maps: Iterable[ClassMap]
) -> Iterator[dict[str, Any]]:
    """Yield the picture and the figures of each map whose images can be read."""
    locators = {}
    for class_map in class_maps:
        (row,) = class_map.examples.slice(0, 1).to_pylist()
        reader = gallery.get_image_reader(row)
        if (fingerprint := row["fingerprint"]) not in locators:
            findings_settings = run.read_settings(fingerprint).get("findings") or {}
            locators[fingerprint] = build_object_locator(reader, findings_settings)
        if drawn := draw_class_map(class_map, reader, locators[fingerprint]):
            yield drawn | {
                "class_name": _name_class(reader, class_map.prediction),
                "n": class_map.n,
                "n_found": class_map.n_found,
                "peak": float(class_map.frequency_N.max()),
            }


def _build_example(
    row: GalleryRow, reader: RunImageReader, pictures: Mapping[str, np.ndarray]
) -> dict[str, Any]:
    """Return the pictures and captions with which the overview shows one image."""
    example = {
        "key": row["key"],
        "link": "#/image/" + quote("/".join(row[column] for column in IMAGE_COLUMNS)),
        "class_name": _name_class(reader, row["prediction"]),
        "evidence_caption": _summarize_evidence(row),
        "removal_image": None,
    }
    if row["removal"]:
        instead = row["removal_prediction"]
        result = "no longer predicted" if instead is None else _name_class(reader, instead)
        example["removal_caption"] = f"without {len(row['removal'])}: {result}"
    return example | {
        f"{name}_image": encoding.encode_rgb_image(picture) for name, picture in pictures.items()
    }


def _name_class(reader: RunImageReader, index: int) -> str:
    """Return the first name of a class without its index, or `class <index>` if it has no name."""
    return reader.format_class(index).removesuffix(f" ({index})").partition(",")[0]


def _summarize_evidence(row: GalleryRow) -> str:
    """Return the short caption of an image's evidence."""
    if not row["evidence"]:
        return "no sufficient subset"
    size = f"{len(row['evidence'])} of {row['n_players']}"
    return f"{size}, probability {row['evidence_probability']:.2f}"


def _describe_evidence(row: GalleryRow) -> str:
    """Return the full caption of an image's evidence."""
    if not row["evidence"]:
        return NO_EVIDENCE_CAPTIONS[row["outcome"]]
    text = (
        f"{_summarize_evidence(row)} ({row['probability']:.2f} for the whole image), with the "
        f"masking {row['masking']}"
    )
    if row["second_masking"]:
        verdict = "holds" if row["second_holds"] else "does not hold"
        text += f"; {verdict} with {row['second_masking']} ({row['second_probability']:.2f})"
    return text


def _describe_removal(row: GalleryRow, reader: RunImageReader) -> str:
    """Return the full caption of an image's removal set."""
    text = (
        f"without these {len(row['removal'])} of {row['n_players']}, the probability is "
        f"{row['removal_probability']:.2f}"
    )
    if row["removal_prediction"] is None:
        return text
    return f"{text} and the prediction is {reader.format_class(row['removal_prediction'])}"
