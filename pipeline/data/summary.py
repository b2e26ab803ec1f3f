"""Summarise how a dataset was read, so that users can see a wrong guess before any computation.

The summary indexes only the first few shards. Larger datasets are counted by their manifest, or
else estimated, so that its cost does not grow with the number of shards.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

import numpy as np

from ..core.storage.selections import Coverage
from ..core.system.counts import join_words
from ..core.system.fact_lines import format_assumption, format_block
from ..errors import UsageError
from .archive_names import is_pipe
from .classes.class_matching import N_IMAGENET_CLASSES
from .coverage import measure_coverage, read_selection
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
_NONE_FOUND = "none found"
_NO_LABELS = "none, the images have no labels"
MAX_SAMPLED_FILES = 16


def summarize_dataset(data: Shards, *, with_selection: bool = True) -> str:
    """Describe the images, classes, splits and boxes of a dataset, and what was left out.

    The text has no credentials and no control characters.
    """
    survey = _Survey.take(data)
    settings = read_selection(data).format_settings() if with_selection else ""
    is_counted = settings and survey.is_counted
    images = _count(data.count_selected(), "image") if is_counted else "images"
    facts = [
        ("selected", settings and f"{images} ({settings})"),
        ("classes", _describe_classes(data, survey)),
        ("splits", _describe_splits(survey.source)),
        ("boxes", _describe_boxes(survey.source)),
        *_list_remarks(data, survey),
    ]
    return format_block(survey.headline, facts)


def state_images(data: Shards, *, is_preview: bool = False) -> tuple[str, Coverage]:
    """Return the lines on the images with which the main job begins, and what they cover.

    Unlike the summary, they say which classes and splits the selected images have. The slice of a
    preview is not mentioned, because the other images follow.
    """
    survey = _Survey.take(data)
    n_classes = _count_classes(data, survey)
    coverage = measure_coverage(data, survey.source, n_classes, is_indexed=survey.is_counted)
    found = {
        "splits": _describe_used_splits(survey.source, coverage),
        "boxes": _describe_boxes(survey.source),
    }
    additions = [f"{title}: {text}" for title, text in found.items() if text != _NONE_FOUND]
    facts = [
        ("selected", _describe_selection(data, coverage, None if is_preview else data.slice)),
        ("classes", _describe_classes(data, survey)),
        *_list_remarks(data, survey),
    ]
    return format_block("; ".join([survey.headline, *additions]), facts), coverage


class _Survey(NamedTuple):
    """What the first shards of a dataset show.

    Attributes:
        is_complete: Whether these are all its shards.
        is_counted: Whether they are local too, so that its samples are cheap to count.
    """

    headline: str
    source: SourceDescription
    indexes: Sequence[ShardIndex]
    is_complete: bool
    is_counted: bool

    @property
    def shows_all_classes(self) -> bool:
        return self.is_complete and not self.source.has_label_sets

    @classmethod
    def take(cls, data: Shards) -> _Survey:
        urls = data.urls()
        is_local = not is_pipe(urls[0]) and to_local_path(urls[0]) is not None
        indexes = data.index_first_shards(MAX_LOCAL_SHARDS if is_local else MAX_REMOTE_SHARDS)
        is_complete = len(indexes) == len(urls)
        source = data.describe_boxes(data.describe_source(indexes))
        size = _describe_size(source, indexes, len(urls))
        headline = f"Dataset {data.name}: {size} in {source.form}"
        return cls(headline, source, indexes, is_complete, is_complete and is_local)


def _list_remarks(data: Shards, survey: _Survey) -> list[tuple[str, str]]:
    """Return the facts that only some datasets have."""
    return [
        *(("DICOM window", text) for text in describe_dicom_windows(data, survey.indexes[0])),
        *(("unreadable", text) for text in _describe_errors(survey.indexes)),
        *(("left out", text) for text in _describe_left_out(survey.source.left_out)),
        *(("note", text) for text in survey.source.notes),
    ]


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
    return format_block(f"Dataset {plan.name}: {_count(plan.n_images, 'image')}", facts)


def _describe_size(source: SourceDescription, indexes: Sequence[ShardIndex], n_shards: int) -> str:
    """Return the number of images, which is estimated if it is neither declared nor counted."""
    n_indexed = sum(map(len, indexes))
    if len(indexes) == n_shards:
        return _count(n_indexed, "image")
    if source.n_images is not None:
        return _count(source.n_images, "image")
    estimate = round(n_indexed * n_shards / len(indexes))
    return f"about {estimate:,} images (estimated from {_count(len(indexes), 'shard')})"


def _describe_selection(data: Shards, coverage: Coverage, part: str | None) -> str:
    """Return the settings that choose samples, with the number of their images and classes."""
    settings = read_selection(data).format_settings()
    if not (settings or part):
        return ""
    text = "all images" if coverage.n_images is None else _count(coverage.n_images, "image")
    if settings:
        text = f"{text.removeprefix('all ')} ({settings})"
    if classes := coverage.describe_classes():
        text += f", covering {classes}"
    if part:
        text += f"; this run takes dataset.slice={part} of them"
    return text


def _count_classes(data: Shards, survey: _Survey) -> int | None:
    """Count the classes of the whole dataset, by its labels if all are known, or else its names."""
    labels = np.concatenate([index.labels for index in survey.indexes])
    if survey.shows_all_classes and (n_classes := len(np.unique(labels[labels >= 0]))):
        return n_classes
    if data.class_names == "imagenet":
        return N_IMAGENET_CLASSES
    with suppress(UsageError):
        return len(data.names() or ()) or None
    return None


def _describe_classes(data: Shards, survey: _Survey) -> str:
    """Return the number, the origin and the first names of the classes."""
    source, indexes, is_complete = survey.source, survey.indexes, survey.is_complete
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
        found = f"{len(classes):,} " if survey.shows_all_classes and len(classes) else ""
        text = f"{found}from {origin}, with the {n_names:,} names of {data.class_names}"
    elif names:
        text = f"{len(names):,} from {origin} ({join_examples(filter(None, names))})"
    elif survey.shows_all_classes and len(classes):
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
        return _NONE_FOUND
    splits = (
        (name or "no split") + ("" if n_images is None else f" ({n_images:,})")
        for name, n_images in source.splits.items()
    )
    return join_examples(splits, limit=6)


def _describe_used_splits(source: SourceDescription, coverage: Coverage) -> str:
    """Return the splits, and which of them a run takes although the user has chosen none."""
    if not coverage.splits:
        return _describe_splits(source)
    is_listed = len(source.splits) > 1
    listed = _describe_splits(source) if is_listed else join_examples(coverage.splits, limit=6)
    used = f"only {coverage.splits[0]} is selected"
    if len(coverage.splits) > 1:
        used = f"{join_words(coverage.splits)} are pooled"
    return f"{listed} {format_assumption(f'{used}; dataset.split chooses one')}"


def _describe_boxes(source: SourceDescription) -> str:
    """Return the number and the origin of the boxes that the samples themselves carry."""
    boxes = f"{source.n_boxes:,} " if source.n_boxes else ""
    images = (
        f"on {_count(source.n_images_with_boxes, 'image')}" if source.n_images_with_boxes else ""
    )
    origin = f"from {source.box_source}" if source.box_source else ""
    return ", ".join(filter(None, (boxes + images, origin))) or _NONE_FOUND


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
