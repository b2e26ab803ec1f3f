"""Match a table of predictions to a dataset, and store the result in the run directory."""

import hashlib
import io
import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from ...analysis.statistics.class_order import describe_better_order, describe_usual_order
from ...analysis.statistics.units import ImageName
from ...core.components import build_from_settings
from ...core.storage import Storage
from ...core.system.counts import format_count
from ...core.system.csv_text import format_csv
from ...data import build_dataset
from ...data.classes.label_sets import OTHER_LABELS_MEMBER
from ...data.description import join_examples
from ...data.folders.path_conventions import is_training_split
from ...data.locations import to_local_path
from ...data.packers.column_names import find_label_column
from ...data.packers.list_labels import read_list_labels
from ...data.packers.list_tables import read_list_table
from ...data.shards import Shards
from ...data.unpacked import Images
from ...errors import UsageError
from ...models import Model
from ...studies.base.work.class_matching import match_classes, read_dataset_names
from ..predictions import images as row_problems
from ..predictions.cells import read_cells
from ..predictions.classes import Outputs, build_outputs
from ..predictions.columns import (
    PredictionColumns,
    open_prediction_table,
    read_prediction_columns,
)
from ..predictions.images import NamedRows, RowMatch, find_named_rows, match_rows
from ..predictions.recognition import MIN_COPY_AGREEMENT, DatasetClasses, check_scores_have_classes
from ..predictions.table_model import PredictionTable
from .audit_setup import TRUE_LABELS_DOUBT
from .requested_images import FIRST_UNMATCHED_LABEL, read_output_labels

PROBLEMS_PATH = "predictions/problems.csv"
MIN_RENAMED_IMAGES = 5
"""Fewer images of a class can get the same wrong name by chance."""
PROBLEM_SENTENCES = {
    row_problems.MISSING: ("images", "The figures leave out {} without a prediction"),
    row_problems.TRAINING: ("images", "The figures leave out {} of the table's training split"),
    row_problems.CONFLICTING: ("images", "The figures leave out {} with several different rows"),
    row_problems.AMBIGUOUS: ("rows", "The table has {} whose name fits several images"),
    row_problems.UNMATCHED: ("rows", "The table has {} whose name fits no image"),
    row_problems.REPEATED: ("rows", "The table repeats {}, and each image counts once"),
}
"""What each kind of problem counts, and the sentence with a place for the count."""


class ImportedPredictions(NamedTuple):
    """A table that has been matched to a dataset.

    Attributes:
        model: The settings below `model` that load it.
        images: The selected images that have a prediction, or None if all have one.
        missing: The selected images that lack one, unless the table marks them as training data.
        reading: A sentence on how the columns were read.
        warnings: Sentences on the rows and the columns that could not be used as they are.
    """

    model: dict[str, Any]
    images: Sequence[ImageName] | None
    missing: Sequence[ImageName]
    reading: str
    warnings: list[str]


def import_predictions(
    settings: Mapping[str, Any], *, has_baseline: bool = False
) -> ImportedPredictions:
    """Read the table that `model` names. The settings are those of an audit or a regression check.

    With `has_baseline`, an audit has settled how to read such a table. Scores that always favour
    one class then show a broken checkpoint, and are judged.

    Raises:
        UsageError: If it cannot be read, fits no image, or has two plausible readings.
    """
    loader: PredictionTable = build_from_settings(settings, "model")
    data, path = build_dataset(settings), Path(loader.name).expanduser()
    if not path.is_file():
        raise UsageError(f"model={loader.name}: There is no such file. Check the path.")
    rows, classes, table = _read_table(path, loader, data)
    _check_labels_are_no_predictions(data, path, table)
    is_settled = has_baseline or loader.scores is not None or settings.get("threshold") is not None
    if table.scores and table.predicted is None and not (has_baseline or loader.scores):
        check_scores_have_classes(table.scores, classes)
    outputs = build_outputs(table, classes.names, classes.n_labels, loader.output)
    if outputs.contradiction and outputs.output == "sigmoid" and not is_settled:
        # One predicted class cannot be the decision on several labels.
        has_several_labels = (OTHER_LABELS_MEMBER in ref.members for ref in data.index())
        is_settled = loader.output == "sigmoid" or any(has_several_labels)
    is_renumbered = data.class_outputs and not outputs.class_names
    warnings = [] if is_renumbered else list(outputs.warnings)
    warnings += _report_contradiction(table, outputs, is_settled=is_settled)
    if settings.get("threshold") is not None and outputs.logits_NK is None:
        raise UsageError(
            f"threshold={settings['threshold']}: A threshold needs scores, but {path} has only "
            "predicted classes. Add the scores to the table, or remove threshold."
        )
    skips_training = not (data.split_column or is_training_split(data.split))
    match = match_rows(rows, table.is_training_R & skips_training, outputs)
    if not match.images:
        raise _build_mismatch_error(loader.name, rows, match.problems, data)

    run = Storage(settings["out"])
    location = _save_matched_table(run, path.stem, table, outputs, match)
    model = {**settings["model"], "matched": location}
    warnings += _report_problems(run, match.problems)
    loaded = replace(loader, matched=location).load()
    class_match = match_classes(data, loaded)
    if settings["label_check"] != "skip" and outputs.output == "softmax":
        label_M = read_output_labels(data, loaded)[rows.image_R[rows.is_matched_R][match.row_M]]
        is_by_position = class_match.model_indices is None
        is_known_M = (label_M >= 0) & (is_by_position | (label_M < FIRST_UNMATCHED_LABEL))
        label_m, prediction_m = label_M[is_known_M], outputs.prediction_N[match.row_M[is_known_M]]
        if loader.prediction is None and table.scores is None:
            warnings += _check_for_true_labels(str(table.prediction_column), label_m, prediction_m)
        names = _list_sorted_classes(data, loaded) if is_by_position and not has_baseline else {}
        warnings += _check_class_order(label_m, prediction_m, names, settings["label_check"])
        is_open = not (has_baseline or data.class_outputs) and settings["label_check"] == "stop"
        if is_open and outputs.logits_NK is None and classes.names:
            _check_surplus_classes(label_m, prediction_m, classes.names, outputs.class_names)
    images = None if len(match.images) == len(rows.selected) else match.images
    numbering = join_examples(f"{output} = {name}" for output, name in enumerate(class_match.names))
    reading = (
        f"The table is read with {outputs.reading}. Its classes are {numbering or 'the labels'}."
    )
    return ImportedPredictions(model, images, match.missing, reading, warnings)


