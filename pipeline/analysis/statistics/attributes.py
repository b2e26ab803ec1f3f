"""Read attributes of images, by which a run is filtered, clustered or broken down.

The settings `subset`, `cluster` and `by` name an attribute in one of three forms:

- a column of the rows, such as `label`;
- `key:<separator>`, the part of the image's key before the first separator;
- `json.<field>`, a field of the sample's JSON file, which is read from the dataset.
"""

import json
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import starmap
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...core.storage import RunDir, parts
from ...core.system.counts import format_count
from ...data import SampleRef
from ...data.members import read_sample_members
from ...data.source_changes import locate_unchanged_images
from ...data.stored_images import ImageTable
from ...errors import UsageError
from .groups import IMAGE_COLUMNS
from .units import ImageName, iter_image_names

READER_THREADS = 16
MAX_LISTED_VALUES = 5


def select_subset(
    run: RunDir, rows: pa.Table, subset: str, plugins: Sequence[str] = ()
) -> np.ndarray:
    """Mark the rows that belong to a subset of the images.

    `subset` is `all`, `correct`, `wrong` or `<attribute>:<value>`. An image without a label is
    neither correct nor wrong. An invalid or empty subset raises a `UsageError`.
    """
    if subset == "all":
        return np.ones(len(rows), dtype=bool)
    if subset in ("correct", "wrong"):
        return _select_by_correctness(rows, subset)
    attribute, _, wanted_value = subset.rpartition(":")
    if not attribute:
        raise UsageError(
            f"subset={subset}: There is no such subset. Use one of all, correct, wrong, "
            "<attribute>:<value>. The attribute is a column, as in label:281, or a field of the "
            "samples' JSON, as in json.breed:collie."
        )
    values = [str(value) for value in read_attribute(run, rows, attribute, "subset", plugins)]
    selected_N = np.array([value == wanted_value for value in values], dtype=bool)
    if not selected_N.any():
        examples = ", ".join(sorted(set(values))[:MAX_LISTED_VALUES])
        raise UsageError(
            f"subset={subset}: No rows match this subset. Use a value of {attribute} that occurs, "
            f"such as {examples}."
        )
    return selected_N


def read_attribute(
    run: RunDir, rows: pa.Table, name: str, setting: str, plugins: Sequence[str] = ()
) -> list[Any]:
    """Read an image attribute for each row, with None where the image lacks it.

    If no image has it, the `UsageError` starts with `setting`, which names the attribute.
    """
    prefix, _, separator = name.partition(":")
    if prefix == "key" and separator:
        return _map_rows(rows, ["key"], lambda key: key.split(separator)[0])
    prefix, _, field = name.partition(".")
    if prefix == "json" and field:
        return _read_json_attribute(run, rows, field, setting, plugins)
    if name not in rows.column_names:
        raise UsageError(
            f"{setting}={name}: No row has this attribute. Use a column such as label, "
            "key:<separator> for the part of the key before a separator, or json.<field>."
        )
    return rows[name].to_pylist()


def _map_rows(rows: pa.Table, columns: Sequence[str], function: Callable[..., Any]) -> list[Any]:
    """Apply a function to each row's values in some columns, but only once for equal values."""
    distinct, index_N = parts.find_distinct_rows(rows, columns)
    return np.fromiter(starmap(function, distinct), object, len(distinct))[index_N].tolist()


def _select_by_correctness(rows: pa.Table, subset: str) -> np.ndarray:
    """Mark the labelled rows whose prediction is `correct` or `wrong`."""
    is_correct = pc.equal(rows["prediction"], rows["label"])  # This is null without a label.
    is_selected = is_correct if subset == "correct" else pc.invert(is_correct)
    selected_N = np.asarray(pc.fill_null(is_selected, False))
    if not selected_N.any():
        relation = "equals" if subset == "correct" else "differs from"
        raise UsageError(
            f"subset={subset}: No image has a label that {relation} its prediction. Use subset=all."
        )
    return selected_N


def _read_json_attribute(
    run: RunDir, rows: pa.Table, field: str, setting: str, plugins: Sequence[str]
) -> list[Any]:
    """Read a JSON field for each row from the datasets that the run's metadata names.

    A row gets None if its sample is not found or lacks the field. Unreadable JSON of a successful
    row raises `UsageError`, because the image would drop out of its subset or group.
    """
    values_by_image: dict[tuple[str, ...], Any] = {}
    errors: dict[ImageName, str] = {}
    read_field = partial(_read_json_field, field=field, errors=errors)
    images, _ = parts.find_distinct_rows(rows, IMAGE_COLUMNS)
    for found, selections in locate_unchanged_images(run, images, plugins, ImageTable.load(run)):
        if found.error:
            raise UsageError(f"{setting}=json.{field}: {found.error}")
        refs = [ref for index, positions in selections for ref in index.iter_refs(positions)]
        with ThreadPoolExecutor(READER_THREADS) as pool:
            for name, value in pool.map(read_field, refs):
                values_by_image[found.data.name, *name] = value
    used = (
        rows.filter(parts.mark_value(rows["status"], "ok"))
        if "status" in rows.schema.names
        else rows
    )
    if unread := sorted(errors.keys() & iter_image_names(used) if errors else ()):
        raise UsageError(
            f"{setting}=json.{field}: The JSON of {format_count(len(unread), 'samples')} cannot be "
            f"read, such as {errors[unread[0]]}. Repair these files, or use a column or "
            "key:<separator> instead."
        )
    values = _map_rows(rows, IMAGE_COLUMNS, lambda *image: values_by_image.get(image))
    if all(value is None for value in values):
        raise UsageError(
            f"{setting}=json.{field}: No sample has that field. Use a top-level field of the "
            "samples' JSON files, or a column such as label if the dataset has no JSON files."
        )
    return values


def _read_json_field(
    ref: SampleRef, field: str, errors: dict[ImageName, str]
) -> tuple[ImageName, Any]:
    """Return a sample's (shard, key) and the value of its field, with lists and dicts as JSON.

    The value is None if the sample has an error, has no valid JSON object, or lacks the field.
    The reason why its JSON cannot be read is added to `errors`.
    """
    sample_id = (ref.shard, ref.key)
    if ref.error or "json" not in ref.members:
        return sample_id, None
    try:
        content = json.loads(read_sample_members(ref, ["json"])["json"])
    except ValueError as error:
        errors[sample_id] = f"{ref.key} ({error})"
        return sample_id, None
    value = content.get(field) if isinstance(content, dict) else None
    return sample_id, json.dumps(value) if isinstance(value, list | dict) else value
