"""The values of a run's rows, and the labels by which they are arranged as an array of scores.

A group is the set of rows with one fingerprint and one objective. Only groups that agree in all
`GroupLabels` can be compared image by image.
"""

from collections import Counter
from collections.abc import Container, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

import numpy as np

from ...analysis.report import GroupName
from ...analysis.statistics.groups import split_by_group
from ...analysis.statistics.intervals import Range
from ...analysis.statistics.score_array import ScoreArray
from ...analysis.statistics.stored_rows import StoredRows
from ...analysis.statistics.value_ranges import get_value_range
from ...attribution.methods.base import MethodTraits, list_searched_maskings
from ...attribution.metrics.direction import (
    ESTIMATE_PREFIX,
    get_direction_sign,
    is_most_important_first,
)
from ...studies.base.titles import LABEL_HEADINGS, GroupKey
from .row_settings import RowSettings
from .seed_pools import PooledSeeds


class GroupLabels(NamedTuple):
    """The labels in which all methods of a table's column agree.

    Attributes:
        judge: The label of the `StoredMetric`, which stands for all its settings.
        question: The target and the preprocessing, if a model of the run has several.
    """

    dataset: str | None = None
    model: str | None = None
    weights: str | None = None
    players: str | None = None
    curve_masking: str | None = None
    judge: str | None = None
    question: str | None = None
    objective: str = ""
    measure: str = ""

    @classmethod
    def from_row(cls, row: GroupKey) -> GroupLabels:
        """Select the labels of a summary or of a comparison."""
        return cls(**{label: row[label] for label in cls._fields if label in row})


SETUP_LABELS = ("dataset", "model", "weights", "players", "question")
"""The labels in which all columns of a table agree."""
GROUP_HEADINGS = {**LABEL_HEADINGS, "question": "with"}
"""The labels that can name a table or a column, with the words that precede their values."""


def name_players(key: GroupKey) -> str:
    """Return the word for the players of some rows: `patches` or `regions`."""
    return "patches" if str(key["players"]).startswith("grid") else "regions"


def format_labels(labels: Mapping[str, str]) -> str:
    """Name some results by their labels, as in `model resnet18, judged under blur`."""
    return ", ".join(f"{GROUP_HEADINGS[name]} {value}" for name, value in labels.items())


@dataclass(frozen=True, kw_only=True, eq=False)
class RowGroup:
    """All that is known about one group of rows besides its values.

    Attributes:
        index: Its position in `ScoredRows.groups`.
        key: Its label columns, its objective and its fingerprint.
        measure: The name of its value, such as `auc_probability`.
        order_fingerprint: It is equal for the groups that score the same stored orders.
        order_id: The same, but also equal for orders that a run's masking cannot have changed.
        pool: The seeds of its method, if it ran with several.
        has_curve: Whether the value depends on the objective.
        n_empty: The number of counted images whose heatmap is constant.
        errors: The number of failed rows with each error.
    """

    index: int
    key: GroupKey
    name: GroupName
    measure: str
    settings: RowSettings
    order_fingerprint: str
    order_id: str
    pool: PooledSeeds | None
    has_curve: bool
    n_empty: int
    errors: Counter[str]

    @property
    def fingerprint(self) -> str:
        """The fingerprint of its rows."""
        return self.key["fingerprint"]

    @property
    def objective(self) -> str:
        """`insertion` or `deletion`."""
        return self.key["objective"]

    @cached_property
    def labels(self) -> GroupLabels:
        """The labels that it shares with the groups to which it can be compared."""
        return GroupLabels.from_row({**self.key, "measure": self.measure})

    @property
    def records_orders(self) -> bool:
        """Whether its rows say which orders they score, as those of early releases do not."""
        return self.order_fingerprint != self.fingerprint

    @property
    def players_noun(self) -> str:
        """The word for its players: `patches` or `regions`."""
        return name_players(self.key)

    @property
    def has_own_masking(self) -> bool:
        """Whether its orders were scored under the masking of their run."""
        return self.key["masking"] == self.key["curve_masking"]

    @property
    def takes_important_first(self) -> bool:
        """Whether its curves begin with the most important parts."""
        directions = self.settings.metric.directions
        return is_most_important_first(self.measure, self.objective, directions)

    @cached_property
    def is_optimised(self) -> bool:
        """Whether its method has searched on these very curves, which favours the method."""
        searched = list_searched_maskings(self.settings.method, self.key["masking"])
        is_own_curve = self.key["curve_masking"] in searched and not self.key.get("order_model")
        is_own_curve &= self.objective in MethodTraits(self.settings.method).searched_objectives
        return self.has_curve and is_own_curve and self.takes_important_first

    @cached_property
    def outdated_rules(self) -> str:
        """The name of the rules that its values follow, if these have changed since."""
        return self.settings.name_outdated_rules(self.fingerprint)

    def get_sign(self, quantity: str = "value") -> int:
        """Return +1 if more is better in a column of its rows, -1 if less is, and 0 if unknown."""
        directions = self.settings.metric.directions
        return get_direction_sign(self.measure, self.objective, directions, quantity)

    def get_value_range(self, quantity: str = "value") -> Range:
        """Return the bounds of a column of its rows."""
        return get_value_range(self.measure, quantity, self.settings.metric.own_measures)

    def get_mean_range(self, quantity: str) -> Range:
        """Return the bounds of a column's true mean, which single estimates may exceed."""
        measure = self.measure.removeprefix(ESTIMATE_PREFIX)
        return get_value_range(measure, quantity, self.settings.metric.own_measures)