def _read_table(
    path: Path, loader: PredictionTable, data: Shards
) -> tuple[NamedRows, DatasetClasses, PredictionColumns]:
    """Match the rows with the images, and then read the columns of the matched rows."""
    source = open_prediction_table(path, loader.path_column, loader.encoding)
    texts = read_cells(source)
    rows = find_named_rows(texts[source.known_columns["path"]].to_pylist(), data)
    if not rows.is_matched_R.any():
        raise _build_mismatch_error(loader.name, rows, {}, data)
    names, label_n = read_dataset_names(data), data.read_listed_labels()
    label_N = np.concatenate([label_n, [-1]])[rows.image_R[rows.is_matched_R].clip(-1)]
    classes = DatasetClasses(names, len(names) or int(label_n.max(initial=-1)) + 1, label_N)
    table = read_prediction_columns(
        source, texts, rows.is_matched_R, loader.prediction, loader.scores, classes
    )
    return rows, classes, table


def _report_contradiction(
    table: PredictionColumns, outputs: Outputs, *, is_settled: bool
) -> list[str]:
    """Raise UsageError if classes and scores disagree, or warn if the scores were asked for."""
    if not outputs.contradiction or table.scores is None:
        return []
    advice = f"To judge that column, add model.prediction={table.prediction_column}."
    if is_settled:
        return [f"{outputs.contradiction} The scores are judged. {advice}"]
    advice += f" To judge the scores, add {table.scores.format_setting()}"
    advice += ", or threshold=<value> if one decided." if outputs.n_classes == 2 else "."
    if not outputs.class_names:
        advice += " If their order is not that of the data, list it in dataset.class_names=<file>."
    raise UsageError(f"model: {outputs.contradiction} {advice}")


def _check_labels_are_no_predictions(data: Shards, path: Path, table: PredictionColumns) -> None:
    """Raise UsageError if the table is the dataset too, and one column would play both roles."""
    own_path = to_local_path(data.urls()[0])
    if not (isinstance(data, Images) and own_path and Path(own_path).resolve() == path.resolve()):
        return
    source = read_list_table(
        path, path_column=data.path_column, encoding=data.encoding, group="dataset"
    )
    labels = read_list_labels(
        source,
        None if data.label == "cls" else data.label,
        separator=data.label_separator,
        names_only=data.labels == "names",
        group="dataset",
    )
    used = {table.prediction_column, *(table.scores.columns if table.scores else ())}
    if shared := [source.header[x] for x in labels.columns if source.header[x] in used]:
        raise UsageError(
            f"model={path}: The column {shared[0]} would be both the label and the prediction. "
            "Name the true class in dataset.label, and the predicted class in model.prediction. "
            "If the table has no labels, give the labelled images as the dataset."
        )


def _build_mismatch_error(
    name: str, rows: NamedRows, problems: Mapping[str, Sequence[str]], data: Shards
) -> UsageError:
    keys = join_examples((key for _, key in rows.selected), 2)
    if ambiguous := problems.get(row_problems.AMBIGUOUS):
        cause = f"Names such as {ambiguous[0]} fit several images. Save each with its folder."
    elif conflicting := problems.get(row_problems.CONFLICTING):
        cause = f"Images such as {conflicting[0]} have several different rows. Keep one for each."
    elif problems.get(row_problems.TRAINING):
        cause = (
            "Its rows are marked as training images. If the model was not trained on them, add "
            "dataset.split_column=none."
        )
    elif data.split and rows.is_matched_R.all():
        cause = f"Its rows are not those of the split “{data.split}”. Set dataset.split to theirs."
    else:
        cause = (
            f"It names {join_examples(rows.names, 2)}, but the images are {keys}. Name the "
            "column with their paths in model.path_column, and check that no cell is empty."
        )
    return UsageError(f"model={name}: The table has no usable row for any image. {cause}")


