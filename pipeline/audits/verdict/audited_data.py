"""Decide which images an audit judges, and which it searches for leaks. No model is needed."""

import json
import shlex
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Any

import pyarrow as pa

from ...data import build_dataset
from ...data.folders.path_conventions import (
    is_held_out_split,
    is_split_name,
    is_training_split,
    normalize_split_words,
)
from ...data.listings import SELECTION_SETTINGS
from ...data.shards import Shards
from ...data.split_columns import (
    NO_SPLIT_COLUMN,
    ColumnValues,
    collect_column_values,
    find_split_column,
    is_flag_column,
    mixes_splits,
    name_split,
)
from ...data.splits import Splits, find_splits, has_labels
from ...errors import UsageError
from ...runtime.config.shorthands import derive_dataset_name

NO_TRAINING = "none"
TRAINING_WARNING = (
    "These seem to be training images, on which a model does better than on new ones."
)
FOLD_WARNING = "Training images may be among these images"
_DECODING_SETTINGS = ("exif", "window", "transparency", "cache_gb")
_LAYOUT_SETTINGS = (
    *("label", "labels", "label_separator", "class_level", "class_in_name", "all_images"),
    *("image", "encoding", "path_column", "image_root"),
)
"""The training images take these over if they come in the same form as the audited images."""

DatasetSettings = Mapping[str, Any]


@dataclass(frozen=True, kw_only=True)
class AuditedData:
    """The parts of an audit's data.

    Attributes:
        held_out: The images that the verdict is about.
        requested: The same, together with the images that a table of predictions lacks.
        other_splits: The further held-out splits.
        choice: A sentence on which of several splits are judged and why, unless the user chose.
        warnings: Sentences on why the images may not be held out.
        table_reading: A sentence on how a table of predictions was read.
    """

    held_out: DatasetSettings
    requested: DatasetSettings
    training: DatasetSettings | None
    other_splits: Sequence[str]
    choice: str
    warnings: Sequence[str]
    table_reading: str = ""


def divide_data(settings: Mapping[str, Any], train: DatasetSettings | None) -> AuditedData:
    """Choose the first held-out split with labels. `train` describes the path `train=<path>`."""
    dataset, data = settings["dataset"], build_dataset(settings)
    splits, split = find_splits(data), data.split
    is_open, choice, warnings = split is None and data.keys is None, "", []
    has_unknown_role = len(set(map(is_held_out_split, splits.held_out))) > 1
    if is_open and splits.held_out and (splits.training or has_unknown_role):
        split, choice = _choose_split(data, splits)
    elif is_open and splits.fold_column and train is None and not is_held_out_split(data.name):
        warnings.append(_warn_about_folds(splits))
    elif is_open and not splits.fold_column and len(splits.held_out) > 1:
        choice = (
            f"The splits {_quote(splits.held_out)} are judged together, because none of them is "
            "named as a training split. dataset.split chooses one."
        )
    held_out = {**dataset, "split": split} if split else dataset
    # A name may have been lengthened by its folders, as in fog-train.
    short_name = derive_dataset_name(dataset.get("path") or dataset.get("shards"))
    name = short_name if data.name.endswith(f"-{short_name}") else data.name
    is_training = is_training_split(split or (is_split_name(name) and name))
    if is_training or (is_open and splits.training and not splits.held_out):
        warnings.append(TRAINING_WARNING)
    training = None
    if train is not None:
        training = _adapt_training(settings, train)
    elif splits.training and split and not is_training and settings["train"] != NO_TRAINING:
        whole = dict.fromkeys(SELECTION_SETTINGS) | {"only_with_boxes": False}
        training = {**dataset, **whole, "split": splits.training}
    return AuditedData(
        held_out=held_out,
        requested=held_out,
        training=training,
        other_splits=[name for name in splits.held_out if name != split]
        if split != data.split
        else [],
        choice=choice,
        warnings=[] if data.split_column == NO_SPLIT_COLUMN else warnings,
    )


def _choose_split(data: Shards, splits: Splits) -> tuple[str, str]:
    """Return the first split with labels, and the reason if several splits are held out."""
    names = [*splits.held_out, *filter(None, [splits.training])]
    split = next((name for name in names if has_labels(data, name)), names[0])
    others = [name for name in splits.held_out if name != split]
    if not others:
        return split, ""
    reason = "a test split has the least influence on a model"
    if unlabelled := names[: names.index(split)]:
        reason = f"{_quote(unlabelled)} {'has' if len(unlabelled) == 1 else 'have'} no labels"
    elif not is_held_out_split(split):
        reason = "it comes first in the alphabet, and no name tells a test split"
    elif "test" not in normalize_split_words(split) or "test" in normalize_split_words(others[0]):
        reason = "it has the most usual name of a held-out split"
    choices = " or ".join(shlex.quote(f"dataset.split={name}") for name in others)
    sentence = f"Only the split “{split}” is judged, because {reason}."
    return split, f"{sentence} For another, add {choices}."


