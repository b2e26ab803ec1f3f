"""Pair the predictions of a checkpoint with those of its baseline, image by image."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple, Self

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...analysis.statistics.classifications import NO_CLASS, Classifications
from ...analysis.statistics.units import ImageName, list_image_names
from ...core.storage import RunDir
from ...core.storage.provenance import Provenance
from ...data.content import IMAGE_INPUT, have_different_inputs
from ...studies.findings.rows import SCORE_COLUMNS
from ...studies.repair.retests import Checkpoint, Reference, open_retests

COLUMNS = ["shard", "key", "content", "label", "prediction"]


class Predictions(NamedTuple):
    """What one checkpoint has predicted.

    Attributes:
        rows: At least the `COLUMNS`. An image can have several rows, which agree in these columns.
        provenance: The metadata of the rows, with the preprocessing and the classes.
    """

    rows: pa.Table
    provenance: Provenance

    @classmethod
    def read(cls, run: RunDir, fingerprints: Collection[str]) -> Self:
        """Read the label and the prediction of each image from the rows with these fingerprints."""
        rows = run.read([*COLUMNS, "fingerprint"])
        rows = rows.filter(pc.field("fingerprint").isin(list(fingerprints)))
        return cls(rows, run.select_provenance(fingerprints)[-1])

    @classmethod
    def from_retest(cls, out: str, checkpoint: Checkpoint) -> Self:
        """Read the predictions of a checkpoint that was retested with them."""
        return cls.read(open_retests(out), [checkpoint.predictions])

    @classmethod
    def from_reference(cls, reference: Reference) -> Self:
        """Read the predictions of a baseline that has no curves."""
        if reference.checkpoint.predictions:
            return cls.from_retest(reference.run, reference.checkpoint)
        rows = reference.read_predictions()
        fingerprint = rows["fingerprint"][0].as_py()
        return cls(rows, reference.sources[-1].run.read_provenance(fingerprint))

    def measure_balanced_accuracy(self) -> float:
        """Return the mean of the accuracies of the classes, or 0 without labels."""
        rows = self.rows.select(["label", "prediction"]).drop_null()
        label_n, prediction_n = rows["label"].to_numpy(), rows["prediction"].to_numpy()
        accuracies = [np.mean(prediction_n[label_n == label] == label) for label in set(label_n)]
        return float(np.mean(accuracies or [0]))

    @property
    def are_classes(self) -> bool:
        """Whether the predictions are classes of whole images, as opposed to boxes or numbers."""
        config = self.provenance["config"]
        return not config.get("answer") and config["model"].get("output") != "scalar"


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
        threshold: The decision threshold, if one was given and both sides have scores.
    """

    names: list[ImageName]
    label_n: np.ndarray
    before_n: np.ndarray
    now_n: np.ndarray
    was_right_n: np.ndarray
    is_right_n: np.ndarray
    compared_rows: tuple[pa.Table, pa.Table]
    threshold: float | None

    @property
    def is_compared_n(self) -> np.ndarray:
        """Whether both checkpoints have classified each image."""
        return self.now_n != NO_CLASS

    @property
    def is_labelled_n(self) -> np.ndarray:
        """Whether each image has a label."""
        return self.label_n != NO_CLASS


def pair_predictions(
    baseline_rows: pa.Table, rows: pa.Table, threshold: float | None = None
) -> PairedPredictions:
    """Match two tables with the `COLUMNS` by the name, the bytes and the label of each image."""
    if threshold is not None and all(map(_has_scores, (baseline_rows, rows))):
        baseline_rows, rows = (_apply_threshold(side, threshold) for side in (baseline_rows, rows))
    else:
        threshold = None
    before = _index_by_image(baseline_rows)
    now = {
        name: row
        for name, row in _index_by_image(rows).items()
        if name in before
        and not have_different_inputs(row["content"], before[name]["content"], [IMAGE_INPUT])
    }
    names = sorted(before)

    def collect(side: Mapping[ImageName, Mapping[str, Any]], column: str) -> np.ndarray:
        """Return a column of classes in the order of `names`."""
        values = (side.get(name, {}).get(column) for name in names)
        return np.array([NO_CLASS if value is None else value for value in values], int)

    before_n, old_label_n = collect(before, "prediction"), collect(before, "label")
    now_n, new_label_n = collect(now, "prediction"), collect(now, "label")
    is_compared_n = now_n != NO_CLASS
    is_right_n = is_compared_n & (now_n == new_label_n)
    return PairedPredictions(
        names=names,
        # Of several labels, a correct row stores the predicted label and a wrong row the first.
        # Using the wrong row's label puts gains and losses into the same class.
        label_n=np.where(is_compared_n & ~is_right_n, new_label_n, old_label_n),
        before_n=before_n,
        now_n=now_n,
        was_right_n=before_n == old_label_n,
        is_right_n=is_right_n,
        compared_rows=(_take_images(baseline_rows, sorted(now)), _take_images(rows, sorted(now))),
        threshold=threshold,
    )


def _index_by_image(rows: pa.Table) -> dict[ImageName, dict[str, Any]]:
    """Return one row with a prediction for each image."""
    classified = rows.select(COLUMNS).filter(rows["prediction"].is_valid())
    return {(row["shard"], row["key"]): row for row in classified.to_pylist()}


def _take_images(rows: pa.Table, images: list[ImageName]) -> pa.Table:
    """Return the label, the prediction and any scores of some classified images."""
    columns = [name for name in (*COLUMNS, *SCORE_COLUMNS) if name in rows.column_names]
    rows = rows.select(columns).filter(rows["prediction"].is_valid())
    positions = {image: index for index, image in enumerate(list_image_names(rows))}
    return rows.take(np.array([positions[image] for image in images], int))


def _has_scores(rows: pa.Table) -> bool:
    return "class_log_odds" in rows.column_names and not rows["class_log_odds"].null_count


def _apply_threshold(rows: pa.Table, threshold: float) -> pa.Table:
    """Replace the predictions of a model with two classes."""
    decided = Classifications.from_rows(rows, np.arange(len(rows))).apply_threshold(threshold)
    return rows.drop_columns("prediction").append_column("prediction", [decided.prediction_n])
