"""Find what tells the label without the object: a file's header, its corners, or a column.

These are facts about the data. Whether the model uses them is for the tests of shortcuts to say.
"""

import json
import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import NamedTuple

import numpy as np
from sklearn.ensemble import ExtraTreesClassifier
from sklearn.model_selection import PredefinedSplit, cross_val_predict
from sklearn.tree import DecisionTreeClassifier

from ...analysis.duplicates import THUMBNAIL_SIDE
from ...analysis.statistics.class_metrics import estimate_balanced_accuracy
from ...analysis.statistics.intervals import Interval, estimate_mean
from ...analysis.statistics.units import ImageName
from ...data.parsing.ordered_columns import parse_ordered_column
from ..findings.rows import FAMILYWISE_ALPHA
from .accuracy import LabelledImages
from .group_kinds import format_cell, read_metadata_columns

N_FOLDS = 5
MIN_CLASS_UNITS = 10
MAX_CLASSES = 100
MAX_IMAGES = 4000
"""The most common classes take part, each with an equal share of this many images at most."""
N_EXAMPLES = 3
MAX_VALUES = 50
MIN_LEAF_IMAGES = 3
N_TREES = 30
MIN_STRENGTH = {"file": 0.5, "corners": 1 / 3, "column": 0.6}
"""How far the balanced accuracy must rise from chance (0) towards perfection (1). A column such as
the age may well say something about the label, while the corners should say nothing."""
MIN_CLASS_CONTRAST = 0.8
"""Among many classes, it is enough that one has this precision and this recall."""
MIN_STATED_CONTRAST = 0.5
_SERIAL_COLUMN = re.compile(r"(.*[ _.])?(id|index|row|path|file|filename)|unnamed.*", re.IGNORECASE)

