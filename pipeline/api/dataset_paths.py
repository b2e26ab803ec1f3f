"""Apply a caller's transform to a data set that is given as the command takes it."""

import json
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any

from ..core.system.pipe_permission import allow_pipes
from ..data import Sample, build_dataset
from ..data.classes.label_sets import OTHER_LABELS_MEMBER
from ..data.decoding.images import read_sample_image
from ..data.packers.list_labels import UNKNOWN_LABELS_FIELD
from ..data.sample_columns import read_columns
from ..data.shards import Shards
from .caller_warnings import warn_caller
from .commands import read_setting
from .data_configs import infer_data_config, select_compared
from .dataset_items import Item
from .dataset_objects import StoredDataset, write_list
from .images import iterate_images
from .input_files import InputWriter
from .moved_boxes import MOVED_BOX_SETTINGS, move_boxes
from .transforms import Transform

MAX_LISTED_SAMPLES = 20_000
"""The images that are compared come from this many first samples."""
LASTING_SETTINGS = tuple(
    f"dataset.{name}=" for name in ("name", "class_names", "class_outputs", "identity")
)
"""The settings that also apply to the list of transformed images."""


def prepare_paths(
    paths: list[str],
    transform: Transform,
    settings: Sequence[str],
    get_directory: Callable[[], Path],
) -> StoredDataset:
    """Write the transform's results, unless a data config gives them from the files in place."""
    own_settings = select_dataset_settings(settings)
    with allow_pipes(paths):
        data = open_dataset(paths, own_settings)
        if config := infer_data_config(transform, _iterate_compared_images(data)):
            return StoredDataset(paths, config)
    stored = write_paths(paths, transform, own_settings, get_directory())
    applied = [text for text in own_settings if not text.lstrip("+").startswith(LASTING_SETTINGS)]
    return replace(stored, applied_settings=applied)


def write_paths(
    paths: list[str], transform: Transform, settings: Sequence[str], directory: Path
) -> StoredDataset:
    """Write files from which the workers get the transform's results, and their list."""
    with allow_pipes(paths):
        data = open_dataset(paths, settings)
        read_items = partial(_iterate_items, data)
        writer = InputWriter(read_items=read_items, directory=directory, transform=transform)
        files = writer.write()
        boxes = read_setting(settings, "dataset.boxes") if files.are_transformed else None
        if has_boxes := boxes not in (None, "none"):
            for record, columns in zip(files.records, move_boxes(data, transform), strict=True):
                record |= columns
        stored = write_list(files, data.names() or [], directory)
        box_settings = MOVED_BOX_SETTINGS if has_boxes else ()
        return replace(stored, box_settings=box_settings, own_inputs=writer.compute_own_inputs())


def select_dataset_settings(settings: Sequence[str]) -> list[str]:
    """Return the arguments that change a setting of the data set."""
    return [setting for setting in settings if re.match(r"\+*dataset\.[\w.]+=", setting)]


def open_dataset(paths: Sequence[str], settings: Sequence[str]) -> Shards:
    """Build the data set that the command would read."""
    from ..runtime.config.composition import compose_group

    choice = paths[0] if len(paths) == 1 else json.dumps(paths, ensure_ascii=False)
    return build_dataset(compose_group("dataset", choice, settings))


def _iterate_compared_images(data: Shards) -> Iterator[Any]:
    """Decode a sample of the images."""
    for ref in select_compared(list(islice(data.index(), MAX_LISTED_SAMPLES))):
        with suppress(OSError, ValueError):  # It becomes a failed row.
            yield from iterate_images(read_sample_image(data.read(ref), 3))


def _iterate_items(data: Shards) -> Iterator[Item]:
    """Yield every sample with its decoded image, its labels and its columns."""
    refs = list(data.index())
    has_several = not isinstance(data.label, str) or any(
        OTHER_LABELS_MEMBER in ref.members for ref in refs
    )
    n_flags = len(data.names() or ()) if has_several else 0
    for ref, columns in zip(refs, read_columns(refs), strict=True):
        try:
            sample = data.read(ref, ["json"])
            (image,) = iterate_images(read_sample_image(sample, 3))
        except ValueError as error:
            warn_caller(f"dataset: {ref.key} gets a failed row. {error}")
            yield Item(None, None, columns, ref.key)
        else:
            yield Item(image, _format_labels(data, sample, n_flags), columns, ref.key)


def _format_labels(data: Shards, sample: Sample, n_flags: int) -> int | str | None:
    """Return the cell of a sample's labels. With `n_flags`, it is a vector with -1 for unknown."""
    labels = [sample.label, *sample.other_labels]
    if not n_flags:
        return json.dumps(labels) if sample.other_labels else sample.label
    unknown = json.loads(sample.members.get("json", b"{}")).get(UNKNOWN_LABELS_FIELD, ())
    known = set(data.list_annotated_classes(unknown, n_flags))
    return json.dumps([int(label in labels) if label in known else -1 for label in range(n_flags)])
