"""Pick the images that have the shortcut of another class, or lack that of their own."""

from collections.abc import Iterator

import numpy as np

from ..findings.results import AnyFinding, StoredFindings
from .accuracy import LabelledImages
from .split import Split, rank_members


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