CORNER_CELLS = (0, THUMBNAIL_SIDE - 1)
CENTRAL_CELLS = (THUMBNAIL_SIDE // 2 - 3, THUMBNAIL_SIDE // 2 + 2)
"""The rows and columns of four cells of a thumbnail."""
GREY_WEIGHT = 0.4
"""Shadows change the grey level of a backdrop, but hardly its tint."""
MIN_BACKDROP_CONTRAST = 2.0
"""The contrast is about 1 if the middle of an image is like any other part of it.

The corners show a plain backdrop if most images of most classes reach this contrast. Other corners
must tell the label significantly better than the central cells do. Otherwise they may show a
texture or a scene, and are at most a suspected risk.
"""


@dataclass(frozen=True, kw_only=True)
class Giveaway:
    """A property that should say nothing about the label, and how well it predicts it.

    Attributes:
        kind: `size`, `format`, `compression`, `mode`, `corners` or `column`.
        source: `file` for the first four kinds, and otherwise the kind.
        description: The property in words, such as "the image size".
        balanced_accuracy: That of a small classifier which sees nothing else, cross-validated.
        chance: The balanced accuracy of guessing.
        example: A sentence on the value that sets one class apart, if there is such a value.
        examples: An image of each of the first classes that it gives away, with a caption.
        singled_out_class: A class that it alone tells with a high precision and recall, if any.
        is_predictive: Whether it predicts the label strongly and significantly.
        is_backdrop: Whether it is the colour of a plain backdrop behind the objects.
        may_be_object: Whether it is the corners of images that a texture or a scene may fill.
    """

    kind: str
    source: str
    description: str
    balanced_accuracy: Interval
    chance: float
    example: str
    examples: Sequence[tuple[ImageName, str]] = field(default=(), repr=False)
    singled_out_class: int | None = None
    is_predictive: bool = True
    is_backdrop: bool = False
    may_be_object: bool = False

    @property
    def is_confirmed(self) -> bool:
        """Whether the property predicts the label, although it is not the object."""
        return self.is_predictive and not self.may_be_object


class _Property(NamedTuple):
    """A property as features, and as the words for each image that follow "have"."""

    kind: str
    description: str
    features_nF: np.ndarray
    values: Sequence[str] = ()


def measure_properties(images: LabelledImages, quote_class: Callable[[int], str]) -> list[Giveaway]:
    """Guess the label from each property that varies, and return the strongest first."""
    sample = _sample_classes(images)
    label_m, unit_m = images.label_n[sample], images.unit_n[sample]
    n_classes = len(np.unique(label_m))
    if n_classes < 2:
        return []
    chosen = images.keep(sample)
    fold_m = chosen.draw_folds(N_FOLDS)
    properties = [entry for entry in _iter_properties(chosen) if np.ptp(entry.features_nF, 0).any()]
    giveaways, chance = [], 1 / n_classes
    for kind, description, features_mF, values in properties:
        source = kind if kind in MIN_STRENGTH else "file"
        guess_m = _guess_labels(kind, features_mF, label_m, fold_m)
        accuracy, corrected = (
            estimate_balanced_accuracy(guess_m == label_m, label_m, unit_m, confidence)
            for confidence in (images.confidence, 1 - FAMILYWISE_ALPHA / len(properties))
        )
        is_strong = accuracy.value >= chance + MIN_STRENGTH[source] * (1 - chance)
        singled_out_class = _find_singled_out_class(guess_m, label_m)
        is_predictive = corrected.low > chance and (is_strong or singled_out_class is not None)
        is_backdrop = may_be_object = False
        if is_predictive and kind == "corners":
            is_backdrop = has_plain_backdrop(chosen)
            may_be_object = not is_backdrop and not _beats_centre(chosen, guess_m, fold_m)
        noun = "images" if sample.all() else "sampled images"
        guessed = np.flatnonzero(guess_m == label_m)
        firsts = guessed[np.unique(label_m[guessed], return_index=True)[1]][:N_EXAMPLES].tolist()
        captions = [[quote_class(int(label_m[i])), *values[i : i + 1]] for i in firsts]
        giveaways.append(
            Giveaway(
                kind=kind,
                source=source,
                description="the colour of the corners" if may_be_object else description,
                balanced_accuracy=accuracy,
                chance=chance,
                example=_describe_value(values, label_m.tolist(), quote_class, noun),
                examples=[
                    (chosen.names[index], ", ".join(words))
                    for index, words in zip(firsts, captions, strict=True)
                ],
                singled_out_class=singled_out_class,
                is_predictive=is_predictive,
                is_backdrop=is_backdrop,
                may_be_object=may_be_object,
            )
        )
    return sorted(giveaways, key=lambda entry: -round(entry.balanced_accuracy.value, 1))


def list_examined_classes(images: LabelledImages) -> list[int]:
    """Return the largest classes that have enough units."""
    pairs = sorted(set(zip(images.label_n.tolist(), images.unit_n.tolist(), strict=True)))
    counts = Counter(label for label, _ in pairs).most_common(MAX_CLASSES)
    return [label for label, n_units in counts if n_units >= MIN_CLASS_UNITS]


def _beats_centre(images: LabelledImages, guess_n: np.ndarray, fold_n: np.ndarray) -> bool:
    """Return whether the corners tell the label clearly better than four cells near the centre.

    In tissue, textures and satellite tiles, the corners show the object, as every cell does.
    """
    label_n, class_n = images.label_n, images.numbered_classes[1]
    features_nF = describe_cells(images, CENTRAL_CELLS).reshape(len(label_n), -1)
    control_n = _guess_labels("corners", features_nF, label_n, fold_n)
    lead_n = ((guess_n == label_n).astype(float) - (control_n == label_n)) / np.bincount(class_n)[
        class_n
    ]
    return estimate_mean(lead_n, images.unit_n, confidence=1 - 2 * FAMILYWISE_ALPHA).low > 0


def _sample_classes(images: LabelledImages) -> np.ndarray:
    """Mark a random sample of each class that has enough units."""
    labels = list_examined_classes(images)
    order_n = np.random.default_rng(0).permutation(len(images.names))
    is_sampled_n = np.zeros(len(order_n), bool)
    for label in labels:
        is_sampled_n[order_n[images.label_n[order_n] == label][: MAX_IMAGES // len(labels)]] = True
    return is_sampled_n


def _iter_properties(images: LabelledImages) -> Iterator[_Property]:
    if not images.rows["header"].null_count:  # The rows of earlier releases have no header.
        headers = list(map(json.loads, images.rows["header"].to_pylist()))
        sizes = [(header["width"], header["height"]) for header in headers]
        yield _Property(
            "size",
            "the image size",
            np.array([(width, height, width / height) for width, height in sizes]),
            [f"{width} x {height} pixels" for width, height in sizes],
        )
        for kind, noun in (("format", "file format"), ("mode", "colour mode")):
            values = [f"the {noun} {header.get(kind)}" for header in headers]
            yield _Property(kind, f"the {noun}", _encode_values(values), values)
        steps_n1 = np.array([[header.get("quantisation") or 0] for header in headers])
        if len(np.unique(steps_n1[steps_n1 > 0])) > 1:  # Otherwise, this repeats the format.
            yield _Property("compression", "the JPEG quality", steps_n1)
    description = "the colour of the background in the corners"
    corners_nF = describe_cells(images, CORNER_CELLS).reshape(len(images.names), -1)
    yield _Property("corners", description, corners_nF)
    for name, cells in read_metadata_columns(images.rows).items():
        texts = list(map(format_cell, cells))
        features_nF = _encode_values(texts)
        if not _SERIAL_COLUMN.fullmatch(name):  # Lists are often numbered class by class.
            numbers = parse_ordered_column(Counter(filter(None, texts))).numbers
            rank_n = np.unique([numbers.get(text, np.inf) for text in texts], return_inverse=True)[
                1
            ]
            features_nF = np.column_stack([features_nF, rank_n])
        values = [f"{name} = {text}" if text else f"no value of {name}" for text in texts]
        yield _Property("column", f"the column {name}", features_nF, values)


def _encode_values(values: Sequence[str]) -> np.ndarray:
    """Return a column of zeros and ones for each common value."""
    common = [value for value, _ in Counter(values).most_common(MAX_VALUES)]
    return np.array([[value == other for other in common] for value in values], float)


def _guess_labels(
    kind: str, features_nF: np.ndarray, label_n: np.ndarray, fold_n: np.ndarray
) -> np.ndarray:
    """Predict the labels of each fold with trees that are fitted to the other folds."""
    features = features_nF.astype(np.float32).tobytes()  # The trees compute in this type.
    return _cross_validate(kind, features, tuple(label_n.tolist()), tuple(fold_n.tolist())).copy()


@lru_cache(maxsize=32)  # An audit's first answer and its verdicts examine the same properties.
def _cross_validate(
    kind: str, features: bytes, labels: tuple[int, ...], folds: tuple[int, ...]
) -> np.ndarray:
    features_nF = np.frombuffer(features, np.float32).reshape(len(labels), -1)
    classifier, splits = _build_classifier(kind), PredefinedSplit(folds)
    return np.asarray(cross_val_predict(classifier, features_nF, np.array(labels), cv=splits))


def _build_classifier(kind: str) -> DecisionTreeClassifier | ExtraTreesClassifier:
    options = {"min_samples_leaf": MIN_LEAF_IMAGES, "class_weight": "balanced", "random_state": 0}
    return (
        ExtraTreesClassifier(N_TREES, **options)
        if kind == "corners"
        else DecisionTreeClassifier(**options)
    )


def _find_singled_out_class(guess_m: np.ndarray, label_m: np.ndarray) -> int | None:
    """Return a class other than the majority that is guessed with high precision and recall."""
    for label in np.unique(label_m).tolist():
        is_true_m, is_guess_m = label_m == label, guess_m == label
        n_required = MIN_CLASS_CONTRAST * max(is_true_m.sum(), is_guess_m.sum())
        if is_true_m.mean() < 0.5 and (is_true_m & is_guess_m).sum() >= n_required:
            return label
    return None


def _describe_value(
    values: Sequence[str], labels: Sequence[int], quote_class: Callable[[int], str], noun: str
) -> str:
    """State the value whose share differs most between one class and the others."""
    if not values:
        return ""
    sizes, totals = Counter(labels), Counter(values)
    contrast, count, label, value = max(
        (
            count / sizes[label] - (totals[value] - count) / (len(labels) - sizes[label]),
            count,
            label,
            value,
        )
        for (label, value), count in Counter(zip(labels, values, strict=True)).items()
    )
    if contrast < MIN_STATED_CONTRAST:
        return ""
    own = f"All {count}" if count == sizes[label] else f"{count} of {sizes[label]}"
    others = f"{totals[value] - count or 'none'} of the {len(labels) - sizes[label]} others"
    return f"{own} {noun} of {quote_class(label)} have {value}, against {others}."


def describe_cells(images: LabelledImages, positions: Sequence[int]) -> np.ndarray:
    """Return the grey level and the tint (n, cells, 4) of the cells in some rows and columns."""
    pixels = np.frombuffer(b"".join(images.rows["thumbnail"].to_pylist()), np.uint8)
    thumbnails_nhw3 = pixels.reshape(-1, THUMBNAIL_SIDE, THUMBNAIL_SIDE, 3)
    cells_nc3 = thumbnails_nhw3[:, positions][:, :, positions].reshape(len(thumbnails_nhw3), -1, 3)
    grey_nc1 = cells_nc3.mean(2, keepdims=True)
    return np.concatenate([grey_nc1, cells_nc3 - grey_nc1], 2)


def has_plain_backdrop(images: LabelledImages) -> bool:
    """Return whether, in most classes, an image's corners are alike and differ from its middle."""
    middle = range(CENTRAL_CELLS[0], CENTRAL_CELLS[1] + 1)
    corners_nc4, middle_nm4 = (
        describe_cells(images, positions) * (GREY_WEIGHT, 1, 1, 1)
        for positions in (CORNER_CELLS, middle)
    )
    first, second = np.triu_indices(corners_nc4.shape[1], 1)
    spread_n = np.linalg.norm(corners_nc4[:, first] - corners_nc4[:, second], axis=2).mean(1)
    distance_n = np.linalg.norm(corners_nc4[:, :, None] - middle_nm4[:, None], axis=3).mean((1, 2))
    contrast_n = distance_n / (spread_n + 1)  # The colours are rounded to whole numbers.
    class_n = images.numbered_classes[1]
    share_K = np.bincount(class_n, contrast_n >= MIN_BACKDROP_CONTRAST) / np.bincount(class_n)
    return bool(np.mean(share_K > 0.5) > 0.5)
