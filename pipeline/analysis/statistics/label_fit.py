"""Test whether the labels of stored rows are the outputs of their model.

A run tests this on logits before it starts. A subset of its rows and a baseline need the labels
later, when only the predictions are left, and the run may have skipped its test.
"""

import logging
from collections.abc import Collection

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from scipy.special import bdtr

from ...core.storage import RunDir
from ...core.storage.provenance import StoredSettings
from ...errors import UsageError
from .class_order import describe_better_order, is_renumbered

logger = logging.getLogger(__name__)

MATCHING_ADVICE = (
    "Give the model's output for each label in dataset.class_outputs, or the names of the classes "
    "in dataset.class_names."
)
OVERRULING_ADVICE = "If the set-up is right and the model is wrong, add label_check=warn."
MULTI_LABEL_WARNING = (
    "An image counts as correct here if the highest of the model's sigmoids is one of its labels. "
    "An audit judges each label by its threshold."
)
CORRECTNESS_SUBSETS = ("subset=correct", "subset=wrong")
ONE_CLASS_ERROR = (
    "The labels name only one of the model's independent outputs, so an image is not misclassified "
    "just because another output is higher. Use `pixel-quorum audit`, which judges that output by "
    "its threshold. To select the images by their highest output anyway, add label_check=warn."
)
MIN_CLASS_SHARE = 0.6
"""A class has an output if the model predicts it for this share of the class's images."""
MIN_MOVED_IMAGES = 3
MAX_USELESS_ACCURACY = 0.1
SIGNIFICANCE_LEVEL = 0.01


def check_stored_labels(
    run: RunDir, setting: str, label_check: str, fingerprints: Collection[str] | None = None
) -> None:
    """Raise UsageError, or warn, if `setting` needs labels of rows that do not fit their model.

    Each model is judged on each dataset. `fingerprints` limits the test to some rows.
    """
    if label_check == "skip" or not run.list_parts():
        return
    rows = run.read(["fingerprint", "shard", "key", "label", "prediction"]).drop_null()
    stored_settings, judged = run.index_stored_settings(), set()
    for fingerprint in fingerprints or rows["fingerprint"].unique().to_pylist():
        stored = stored_settings.get(fingerprint, StoredSettings())
        setup = repr([stored.weights_hash, stored.dataset])
        if setup in judged or stored.model.get("weights") == "random":
            continue
        judged.add(setup)
        images = _list_images(rows.filter(pc.field("fingerprint") == fingerprint))
        if stored.model.get("output") == "sigmoid" and stored.n_classes != 2:
            has_one_class = len(np.unique(images[0])) == 1
            if has_one_class and label_check == "stop" and setting in CORRECTNESS_SUBSETS:
                raise UsageError(f"{setting}: {ONE_CLASS_ERROR}")
            logger.warning("%s: %s", setting, MULTI_LABEL_WARNING)
            if has_one_class:
                continue
        if not (cause := describe_misfit(*images, stored.n_classes)):
            continue
        message = (
            f"{setting}: The labels in {run.out} do not seem to be the model's outputs. {cause} "
            f"Repeat the run. {MATCHING_ADVICE} `pixel-quorum check` proposes the setting."
        )
        # The user may have overruled the check of the run, or selected the model's mistakes.
        is_intended = stored.label_check == "warn" or stored.dataset.get("keys")
        if label_check == "stop" and not is_intended:
            raise UsageError(f"{message} {OVERRULING_ADVICE}")
        logger.warning("%s", message)


def describe_misfit(label_n: np.ndarray, prediction_n: np.ndarray, n_outputs: int | None) -> str:
    """Return sentences on why labels do not fit the predictions, or an empty string."""
    labels, n_correct = np.unique(label_n).tolist(), int((label_n == prediction_n).sum())
    if not labels:
        return ""
    evidence = describe_better_order(label_n, prediction_n)
    may_be_subset = is_renumbered(labels, n_outputs or int(prediction_n.max()) + 1)
    if may_be_subset:
        is_useless = bdtr(n_correct, len(label_n), MAX_USELESS_ACCURACY) < SIGNIFICANCE_LEVEL
        if not evidence and (is_useless or _skips_outputs(label_n, prediction_n)):
            evidence = f"Only {n_correct:,} of {len(label_n):,} images are correct."
    subset = f" The labels may be a subset of its classes that is numbered from {labels[0]}."
    return evidence + subset if evidence and may_be_subset else evidence


def _skips_outputs(label_n: np.ndarray, prediction_n: np.ndarray) -> bool:
    """Return whether each class has an output, in the order of the labels but with gaps."""
    outputs, n_moved = [], 0
    for label in np.unique(label_n):
        counts = np.bincount(prediction_n[label_n == label])
        if counts.max() < MIN_CLASS_SHARE * counts.sum():
            return False
        outputs.append(counts.argmax())
        if label >= len(counts) or not counts[label]:
            n_moved += counts.max()
    return (
        len(outputs) > 1 and bool(n_moved >= MIN_MOVED_IMAGES) and outputs == sorted(set(outputs))
    )


def _list_images(rows: pa.Table) -> tuple[np.ndarray, np.ndarray]:
    """Return the label and the prediction of each image once."""
    columns = ["shard", "key", "label", "prediction"]
    images = rows.group_by(columns).aggregate([]).sort_by([(name, "ascending") for name in columns])
    return images["label"].to_numpy(), images["prediction"].to_numpy()
