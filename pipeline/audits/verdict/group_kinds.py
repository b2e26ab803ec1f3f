"""List the ways to pick images among which error slices are sought.

No split looks at the model's mistakes or at its confidence. "The images on which the model is
unsure" would be confirmed every time, and would tell its owner nothing.
"""

import json
import logging
import math
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import pyarrow as pa

from ...analysis.statistics.units import ImageName
from ...data.parsing.number_parsing import is_missing_value
from ...data.parsing.ordered_columns import format_date, parse_ordered_column
from ...models.recorded_options import log_once
from ..findings.results import AnyFinding, StoredFindings
from .accuracy import LabelledImages

MAX_DISCRETE_NUMBERS = 8
"""A numeric column with more values is cut at quantiles, besides being split by value."""

MAX_COLUMN_VALUES = 200
"""Only the most frequent values of a column are tried."""

TAIL_SHARES = (0.05, 0.1, 0.2, 0.35, 0.5)
"""A numeric attribute is cut so that these shares of the images lie below or above the cut.

The candidates are each value of a column that at least 8 images have, and the lowest and highest 5%
to 50% of a numeric column or property. Missing values, periods of a date column, and the 2, 4 and 8
embedding clusters of each class and of all images are candidates too. A background or concept gives
two candidates: the images of its class that lack it, and the images of other classes that have it.
These two candidates need a model whose last layer is linear.
"""

QUALITIES = {
    "brightness": ("brightness", "that are dark", "that are bright"),
    "sharpness": ("sharpness", "that are blurred or smooth", "that are sharp or noisy"),
    "pixels": ("size", "that are small", "that are large"),
}
"""For each column of the rows, the name of the attribute and the words for its two ends."""

MIN_SPLIT_IMAGES = 8


@dataclass(frozen=True, kw_only=True)
class Split:
    """A candidate error slice: the images that meet a condition on one attribute.

    Attributes:
        kind: `column`, `look`, `brightness`, `sharpness`, `size`, or the kind of a shortcut.
        attribute: The name of the column or of the quality, or the ID of the context or concept.
        condition: The words that follow "Images" to describe the picked images.
        members: The indices of the picked images, the most typical first.
        own_class: For a context or a concept, its class. The picked images of that class lack it,
            while the picked images of other classes have it.
        own_condition: The words for the picked images of `own_class`.
        needs_example: Whether the key of the group's most typical image completes `condition`.
    """

    kind: str
    attribute: str
    condition: str
    members: np.ndarray
    own_class: int | None = None
    own_condition: str = ""
    needs_example: bool = False

    def mark(self, n_images: int) -> np.ndarray:
        """Return a boolean mask of the selected images."""
        return np.isin(np.arange(n_images), self.members)


def rank_members(is_member_n: np.ndarray, score_n: np.ndarray) -> np.ndarray:
    """Return the indices of a mask, the highest score first."""
    members = np.flatnonzero(is_member_n)
    return members[np.argsort(-score_n[members], kind="stable")]


def iter_splits(
    images: LabelledImages,
    stored: StoredFindings,
    looks: Sequence[Sequence[ImageName]] = (),
    *,
    with_features: bool = True,
) -> Iterator[Split]:
    """Yield the splits by columns, by shortcuts, by image quality and by look, in that order."""
    for name, values in read_metadata_columns(images.rows).items():
        yield from split_by_column(name, values)
    if with_features:
        yield from split_by_concepts(images, stored)
    yield from split_by_detection(images, stored)
    for column, (name, low_words, high_words) in QUALITIES.items():
        value_n = np.array(images.rows[column].to_pylist(), float)
        for bound, members in _iter_quantile_tails(name, value_n):
            words = low_words if "at most" in bound else high_words
            condition = f"{words} ({bound}{' pixels' if name == 'size' else ''})"
            yield Split(kind=name, attribute=name, condition=condition, members=members)
    if with_features:
        yield from split_by_look(images, looks)


def split_by_look(images: LabelledImages, looks: Sequence[Sequence[ImageName]]) -> Iterator[Split]:
    """Yield each cluster of similar images."""
    for cluster in looks:
        members = np.array(images.locate(cluster), int)
        yield Split(
            kind="look",
            attribute="look",
            condition="that look like",
            members=members,
            needs_example=True,
        )


def read_metadata_columns(rows: pa.Table) -> dict[str, list[Any]]:
    """Return the dataset's metadata, such as `camera`, as one list per column. None is missing."""
    columns = defaultdict[str, list[Any]](lambda: [None] * len(rows))
    texts = rows["attributes"].to_pylist() if "attributes" in rows.column_names else ()
    for index, text in enumerate(texts):
        for name, value in (json.loads(text) if text and text != "{}" else {}).items():
            columns[name][index] = value
    return dict(sorted(columns.items()))


def list_varying_columns(rows: pa.Table) -> list[str]:
    """Return the names of the metadata columns that have more than one value."""
    columns = read_metadata_columns(rows)
    return [name for name, values in columns.items() if len(set(map(format_cell, values))) > 1]