def _save_matched_table(
    run: Storage, stem: str, table: PredictionColumns, outputs: Outputs, match: RowMatch
) -> str:
    """Write the file that a `TableModel` reads, and return its location."""
    shards, keys = zip(*match.images, strict=True)
    columns = {"shard": shards, "key": keys, "prediction": outputs.prediction_N[match.row_M]}
    record = {name: getattr(outputs, name) for name in ("n_classes", "class_names", "output")}
    record["output_columns"] = table.output_columns
    digest = hashlib.sha256(json.dumps([record, match.images]).encode())
    digest.update(columns["prediction"].tobytes())
    if outputs.logits_NK is not None:
        logits_MK = outputs.logits_NK[match.row_M]
        columns["logits"] = pa.FixedSizeListArray.from_arrays(logits_MK.ravel(), outputs.n_classes)
        digest.update(logits_MK.tobytes())
    record |= {"hash": digest.hexdigest(), "stem": stem}
    content = io.BytesIO()
    pq.write_table(pa.table(columns, metadata={"predictions": json.dumps(record)}), content)
    path = f"predictions/{record['hash'][:16]}.parquet"
    run.write(run.path(path), content.getvalue())
    return run.location(path)


def _report_problems(run: Storage, problems: Mapping[str, Sequence[str]]) -> list[str]:
    """Write all problems to `PROBLEMS_PATH`, and return a sentence on each kind."""
    records = [{"problem": kind, "name": name} for kind in problems for name in problems[kind]]
    run.write(run.path(PROBLEMS_PATH), format_csv(["problem", "name"], records).encode())
    sentences = []
    for kind, (unit, sentence) in PROBLEM_SENTENCES.items():
        if names := problems[kind]:
            rest = f" {PROBLEMS_PATH} lists all." if names[3:] else ""
            count = format_count(len(names), unit)
            sentences.append(f"{sentence.format(count)}: {join_examples(list(names), 3)}.{rest}")
    return sentences


def _check_for_true_labels(column: str, label_m: np.ndarray, prediction_m: np.ndarray) -> list[str]:
    """Return a warning, or raise UsageError, if a column such as `label` may hold the truth."""
    if not find_label_column([column]) or not len(label_m):
        return []
    agreement = (label_m == prediction_m).mean()
    fix = (
        f"Name the column with the predictions in model.prediction, even if it is {column}, or the "
        "scores in 'model.scores=[a,b]'."
    )
    if agreement == 1:
        raise UsageError(f"model: The column {column} equals the labels. {fix}")
    warning = f"The column {column} is judged, but {TRUE_LABELS_DOUBT}. {fix}"
    return [warning] if agreement >= MIN_COPY_AGREEMENT else []


def _list_sorted_classes(data: Shards, model: Model) -> dict[int, str]:
    """Return the data's class names, if nothing but their order relates them to the outputs."""
    if model.class_names or data.class_names:
        return {}
    numbers = map(str, range(model.n_classes if data.get_folder_layout() else 0))
    return dict(enumerate(read_dataset_names(data) or numbers))


def _check_class_order(
    label_m: np.ndarray, prediction_m: np.ndarray, names: Mapping[int, str], label_check: str
) -> list[str]:
    """Return a warning, or raise UsageError, if the classes may be in another order."""
    doubt = describe_usual_order(label_m, prediction_m, names)
    if not (doubt := doubt or describe_better_order(label_m, prediction_m)):
        return []
    advice = (
        "Name the classes in the table, or list them in the order of the training in a file, and "
        "give it as dataset.class_names."
    )
    if label_check == "stop":
        raise UsageError(f"model: {doubt} {advice} If the order is right, add label_check=warn.")
    return [f"{doubt} {advice}"]


def _check_surplus_classes(
    label_m: np.ndarray, prediction_m: np.ndarray, names: Sequence[str], own_names: Sequence[str]
) -> None:
    """Raise UsageError if a predicted class that the data lacks may stand for one of its classes.

    `own_names` are the table's names for its outputs, which begin with the data's `names`.
    """
    never_predicted = np.setdiff1d(label_m, prediction_m).tolist()
    overruling = "If these predictions are mistakes, add label_check=warn."
    if not own_names and 0 in never_predicted and prediction_m.max() == len(names):
        raise UsageError(
            f"model: The table predicts the class {len(names)} and never 0, but the data's "
            f"{len(names)} classes are numbered from 0. If the table counts from 1, subtract 1, or "
            f"give the number of each class in dataset.class_outputs. {overruling}"
        )
    for label in never_predicted if own_names else ():
        count_K = np.bincount(prediction_m[label_m == label])
        output = int(count_K.argmax())
        if output >= len(names) and count_K[output] >= max(MIN_RENAMED_IMAGES, count_K.sum() / 2):
            raise UsageError(
                f"model: The table never predicts {names[label]}, and mostly calls its images "
                f"{own_names[output]}, which the data does not have. If that is the same class, "
                f"use one name in both. {overruling}"
            )
