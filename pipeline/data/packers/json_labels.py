"""Read the labels of image files from a JSON file beside each, as img2dataset writes them."""

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any

from ...core.system.error_messages import translate_errors
from ...errors import UsageError
from ..classes.label_sets import LabelSets, interpret_label_sets
from ..classes.labels import format_cell
from ..description import SourceDescription
from ..members import WholeFile, read_external_member
from ..sample_columns import READER_THREADS
from .entries import Entry
from .image_files import ImageFiles


@dataclass(frozen=True, kw_only=True)
class JsonLabelledFiles:
    """The reader for image files whose label is a `field` of their JSON files.

    The other single values become attributes. An image without such a file has no label.
    """

    files: ImageFiles
    field: str

    def entries(self) -> Iterator[Entry]:
        """Yield the images sorted by path."""
        for entry in self.files.entries():
            record = self._records.get(entry.key, {})
            labels = self._labels.labels_by_cell.get(self._format_label(record), ())
            attributes = {
                name: value
                for name, value in record.items()
                if name != self.field and isinstance(value, str | int | float)
            }
            yield replace(entry.with_labels(labels), attributes=attributes)

    def class_names(self) -> list[str]:
        """Return the class names by index, or an empty list if the labels are numbers."""
        return self._labels.column.names or []

    def describe(self) -> SourceDescription:
        """Return the origin of the classes, and the files that were left out."""
        source = f"the field {self.field} of the JSON files"
        return replace(self.files.describe(), class_source=source)

    @cached_property
    def _records(self) -> dict[str, dict[str, Any]]:
        """The content of each JSON file, by the key of its image."""
        urls = self.files.json_files
        with ThreadPoolExecutor(READER_THREADS, thread_name_prefix="labels") as pool:
            return dict(zip(urls, pool.map(_read_record, urls.values()), strict=True))

    @cached_property
    def _labels(self) -> LabelSets:
        """The meaning of the field's values."""
        records = list(self._records.values())
        if not any(self.field in record for record in records):
            raise UsageError(
                f"dataset.label=json.{self.field}: The JSON files beside the images have no such "
                f"field. Use one of: {', '.join(records[0])}."
            )
        cells = {self._format_label(record): number for number, record in enumerate(records, 1)}
        try:
            return interpret_label_sets(cells, names_only=self.files.labels == "names")
        except ValueError as error:
            raise UsageError(
                f"dataset.label=json.{self.field}: The value {error.args[0]!r} is not clearly one "
                "class. Set dataset.labels=names to treat every value as a class name."
            ) from None

    def _format_label(self, record: dict[str, Any]) -> str:
        label = record.get(self.field)
        return json.dumps(label) if isinstance(label, list) else format_cell(label)


def _read_record(url: str) -> dict[str, Any]:
    with translate_errors(f"{url} holds no JSON object", "Correct the file, or remove it."):
        return dict(json.loads(read_external_member(WholeFile(url))))
