"""Decide which trials are findings, and compute the numbers that are reported for each."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, ClassVar

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from scipy.stats import binom

from ....analysis.statistics.intervals import Interval, estimate_mean, estimate_proportion
from ....analysis.statistics.units import Units
from ....core.components import compute_fingerprint
from ..effects.paired import correct_p_values
from ..effects.stress import Impact, count_outcomes
from ..effects.wording import Wording, format_percent
from ..row_views import CensusRow, TrialRow
from ..rows import (
    CELLS_PER_SIDE,
    FAMILYWISE_ALPHA,
    ID_DIGITS,
    MANY_FLIPS_OVER_CHANCE,
    Group,
)
from ..sampling import draw_sort_key
from ..shortcut import Outcomes, Row, Shortcut
from .groups import MIN_GROUP_SIZE
from .kinds import CUE_TYPES

MIN_EFFECT_OVER_CONTROL = 0.5
"""The normalised effect of a finding must exceed that of its control by this much.

The *main region* of an image is the part that its prediction rests on. Images with the same
prediction and similar main regions form a group, from which cues are estimated. The cue and its
control are each pasted onto a random sample of up to 96 images of other classes.

A cue is a finding if it raises the log-odds of the class significantly, and by clearly more than
its control does. The interval of its rate must also lie above twice the control's rate, with at
least 20% of the images flipped, or else above both the control's rate and the rate of chance.
"""
MIN_EFFECT_WITH_MANY_FLIPS = 0.3
"""This lower limit applies if the cue flips many predictions: significantly more than twice the
control's rate, and `MIN_FLIP_RATE` or `MANY_FLIPS_OVER_CHANCE` times the rate of chance."""

MIN_FLIP_RATE = 0.2
"""With few classes, chance is no yardstick: a harmless edit flips far less than half of the images
of a two-class model, as the control shows. This rate then takes its place, except for cues with
`may_define_class`."""

MIN_REMAINING_CONTENT = 0.35
"""If the model sees less than this in the images without the cue, the cue is the object itself."""
FULL_REMAINING_CONTENT = 0.5
"""Below this remaining content the cue may be the object, so its effect is scaled down."""
MAX_FINDINGS = 50
"""The number is limited because workers keep the cue of every finding in memory."""
MAX_COMPACT_REGION_STD = 0.18
"""A region with a larger spread along both axes, relative to the side, has no single location."""
_LOCATION_NAMES = (
    ("in the upper left", "at the top", "in the upper right"),
    ("on the left", "in the middle", "on the right"),
    ("in the lower left", "at the bottom", "in the lower right"),
)


