"""Decide which method of a comparison is marked as the best, and which methods tie with it.

A displayed mean covers the images on which its method has a value. Two methods are compared on the
images that both have, so a method that fails does not shrink the comparison of the others. The two
views can disagree, for example if a method fails on the hard images. No claim is made then.
"""

from collections.abc import Callable, Container
from typing import Literal, NamedTuple

import numpy as np

from ...analysis.report.tables import choose_number_format
from ...core.system.counts import format_count
from .comparison_groups import ComparisonGroup

Mark = Literal["best", "tie"]
DOES_NOT_BEAT_CONTROLS = "does not significantly beat all controls"


class Conflict(NamedTuple):
    """Two methods whose means on their `n` common images do not bear out their displayed means."""

    method: str
    rival: str
    n: int
    mean: float = np.nan
    rival_mean: float = np.nan

    def describe(self, format_title: Callable[[str], str] = str) -> str:
        """Say why the method with the best mean has no mark."""
        method, rival = format_title(self.method), format_title(self.rival)
        reason = f"it has no image in common with {rival}"
        if self.n:
            spec = choose_number_format([self.mean, self.rival_mean], ".3f")
            reason = (
                f"on the {format_count(self.n, 'images')} that it shares with {rival}, it has "
                f"{self.mean:{spec}} and {rival} has {self.rival_mean:{spec}}"
            )
        return f"No method is marked as the best. The best mean is that of {method}, but {reason}."


def decide_marks(
    group: ComparisonGroup, *, beaten: Container[int] = (), weak: Container[int] = ()
) -> list[Mark | None]:
    """Return the mark of each member. Every table and every sentence takes its marks from here.

    The best displayed mean is `best`, unless a comparison on common images contradicts it. No
    member has a mark then. A member that the best has not `beaten` significantly is a `tie`. A
    `weak` member, which does not beat the controls, has no mark.
    """
    leaders = [index for index in group.leaders if not find_conflict(group, index)]
    marks: list[Mark | None] = [None] * len(group.members)
    for index in group.scored if leaders and len(group.scored) > 1 else ():
        if index not in weak and index not in beaten:
            marks[index] = "best" if index in leaders else "tie"
    return marks


def choose_reference(group: ComparisonGroup) -> tuple[int | None, Conflict | None]:
    """Return the member with the best mean, if any, and the conflict that costs it its mark."""
    candidates = [(index, find_conflict(group, index)) for index in group.leaders]
    return min(candidates, key=lambda pair: pair[1] is not None, default=(None, None))


def find_conflict(group: ComparisonGroup, index: int) -> Conflict | None:
    """Return the first comparison that contradicts a member's lead over another member."""
    conflicts = (check_lead(group, index, rival) for rival in group.scored if rival != index)
    return next(filter(None, conflicts), None)


def check_lead(group: ComparisonGroup, index: int, rival: int) -> Conflict | None:
    """Return the conflict if a member is not behind a rival only because their images differ."""
    displayed = group.compare_means(*group.mean_M[[index, rival]])
    if displayed < 0:
        return None
    labels = group.members[index].label, group.members[rival].label
    pair = group.value_nM[:, index], group.value_nM[:, rival]
    is_common_n = np.isfinite(pair[0]) & np.isfinite(pair[1])
    if not is_common_n.any():
        return Conflict(*labels, 0)
    means = [float(value_n[is_common_n].mean()) for value_n in pair]
    is_borne_out = group.compare_means(*means) >= displayed
    return None if is_borne_out else Conflict(*labels, int(is_common_n.sum()), *means)
