"""Match a table of predictions to a dataset, and store the result in the run directory."""

import hashlib
import io
import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from ...analysis.statistics.class_order import describe_better_order
from ...analysis.statistics.units import ImageName
from ...core.components import build_from_settings
from ...core.storage import Storage
from ...core.system.counts import format_count
from ...core.system.csv_text import format_csv
from ...data import build_dataset
from ...data.description import join_examples
from ...data.locations import to_local_path
from ...data.packers.column_names import find_label_column
from ...data.packers.list_labels import read_list_labels
from ...data.packers.list_tables import read_list_table
from ...data.shards import Shards
from ...data.unpacked import Images
from ...errors import UsageError
from ...models.prediction_table import PredictionTable
from ...studies.base.work.class_matching import match_classes, read_dataset_names
from ..predictions import images as row_problems
from ..predictions.classes import Outputs, build_outputs
from ..predictions.columns import (
    PredictionColumns,
    open_prediction_table,
    read_prediction_columns,
)
from ..predictions.images import RowMatch, match_rows

SUSPICIOUS_AGREEMENT = 0.95
"""A column such as `label` that agrees this often with the labels may be a version of them."""
PROBLEMS_PATH = "predictions/problems.csv"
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
        warnings: Sentences on the rows and the columns that could not be used as they are.
    """

    model: dict[str, Any]
    images: Sequence[ImageName] | None
    warnings: list[str]


def import_predictions(settings: Mapping[str, Any]) -> ImportedPredictions:
    """Read the table that `model` names. The settings are those of an audit or a night.

    Raises:
        UsageError: If it cannot be read, fits no image, or seems to have another order of classes.
    """
    loader: PredictionTable = build_from_settings(settings, "model")
    data, path = build_dataset(settings), Path(loader.name).expanduser()
    if not path.is_file():
        raise UsageError(f"model={loader.name}: There is no such file. Check the path.")
    source = open_prediction_table(path, loader.path_column, loader.encoding)
    names, label_n = read_dataset_names(data), data.read_labels()
    n_labels = len(names) or int(label_n.max(initial=-1)) + 1
    table = read_prediction_columns(source, loader.prediction, loader.scores, names, n_labels)
    _check_labels_are_no_predictions(data, path, table)
    outputs = build_outputs(table, names, n_labels, loader.output)
    if settings.get("threshold") is not None and outputs.logits_NK is None:
        raise UsageError(
            f"threshold={settings['threshold']}: A threshold needs scores, but {path} has only "
            "predicted classes. Add the scores to the table, or remove threshold."
        )
    match = match_rows(table, outputs, data)
    if not match.images:
        raise _build_mismatch_error(loader.name, table, match, data)

    run = Storage(settings["out"])
    location = _save_matched_table(run, path.stem, table, outputs, match)
    model = {**settings["model"], "matched": location}
    warnings = [*outputs.warnings, *_report_problems(run, match.problems)]
    if settings["label_check"] != "skip" and outputs.output == "softmax":
        is_named = loader.prediction is not None or table.scores is not None
        column = None if is_named else find_label_column([str(table.prediction_column)])
        warnings += _check_against_labels({**settings, "model": model}, outputs, match, column)
    is_complete = len(match.images) == len(label_n)
    return ImportedPredictions(model, None if is_complete else match.images, warnings)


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
    name: str, table: PredictionColumns, match: RowMatch, data: Shards
) -> UsageError:
    keys = join_examples(match.problems[row_problems.MISSING], 2)
    if ambiguous := match.problems[row_problems.AMBIGUOUS]:
        cause = f"Names such as {ambiguous[0]} fit several images. Save each with its folder."
    elif conflicting := match.problems[row_problems.CONFLICTING]:
        cause = f"Images such as {conflicting[0]} have several different rows. Keep one for each."
    elif match.problems[row_problems.TRAINING]:
        cause = (
            "Its rows are marked as training images. If the model was not trained on them, add "
            "dataset.split_column=none."
        )
    elif data.split and not match.problems[row_problems.UNMATCHED]:
        cause = f"Its rows are not those of the split “{data.split}”. Set dataset.split to theirs."
    else:
        cause = (
            f"It names {join_examples(table.images[:3], 2)}, but the images are {keys}. Name the "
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


def _check_against_labels(
    settings: Mapping[str, Any], outputs: Outputs, match: RowMatch, label_like_column: str | None
) -> list[str]:
    """Return a warning, or raise UsageError, if the predictions seem not to be the model's."""
    data = build_dataset(settings)
    to_outputs = match_classes(data, build_from_settings(settings, "model").load()).model_indices
    names = (
        (index.shard, key)
        for index, positions in data.select_samples()
        for key in index.keys.take(positions).to_pylist()
    )
    labels = dict(zip(names, data.read_labels().tolist(), strict=True))
    label_M = np.array([labels[image] for image in match.images])
    if to_outputs is not None:
        label_M = np.array([(to_outputs.get(label) or (-1,))[0] for label in label_M.tolist()])
    label_m, prediction_m = label_M[label_M >= 0], outputs.prediction_N[match.row_M][label_M >= 0]
    if label_like_column and len(label_m):
        agreement = (label_m == prediction_m).mean()
        fix = (
            "Name the column with the predictions in model.prediction, even if it is "
            f"{label_like_column}, or the scores in 'model.scores=[a,b]'."
        )
        if agreement == 1:
            raise UsageError(f"model: The column {label_like_column} equals the labels. {fix}")
        if agreement >= SUSPICIOUS_AGREEMENT:
            return [f"The column {label_like_column} is judged, but may hold true labels. {fix}"]
    if not (doubt := describe_better_order(label_m, prediction_m)):
        return []
    advice = (
        "Name the classes in the table, or list them in the order of the training in a file, and "
        "give it as dataset.class_names."
    )
    if settings["label_check"] == "stop":
        raise UsageError(f"model: {doubt} {advice} If the order is right, add label_check=warn.")
    return [f"{doubt} {advice}"]