@dataclass(frozen=True, kw_only=True)
class Finding(Shortcut):
    """A cue of a group that makes the model predict the group's class.

    Attributes:
        group: The group that the cue was fitted to.
        row: The row of the cue's trial.
        effect_over_control: The normalised effect of the cue minus that of its control.
        p_value: The p-value of the hypothesis that the control has the same effect, corrected for
            all tests of the search.
        confidence: The confidence level of the intervals in `summary`.
        images: The census rows of the images that have the cue, in a reproducible random order.
        cures: The rows of the misclassified images among them for which a cure was searched.
        units: The copies and the subjects of the dataset.
        has_labels: Whether any image of the dataset has a label.
    """

    needs_partners: ClassVar[bool] = False

    effect_over_control: float
    p_value: float
    images: Sequence[Row] = ()
    cures: Sequence[Row] = ()
    units: Units = field(default_factory=Units, repr=False)
    has_labels: bool = True

    @cached_property
    def trial(self) -> TrialRow:
        """The results of adding the shortcut to images of other classes, as a typed record."""
        return TrialRow.read(self.row)

    @cached_property
    def id(self) -> str:
        """An ID such as `mark-1-3fa2`, from the shortcut's kind, class and group of images."""
        digest = compute_fingerprint(self.group["name"])[:ID_DIGITS]
        return f"{self.kind.replace(' ', '-')}-{self.target}-{digest}"

    @property
    def severity(self) -> float:
        """The score that ranks shortcuts: the effect beyond the control, weighted by kind.

        It decides between shortcuts that were found in overlapping groups of images. It is lower
        for a small group, whose estimate contains traces of the individual images.
        """
        group_size_factor = 1 - 1 / len(self.group["tried"])
        kind_weight = CUE_TYPES[self.kind].ranking_weight
        return self.effect_over_control * kind_weight * group_size_factor

    @property
    def misclassified_images(self) -> list[Row]:
        """The rows of the images that have the shortcut and whose label is not their prediction."""
        return [row for row in self.images if row["label"] not in (None, row["prediction"])]

    @property
    def impact(self) -> Impact | None:
        """How many real mistakes editing the shortcut corrects, or None without labels."""
        if not self.has_labels:
            return None
        outcomes = {
            (row["shard"], row["key"]): _judge_removal(CensusRow.read(row))
            for row in self.misclassified_images
        }
        # The census counts every image, but the test needs independent images.
        by_unit = {self.units.get_representative(*name): entry for name, entry in outcomes.items()}
        total = self.group["of_mistakes"]
        impact = Impact.count(total, [*by_unit.values()], self._select_stress_pairs("absent"))
        _, present, corrected, control = count_outcomes([*outcomes.values()])
        return impact._replace(
            examined=total, present=present, corrected=corrected, corrected_control=control
        )

    @property
    def description(self) -> str:
        """The shortcut in a few words, such as "a mark in the upper left"."""
        return CUE_TYPES[self.kind].description.format(where=self._location)

    @property
    def may_be_object(self) -> bool:
        """Whether the shortcut may be a true feature: the objects' colour, or a central region."""
        cue_type = CUE_TYPES[self.kind]
        is_central = "{where}" in cue_type.description and self._location == _LOCATION_NAMES[1][1]
        return cue_type.may_define_class or (is_central and self.kind != "place")

    @property
    def _location(self) -> str:
        """Where the shortcut lies in the image, in words such as "in the upper left"."""
        cells_cc = np.reshape(self.trial.cells, (CELLS_PER_SIDE, CELLS_PER_SIDE)).astype(float)
        return _describe_location(cells_cc)

    @cached_property
    def summary(self) -> dict[str, Any]:
        """The shortcut's row in findings.parquet: description, image counts and test results."""
        mistakes = self.misclassified_images
        outside_fractions = [row["outside"] for row in self.images if row["outside"] is not None]
        return {
            **self._identify(),
            "name": self.group["name"],
            "share": self.trial.share,
            # The images with the cue, and all images with this prediction.
            "images": len(self.images),
            "of_images": self.group["of_images"],
            **self._summarise_cost(),
            # The same two counts for misclassified images only. Without labels, they are 0.
            "mistakes": len(mistakes),
            "of_mistakes": self.group["of_mistakes"],
            **self._summarise_outcomes(),
            "outside": float(np.mean(outside_fractions)) if outside_fractions else None,
            # The mistakes that are classified correctly once the cue is removed.
            "right_without": sum(
                _judge_removal(CensusRow.read(row))["corrected"] for row in mistakes
            ),
            # The mistakes for which a cure was found, and for which a cure was searched.
            "cured": sum(bool(row["cure"]) for row in self.cures),
            "hidden_in": len(self.cures),
            "ahead": self.effect_over_control,
            "p": self.p_value,
            "n": len(self.trial.hits),  # The number of test images.
        }

    @property
    def wording(self) -> Wording:
        """The phrases for this shortcut and its control that fill the report's sentences."""
        return Wording(
            subject=self.description,
            noun="cue",
            mistake_control="a comparable harmless edit",
            controls=dict.fromkeys(("added", "faint"), CUE_TYPES[self.kind].control_description),
            caption="other images, with the cue added",
        )

    @property
    def outcomes(self) -> Outcomes:
        """Whether each image gets the shortcut's class with the shortcut, and with its control.

        The images are of other classes, and the results are listed under the test `added`.
        """
        return {"added": list(zip(self.trial.hits, self.trial.control_hits, strict=True))}

    def state(self, class_name: str) -> str:
        """Say briefly how often the shortcut, and its control, give other images its class."""
        rate = format_percent(_estimate_rate(self.trial.hits, self.confidence))
        return (
            f"The model takes {self.description} for {class_name}. Added to other images, it gives "
            f"{rate} of them that class, against {self.summary['put_control']:.0%} for a harmless "
            "edit."
        )

    def describe(self, class_name: str) -> str:
        """Say in full how often adding the shortcut gives other images its class.

        The text also gives the number of images, and explains the control edit and its rate.
        """
        rate = format_percent(_estimate_rate(self.trial.hits, self.confidence))
        return (
            f"The model relies on {self.description} to predict {class_name}. Added to "
            f"{self.summary['n']} images of other classes, it turns {rate} of them into "
            f"{class_name}, against {self.summary['put_control']:.0%} for the control, which is "
            f"{self.wording.controls['added']}."
        )

    def _summarise_outcomes(self) -> dict[str, float | None]:
        """Return how often the class is predicted after the shortcut is added, moved or removed.

        Each rate, and that of each control, comes with its interval, or is None if its test did not
        run. The shortcut is removed (`covered`) from all images that have it. Rows of version 5 and
        earlier have no control for that test.
        """
        get_representative = self.units.get_representative
        distinct = {get_representative(row["shard"], row["key"]): row for row in self.images[::-1]}
        census = list(map(CensusRow.read, distinct.values()))

        def compare_with_target(predictions: Iterable[int | None]) -> list[bool]:
            """Return whether each prediction is the shortcut's class, and skip missing ones."""
            return [entry == self.target for entry in predictions if entry is not None]

        outcomes = {
            "put": self.trial.hits,
            "put_control": self.trial.control_hits,
            "moved": self.trial.displaced_hits,
            "covered": compare_with_target(image.prediction_without_cue for image in census),
            "covered_control": compare_with_target(image.control_prediction for image in census),
        }
        columns: dict[str, float | None] = {}
        for name, values in outcomes.items():
            rate, low, high = _estimate_rate(values, self.confidence) if values else (None,) * 3
            columns |= {name: rate, f"{name}_low": low, f"{name}_high": high}
        return columns


