"""Pair the predictions of a checkpoint with those of its baseline, image by image."""

from collections.abc import Collection
from dataclasses import dataclass
from typing import NamedTuple, Self

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ..analysis.statistics.classifications import NO_CLASS, Classifications
from ..analysis.statistics.units import ImageName, format_image_ids, list_image_names
from ..core.storage import RunDir
from ..core.storage.provenance import StoredSettings, choose_most_complete
from ..core.storage.row_kind import SCORE_COLUMNS
from ..data.content import IMAGE_INPUT, have_different_inputs

COLUMNS = ["shard", "key", "content", "label", "prediction"]

Thresholds = tuple[float | None, float | None]
"""The decision thresholds of a baseline and of a checkpoint. None takes the most probable class."""
NO_THRESHOLDS: Thresholds = (None, None)


class Predictions(NamedTuple):
    """What one checkpoint has predicted.

    Attributes:
        rows: At least the `COLUMNS`. An image can have several rows, which agree in these columns.
        stored: The metadata of the rows, with the preprocessing and the classes.
    """

    rows: pa.Table
    stored: StoredSettings

    @classmethod
    def read(cls, run: RunDir, fingerprints: Collection[str]) -> Self:
        """Read the label and the prediction of each image from the rows with these fingerprints."""
        rows = run.read(COLUMNS, fingerprint=list(fingerprints))
        rows = rows.group_by(COLUMNS, use_threads=False).aggregate([])
        return cls(rows, choose_most_complete(run.read_stored_settings(fingerprints)))

    def measure_balanced_accuracy(self) -> float:
        """Return the mean of the accuracies of the classes, or 0 without labels."""
        rows = self.rows.select(["label", "prediction"]).drop_null()
        label_n, prediction_n = rows["label"].to_numpy(), rows["prediction"].to_numpy()
        accuracies = [np.mean(prediction_n[label_n == label] == label) for label in set(label_n)]
        return float(np.mean(accuracies or [0]))

    @property
    def are_classes(self) -> bool:
        """Whether the predictions are classes of whole images, as opposed to boxes or numbers."""
        return not self.stored.answer and self.stored.model.get("output") != "scalar"


@dataclass(frozen=True, kw_only=True)
class PairedPredictions:
    """The predictions of two checkpoints for the n images that the baseline has classified.

    Attributes:
        names: The shard and key of each image.
        label_n: The labels, or `NO_CLASS`.
        before_n: The baseline's predictions.
        now_n: The checkpoint's predictions, or `NO_CLASS` if an image has changed or has failed.
        was_right_n: Whether the baseline predicts one of the image's labels.
        is_right_n: Whether the checkpoint does.
        compared_rows: The rows of the compared images, from the baseline and from the checkpoint.
        missing_rows: The baseline's rows of the other images.
        thresholds: The decision threshold of each side, if one was given and the side has scores.
    """

    names: list[ImageName]
    label_n: np.ndarray
    before_n: np.ndarray
    now_n: np.ndarray
    was_right_n: np.ndarray
    is_right_n: np.ndarray
    compared_rows: tuple[pa.Table, pa.Table]
    missing_rows: pa.Table
    thresholds: Thresholds

    @property
    def is_compared_n(self) -> np.ndarray:
        """Whether both checkpoints have classified each image."""
        return self.now_n != NO_CLASS

    @property
    def is_labelled_n(self) -> np.ndarray:
        """Whether each image has a label."""
        return self.label_n != NO_CLASS


def pair_predictions(
    baseline_rows: pa.Table, rows: pa.Table, thresholds: Thresholds = NO_THRESHOLDS
) -> PairedPredictions:
    """Match two tables with the `COLUMNS` by the name, the bytes and the label of each image."""
    # A side without scores has made its decisions already.
    thresholds = (
        thresholds[0] if has_scores(baseline_rows) else None,
        thresholds[1] if has_scores(rows) else None,
    )
    baseline_rows, rows = map(_apply_threshold, (baseline_rows, rows), thresholds, strict=True)
    before, now = _keep_one_row_per_image(baseline_rows), _keep_one_row_per_image(rows)
    positions = pc.index_in(format_image_ids(now), format_image_ids(before).combine_chunks())
    now, position_m = now.filter(positions.is_valid()), positions.drop_null().to_numpy()
    contents = zip(now["content"], before["content"].take(position_m), strict=True)
    is_same_m = np.fromiter(
        (
            not have_different_inputs(new.as_py(), old.as_py(), [IMAGE_INPUT])
            for new, old in contents
        ),
        bool,
    )
    now, position_m = now.filter(is_same_m), position_m[is_same_m]
    before_n, old_label_n = (_read_classes(before, name) for name in ("prediction", "label"))
    now_n, new_label_n = np.full((2, len(before)), NO_CLASS)
    now_n[position_m] = _read_classes(now, "prediction")
    new_label_n[position_m] = _read_classes(now, "label")
    is_compared_n = now_n != NO_CLASS
    is_right_n = is_compared_n & (now_n == new_label_n)
    return PairedPredictions(
        names=list_image_names(before),
        # Of several labels, a correct row stores the predicted label and a wrong row the first.
        # Using the wrong row's label puts gains and losses into the same class.
        label_n=np.where(is_compared_n & ~is_right_n, new_label_n, old_label_n),
        before_n=before_n,
        now_n=now_n,
        was_right_n=before_n == old_label_n,
        is_right_n=is_right_n,
        compared_rows=(before.take(position_m), now),
        missing_rows=before.filter(~is_compared_n),
        thresholds=thresholds,
    )


def _keep_one_row_per_image(rows: pa.Table) -> pa.Table:
    """Return the label, the prediction and any scores of each classified image, sorted by name."""
    columns = [name for name in (*COLUMNS, *SCORE_COLUMNS) if name in rows.column_names]
    rows = rows.select(columns).filter(rows["prediction"].is_valid())
    rows = rows.sort_by([("shard", "ascending"), ("key", "ascending")])
    ids = format_image_ids(rows)
    is_last_n = np.ones(len(rows), bool)
    is_last_n[:-1] = pc.not_equal(ids[:-1], ids[1:])
    return rows.filter(is_last_n)


def _read_classes(rows: pa.Table, column: str) -> np.ndarray:
    return rows[column].cast(pa.int64()).fill_null(NO_CLASS).to_numpy()


def has_scores(rows: pa.Table) -> bool:
    """Return whether all rows have the log-odds of each class."""
    return "class_log_odds" in rows.column_names and not rows["class_log_odds"].null_count


def _apply_threshold(rows: pa.Table, threshold: float | None) -> pa.Table:
    """Replace the predictions of a model with two classes."""
    if threshold is None:
        return rows
    decided = Classifications.from_rows(rows, np.arange(len(rows))).apply_threshold(threshold)
    return rows.drop_columns("prediction").append_column("prediction", [decided.prediction_n])
