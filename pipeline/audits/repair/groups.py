"""Divide the classes into the groups that a repair balances and is judged by."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from ...analysis.statistics.units import ImageName
from ...errors import UsageError
from ..verdict.accuracy import LabelledImages
from ..verdict.group_kinds import (
    MAX_DISCRETE_NUMBERS,
    MIN_SPLIT_IMAGES,
    format_cell,
    read_metadata_columns,
    split_by_concepts,
)
from ..verdict.results import Verdict

MIN_GROUP_IMAGES = MIN_SPLIT_IMAGES
"""The accuracy of a smaller group says too little to make it the worst group."""
MAX_COLUMN_VALUES = 50


@dataclass(frozen=True)
class Grouping:
    """A division of every class into groups by one attribute.

    Attributes:
        name: The name of the column, or the ID of the finding or of the error slice.
        conditions: For each group, the words that follow "Images of <class>".
        numbers: The group of each image, as an index into `conditions`. Other images have 0.
        follows_mistakes: Whether the audit chose it for the model's mistakes. It is then balanced
            in the fit, but cannot show a gain.
    """

    name: str
    conditions: Sequence[str]
    numbers: Mapping[ImageName, int] = field(default_factory=dict)
    follows_mistakes: bool = False


def list_groupings(verdict: Verdict, ids: Sequence[str], columns: Sequence[str]) -> list[Grouping]:
    """Return the groupings by the user's columns, or else those that the audit has found.

    These are the attributes of all error slices, and the contexts and concepts among `ids`. If
    nothing is chosen, there is no grouping.
    """
    if not ids and not columns:
        return []
    stored = verdict.stored
    images = LabelledImages.select(stored.evidence, stored.units, verdict.confidence)
    values = read_metadata_columns(images.rows)
    if columns:
        names = sorted({_find_column(name, values) for name in columns})
        return [_group_by_column(name, values[name], images.names) for name in names]

    wanted = {*ids, *(group.attribute for group in verdict.failure_groups)}
    failure_ids = {group.id for group in verdict.failure_groups}
    groupings: dict[str, Grouping] = {}
    for split in split_by_concepts(images, stored):
        if (name := split.attribute) in wanted:
            is_present_n = split.mark(len(images.names)) != (images.label_n == split.own_class)
            numbers = dict(zip(images.names, is_present_n.astype(int).tolist(), strict=True))
            groupings[name] = Grouping(name, [f"without {name}", f"with {name}"], numbers)
    for group in verdict.failure_groups:
        name = group.attribute
        if group.kind == "column" and len(set(values[name])) <= MAX_DISCRETE_NUMBERS:
            groupings[name] = _group_by_column(name, values[name], images.names)
        elif name not in groupings:
            conditions = [f"outside {group.id}", f"in {group.id}"]
            groupings[group.id] = Grouping(group.id, conditions, dict.fromkeys(group.images, 1))
    return [
        replace(grouping, follows_mistakes=name in failure_ids or name not in ids)
        for name, grouping in groupings.items()
    ]


def _find_column(name: str, values: Mapping[str, Sequence[Any]]) -> str:
    """Return the column that the user means, in any case, or raise UsageError."""
    matches = [column for column in values if column.casefold() == name.casefold()]
    if not matches:
        raise UsageError(
            f"groups={name}: The labelled images have no such column. "
            + (
                f"Their columns are {', '.join(values)}."
                if values
                else "Audit a CSV file that lists each image with its label and this column."
            )
        )
    return name if name in matches else matches[0]


def _group_by_column(name: str, values: Sequence[Any], images: Sequence[ImageName]) -> Grouping:
    """Return a group for each value of a column. The images without a value are group 0."""
    texts = list(map(format_cell, values))
    distinct = sorted(set(texts) - {""})
    if len(distinct) > MAX_COLUMN_VALUES:
        raise UsageError(
            f"groups={name}: This column has {len(distinct)} values, and the limit is "
            f"{MAX_COLUMN_VALUES}. Add a column with coarser values, and audit again."
        )
    numbers = {text: number for number, text in enumerate(["", *distinct])}
    return Grouping(
        name,
        [f"without a value of {name}", *(f"with {name} = {text}" for text in distinct)],
        {image: numbers[text] for image, text in zip(images, texts, strict=True)},
    )