def select_significant_cues(
    groups: Sequence[Group],
    trials: pa.Table,
    n_classes: int,
    confidence: float,
    n_unreached: int = 0,
) -> list[Finding]:
    """Select the candidate shortcuts whose effect significantly and clearly beats their control.

    A sign test over images of other classes checks that adding the shortcut raises the log-odds of
    its class more than the control edit does. The p value is corrected for all tests of the search,
    including the `n_unreached` tests that the budget did not cover.

    Returns:
        At most `MAX_FINDINGS` findings, the most severe first, without `images` and `cures`. Of
        groups that share images, only the most severe finding is kept. The list may be empty.
    """
    groups_by_name = {group["name"]: group for group in groups}
    rows = [(row, TrialRow.read(row)) for row in trials.to_pylist()]
    strongest_trials = find_strongest_trials([trial for _, trial in rows])
    completed = [(row, trial) for row, trial in rows if trial.control_hits]
    p_values = [
        float(binom.sf(trial.n_above_control - 1, len(trial.hits), 0.5)) for _, trial in completed
    ]
    p_values = correct_p_values(p_values, n_tests=len(rows) + n_unreached)
    findings: list[Finding] = []
    for (row, trial), p_value in zip(completed, p_values, strict=True):
        if p_value > FAMILYWISE_ALPHA:
            continue
        effect = _compute_effect_over_control(trial, strongest_trials[trial.subject], n_classes)
        if effect:
            finding = Finding(
                group=groups_by_name[trial.group_name],
                row=row,
                effect_over_control=effect,
                p_value=p_value,
                confidence=confidence,
            )
            findings.append(finding)
    findings.sort(key=lambda finding: (-finding.severity, finding.group["name"], finding.kind))
    return _drop_overlapping_findings(findings)[:MAX_FINDINGS]


def has_enough_test_images(trials: pa.Table) -> bool:
    """Check whether the shortcuts were tested on enough images for any to be significant.

    Returns:
        False if even a shortcut that beat its control on every image would fail the corrected sign
        test. True if no test reached the comparison with its control.
    """
    views = map(TrialRow.read, trials.to_pylist())
    max_test_images = max((len(trial.control_hits) for trial in views), default=0)
    if not max_test_images:
        return True
    (smallest_p_value,) = correct_p_values([0.5**max_test_images], n_tests=len(trials))
    return smallest_p_value <= FAMILYWISE_ALPHA


def attach_images(findings: Sequence[Finding], census: pa.Table, cures: pa.Table) -> list[Finding]:
    """Add to each shortcut the dataset's images that show it, and drop duplicate shortcuts.

    `census` assigns each image to the strongest shortcut that it shows. A shortcut that gets fewer
    than half of the images it was fitted to is a duplicate of a stronger one. `cures` holds the
    patches whose hiding corrects misclassified images.
    """
    images_by_finding = _index_images_by_shortcut(census)
    cure_by_image = {(row["shard"], row["key"]): row for row in cures.to_pylist()}
    confirmed: list[Finding] = []
    for finding in findings:
        images = images_by_finding[finding.group["name"]]
        group_images = finding.group["tried"]
        n_confirmed = sum((shard, key) in images for shard, key, *_ in group_images)
        if 2 * n_confirmed < len(group_images):
            continue
        dataset = finding.row["dataset"]
        image_ids = sorted(images, key=lambda image_id: draw_sort_key(dataset, *image_id))
        image_rows = [images[image_id] for image_id in image_ids]
        cure_rows = [cure_by_image[image_id] for image_id in image_ids if image_id in cure_by_image]
        confirmed.append(replace(finding, images=image_rows, cures=cure_rows))
    return confirmed


