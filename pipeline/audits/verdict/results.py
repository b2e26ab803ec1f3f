"""Assemble the verdict from the rows of a run."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import chain

import numpy as np
import pyarrow as pa

from ...analysis.statistics.units import ImageName, iter_image_names, list_image_names
from ...core.storage import RunDir, Storage
from ...core.system.counts import format_count
from ...studies.base import AggregationOptions
from ..findings.results import StoredFindings
from .accuracy import (
    LabelledImages,
    list_confusions,
    measure_class_accuracies,
)
from .audit_setup import THRESHOLD_DOUBT, AuditSetup
from .audited_data import drop_training_rows
from .checks import CheckResult, Problem
from .decision import Assessment, Decision, assess
from .failure_groups import FailureGroup, find_failure_groups
from .group_kinds import iter_splits, list_varying_columns, split_by_concepts, split_by_look
from .leaks import assess_leaks
from .measurements import Measurements
from .requested_images import find_unjudged_images


@dataclass(frozen=True, kw_only=True)
class Verdict(Measurements):
    """How good a model is on a dataset, where it fails, why, and whether it can be shipped."""

    @cached_property
    def assessment(self) -> Assessment:
        """The results of the checks and of the requirements, which every output reads."""
        return assess(self)

    @property
    def decision(self) -> Decision:
        """`blocked`, `risks`, `clear` or `undecided`."""
        return self.assessment.decision

    @property
    def problems(self) -> Sequence[Problem]:
        """What the checks and the requirements have found, the heaviest first."""
        return self.assessment.problems

    @property
    def checks(self) -> Mapping[str, CheckResult]:
        """The result of each check by its name, with a `status` and any `reason`."""
        return self.assessment.results


def count_failed_images(run: RunDir, stored: StoredFindings) -> int:
    """Count the images of the dataset that the first pass could not classify."""
    fingerprint, reader = stored.evidence["fingerprint"][0].as_py(), stored.image_reader
    assert reader is not None
    failed = set(
        list_image_names(run.read(["shard", "key"], fingerprint=fingerprint, status="failed"))
    )
    failed.difference_update(iter_image_names(stored.evidence) if failed else ())
    return sum(reader.find_sample(*name) is not None for name in failed)


def build_verdict(
    out: str,
    rows: pa.Table,
    stored: StoredFindings,
    options: AggregationOptions,
    n_failed: int = 0,
    setup: AuditSetup | None = None,
) -> Verdict:
    """Judge a model by one successful row for each image.

    Error slices are sought only if the rows are those of a search, and describe their images.
    """
    setup = setup or AuditSetup.load(Storage(out), rows)
    all_rows = rows
    rows, warnings = drop_training_rows(rows, setup.split, setup.split_column)
    if n_failed:
        warnings.append(f"The figures leave out {format_count(n_failed, 'images')} that failed.")
    images = LabelledImages.select(rows, stored.units, options.confidence, setup.threshold)
    if setup.threshold is not None and not images.outcomes.list_thresholded_classes():
        warnings.append(
            f"{THRESHOLD_DOUBT}, because every image has exactly one label. Remove threshold to "
            "judge the class with the highest score."
        )
    is_described = "thumbnail" in rows.column_names and rows["thumbnail"].null_count < len(rows)
    groups = _find_groups(images, stored, setup.looks.clusters) if is_described else []
    names = images.names if len(images.names) == len(rows) else list_image_names(rows)
    classified = set(names) if stored.units.subjects else set()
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
        columns=list_varying_columns(images.rows) if is_described else None,
        stored=stored,
        units=stored.units,
        plugins=options.plugins,
        n_units=len(np.unique(stored.units.number_images(names))),
        n_subjects=sum(not classified.isdisjoint(group) for group in stored.units.subjects),
        leaks=assess_leaks(setup.leaks, names, images) if setup.leaks else None,
        setup=replace(setup, warnings=list(dict.fromkeys([*warnings, *setup.warnings]))),
        labelled=images,
        n_failed=n_failed,
        unjudged=find_unjudged_images(
            out, setup.requested_images, all_rows, is_multi_label=images.outcomes.is_multi_label
        ),
    )


def _find_groups(
    images: LabelledImages, stored: StoredFindings, looks: Sequence[Sequence[ImageName]]
) -> list[FailureGroup]:
    """Search all images, but for groups by features only those images that have them."""
    name_class, sample = stored.quote_class, images.sampled
    if sample is images:
        return find_failure_groups(images, iter_splits(images, stored, looks), name_class)
    splits = iter_splits(images, stored, with_features=False)
    groups = find_failure_groups(images, splits, name_class, n_searches=2)
    splits = chain(split_by_concepts(sample, stored), split_by_look(sample, looks))
    for group in find_failure_groups(sample, splits, name_class, n_searches=2):
        description = f"{group.description} (in a sample of {len(sample.names):,})"
        groups.append(replace(group, description=description))
    return groups