@dataclass(frozen=True, kw_only=True)
class ScoredRows:
    """The N rows of a run, each with the value by which methods are compared.

    Attributes:
        groups: The groups of rows, sorted by their labels.
        group_N: The index in `groups` of each row.
        counted_N: Whether each row has succeeded on an image that its whole column covers.
        value_N: The value of each counted row, or NaN.
        cluster_N: A code for the cluster of each row. Without clusters, it is the image's number.
        unit_C: The ID under which the bootstrap knows each cluster code.
        quantity: The name of the column that `value_N` comes from.
        plugins: The packages whose classes may be imported.
    """

    stored_rows: StoredRows
    groups: Sequence[RowGroup]
    group_N: np.ndarray
    counted_N: np.ndarray
    value_N: np.ndarray
    cluster_N: np.ndarray
    unit_C: np.ndarray
    quantity: str
    plugins: Sequence[str]

    @cached_property
    def names(self) -> dict[str, GroupName]:
        """The name of each fingerprint."""
        return {group.fingerprint: group.name for group in self.groups}

    @cached_property
    def settings(self) -> dict[str, RowSettings]:
        """What has produced the rows of each fingerprint."""
        return {group.fingerprint: group.settings for group in self.groups}

    @cached_property
    def counted_rows(self) -> dict[RowGroup, np.ndarray]:
        """The ascending indices of each group's counted rows."""
        rows = split_by_group(np.where(self.counted_N, self.group_N, -1), len(self.groups))
        return dict(zip(self.groups, rows, strict=True))

    def select_counted_rows(self, groups: Iterable[RowGroup]) -> np.ndarray:
        """Return the indices of the counted rows of some groups, group after group."""
        return np.concatenate([np.zeros(0, int), *(self.counted_rows[group] for group in groups)])

    def mark_counted_rows(self, groups: Iterable[RowGroup]) -> np.ndarray:
        """Return whether each row is a counted row of some groups."""
        is_marked = np.zeros(len(self.groups), bool)
        is_marked[[group.index for group in groups]] = True
        return is_marked[self.group_N] & self.counted_N

    def find_groups(self, fingerprints: Container[str]) -> list[RowGroup]:
        """Return the groups that have one of some fingerprints."""
        return [group for group in self.groups if group.fingerprint in fingerprints]

    def arrange(
        self, groups: Iterable[RowGroup], value_N: np.ndarray | None = None
    ) -> ScoreArray[RowGroup]:
        """Arrange the counted rows of some groups as an array, by default with their `value_N`."""
        return ScoreArray.from_rows(
            {group: self.counted_rows[group] for group in groups},
            self.value_N if value_N is None else value_N,
            self.stored_rows.image_N,
            self.cluster_N,
        )
