"""Build the entries of the report's gallery: each image with the results that are drawn over it."""

import json
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import groupby, islice
from typing import Any

import pyarrow as pa

from ...core.storage import RunDir
from ...errors import UsageError
from ..statistics import IMAGE_COLUMNS
from . import encoding
from .answer_details import describe_answer, get_question_key
from .content import IMAGE_ERROR_PREFIX, GalleryEntry, GroupName, ImageView
from .image_reader import GalleryRow, RunImageReader

DrawItems = Callable[[list[GalleryRow], RunImageReader], Iterable[Mapping[str, Any]]]
"""A study's function that turns the successful rows of a view into `ImageView.items`. The reader
that it receives has already read the image."""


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
        errors = sorted({f"{row['title']}: {row['error']}" for row in rows if not _is_ok(row)})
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
                items += draw([row for row in view_rows if _is_ok(row)], reader)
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
        for row in [row for row in rows if _is_ok(row)] or rows[:1]:
            model_input = (self.get_image_reader(row), row["model"])
            explained_output = (row["prediction"], row["target"], get_question_key(row))
            groups.setdefault((model_input, explained_output), []).append(row)
        return list(groups.values())


def _is_ok(row: GalleryRow) -> bool:
    """Return whether a row was computed successfully."""
    return row["status"] == "ok"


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
