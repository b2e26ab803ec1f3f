"""Summarise how a dataset was read, so that users can see a wrong guess before any computation.

The summary indexes only the first few shards. Larger datasets are counted by their manifest, or
else estimated, so that its cost does not grow with the number of shards.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress

import numpy as np

from ..core.system.credentials import redact_secrets
from ..errors import UsageError
from .archive_names import is_pipe
from .classes.class_matching import N_IMAGENET_CLASSES
from .decoding.dicom import DicomImage, UnsupportedDicomError
from .description import LeftOutFile, SourceDescription, join_examples
from .file_types import EXTENSIONS_BY_FORMAT, is_dicom
from .locations import to_local_path
from .packers.entries import count_entries
from .packing import PackingPlan
from .shard_index import ShardIndex
from .shards import Shards

SUMMARY_FILE = "dataset.txt"
"""The file of a run directory that holds the summary of the latest command."""
MAX_LOCAL_SHARDS = 16
MAX_REMOTE_SHARDS = 2
MAX_REASONS = 8
SELECTION_SETTINGS = ("split", "keys", "only_with_boxes", "per_class", "limit", "seed")
"""The settings that choose samples. `slice` only divides these among several runs."""
_NO_LABELS = "none, the images have no labels"
MAX_SAMPLED_FILES = 16


def summarize_dataset(data: Shards, *, with_selection: bool = True) -> str:
    """Describe the images, classes, splits and boxes of a dataset, and what was left out.

    Returns:
        A few lines of text, without credentials and control characters.
    """
    urls = data.urls()
    is_local = not is_pipe(urls[0]) and to_local_path(urls[0]) is not None
    indexes = data.index_first_shards(MAX_LOCAL_SHARDS if is_local else MAX_REMOTE_SHARDS)
    is_complete = len(indexes) == len(urls)
    source = data.describe_boxes(data.describe_source(indexes))
    is_counted = is_complete and is_local
    facts = [
        ("selected", _describe_selection(data, is_counted=is_counted) if with_selection else ""),
        ("classes", _describe_classes(data, source, indexes, is_complete)),
        ("splits", _describe_splits(source)),
        ("boxes", _describe_boxes(source)),
        *(("DICOM window", text) for text in describe_dicom_windows(data, indexes[0])),
        *(("unreadable", text) for text in _describe_errors(indexes)),
        *(("left out", text) for text in _describe_left_out(source.left_out)),
        *(("note", text) for text in source.notes),
    ]
    size = _describe_size(source, indexes, len(urls))
    return _format_lines(f"Dataset {data.name}: {size} in {source.form}", facts)


def summarize_packing(plan: PackingPlan, source: SourceDescription) -> str:
    """Describe the images that are about to be packed, as `summarize_dataset` would."""
    entries = [sample.entry for shard in plan.shards for sample in shard.samples]
    source = count_entries(source, entries)
    n_classes = len(plan.class_names) or len({entry.label for entry in entries} - {None})
    origin = f" from {source.class_source}" if source.class_source else ""
    names = f" ({join_examples(plan.class_names)})" if plan.class_names else ""
    facts = [
        ("classes", f"{n_classes:,}{origin}{names}" if n_classes else _NO_LABELS),
        ("splits", _describe_splits(source)),
        ("boxes", _describe_boxes(source)),
        *(("left out", text) for text in _describe_left_out(source.left_out)),
        *(("note", text) for text in source.notes),
    ]
    return _format_lines(f"Dataset {plan.name}: {_count(plan.n_images, 'image')}", facts)


def _format_lines(headline: str, facts: Sequence[tuple[str, str]]) -> str:
    """Put each fact that has a text on an indented line below the headline."""
    lines = [headline, *(f"  {title}: {text}" for title, text in facts if text)]
    return "\n".join(_escape_controls(redact_secrets(line)) for line in lines)


def _describe_size(source: SourceDescription, indexes: Sequence[ShardIndex], n_shards: int) -> str:
    """Return the number of images, which is estimated if it is neither declared nor counted."""
    n_indexed = sum(map(len, indexes))
    if len(indexes) == n_shards:
        return _count(n_indexed, "image")
    if source.n_images is not None:
        return _count(source.n_images, "image")
    estimate = round(n_indexed * n_shards / len(indexes))
    return f"about {estimate:,} images (estimated from {_count(len(indexes), 'shard')})"


def _describe_selection(data: Shards, *, is_counted: bool) -> str:
    """Return the settings that choose samples, and their number if counting them is cheap."""
    values = {name: getattr(data, name) for name in SELECTION_SETTINGS}
    settings = ", ".join(
        f"dataset.{name}={value}"
        for name, value in values.items()
        if value is not None and value is not False
    )
    if not settings:
        return ""
    return f"{data.count_selected():,} by {settings}" if is_counted else f"by {settings}"


def _describe_classes(
    data: Shards, source: SourceDescription, indexes: Sequence[ShardIndex], is_complete: bool
) -> str:
    """Return the number, the origin and the first names of the classes."""
    # Reading ImageNet's names would import PyTorch, which a run with nothing to compute avoids.
    is_imagenet = data.class_names == "imagenet"
    try:
        names = [] if is_imagenet else data.names() or []
    except UsageError as error:  # A run can do without the names, so the summary can too.
        return f"The names cannot be read. {error}"
    labels = np.concatenate([index.labels for index in indexes])
    classes = np.unique(labels[labels >= 0])
    has_other_labels = str(data.label).startswith("json.") or any(
        "cls" in index.extensions for index in indexes
    )
    if not len(classes) and not has_other_labels:
        return _NO_LABELS
    origin = source.class_source or f"dataset.label={data.label}"
    n_names = N_IMAGENET_CLASSES if is_imagenet else len(names)
    if data.class_names is not None and n_names:
        found = f"{len(classes):,} " if is_complete and len(classes) else ""
        text = f"{found}from {origin}, with the {n_names:,} names of {data.class_names}"
    elif names:
        text = f"{len(names):,} from {origin} ({join_examples(filter(None, names))})"
    elif is_complete and len(classes):
        text = f"{len(classes):,} from {origin} (the numbers {classes[0]} to {classes[-1]})"
    else:
        text = f"from {origin}, without names"
    if is_complete and len(classes) and (n_unlabelled := int((labels < 0).sum())):
        text += f"; {_count(n_unlabelled, 'image')} without a label"
    if data.counts_labels_from_one:
        text += "; the names are numbered from 1, so label 1 is the model's class 0"
    return text


def _describe_splits(source: SourceDescription) -> str:
    """Return the splits with their sizes, as far as these are known."""
    if not any(source.splits):
        return "none found"
    splits = (
        (name or "no split") + ("" if n_images is None else f" ({n_images:,})")
        for name, n_images in source.splits.items()
    )
    return join_examples(splits, limit=6)


def _describe_boxes(source: SourceDescription) -> str:
    """Return the number and the origin of the boxes that the samples themselves carry."""
    boxes = f"{source.n_boxes:,} " if source.n_boxes else ""
    images = (
        f"on {_count(source.n_images_with_boxes, 'image')}" if source.n_images_with_boxes else ""
    )
    origin = f"from {source.box_source}" if source.box_source else ""
    return ", ".join(filter(None, (boxes + images, origin))) or "none found"


def _describe_errors(indexes: Sequence[ShardIndex]) -> Iterator[str]:
    """Yield a line about the samples that are known to be missing or damaged, if there are any."""
    errors = [index.samples.column("error").drop_null() for index in indexes]
    if n_errors := sum(map(len, errors)):
        first = next(column[0].as_py() for column in errors if len(column))
        yield f"{_count(n_errors, 'image')}, which will be failed rows. {first}"


def _describe_left_out(left_out: Sequence[LeftOutFile]) -> Iterator[str]:
    """Yield a line for each reason, with the number of files and their first names."""
    names_by_reason: dict[str, list[str]] = {}
    for name, reason in left_out:
        names_by_reason.setdefault(reason, []).append(name)
    groups = list(names_by_reason.items())
    for reason, names in groups[:MAX_REASONS]:
        total = f" ({len(names):,} in all)" if len(names) > 1 else ""
        yield f"{join_examples(names)}{total}: {reason}"
    if n_others := sum(len(names) for _, names in groups[MAX_REASONS:]):
        yield f"{n_others:,} more for other reasons"


def _count(number: int, noun: str) -> str:
    """Return a number with its noun in the singular or the plural."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def _escape_controls(line: str) -> str:
    """Escape the characters of file names that would break a line or act on a terminal."""
    return "".join(letter if letter.isprintable() else ascii(letter)[1:-1] for letter in line)


def describe_dicom_windows(data: Shards, index: ShardIndex) -> Iterator[str]:
    """Yield a line about a sample of a shard's files, if it has DICOM files.

    Raises:
        UsageError: If all sampled files are volumes, or need pydicom and it is missing.
    """
    if set(index.extensions).isdisjoint(EXTENSIONS_BY_FORMAT["DICOM"]):
        return
    positions = np.unique(np.linspace(0, len(index) - 1, MAX_SAMPLED_FILES).astype(int))
    windows, refusals = Counter[str](), []
    for ref in index.iter_refs(positions):
        with suppress(OSError, ValueError):  # The row of a damaged file reports the cause.
            try:
                if is_dicom(encoded := data.read(ref).encoded):
                    windows[DicomImage(encoded).describe_window(data.window)] += 1
            except UnsupportedDicomError as error:
                refusals.append(f"{ref.key}: {error}")
    if len(refusals) == len(positions):
        raise UsageError(f"dataset: {refusals[0]}")
    if windows:
        counts = join_examples(f"{text} for {count}" for text, count in windows.most_common())
        advice = "" if data.window else "; dataset.window=[level,width] sets the training's window"
        yield f"{counts} of {windows.total()} sampled files{advice}"