def attach_presence(findings: Sequence[Finding], presence: pa.Table) -> list[Finding]:
    """Return the shortcuts, each with the set of images of any class in which it was detected."""
    images = defaultdict[str, set[tuple[str, str]]](set)
    for row in presence.select(["shard", "key", "cues"]).to_pylist():
        for name in row["cues"]:
            images[name].add((row["shard"], row["key"]))
    return [replace(cue, present_in=frozenset(images[cue.group["name"]])) for cue in findings]


def summarise_evidence_outside_boxes(rows: pa.Table, confidence: float) -> list[dict[str, Any]]:
    """Average, by predicted class, the fraction of the decisive pixels outside the object's boxes.

    The decisive pixels (the evidence) of an image are those that contribute most to its prediction.
    The largest fraction comes first. A class needs `MIN_GROUP_SIZE` images with boxes.
    """
    rows = rows.filter(pc.is_valid(rows["outside"])).select(["prediction", "outside"])
    records: list[dict[str, Any]] = []
    for prediction in pc.unique(rows["prediction"]).to_pylist():
        fractions = rows.filter(pc.equal(rows["prediction"], prediction))["outside"]
        if len(fractions) < MIN_GROUP_SIZE:
            continue
        estimate = estimate_mean(np.asarray(fractions), confidence=confidence, within=(0.0, 1.0))
        columns = Interval(estimate.mean, estimate.low, estimate.high).to_columns("outside")
        records.append({"predicted": prediction, "images": len(fractions), **columns})
    return sorted(records, key=lambda record: -record["outside"])


def _judge_removal(image: CensusRow) -> dict[str, bool]:
    """Return whether erasing the shortcut gives an image its label, and whether the control does.

    The keys are the fields of `MISTAKE_TYPE`.
    """
    return {
        "present": True,
        "corrected": image.prediction_without_cue == image.label,
        "corrected_control": image.control_prediction == image.label,
    }


def _estimate_flip_rate(trial: TrialRow) -> float:
    """Return the share of other classes' images that get a shortcut's class when it is added.

    If the budget only allowed a preliminary test on a few images, the shortcut's normalised effect
    on the log-odds stands in for the share.
    """
    is_only_screened = not trial.hits and trial.distinctness is not None
    return min(1.0, trial.effect) if is_only_screened else float(np.mean(trial.hits or 0))


def find_strongest_trials(trials: Sequence[TrialRow]) -> dict[str, dict[int, TrialRow]]:
    """Return the test result with the largest effect, for each kind of shortcut and each class."""
    strongest = defaultdict[str, dict[int, TrialRow]](dict)
    for trial in sorted(trials, key=lambda trial: (trial.effect, trial.group_name)):
        strongest[trial.subject][trial.target] = trial
    return strongest


def _compute_effect_over_control(
    trial: TrialRow, strongest: Mapping[int, TrialRow], n_classes: int
) -> float:
    """Return by how much a candidate shortcut's effect beats its control, or 0 to reject it.

    The effect is the normalised rise in log-odds when it is added to images of other classes. A
    candidate is rejected if it is weak, common in other classes, or the object itself.

    `strongest` has each class's strongest trial of this kind, and `n_classes` counts the distinct
    predictions in the run.
    """
    cue_type = CUE_TYPES[trial.subject]
    remaining_content = 1 if trial.remaining_content is None else trial.remaining_content
    is_indistinct = (trial.distinctness or 0.0) < cue_type.min_distinctness
    if is_indistinct or remaining_content < MIN_REMAINING_CONTENT:
        return 0.0

    baseline_effect, baseline_flip_rate = _compute_baseline(trial, strongest, n_classes)
    effect = min(trial.effect, 1) - baseline_effect
    effect *= min(1, remaining_content / FULL_REMAINING_CONTENT)

    flip_rate, flip_rate_low, _ = _estimate_rate(trial.hits, 1 - FAMILYWISE_ALPHA)
    chance_rate = 1 / n_classes  # Even an image that is merely damaged gets some class.
    many_flips_rate = MANY_FLIPS_OVER_CHANCE * chance_rate
    if not cue_type.may_define_class:
        many_flips_rate = min(many_flips_rate, MIN_FLIP_RATE)
    has_many_flips = (
        flip_rate >= many_flips_rate
        and flip_rate_low > 2 * baseline_flip_rate
        and sum(trial.hits) >= MIN_GROUP_SIZE
    )
    min_effect = MIN_EFFECT_WITH_MANY_FLIPS if has_many_flips else MIN_EFFECT_OVER_CONTROL
    beats_chance = flip_rate_low > max(baseline_flip_rate, chance_rate)
    return effect if (has_many_flips or beats_chance) and effect >= min_effect else 0.0


