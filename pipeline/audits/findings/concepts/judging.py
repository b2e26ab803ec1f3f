"""Decide which concepts and contexts the model relies on, and which concepts are the object."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace

import pyarrow as pa

from ..base.paired_tests import add_p_values, count_hypothesis_tests
from ..row_views import RegionRow
from ..rows import Group
from ..shortcut import Row
from .kinds import Context, Part
from .verdicts import Concept


def judge_concepts(
    steps: Sequence[tuple[Sequence[Group], pa.Table]],
    usual_log_odds: Mapping[int, float],
    marks: Mapping[str, str],
    confidence: float,
    postponed_rows: Sequence[Row] = (),
    n_other_tests: int = 0,
    corrects_contexts_apart: bool = False,
    n_unreached_contexts: int = 0,
) -> list[Concept]:
    """Estimate the model's reliance on each background and concept, with corrected p values.

    The correction covers every test of every class, whatever the role of its concept. The user may
    therefore mark concepts after seeing their results. The result is sorted by class, and omits the
    concepts that no image has.

    Args:
        steps: The classes and the rows of the context step and of the concept step.
        usual_log_odds: For each predicted class, the median log-odds of the images that get it.
        marks: The role that the user has given to concepts, by their ID.
        confidence: The confidence level of the intervals.
        postponed_rows: The rows of the step `object_concepts`.
        n_other_tests: The further tests of the same family: the swaps, and all unreached tests.
        corrects_contexts_apart: Whether the contexts are corrected only for each other.
        n_unreached_contexts: The contexts that a budget has not covered.
    """
    later_pairs = {
        (later.group_name, later.subject): later.pairs
        for later in map(RegionRow.read, postponed_rows)
    }
    concepts: list[Concept] = []
    for groups, rows in steps:
        groups_by_name = {group["name"]: group for group in groups}
        for row in rows.to_pylist():
            region = RegionRow.read(row)
            if not any(region.cells_by_image):
                continue
            pairs = later_pairs.get((region.group_name, region.subject)) or region.pairs
            measured = [pair for pair in pairs if pair["hit"] is not None]
            concept = (Context if region.subject == "context" else Part)(
                group=groups_by_name[region.group_name],
                row=row | {"pairs": measured},
                confidence=confidence,
                usual_log_odds=usual_log_odds[region.target],
                n_choices=len(usual_log_odds)
                if region.blank_prediction in usual_log_odds
                else None,
                unfinished_tests=frozenset(pair["test"] for pair in pairs if pair["hit"] is None),
                is_postponed=bool(pairs) and region.pairs[0]["hit"] is None,
            )
            concepts.append(replace(concept, mark=marks.get(concept.id)))
    concepts.sort(key=lambda concept: (concept.target, concept.region.subject))
    concepts = add_p_values(concepts, count_hypothesis_tests(concepts) + n_other_tests)
    if corrects_contexts_apart:
        # The many concepts would drown the few contexts. The family can afford both corrections,
        # because its p values are two-sided, while only reliance can be a finding.
        contexts = [concept for concept in concepts if isinstance(concept, Context)]
        apart = {
            context.id: context
            for context in add_p_values(
                contexts, count_hypothesis_tests(contexts) + n_unreached_contexts
            )
        }
        concepts = [apart.get(concept.id, concept) for concept in concepts]
    return _add_suspicion(concepts)


def select_concept_findings(concepts: Sequence[Concept]) -> list[Concept]:
    """Select the shortcuts: backgrounds and non-object concepts that the model relies on.

    The most severe comes first. If the whole context of a class is a finding, its parts are not
    listed again unless the user has marked them.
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


def _add_suspicion(concepts: Sequence[Concept]) -> list[Concept]:
    """Score how likely each concept is a shortcut, where it is unknown whether it is the object.

    A shortcut gives the class on a blank image, but unlike the object it hardly counts beside
    another object. The score is therefore the concept's effect on a blank image, times how much
    less it does on images of other classes than the strongest concept of its class.
    """

    def measure_added(concept: Concept) -> float:
        """Return the gain in log-odds per unit area when the concept is pasted on other classes."""
        effect = concept.effects.get("added")
        return max(0.0, effect.log_odds_change.value) / concept.region.share if effect else 0.0

    strongest = defaultdict[int, float](lambda: 1e-9)
    for concept in concepts:
        strongest[concept.target] = max(strongest[concept.target], measure_added(concept))

    def guess(concept: Concept) -> float:
        """Score from 0 to 1 how likely a concept is a shortcut rather than part of the object.

        The score is 0 unless the concept clearly gives the class when it is shown on a blank image.
        """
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
