"""Decide which concepts and contexts the model relies on, and which concepts are the object."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import compress
from typing import TYPE_CHECKING, Any

import numpy as np
import pyarrow as pa
import torch
from PIL import Image

from ....analysis.statistics.intervals import estimate_mean, estimate_proportion
from ....core.components import compute_fingerprint
from ..cells import pool_to_cells, upsample_grid
from ..effects import (
    LOG_ODDS_DECIMALS,
    MIN_NORMALISED_EFFECT,
    TESTS,
    Effect,
    correct_p_values,
    estimate_effect,
)
from ..impact import Impact
from ..rows import (
    CELLS_PER_SIDE,
    FAMILYWISE_ALPHA,
    ID_DIGITS,
    MANY_FLIPS_OVER_CHANCE,
    Group,
    ImageRecord,
)
from ..shortcut import Outcomes, Row, Shortcut
from ..tiles import decode_tile
from ..wording import Wording, format_percent
from . import sentences
from .sheet import render_concept_sheet, render_context_sheet

if TYPE_CHECKING:
    from ..results import StoredFindings


@dataclass(frozen=True, kw_only=True)
class Concept(Shortcut):
    """A concept of a class, or the class's whole context, with the results of its tests.

    Attributes:
        group: The class and its images.
        row: The stored row, with only those pairs that were measured.
        effects: The result of each test that had enough images, by its name in `TESTS`.
        confidence: The confidence level of the intervals.
        usual_log_odds: The median log-odds of the class in the whole images that get the class.
        n_choices: The number of distinct predictions in the run, if a blank image gets one of them.
            None means that the model has other classes to give to an image without an object.
        p_values: The p-value of each test, corrected for all tests of the search.
        mark: `object` or `context` if the user has marked the concept, or else None.
        suspicion: A guess from 0 to 1 that a concept of unknown role is context which the model
            relies on. It is None if the role is known.
        profile: The stored row of `ProfileWork`. It is empty if that step has not covered it.
        n_mistakes: The different images that wrongly get the class, or None without labels.
        unfinished_tests: The tests that have stopped as futile, or that have not run yet.
        is_postponed: Whether it is the object, and its tests therefore run after the verdict.
    """

    effects: Mapping[str, Effect]
    usual_log_odds: float
    n_choices: int | None
    p_values: Mapping[str, float] = field(default_factory=dict)
    mark: str | None = None
    suspicion: float | None = None
    profile: Row = field(default_factory=dict, repr=False)
    n_mistakes: int | None = None
    unfinished_tests: frozenset[str] = frozenset()
    is_postponed: bool = False

    @property
    def kind(self) -> str:
        """`context` for everything outside the object, or `concept`."""
        return "concept"

    @property
    def id(self) -> str:
        """A name such as `context-701` or `concept-701-3fa2`.

        The last part changes with the concept's regions, so an ID never means two concepts.
        """
        return self._id

    @cached_property
    def _id(self) -> str:
        first_key = ImageRecord(*self.group["tried"][0]).key
        digest = compute_fingerprint([first_key, self.row["objective"], self.row["regions"]])
        return f"concept-{self.target}-{digest[:ID_DIGITS]}"

    @property
    def role(self) -> str:
        """`object` or `context` by the user's mark or by the annotations, or else `unknown`."""
        if self.mark:
            return self.mark
        if self.row["cut_object"]:
            return "context"
        return "unknown" if self.row["outside"] is None else "object"

    @property
    def name(self) -> str | None:
        """The word that an image-text model has chosen for it, if any. It is only a hint."""
        return self.profile.get("name")

    @property
    def impact(self) -> Impact | None:
        """What it does to real mistakes, or None without labels or if that was not examined."""
        if self.n_mistakes is None or (self.n_mistakes and self.profile.get("mistakes") is None):
            return None
        misses = self._select_stress_pairs("absent")
        return Impact.count(self.n_mistakes, self.profile.get("mistakes") or (), misses)

    @property
    def description(self) -> str:
        """The concept in a few words."""
        return "a concept that is not the object" if self.role == "context" else "a concept"

    @property
    def decisive_effects(self) -> list[Effect]:
        """The significant effects that are also large enough to show reliance.

        For the class of a blank image, the region must beat the blank image as well. Otherwise a
        difference only shows that the donors are evidence for their own classes.
        """
        if self.is_class_of_blank and not self.beats_blank_image:
            return []
        return [effect for effect in self.significant_effects if not self.is_faint(effect)]

    @property
    def significant_effects(self) -> list[Effect]:
        """The effects whose log-odds differ significantly, and whose predictions change too."""
        return [
            effect
            for test, effect in self.effects.items()
            if self.p_values[test] <= FAMILYWISE_ALPHA and effect.changes_predictions
        ]

    @property
    def is_too_faint(self) -> bool:
        """Whether there are significant effects, but all of them are faint."""
        return bool(self.significant_effects) and all(map(self.is_faint, self.significant_effects))

    def normalise_effect(self, test: str) -> float:
        """Compare the effect of the region with the effect of a whole image of the class.

        Args:
            test: `alone` or `added`.

        Returns:
            The mean log-odds of the edited images on a scale from their controls (0) to
            `usual_log_odds` (1).
        """
        controls = [pair["log_odds_control"] for pair in self.row["pairs"] if pair["test"] == test]
        gap = max(self.usual_log_odds - float(np.mean(controls)), 10**-LOG_ODDS_DECIMALS)
        return self.effects[test].log_odds_change.value / gap

    def is_faint(self, effect: Effect) -> bool:
        """Check whether a region may get the class only because the model has few alternatives.

        Args:
            effect: One of `effects`.

        Returns:
            Whether the normalised effect is small, and the rate of the class is not far above that
            of a random choice. The test `removed` leaves the object visible, so it is never faint.
        """
        if effect.test == "removed" or self.n_choices is None:
            return False
        has_many_flips = effect.rate.value >= MANY_FLIPS_OVER_CHANCE / self.n_choices
        return not has_many_flips and self.normalise_effect(effect.test) < MIN_NORMALISED_EFFECT

    @cached_property
    def beats_blank_image(self) -> bool:
        """Whether the region alone gives significantly higher log-odds than a blank image."""
        alone_n = np.array(
            [pair["log_odds"] for pair in self.row["pairs"] if pair["test"] == "alone"]
        )
        gain_n = (alone_n - self.row["log_odds"]).round(LOG_ODDS_DECIMALS)
        return estimate_mean(gain_n, confidence=1 - FAMILYWISE_ALPHA).low > 0

    @property
    def is_relied_on(self) -> bool:
        """Whether any test shows that the model's prediction depends on the concept."""
        return bool(self.decisive_effects)

    @property
    def severity(self) -> float:
        """The largest change of the rate of the class among the decisive tests, or 0."""
        return max((abs(effect.change.value) for effect in self.decisive_effects), default=0.0)

    @property
    def is_class_of_blank(self) -> bool:
        """Whether the model gives the class to a blank image, too."""
        return self.row["without"] == self.target

    @property
    def counts(self) -> tuple[int, int]:
        """The images that have the concept, and all images among which they were counted.

        These are the held-out images for a concept. For a context, they are the tested images, and
        those count that keep their class without the object.
        """
        regions = self.row["regions"]
        return sum(map(bool, regions[len(regions) // 2 :])), self.row["held_out"]

    @property
    def sheet(self) -> Image.Image | None:
        """The most typical cut-outs side by side, or None if there are none."""
        tiles = list(map(decode_tile, self.row["shown"]))
        return Image.fromarray(np.hstack(tiles)) if tiles else None

    @cached_property
    def images(self) -> list[Row]:
        """The examined images that have the concept, or that keep the class without the object.

        They have the keys of the census rows of a cue.
        """
        images: list[Row] = []
        for member in self._list_members():
            region_hw = torch.zeros(self.row["grid"])
            region_hw.view(-1)[self.row["regions"][member]] = 1
            size = [CELLS_PER_SIDE * side for side in region_hw.shape]
            record = ImageRecord(*self.group["tried"][member])._asdict()
            images.append(
                {name: record[name] for name in ("shard", "key", "label", "prediction")}
                | {"dataset": self.row["dataset"], "without": None}
                | {"cells": pool_to_cells(upsample_grid(region_hw, size))}
            )
        return images

    @cached_property
    def summary(self) -> dict[str, Any]:
        """The row in concepts.parquet, and in findings.parquet if this is a finding."""
        n_present, n_images = self.counts
        columns: dict[str, Any] = {
            "id": self.id,
            "name": self.id,
            "predicted": self.target,
            "cue": self.kind,
            "what": self.description,
            "model_labelled_name": self.name,
            "role": self.role,
            "marked": self.mark is not None,
            "relied_on": self.is_relied_on,
            "suspicion": self.suspicion,
            "share": self.row["share"],
            "outside": self.row["outside"],
            "images": n_present,
            "of_images": n_images,
            "p": min(self.p_values.values(), default=None),
        }
        if self.is_relied_on and self.role != "object":
            columns |= self._summarise_cost()
        if n_images and self.kind == "concept":
            presence = estimate_proportion(n_present, n_images, self.confidence)
            columns |= presence.to_columns("present")
        for test, effect in self.effects.items():
            columns |= effect.to_columns() | {f"{test}_p": self.p_values[test]}
            if test != "removed":
                columns[f"{test}_normalised"] = self.normalise_effect(test)
        return columns

    @property
    def wording(self) -> Wording:
        """The words from which the common sentences about it are built."""
        return sentences.CONCEPT_WORDING

    @property
    def carriers(self) -> list[ImageRecord]:
        """The tested images that have a region of it."""
        return list(compress(super().carriers, self.row["regions"]))

    @property
    def outcomes(self) -> Outcomes:
        """The results of the tests that show the model's reliance."""
        pairs = self.row["pairs"]
        return {
            test: [(pair["hit"], pair["hit_control"]) for pair in pairs if pair["test"] == test]
            for test in (effect.test for effect in self.decisive_effects)
        }

    @property
    def is_measurable(self) -> bool:
        """Whether it has a direction in the space of the model's features."""
        return bool(self.profile.get("direction"))

    def measure_presence(self, rows: pa.Table) -> np.ndarray | None:
        """Score images along its direction, from halfway between its class and the others."""
        direction_D = np.array(self.profile["direction"], np.float32)
        score_n, start = np.full(len(rows), np.nan), 0
        for chunk in rows["embedding"].chunks:
            embeddings_nD = np.asarray(chunk.flatten(), np.float32).reshape(-1, len(direction_D))
            score_n[start + np.flatnonzero(chunk.is_valid())] = embeddings_nD @ direction_D
            start += len(chunk)
        is_own_n = np.asarray(rows["label"]) == self.target
        if is_own_n.all() or not is_own_n.any():
            return None
        own, other = np.nanmedian(score_n[is_own_n]), np.nanmedian(score_n[~is_own_n])
        return score_n - (own + other) / 2 if own > other else None

    def state(self, class_name: str) -> str:
        """Say in one sentence that the model relies on it."""
        name = sentences.format_name(self)
        return f"The model tells {class_name} by something{name} that is not the object."

    def describe(self, class_name: str) -> str:
        """Give the results of the tests that decide about it, with their caveats."""
        caveats = sentences.list_caveats(self, class_name)
        return " ".join([sentences.describe_concept(self, class_name), *caveats])

    def describe_presence(self, class_name: str) -> tuple[str, str]:
        """Name the images that have it, and those that lack it."""
        name = f"{self.id}{sentences.format_name(self)}"
        return f"with {name}", f"without {name}"

    def render_sheet(self, stored: "StoredFindings", gallery_link: str, *, has_images: bool) -> str:
        """Return the HTML with its cut-outs and its tests."""
        return render_concept_sheet(stored, self, has_images=has_images)

    def _list_members(self) -> list[int]:
        """Return the indices of `images` among the tested images."""
        return [member for member, cells in enumerate(self.row["regions"]) if cells]


class Context(Concept):
    """Everything outside the objects of a class. It has only the test `alone`."""

    @property
    def kind(self) -> str:
        """The word `context`."""
        return "context"

    @property
    def id(self) -> str:
        """A name such as `context-701`."""
        return f"context-{self.target}"

    @property
    def description(self) -> str:
        """The context in a few words."""
        return "the context around the object"

    @property
    def wording(self) -> Wording:
        """The words from which the common sentences about it are built."""
        return sentences.CONTEXT_WORDING

    @property
    def counts(self) -> tuple[int, int]:
        """The images that keep their class without the object, and all tested images."""
        return len(self._list_members()), len(self.row["pairs"])

    def state(self, class_name: str) -> str:
        """Give the rate of the class with the object hidden."""
        effect = self.effects["alone"]
        return (
            f"The model tells {class_name} by the background{sentences.format_name(self)}. With "
            f"the object hidden, {format_percent(effect.rate)} of its images are still called "
            f"{class_name}, but only {effect.control_rate.value:.0%} of other images are."
        )

    def describe(self, class_name: str) -> str:
        """Give the result of its test, with its caveats."""
        caveats = sentences.list_caveats(self, class_name)
        return " ".join([sentences.describe_context(self, class_name), *caveats])

    def describe_presence(self, class_name: str) -> tuple[str, str]:
        """Name the images that have this background, and those that lack it."""
        name = sentences.format_name(self)
        return (
            f"on the usual background of {class_name}{name}",
            f"without their usual background{name and f' (not {self.name}, model-labelled)'}",
        )

    def render_sheet(self, stored: "StoredFindings", gallery_link: str, *, has_images: bool) -> str:
        """Return the HTML with its pictures and the concepts that lie in it."""
        return render_context_sheet(stored, self, has_images=has_images)

    def _list_members(self) -> list[int]:
        return sorted(pair["image"] for pair in self.row["pairs"] if pair["hit"])


def separate_contexts(concepts: Sequence[Concept]) -> tuple[list[Concept], list[Concept]]:
    """Return the contexts, and the concepts proper."""
    return (
        [concept for concept in concepts if isinstance(concept, Context)],
        [concept for concept in concepts if not isinstance(concept, Context)],
    )


def count_tests(concepts: Sequence[Concept]) -> int:
    """Count the planned tests, whether they have finished or not."""
    return sum(len(concept.unfinished_tests.union(concept.effects)) for concept in concepts)


def judge_concepts(
    steps: Sequence[tuple[Sequence[Group], pa.Table]],
    usual_log_odds: Mapping[int, float],
    marks: Mapping[str, str],
    confidence: float,
    postponed_rows: Sequence[Row] = (),
    n_other_tests: int = 0,
) -> list[Concept]:
    """Estimate the effects of all contexts and concepts, and correct for the number of tests.

    The correction covers every test of every class, whatever the role of its concept. The user
    may therefore mark concepts after seeing their results.

    Args:
        steps: The classes and the rows of the context step and of the concept step.
        usual_log_odds: For each predicted class, the median log-odds of the images that get it.
        marks: The role that the user has given to concepts, by their ID.
        confidence: The confidence level of the intervals.
        postponed_rows: The rows of the step `object_concepts`.
        n_other_tests: The number of swaps, which belong to the same family of tests.

    Returns:
        The contexts, and the concepts that some image has, by class.
    """
    later_pairs = {(row["finding"], row["objective"]): row["pairs"] for row in postponed_rows}
    concepts: list[Concept] = []
    for groups, rows in steps:
        groups_by_name = {group["name"]: group for group in groups}
        for row in rows.to_pylist():
            if not any(row["regions"]):
                continue
            pairs = later_pairs.get((row["finding"], row["objective"])) or row["pairs"]
            measured = [pair for pair in pairs if pair["hit"] is not None]
            concept = (Context if row["objective"] == "context" else Concept)(
                group=groups_by_name[row["finding"]],
                row=row | {"pairs": measured},
                effects=_estimate_effects(measured, confidence),
                confidence=confidence,
                usual_log_odds=usual_log_odds[row["prediction"]],
                n_choices=len(usual_log_odds) if row["without"] in usual_log_odds else None,
                unfinished_tests=frozenset(pair["test"] for pair in pairs if pair["hit"] is None),
                is_postponed=bool(pairs) and row["pairs"][0]["hit"] is None,
            )
            concepts.append(replace(concept, mark=marks.get(concept.id)))
    concepts.sort(key=lambda concept: (concept.target, concept.row["objective"]))
    return _add_suspicion(_add_p_values(concepts, count_tests(concepts) + n_other_tests))


def _add_p_values(concepts: Sequence[Concept], n_tests: int) -> list[Concept]:
    """Correct the p value of each test for all planned tests. A stopped test gets the value 1.

    The postponed tests count in the number of tests. Their results do not loosen the correction of
    the other tests, so the verdict is the same before and after they have run.
    """
    finished = {
        (index, test): effect.p_value
        for index, concept in enumerate(concepts)
        for test, effect in concept.effects.items()
        if test not in concept.unfinished_tests
    }
    deciding = {key: value for key, value in finished.items() if not concepts[key[0]].is_postponed}
    corrected: dict[tuple[int, str], float] = {}
    for tests in (finished, deciding):
        corrected |= zip(tests, correct_p_values(list(tests.values()), n_tests), strict=True)
    return [
        replace(
            concept, p_values={test: corrected.get((index, test), 1.0) for test in concept.effects}
        )
        for index, concept in enumerate(concepts)
    ]


def select_concept_findings(concepts: Sequence[Concept]) -> list[Concept]:
    """Select the contexts and concepts that are not the object, but that the model relies on.

    Returns:
        The findings, the most severe first. If the whole context of a class is a finding, its
        parts are not listed again unless the user has marked them.
    """
    relied_on = [
        concept for concept in concepts if concept.role == "context" and concept.is_relied_on
    ]
    classes = {concept.target for concept in relied_on if concept.kind == "context"}
    findings = [
        concept
        for concept in relied_on
        if concept.kind == "context" or concept.mark or concept.target not in classes
    ]
    return sorted(findings, key=lambda concept: (-concept.severity, concept.id))


def _estimate_effects(pairs: Sequence[Row], confidence: float) -> dict[str, Effect]:
    """Return the effect of each test that has pairs."""
    pairs_by_test = {test: [pair for pair in pairs if pair["test"] == test] for test in TESTS}
    return {
        test: estimate_effect(test, test_pairs, confidence)
        for test, test_pairs in pairs_by_test.items()
        if test_pairs
    }


def _add_suspicion(concepts: Sequence[Concept]) -> list[Concept]:
    """Guess which concepts of unknown role are context that the model relies on.

    Such a concept gives the class alone, but unlike the object it hardly counts beside another
    object. The guess is therefore the change of prediction in the test `alone`, times how much less
    the concept does in the test `added` than the strongest concept of its class.
    """

    def measure_added(concept: Concept) -> float:
        """Return the concept's gain of log-odds on other images, for a region of the same area."""
        effect = concept.effects.get("added")
        return max(0.0, effect.log_odds_change.value) / concept.row["share"] if effect else 0.0

    strongest = defaultdict[int, float](lambda: 1e-9)
    for concept in concepts:
        strongest[concept.target] = max(strongest[concept.target], measure_added(concept))

    def guess(concept: Concept) -> float:
        """Return the suspicion. It is 0 unless the region alone clearly gives the class."""
        alone = concept.effects.get("alone")
        if alone is None or not alone.changes_predictions:
            return 0.0
        if concept.is_faint(alone) or not concept.beats_blank_image:
            return 0.0
        weakness = 1 - measure_added(concept) / strongest[concept.target]
        return alone.change.value * weakness

    return [
        replace(concept, suspicion=guess(concept)) if concept.role == "unknown" else concept
        for concept in concepts
    ]
