"""List the ways to pick images among which failure groups are sought.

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

from ...data.parsing.ordered_columns import format_date, parse_ordered_column
from ...models.recorded_options import log_once
from ..findings.concepts.verdicts import Concept
from ..findings.results import StoredFindings
from ..findings.wording import format_name, quote_class_name
from .accuracy import LabelledImages

MIN_SPLIT_IMAGES = 8

MAX_DISCRETE_NUMBERS = 8
"""A numeric column with more values is cut at quantiles, besides being split by value."""

MAX_COLUMN_VALUES = 200
"""Only the most frequent values of a column are tried."""

TAIL_SHARES = (0.05, 0.1, 0.2, 0.35, 0.5)
"""A numeric attribute is cut so that these shares of the images lie below or above the cut."""

QUALITIES = {
    "brightness": ("brightness", "that are dark", "that are bright"),
    "sharpness": ("sharpness", "that are blurred or smooth", "that are sharp or noisy"),
    "pixels": ("size", "that are small", "that are large"),
}
"""For each column of the rows, the name of the attribute and the words for its two ends."""


@dataclass(frozen=True, kw_only=True)
class Split:
    """A candidate failure group: the images that meet a condition on one attribute.

    Attributes:
        kind: `column`, `context`, `concept`, `brightness`, `sharpness` or `size`.
        attribute: The name of the column or of the quality, or the ID of the context or concept.
        condition: The words that follow "Images" to describe the picked images.
        is_member_n: Whether each image is picked.
        score_n: How typical of the split each image is, or None if all members are alike.
        own_class: For a context or a concept, its class. The picked images of that class lack it,
            while the picked images of other classes have it.
        own_condition: The words for the picked images of `own_class`.
    """

    kind: str
    attribute: str
    condition: str
    is_member_n: np.ndarray
    score_n: np.ndarray | None = None
    own_class: int | None = None
    own_condition: str = ""


def iter_splits(images: LabelledImages, stored: StoredFindings) -> Iterator[Split]:
    """Yield the splits by columns, then by contexts and concepts, and then by image quality."""
    for name, values in read_metadata_columns(images).items():
        yield from split_by_column(name, values)
    yield from split_by_concepts(images, stored)
    for column, (name, low_words, high_words) in QUALITIES.items():
        value_n = np.array(images.rows[column].to_pylist(), float)
        for bound, is_member_n, score_n in _iter_quantile_tails(name, value_n):
            words = low_words if "at most" in bound else high_words
            yield Split(
                kind=name,
                attribute=name,
                condition=f"{words} ({bound}{' pixels' if name == 'size' else ''})",
                is_member_n=is_member_n,
                score_n=score_n,
            )


def read_metadata_columns(images: LabelledImages) -> dict[str, list[Any]]:
    """Return the dataset's metadata, such as `camera`, as one list per column. None is missing."""
    columns = defaultdict[str, list[Any]](lambda: [None] * len(images.names))
    for index, text in enumerate(images.rows["attributes"].to_pylist()):
        for name, value in json.loads(text or "{}").items():
            columns[name][index] = value
    return dict(sorted(columns.items()))


def format_cell(value: Any) -> str:
    """Return the text by which the values of a column are compared. A missing value is empty."""
    return "" if value is None else str(value).strip()


def split_by_column(name: str, values: Sequence[Any]) -> Iterator[Split]:
    """Yield a split for each frequent value of a column, and for the tails of a numeric one."""
    texts = list(map(format_cell, values))
    counts = Counter(text for text in texts if text)
    codes = {text: code for code, text in enumerate(counts)}
    code_n = np.array([codes.get(text, -1) for text in texts])
    for text, count in counts.most_common(MAX_COLUMN_VALUES):
        if count >= MIN_SPLIT_IMAGES:
            condition = f"with {name} = {text}"
            yield Split(
                kind="column",
                attribute=name,
                condition=condition,
                is_member_n=code_n == codes[text],
            )
    if len(counts) > MAX_DISCRETE_NUMBERS:
        column = parse_ordered_column(counts)
        if column.doubt:
            log_once(logging.WARNING, f"The column {name}: {column.doubt}")
        value_n = np.array([column.numbers.get(text, math.nan) for text in texts], float)
        format_bound = format_date if column.has_dates else _format_bound
        for bound, is_member_n, score_n in _iter_quantile_tails(name, value_n, format_bound):
            yield Split(
                kind="column",
                attribute=name,
                condition=f"with {bound}",
                is_member_n=is_member_n,
                score_n=score_n,
            )


def _format_bound(value: float) -> str:
    """Write the number at which an attribute is cut."""
    return f"{value:,.0f}" if abs(value) >= 1000 else f"{value:.3g}"


def _iter_quantile_tails(
    name: str, value_n: np.ndarray, format_bound: Callable[[float], str] = _format_bound
) -> Iterator[tuple[str, np.ndarray, np.ndarray]]:
    """Yield the condition, the member mask and the scores of each tail. NaN is in no tail."""
    known_n = value_n[np.isfinite(value_n)]
    for sign, words in ((-1, "at most"), (1, "at least")) if len(known_n) else ():
        shares = 1 - np.array(TAIL_SHARES)
        for cut in np.unique(np.quantile(sign * known_n, shares, method="higher")):
            is_member_n = sign * value_n >= cut
            if MIN_SPLIT_IMAGES <= is_member_n.sum() < len(known_n):
                yield f"{name} {words} {format_bound(sign * cut)}", is_member_n, sign * value_n


def split_by_concepts(images: LabelledImages, stored: StoredFindings) -> Iterator[Split]:
    """Yield the images whose context is unusual for their class, for each context finding.

    Every image is scored along the direction of the context, and has it if its score is nearer to
    the median of the context's class than to that of the other classes. A concept that is a finding
    is treated alike.
    """
    concepts = [
        finding
        for finding in stored.findings
        if isinstance(finding, Concept) and finding.profile.get("direction")
    ]
    if not concepts:
        return
    directions_DQ = np.array([concept.profile["direction"] for concept in concepts], np.float32).T
    scores_nQ = np.full((len(images.names), len(concepts)), np.nan)
    start = 0
    for chunk in images.rows["embedding"].chunks:
        embeddings_nD = np.asarray(chunk.flatten(), np.float32).reshape(-1, len(directions_DQ))
        scores_nQ[start + np.flatnonzero(chunk.is_valid())] = embeddings_nD @ directions_DQ
        start += len(chunk)
    for concept, score_n in zip(concepts, scores_nQ.T, strict=True):
        is_own_n = images.label_n == concept.target
        if is_own_n.all() or not is_own_n.any():
            continue
        own, other = np.nanmedian(score_n[is_own_n]), np.nanmedian(score_n[~is_own_n])
        if own > other:
            unusual_n = (score_n - (own + other) / 2) * np.where(is_own_n, -1, 1)
            condition, own_condition = _describe_concept(concept, stored)
            yield Split(
                kind=concept.kind,
                attribute=concept.id,
                condition=condition,
                is_member_n=unusual_n > 0,
                score_n=unusual_n,
                own_class=concept.target,
                own_condition=own_condition,
            )


def _describe_concept(concept: Concept, stored: StoredFindings) -> tuple[str, str]:
    """Return the words for the images that have a concept or a context, and those that lack it."""
    name = format_name(concept)
    if concept.kind == "concept":
        return f"with {concept.id}{name}", f"without {concept.id}{name}"
    class_name = quote_class_name(stored.format_class(concept.target))
    return (
        f"on the usual background of {class_name}{name}",
        f"without their usual background{name and f' (not {concept.name}, model-labelled)'}",
    )
