"""Build the entries of the report's gallery: each image with the results that are drawn over it."""

import io
import json
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import groupby, islice
from typing import Any

import numpy as np
import pyarrow as pa
from PIL import Image

from ...core.storage import RunDir
from ...data.parsing.reply_phrases import split_at_phrase
from ...errors import UsageError
from ..statistics.groups import IMAGE_COLUMNS
from . import encoding
from .content import IMAGE_ERROR_PREFIX, GalleryEntry, GroupName, ImageView
from .image_reader import GalleryRow, RunImageReader

DrawItems = Callable[[list[GalleryRow], RunImageReader], Iterable[Mapping[str, Any]]]
"""A study's function that turns the successful rows of a view into `ImageView.items`. The reader
that it receives has already read the image."""
ANSWER_COLUMNS = ("answer", "box", "region", "prompt", "reply", "phrase", "span")
"""Rows that differ in these columns explain different outputs of the model."""
ANSWER_DISPLAY_NAMES = {
    "box": "box",
    "mask": "region",
    "words": "words",
    "similarity": "similarity",
}


class Gallery:
    """Builds gallery entries from the rows of a run, opening each dataset only once per model.

    `names` holds the display name of each group of rows, by fingerprint.
    """

    def __init__(self, run: RunDir, names: Mapping[str, GroupName], plugins: Sequence[str]):
        self._run = run
        self._names = names
        self._plugins = plugins
        self._stored_settings = run.index_stored_settings()
        self._readers: dict[str, RunImageReader] = {}

    def iter_entries(self, rows: pa.Table, draw: DrawItems, limit: int) -> Iterator[GalleryEntry]:
        """Build the entries of the first images of a table, one image at a time.

        The rows of each image must be adjacent.
        """
        images = list(zip(*(rows[column].to_pylist() for column in IMAGE_COLUMNS), strict=True))
        for _, row_indices in islice(groupby(range(len(rows)), key=images.__getitem__), limit):
            indices = list(row_indices)
            yield self.build_entry(rows.slice(indices[0], len(indices)).to_pylist(), draw)

    def build_entry(self, rows: Sequence[GalleryRow], draw: DrawItems) -> GalleryEntry:
        """Build the entry of one image, with a view for each model and explained output.

        Failed rows and parts that could not be read or drawn are listed in its `errors`. Only a
        `UsageError` of `draw` is raised, such as that for a plugin that is not allowed.
        """
        rows = [self.add_display_columns(row) for row in rows]
        errors = sorted({f"{x['title']}: {x['error']}" for x in rows if x["status"] != "ok"})
        views: list[ImageView] = []
        regions: dict[str, str] = {}
        for view_rows in self._group_by_view(rows):
            first_row = view_rows[0]
            reader = self.get_image_reader(first_row)
            try:
                reader.read(first_row["shard"], first_row["key"])
            except (ValueError, OSError) as error:
                reader.warn_of_unreadable(first_row["key"], error)
                errors.append(f"{IMAGE_ERROR_PREFIX}{error}")
                continue
            items: list[Mapping[str, Any]] = []
            try:
                items += draw([row for row in view_rows if row["status"] == "ok"], reader)
            except UsageError:
                raise
            except (ValueError, OSError) as error:
                errors.append(f"The results are not drawn: {error}")
            regions |= reader.encoded_regions
            views.append(_build_view(first_row, reader, items))
        image = {column: rows[0][column] for column in IMAGE_COLUMNS}
        return GalleryEntry(**image, views=views, errors=errors, regions=regions)

    def get_image_reader(self, row: GalleryRow) -> RunImageReader:
        """Return the reader for a row's dataset and model, creating it on first use.

        Returns:
            A reader that is shared by all rows with the same dataset, preprocessing and model, so
            any caller's `read` replaces its current image. If the dataset cannot be opened, the
            reader's `open_error` holds the reason.
        """
        stored = self._stored_settings[row["fingerprint"]]
        # The model is part of the key because it may provide the class names.
        reader_settings = [stored.dataset, stored.preprocessing, stored.model]
        cache_key = json.dumps(reader_settings, sort_keys=True)
        if cache_key not in self._readers:
            self._readers[cache_key] = RunImageReader(self._run, stored, self._plugins)
        return self._readers[cache_key]

    def read_image(self, row: GalleryRow) -> RunImageReader | None:
        """Return the reader at a row's image, or None if it or its regions cannot be read."""
        reader = self.get_image_reader(row)
        try:
            reader.read(row["shard"], row["key"])
            reader.compute_regions(row)
        except UsageError:
            raise
        except ValueError, OSError:
            return None
        return reader

    def add_display_columns(self, row: GalleryRow) -> GalleryRow:
        """Return a copy of a row with its group's names."""
        name = self._names[row["fingerprint"]]
        return row | {"title": name.title, "model": name.model}

    def _group_by_view(self, rows: list[GalleryRow]) -> list[list[GalleryRow]]:
        """Group an image's successful rows by their model input and explained output.

        If all rows failed, the first row forms a view, so that the image is still shown.
        """
        groups: dict[Any, list[GalleryRow]] = {}
        for row in [row for row in rows if row["status"] == "ok"] or rows[:1]:
            model_input = (self.get_image_reader(row), row["model"])
            explained_output = (row["prediction"], row["target"], get_question_key(row))
            groups.setdefault((model_input, explained_output), []).append(row)
        return list(groups.values())