def _warn_about_folds(splits: Splits) -> str:
    setting = shlex.quote(f"dataset.split_column={splits.fold_column}")
    return (
        f"{FOLD_WARNING}, because the column “{splits.fold_column}” divides them into "
        f"{len(splits.held_out)} folds. Name the held-out fold, as in {setting} "
        f"{shlex.quote(f'dataset.split={splits.held_out[0]}')}. If the model was trained on none "
        f"of them, set dataset.split_column={NO_SPLIT_COLUMN}."
    )


def _quote(names: Iterable[str]) -> str:
    return " and ".join(f"“{name}”" for name in names)


def drop_training_rows(
    rows: pa.Table, split: str | None, named_column: str | None = None
) -> tuple[pa.Table, list[str]]:
    """Keep the held-out images of rows from several splits, and return the warnings about that.

    This sees all images, whereas `divide_data` has only probed some. If the user has named the
    column, no other column counts.
    """
    if "attributes" not in rows.column_names or named_column:
        return rows, []
    texts = rows["attributes"].fill_null("{}").to_pylist()
    columns = collect_column_values(map(json.loads, dict.fromkeys(texts)))
    column = find_split_column(columns)
    if column is None:
        return rows, []
    if split and column != "split":
        return rows, _warn_about_rival(columns, split)
    name_by_text = {x: name_split(column, json.loads(x).get(column)) for x in dict.fromkeys(texts)}
    splits = [name_by_text[text] for text in texts]
    training = set(filter(is_training_split, set(splits)))
    if not training and split:
        return rows, _warn_about_rival(columns, split)
    if not training:
        return rows, _warn_about_gaps(column, splits)
    if training == set(splits):
        return rows, [TRAINING_WARNING]
    held_out = {split} if split and split in splits else set(splits) - training
    kept = rows.filter(pa.array([name in held_out for name in splits]))
    names = _quote(sorted(held_out))
    return kept, [
        f"The figures are those of the split {names}. The shortcuts and repairs "
        "of this run also use training images, so audit that split into a new out."
    ]


def _warn_about_rival(columns: ColumnValues, split: str) -> list[str]:
    """Return a warning if a second split column marks some audited images as training data."""
    chosen = [x for x, values in columns.items() if x != "split" and set(values) == {split}]
    rivals = [x for x, values in columns.items() if mixes_splits(values) and not is_flag_column(x)]
    if not (chosen and rivals):
        return []
    return [
        f"{FOLD_WARNING}, because the column “{rivals[0]}” divides them differently from the "
        f"column “{chosen[0]}”. Name the one that the training used in dataset.split_column."
    ]


def _warn_about_gaps(column: str, splits: Sequence[str]) -> list[str]:
    """Warn if a column marks some images as held out, and leaves the others empty."""
    held_out = sorted(filter(is_held_out_split, set(splits)))
    if not held_out or "" not in splits:
        return []
    return [
        f"{FOLD_WARNING}, because the column “{column}” is empty for {splits.count('')} of them. "
        f"Add {shlex.quote(f'dataset.split={held_out[0]}')}. If the model was trained on none of "
        f"them, set dataset.split_column={NO_SPLIT_COLUMN}."
    ]


def inherit_reading(
    settings: Mapping[str, Any], other: DatasetSettings, role: str
) -> dict[str, Any]:
    """Let a further dataset be read as the audited images are. `role` goes into its name."""
    dataset, out = settings["dataset"], settings.get("source", settings["out"])
    is_written = any(is_written_by_api(node, out) for node in (other, dataset))
    has_same_form = _describe_form(other) == _describe_form(dataset) and not is_written
    shared = (*_DECODING_SETTINGS, *(_LAYOUT_SETTINGS if has_same_form else ()))
    inherited = {name: dataset[name] for name in shared if name in dataset}
    return {**other, **inherited, "name": f"{dataset['name']}-{role}", "boxes": "none"}


def is_written_by_api(dataset: DatasetSettings, out: str) -> bool:
    """Return whether a dataset is a list that stands for a Python object, in its own layout."""
    return Path(out, "inputs").resolve() in Path(str(dataset.get("path"))).resolve().parents


def _adapt_training(settings: Mapping[str, Any], train: DatasetSettings) -> DatasetSettings:
    """Let the path `train` be read as the audited images are, and choose its training split."""
    train = inherit_reading(settings, train, "training")
    try:
        splits = find_splits(build_dataset({**settings, "dataset": train}))
    except UsageError as error:
        raise UsageError(
            f"train={settings['train']}: The images cannot be read. {error}"
        ) from error
    return train | {"split": splits.training if splits.held_out else None}


def _describe_form(dataset: DatasetSettings) -> tuple[str, str]:
    """Return a dataset's class and the suffix of its path, which tells a list from a folder."""
    return dataset["_target_"], PurePosixPath(str(dataset.get("path", ""))).suffix