def format_cell(value: Any) -> str:
    """Return the text by which the values of a column are compared. A missing value is empty."""
    return "" if value is None else str(value).strip()


def split_by_column(name: str, values: Sequence[Any]) -> Iterator[Split]:
    """Split by each frequent value, by missing values, and by ranges of numbers or dates."""
    for condition, members in _iter_column_conditions(name, values):
        yield Split(kind="column", attribute=name, condition=condition, members=members)


def _iter_column_conditions(name: str, values: Sequence[Any]) -> Iterator[tuple[str, np.ndarray]]:
    texts = list(map(format_cell, values))
    counts = Counter(text for text in texts if text)
    codes = {text: code for code, text in enumerate(counts)}
    code_n = np.array([codes.get(text, -1) for text in texts])
    for text, count in counts.most_common(MAX_COLUMN_VALUES):
        if count >= MIN_SPLIT_IMAGES:
            yield f"with {name} = {text}", np.flatnonzero(code_n == codes[text])
    placeholders = [codes[text] for text in counts if is_missing_value(text) and text != "-1"]
    is_missing_n = np.isin(code_n, [-1, *placeholders])
    if is_missing_n.sum() >= MIN_SPLIT_IMAGES:
        yield f"without a value of {name}", np.flatnonzero(is_missing_n)
    if len(counts) > MAX_DISCRETE_NUMBERS:
        column = parse_ordered_column(counts, name)
        if column.doubt:
            log_once(logging.WARNING, f"The column {name}: {column.doubt}")
        value_n = np.array([column.numbers.get(text, math.nan) for text in texts], float)
        format_bound = format_date if column.has_dates else _format_bound
        for bound, members in _iter_quantile_tails(name, value_n, format_bound):
            yield f"with {bound}", members
        if column.has_dates:
            yield from _iter_periods(name, value_n)


def _iter_periods(name: str, date_n: np.ndarray) -> Iterator[tuple[str, np.ndarray]]:
    """Yield the periods that hold one, two or three tenths of the images, as a fault may pass."""
    cuts = np.unique(np.nanquantile(date_n, np.linspace(0, 1, 11), method="nearest"))[1:-1]
    for index, start in enumerate(cuts):
        for end in cuts[index + 1 : index + 4]:
            is_member_n = (date_n >= start) & (date_n <= end)
            if is_member_n.sum() >= MIN_SPLIT_IMAGES:
                condition = f"with {name} from {format_date(start)} to {format_date(end)}"
                yield condition, np.flatnonzero(is_member_n)


def _format_bound(value: float) -> str:
    """Write the number at which an attribute is cut."""
    return f"{value:,.0f}" if abs(value) >= 1000 else f"{value:.3g}"


def _iter_quantile_tails(
    name: str, value_n: np.ndarray, format_bound: Callable[[float], str] = _format_bound
) -> Iterator[tuple[str, np.ndarray]]:
    """Yield the condition and the members of each tail. NaN is in no tail."""
    known_n = value_n[np.isfinite(value_n)]
    for sign, words in ((-1, "at most"), (1, "at least")) if len(known_n) else ():
        shares = 1 - np.array(TAIL_SHARES)
        for cut in np.unique(np.quantile(sign * known_n, shares, method="higher")):
            is_member_n = sign * value_n >= cut
            if MIN_SPLIT_IMAGES <= is_member_n.sum() < len(known_n):
                members = rank_members(is_member_n, sign * value_n)
                yield f"{name} {words} {format_bound(sign * cut)}", members


def list_directed_findings(stored: StoredFindings) -> list[AnyFinding]:
    """Return the findings for which every image can be scored by its features."""
    return [finding for finding in stored.findings if finding.has_direction]


def split_by_concepts(images: LabelledImages, stored: StoredFindings) -> Iterator[Split]:
    """Yield for each such finding the images of its class without it, and the others with it."""
    for finding in list_directed_findings(stored):
        score_n = finding.measure_presence(images.rows)
        if score_n is None:
            continue
        unusual_n = score_n * np.where(images.label_n == finding.target, -1, 1)
        condition, own_condition = finding.describe_presence(stored.quote_class(finding.target))
        yield Split(
            kind=finding.kind,
            attribute=finding.id,
            condition=condition,
            members=rank_members(unusual_n > 0, unusual_n),
            own_class=finding.target,
            own_condition=own_condition,
        )


def split_by_detection(images: LabelledImages, stored: StoredFindings) -> Iterator[Split]:
    """Yield the images in which a finding was detected, and the others, as for a column."""
    for finding in stored.findings:
        if not finding.present_in:
            continue
        has_it_n = np.array([name in finding.present_in for name in images.names], bool)
        conditions = finding.describe_presence(stored.quote_class(finding.target))
        for condition, side_n in zip(conditions, (has_it_n, ~has_it_n), strict=True):
            yield Split(
                kind=finding.kind,
                attribute=finding.id,
                condition=condition,
                members=np.flatnonzero(side_n),
            )