def _build_view(
    row: GalleryRow, reader: RunImageReader, items: Sequence[Mapping[str, Any]]
) -> ImageView:
    """Combine the reader's current image, the classes of a row and the drawn items into a view."""
    classes = reader.format_row_classes(row)
    height, width = reader.pixels_HWC.shape[:2]
    return ImageView(
        model=row["model"],
        photo=encoding.encode_rgb_image(reader.pixels_HWC),
        classes=classes,
        answer=describe_answer(row, classes.get("target", ""), (height, width)),
        mistaken=row["target"] != row["prediction"],
        items=items,
    )


def get_question_key(row: Mapping[str, Any]) -> tuple[Any, ...]:
    """Return a hashable key that is equal for rows that explain the same box, region or words."""
    values = (row.get(column) for column in ANSWER_COLUMNS)
    return tuple(tuple(value) if isinstance(value, list) else value for value in values)


def describe_answer(
    row: Mapping[str, Any], target: str, size_hw: tuple[int, int]
) -> dict[str, Any]:
    """Collect the data that the page needs to show a row's explained output.

    Returns:
        An empty dictionary if the row explains a class. Otherwise it has the answer's "kind" and a
        one-line "title". Depending on the kind, it also has "box" (left, top, right, bottom),
        "inside" (an image of the region, white on black), "prompt", and "parts" (the reply split
        into substrings, of which those at odd indices are the explained phrase).
    """
    if row.get("answer") is None:
        return {}
    kind = ANSWER_DISPLAY_NAMES.get(row["answer"], row["answer"])
    details: dict[str, Any] = {"kind": kind, "title": f"{kind}: {target}" if target else kind}
    if row["box"]:
        details["box"] = [round(float(coordinate), 1) for coordinate in row["box"]]
    if row["region"]:
        details["inside"] = encoding.encode_grey_image(_decode_region(row["region"], size_hw))
    if row["prompt"]:
        details["prompt"] = row["prompt"]
    if row["reply"]:
        phrase = row["phrase"] or row["reply"]
        details["parts"] = split_at_phrase(row["reply"], phrase)
        has_other_words = any(details["parts"][::2])
        details["title"] = f"“{phrase}” in “{row['reply']}”" if has_other_words else f"“{phrase}”"
    return details


def _decode_region(png: bytes, size_hw: tuple[int, int]) -> np.ndarray:
    """Return a mask of the given size that is 1 wherever the PNG is not black, and 0 elsewhere."""
    with Image.open(io.BytesIO(png), formats=["PNG"]) as image:
        mask = Image.fromarray(np.asarray(image) > 0)
    height, width = size_hw
    return np.asarray(mask.resize((width, height), Image.Resampling.NEAREST), np.float64)