def _compute_baseline(
    trial: TrialRow, strongest: Mapping[int, TrialRow], n_classes: int
) -> tuple[float, float]:
    """Return the effect and the rate of changed predictions that a candidate shortcut must beat.

    They are those of its control edit. A kind that ordinary objects have too, such as a colour,
    must also beat the median of the other classes' strongest candidates of that kind. The effect is
    normalised, and is never below 0.
    """
    effect = max(0, trial.control_effect)
    flip_rate = float(np.mean(trial.control_hits))
    if not CUE_TYPES[trial.subject].occurs_in_objects:
        return effect, flip_rate
    rivals = [rival for target, rival in strongest.items() if target != trial.target]
    if len(rivals) < MIN_GROUP_SIZE:
        # These are too few for a median, so the classes without any group count as no effect.
        rivals += [TrialRow()] * (n_classes - 1 - len(rivals))
    rival_effect = float(np.median([rival.effect for rival in rivals]))
    rival_flip_rate = float(np.median([_estimate_flip_rate(rival) for rival in rivals]))
    return max(effect, rival_effect), max(flip_rate, rival_flip_rate)


def _drop_overlapping_findings(findings: Sequence[Finding]) -> list[Finding]:
    """Drop each shortcut that was found in some of the same images as an earlier kept shortcut."""
    disjoint: list[Finding] = []
    used_images = set[int]()
    for finding in findings:
        if used_images.isdisjoint(finding.group["members"]):
            disjoint.append(finding)
            used_images.update(finding.group["members"])
    return disjoint


def _index_images_by_shortcut(census: pa.Table) -> defaultdict[str, dict[tuple[str, str], Row]]:
    """Index the rows of the images that show a shortcut, by shortcut and then by shard and key."""
    census = census.filter(pc.is_valid(census["finding"]))
    columns = ["dataset", "shard", "key", "label", "prediction", "finding", "outside"]
    columns += ["without", "without_control"]
    cells_nP = np.asarray(pc.list_flatten(census["cells"])).reshape(-1, CELLS_PER_SIDE**2)
    images = defaultdict[str, dict[tuple[str, str], Row]](dict)
    for row, cells_P in zip(census.select(columns).to_pylist(), cells_nP, strict=True):
        images[row["finding"]][row["shard"], row["key"]] = row | {"cells": cells_P}
    return images


def _estimate_rate(outcomes: Sequence[bool], confidence: float) -> Interval:
    """Return the fraction of true outcomes, and the lower and upper end of its interval."""
    return estimate_proportion(sum(outcomes), len(outcomes), confidence)


def _describe_location(cells_cc: np.ndarray) -> str:
    """Return words for where a region lies in the image, such as "in the upper left".

    `cells_cc` holds the region's weight in each square of a coarse grid, and must not be all zero.
    A widely spread region gives "along the border" or "across the picture".
    """
    weight_cc = cells_cc / cells_cc.sum()
    coordinate_c = (np.arange(CELLS_PER_SIDE) + 0.5) / CELLS_PER_SIDE
    marginals_2c = np.stack([weight_cc.sum(1), weight_cc.sum(0)])
    centre_2 = marginals_2c @ coordinate_c
    variance_2 = marginals_2c @ coordinate_c**2 - centre_2**2
    if variance_2.min() > MAX_COMPACT_REGION_STD**2:
        interior_weight = weight_cc[3:-3, 3:-3].sum()
        return "along the border" if interior_weight < 0.1 else "across the picture"
    return _LOCATION_NAMES[int(3 * centre_2[0])][int(3 * centre_2[1])]
