"""Assemble the verdict from the rows of a run."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from itertools import chain

import numpy as np
import pyarrow as pa

from ...analysis.statistics.class_metrics import SCORE_METRICS, MetricRecord, tabulate_metrics
from ...analysis.statistics.classifications import read_matrix
from ...analysis.statistics.units import ImageName, Units, iter_image_names, list_image_names
from ...core.compat.old_members import serve_old_members
from ...core.storage import RunDir, Storage
from ...core.system.counts import format_count
from ..base import AggregationOptions
from ..findings.image_rows import FEATURE_COLUMNS, mark_sampled
from ..findings.results import AnyFinding, StoredFindings
from ..findings.wording import quote_class_name
from .accuracy import (
    Confusion,
    LabelledImages,
    RateEstimate,
    list_confusions,
    measure_class_accuracies,
)
from .audit_setup import AuditSetup
from .audited_data import drop_training_rows
from .failure_groups import FailureGroup, find_failure_groups
from .giveaways import Giveaway, find_giveaways
from .group_kinds import iter_splits, read_metadata_columns, split_by_look
from .leaks import Leaks, assess_leaks
from .remedies import Forecast, forecast_biases, forecast_probe, has_all_classes
from .shortcut_splits import split_by_concepts
from .subjects import SuspectedSubjects, suspect_subjects
from .thresholds import ThresholdGain, find_better_thresholds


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
        n_units: The number of independent units among the images.
        n_subjects: The number of subjects that `dataset.identity` names.
        leaks: What the images share with the training images, or None if that was not checked.
        setup: The split, the threshold and the doubts about the set-up.
        labelled: The labelled images with their predictions.
        pending: What the audit has yet to examine, if this is only its first answer.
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
    n_units: int
    n_subjects: int = field(repr=False)
    leaks: Leaks | None = field(repr=False)
    setup: AuditSetup = field(repr=False)
    labelled: LabelledImages = field(repr=False, compare=False)
    pending: Sequence[str] = field(default=(), repr=False)

    @property
    def accuracy(self) -> float | None:
        """The fraction of the labelled images that the model gets right, or None without labels."""
        return None if self.overall is None else self.overall.value

    @cached_property
    def metrics(self) -> list[MetricRecord]:
        """The rows of tables/metrics.csv: all images, then each class, then each failure group."""
        records = self._tabulate_metrics(self.labelled)
        if self.scored is not self.labelled:
            sampled = {
                (x["kind"], x["label"], x["group"]): x for x in self._tabulate_metrics(self.scored)
            }
            for record in records:
                values = sampled.get((record["kind"], record["label"], record["group"]), {})
                record |= {key: values[key] for key in values if key.startswith(SCORE_METRICS)}
        return records

    @cached_property
    def scored(self) -> LabelledImages:
        """The labelled images whose scores were read: all, or a random sample of very many."""
        rows = self.labelled.rows
        if "class_log_odds" not in rows.column_names:
            return self.labelled
        if rows["class_log_odds"].null_count in (0, len(rows)):
            return self.labelled
        rows = rows.drop_columns([name for name in FEATURE_COLUMNS if name in rows.column_names])
        scored = rows.filter(rows["class_log_odds"].is_valid())
        return LabelledImages.select(scored, self.units, self.confidence)

    def _tabulate_metrics(self, images: LabelledImages) -> list[MetricRecord]:
        groups = {group.id: images.mark(group.images) for group in self.failure_groups}
        return tabulate_metrics(images.outcomes, groups, self.name_class, self.confidence)

    @property
    def balanced_accuracy(self) -> float | None:
        """The mean recall of the classes, or None without labels."""
        return self.metrics[0]["balanced_accuracy"] if self.metrics else None

    @property
    def auroc(self) -> float | None:
        """The mean AUROC of each class against the rest, or None without scores or two classes."""
        return self.metrics[0]["auroc"] if self.metrics else None

    @property
    def is_multi_label(self) -> bool:
        """Whether each label is judged on its own. An image is then right only if all are."""
        return self.labelled.outcomes.is_multi_label

    @property
    def threshold(self) -> float | None:
        """The probability that decides, or None if the most probable class is the prediction."""
        outcomes = self.labelled.outcomes
        is_applied = self.setup.threshold is not None and outcomes.list_thresholded_classes()
        return outcomes.threshold if is_applied or self.is_multi_label else None

    @cached_property
    def thresholds(self) -> list[ThresholdGain]:
        """The decision thresholds that would remove many mistakes."""
        return find_better_thresholds(self.labelled)

    @cached_property
    def bias_forecast(self) -> Forecast | None:
        """What other biases would achieve, or None if these images cannot tell."""
        return forecast_biases(self.labelled)

    @cached_property
    def refit_forecast(self) -> Forecast | None:
        """What a new layer on the model's features would achieve, or None if that is unknown."""
        if not has_all_classes(self.labelled):
            return None
        features_mD = read_matrix(self.labelled.sampled.rows, "embedding")
        return forecast_probe(self.labelled, features_mD, mark_sampled(self.labelled.rows))

    @cached_property
    def suspected_subjects(self) -> SuspectedSubjects | None:
        """A part of the paths by which the mistakes cluster, if no subjects are known."""
        return None if self.n_subjects else suspect_subjects(self.labelled)

    @cached_property
    def giveaways(self) -> list[Giveaway]:
        """The properties of the files, and the columns, that predict the label."""
        if self.columns is None:
            return []
        return find_giveaways(self.labelled.sampled, partial(_quote_class, self.stored))

    @property
    def findings(self) -> Sequence[AnyFinding]:
        """The shortcuts, ranked by the accuracy that they cost in the stress test."""
        return self.stored.findings

    @property
    def worst_group(self) -> FailureGroup | None:
        """The failure group with the highest error rate, or None if there is no group."""
        return max(self.failure_groups, key=lambda group: group.error_rate, default=None)

    def name_class(self, index: int) -> str:
        """Return the name of a class, or `class <index>` if it has none.

        Args:
            index: The model's index of the class.
        """
        return self.stored.format_class(index).removesuffix(f" ({index})")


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

    Failure groups are sought only if the rows are those of a search, and describe their images.
    """
    setup = setup or AuditSetup.load(Storage(out), rows)
    rows, warnings = drop_training_rows(rows, setup.split)
    if n_failed:
        warnings.append(f"The figures leave out {format_count(n_failed, 'images')} that failed.")
    images = LabelledImages.select(rows, stored.units, options.confidence, setup.threshold)
    if setup.threshold is not None and not images.outcomes.list_thresholded_classes():
        warnings.append(
            "The threshold was not applied, because no image has several labels or none."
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
        columns=list(read_metadata_columns(images)) if is_described else None,
        stored=stored,
        units=stored.units,
        plugins=options.plugins,
        n_units=len(np.unique(stored.units.number_images(names))),
        n_subjects=sum(not classified.isdisjoint(group) for group in stored.units.subjects),
        leaks=assess_leaks(setup.leaks, names, images) if setup.leaks else None,
        setup=replace(setup, warnings=list(dict.fromkeys([*warnings, *setup.warnings]))),
        labelled=images,
    )


def _find_groups(
    images: LabelledImages, stored: StoredFindings, looks: Sequence[Sequence[ImageName]]
) -> list[FailureGroup]:
    """Search all images, but for groups by features only those images that have them."""
    name_class, sample = partial(_quote_class, stored), images.sampled
    if sample is images:
        return find_failure_groups(images, iter_splits(images, stored, looks), name_class)
    splits = iter_splits(images, stored, with_features=False)
    groups = find_failure_groups(images, splits, name_class, n_searches=2)
    splits = chain(split_by_concepts(sample, stored), split_by_look(sample, looks))
    for group in find_failure_groups(sample, splits, name_class, n_searches=2):
        description = f"{group.description} (in a sample of {len(sample.names):,})"
        groups.append(replace(group, description=description))
    return groups


def _quote_class(stored: StoredFindings, index: int) -> str:
    return quote_class_name(stored.format_class(index))
