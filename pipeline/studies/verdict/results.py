"""Assemble the verdict from the rows of a run."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import pyarrow as pa

from ...analysis.statistics.units import Units
from ...core.compat.old_members import serve_old_members
from ..base import AggregationOptions
from ..findings.results import AnyFinding, StoredFindings
from ..findings.wording import quote_class_name
from .accuracy import (
    Confusion,
    LabelledImages,
    RateEstimate,
    list_confusions,
    measure_class_accuracies,
)
from .failure_groups import FailureGroup, find_failure_groups
from .group_kinds import iter_splits, read_metadata_columns


@serve_old_members
@dataclass(frozen=True, kw_only=True)
class Verdict:
    """How good a model is on a dataset, where it fails, and why.

    Attributes:
        out: The run directory.
        model: The name of the model.
        dataset: The name of the dataset.
        n_images: The number of images that were classified, with or without a label.
        confidence: The confidence level of the intervals.
        overall: The accuracy with its interval, or None without labels.
        class_accuracies: The accuracy of each label, the lowest first.
        confusions: All confusions, the most common first.
        failure_groups: The groups of images on which the model fails, by their number of mistakes.
        columns: The user's columns among which groups were sought, or None if none were sought.
        stored: The search for shortcuts. If it has not run, it only gives the reason.
        units: The copies and the subjects of the dataset.
        plugins: The packages that a further command on the run directory must allow.
    """

    out: str
    model: str
    dataset: str
    n_images: int
    confidence: float
    overall: RateEstimate | None
    class_accuracies: Mapping[int, RateEstimate] = field(repr=False)
    confusions: Sequence[Confusion] = field(repr=False)
    failure_groups: Sequence[FailureGroup] = field(repr=False)
    columns: Sequence[str] | None = field(repr=False)
    stored: StoredFindings = field(repr=False)
    units: Units = field(repr=False)
    plugins: Sequence[str] = field(default=(), repr=False)

    @property
    def accuracy(self) -> float | None:
        """The fraction of the labelled images that the model gets right, or None without labels."""
        return None if self.overall is None else self.overall.value

    @property
    def findings(self) -> Sequence[AnyFinding]:
        """The shortcuts, ranked by the number of real mistakes that they cause."""
        return self.stored.findings

    def name_class(self, index: int) -> str:
        """Return the name of a class, or `class <index>` if it has none.

        Args:
            index: The model's index of the class.
        """
        return self.stored.format_class(index).removesuffix(f" ({index})")


def build_verdict(
    out: str, rows: pa.Table, stored: StoredFindings, options: AggregationOptions
) -> Verdict:
    """Judge a model by one successful row for each image.

    Failure groups are sought only if the rows are those of a search, and describe their images.
    """
    images = LabelledImages.select(rows, stored.units, options.confidence)
    is_described = "thumbnail" in rows.column_names and len(rows["thumbnail"].drop_null()) > 0
    groups = []
    if is_described:
        groups = find_failure_groups(
            images,
            iter_splits(images, stored),
            lambda label: quote_class_name(stored.format_class(label)),
        )
    return Verdict(
        out=out,
        model=rows["model"][0].as_py(),
        dataset=rows["dataset"][0].as_py(),
        n_images=len(rows),
        confidence=options.confidence,
        overall=images.estimate_rate(~images.is_wrong_n) if images.names else None,
        class_accuracies=measure_class_accuracies(images),
        confusions=list_confusions(images),
        failure_groups=groups,
        columns=list(read_metadata_columns(images)) if is_described else None,
        stored=stored,
        units=stored.units,
        plugins=options.plugins,
    )
