"""Check whether the model relies on backgrounds, marks, the edge or other spurious features.

The four checks share their rule and their wording, and differ in the findings that they cover.
"""

import re
import shlex
from abc import abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, ClassVar

from ....core.system.counts import format_count
from ...findings.base.paired_tests import PairedShortcut
from ...findings.coverage import (
    OUT_OF_BUDGET,
    describe_budget,
    describe_unreached_tests,
    describe_untested_contexts,
)
from ...findings.cues.result import has_enough_test_images
from ...findings.effects.wording import format_percent
from ...findings.locating.phrases import may_need_another_phrase
from ...findings.manifest import get_located
from ...findings.options import NO_BUDGET
from ...findings.results import AnyFinding, StoredFindings
from ...findings.row_views import TrialRow
from ...findings.rows import BOXES_FILE
from ...findings.sampling import take_in_turn
from ...findings.swaps.edge import Edge as EdgeKind
from ..failure_groups import FailureGroup
from ..measurements import Measurements
from ..statements import MAX_LISTED_ENTRIES, Statement, truncate_statements
from .base import N_PICTURES, Check, CheckResult, Picture, Problem
from .severity import Harm
from .unconfirmed import FlipBound, bound_paired_tests, bound_trials, judge_bounds

MIN_CLEAR_LOSS = 0.1
"""A loss in a stress test counts in full only if its interval starts above this value. Otherwise
the lower end of the interval counts, or 0 if that end is negative."""


class ShortcutCheck(Check):
    """The base of the checks that each cover one family of findings."""

    section = "Why?"
    subject: ClassVar[str]
    """One shortcut of the family, with its article."""
    kinds: ClassVar[str]
    """The whole family, as words that can follow "rely on"."""
    steps: ClassVar[Sequence[str]] = ()
    """The steps of the search whose unreached tests leave this check not tested."""

    @abstractmethod
    def list_candidates(self, stored: StoredFindings) -> Sequence[AnyFinding]:
        """Return the family's results, whether they are findings or not."""

    @abstractmethod
    def explain_gap(self, stored: StoredFindings) -> str:
        """Return a sentence on what the search has not tested, or an empty string."""

    def bound_effects(self, verdict: Measurements) -> Iterator[FlipBound]:
        """Yield how many predictions each of the family's tests leaves a shortcut to change."""
        return bound_paired_tests(
            candidate
            for candidate in self.list_candidates(verdict.stored)
            if isinstance(candidate, PairedShortcut)
        )

    def run(self, verdict: Measurements) -> CheckResult:
        """Return one problem for the findings that differ only in their class."""
        stored = verdict.stored
        if not stored.manifest.get("evidence") or "not_searched" in stored.manifest:
            return CheckResult(reason=stored.verdict)
        ids = {candidate.id for candidate in self.list_candidates(stored)}
        by_subject: dict[str, list[AnyFinding]] = {}
        for finding in stored.findings:
            if finding.id in ids:
                by_subject.setdefault(finding.wording.subject, []).append(finding)
        if not by_subject:
            unreached = describe_unreached_tests(stored.manifest)
            if phrases := [unreached[step] for step in self.steps if step in unreached]:
                result = CheckResult(reason=f"The budget did not cover {' or '.join(phrases)}.")
            elif reason := self.explain_gap(stored):
                result = CheckResult(reason=reason)
            else:
                result = judge_bounds(verdict, self.subject, self.bound_effects(verdict))
            return replace(result, is_partly_tested=bool([*self.bound_effects(verdict)]))
        details = [_state_findings(verdict, findings) for findings in by_subject.values()]
        return CheckResult(
            problems=[_weigh_findings(verdict, findings) for findings in by_subject.values()],
            details=truncate_statements(details, "findings.csv"),
        )


class Backgrounds(ShortcutCheck):
    """Checks for reliance on backgrounds. It also writes the summary of all shortcut findings."""

    name = "backgrounds"
    title = "reliance on backgrounds"
    subject = "a background"
    kinds = "backgrounds"

    def list_candidates(self, stored: StoredFindings) -> Sequence[AnyFinding]:
        """Return the context of each class."""
        return stored.contexts

    def explain_gap(self, stored: StoredFindings) -> str:
        """Name the first classes whose context was not tested, with the reason."""
        untested = describe_untested_contexts(stored.untested_contexts, stored.format_class)
        return next(iter(untested), "" if stored.contexts else "No background was tested.")

    def run(self, verdict: Measurements) -> CheckResult:
        """Add every reason for an untested context, and the advice on boxes."""
        result, stored = super().run(verdict), verdict.stored
        untested = describe_untested_contexts(stored.untested_contexts, stored.format_class)
        details = [
            *(result.details if stored.findings else [Statement(stored.verdict)]),
            *truncate_statements(list(map(Statement, untested)), "report/verdict.json"),
        ]
        advice = [*advise_on_budget(verdict), *_advise_on_boxes(verdict)]
        return replace(result, details=details, advice=advice)

    def build_record(self, verdict: Measurements) -> Mapping[str, Any]:
        """Return the keys `findings`, for all families, `budget` and `contexts_not_tested`."""
        return {
            "findings": [
                {"class": verdict.name_class(finding.target)}
                | finding.summary
                | {"statement": describe_finding(verdict, finding)}
                for finding in verdict.findings
            ],
            "budget": {
                "passes": verdict.stored.manifest.get("budget"),
                "spent": verdict.stored.manifest.get("spent"),
                "not_covered": list(describe_unreached_tests(verdict.stored.manifest).values()),
            },
            "contexts_not_tested": [
                {"class": verdict.name_class(target), "reason": reason}
                for target, reason in verdict.stored.untested_contexts.items()
            ],
        }


class Marks(ShortcutCheck):
    """Checks for reliance on marks, colours, positions and overlaid patterns."""

    name = "marks"
    title = "reliance on stamps and tints"
    subject = "a mark or a colour"
    kinds = "stamps and tints"
    steps = ("screenings", "trials")

    def list_candidates(self, stored: StoredFindings) -> Sequence[AnyFinding]:
        """Return the cues."""
        return stored.cues

    def bound_effects(self, verdict: Measurements) -> Iterator[FlipBound]:
        """Yield the bounds of the suspected cues."""
        trials = map(TrialRow.read, verdict.stored.trials.to_pylist())
        return bound_trials(trials, verdict.confidence)

    def run(self, verdict: Measurements) -> CheckResult:
        """Add a suspected risk if a promising cue got no trial, and no other is a finding."""
        result = super().run(verdict)
        n_open = verdict.stored.manifest.get("open_candidates")
        if result.problems or not n_open:
            return result
        suspects = format_count(n_open, "suspected shortcuts")
        text = (
            f"In a quick screening, the model reacted to {suspects} (marks or colours). "
            "The budget did not cover the test that could confirm this."
        )
        problem = Problem(severity="risk", title="it may rely on a mark or a colour", text=text)
        return replace(result, problems=[problem])

    def explain_gap(self, stored: StoredFindings) -> str:
        """Say so if groups were left out, or if the images are too few for a test."""
        if n_untried := stored.manifest.get("untried"):
            return f"The search for stamps and tints left out {format_count(n_untried, 'groups')}."
        is_tested = stored.manifest.get("groups") and has_enough_test_images(stored.trials)
        return "" if is_tested else "The images are too few to look for stamps and tints."


class Edge(ShortcutCheck):
    """Checks for reliance on the edge of the image, where devices leave their traces."""

    name = "edge"
    title = "reliance on the image border"
    subject = "an image border"
    kinds = "the image border"
    steps = ("swaps",)

    def list_candidates(self, stored: StoredFindings) -> Sequence[AnyFinding]:
        """Return the tests of the edge."""
        return [swap for swap in stored.swaps if swap.kind == EdgeKind.name]

    def explain_gap(self, stored: StoredFindings) -> str:
        """Say so if the edge of no class was tested."""
        return "" if self.list_candidates(stored) else "The edge of no class was tested."


class OtherShortcuts(ShortcutCheck):
    """Checks for reliance on concepts beside the object, and on plugins' kinds of shortcut."""

    name = "other_shortcuts"
    title = "reliance on nearby objects"
    subject = "another thing beside the object"
    kinds = "other things beside the object"
    steps = ("concepts", "swaps")

    def list_candidates(self, stored: StoredFindings) -> Sequence[AnyFinding]:
        """Return the concepts, and the tests of plugins' kinds."""
        return [*stored.parts, *(swap for swap in stored.swaps if swap.kind != EdgeKind.name)]

    def explain_gap(self, stored: StoredFindings) -> str:
        """Say so if nothing could have become a finding."""
        if any(candidate.role != "unknown" for candidate in self.list_candidates(stored)):
            return ""
        return "No concept was tested that is known to be the object or to lie beside it."


def describe_finding(verdict: Measurements, finding: AnyFinding) -> str:
    """Return the results of a finding's main test and stress test, and the mistakes it causes."""
    name = verdict.stored.quote_class(finding.target)
    return f"{finding.state(name)} {finding.describe_cost(name)}"


def _find_misled_group(verdict: Measurements, finding: AnyFinding) -> FailureGroup | None:
    """Return the worst error slice that the presence or the absence of a shortcut defines."""
    groups = (group for group in verdict.failure_groups if group.attribute == finding.id)
    return max(groups, key=lambda group: group.error_rate, default=None)


def _measure_harm(verdict: Measurements, finding: AnyFinding) -> Harm:
    """Count the mistakes of a shortcut on real images and in its stress test.

    Without that test, nothing bounds its cost. A true feature of the class is missed wherever it
    is absent too, so whatever may be the object counts only by the mistakes that it causes.
    """
    _, n_caused = finding.cost
    recall = verdict.class_accuracies.get(finding.target)
    caused_share = min(1.0, n_caused / (recall.n if recall else verdict.n_images))
    if finding.may_be_object:
        return Harm(avoidable_share=caused_share)
    group = _find_misled_group(verdict, finding)
    # The loss on a handful of images counts only by its lower bound.
    losses = (x.loss.value if x.loss.low > MIN_CLEAR_LOSS else x.loss.low for x in finding.stress)
    return Harm(
        real_rate=group.error_rate.value - group.rest_error_rate.value if group else 0.0,
        edited_rate=max(losses, default=1.0),
        avoidable_share=caused_share,
    )


def _weigh_findings(verdict: Measurements, findings: Sequence[AnyFinding]) -> Problem:
    """Present the findings of one kind by the heaviest of them."""
    weighed = ((finding, _measure_harm(verdict, finding)) for finding in findings)
    worst, harm = max(weighed, key=lambda entry: (entry[1].is_blocking, entry[1].cost))
    name = classes = verdict.stored.quote_class(worst.target)
    if n_others := len({finding.target for finding in findings}) - 1:
        classes += f" and {format_count(n_others, 'other classes')}"
    text = worst.state(name)
    # A loss within the noise would seem to contradict the finding, which rests on another test.
    if worst.stress and (stress := worst.stress[0]).loss.low > 0:
        edit = f"removed or replaced in {stress.n} images of the class"
        if stress.test == "added":
            edit = f"put into {stress.n} images of other classes"
        text = (
            f"The model uses {worst.wording.subject} as a cue for {name}. With that cue {edit}, "
            f"the model is right on {format_percent(stress.accuracy)} of them, against "
            f"{stress.control_accuracy.value:.0%} after a similar edit that neither adds nor "
            "removes the cue."
        )
    if group := _find_misled_group(verdict, worst):
        rate = group.error_rate
        text += f" It fails on {rate.n_counted} of {rate.n} unedited images where the cue misleads."
    if n_caused := round(worst.cost[1]):
        text += f" In all, the cue causes about {format_count(n_caused, 'real mistakes')}."
    elif worst.may_be_object:
        text += " That may be a true feature of the object, so look at the pictures."
    roles = ("original", "edited to mislead", "neutral edit")
    pictures = [
        Picture(tile, f"{role}: predicted {verdict.stored.quote_class(prediction)}")
        for role, (tile, prediction) in zip(roles, worst.stress_example, strict=False)
    ]
    shown = [Picture(tile, worst.wording.caption) for tile in worst.pictures]
    extent = "takes a shortcut, telling" if harm.is_blocking else "partly tells"
    return Problem(
        severity=harm.severity,
        title=f"it {extent} {classes} by {worst.wording.subject}",
        text=text,
        cost=harm.cost,
        pictures=pictures or shown[:N_PICTURES],
        step=Statement(worst.wording.advice),
    )


def _state_findings(verdict: Measurements, findings: Sequence[AnyFinding]) -> Statement:
    """State the most costly finding of a kind in full, and the others by their stress tests."""
    first, *others = findings
    text = f"{first.id}: {describe_finding(verdict, first)}"
    if others:
        listed = [_abridge(verdict, finding) for finding in others[:MAX_LISTED_ENTRIES]]
        if n_more := len(others) - len(listed):
            listed.append(f"{n_more} more in findings.csv")
        text += f" The model also relies on {first.wording.subject} for {', '.join(listed)}."
    tiles = list(take_in_turn(finding.pictures for finding in findings))
    return Statement(text, tiles=tiles, caption=first.wording.caption)


def _abridge(verdict: Measurements, finding: AnyFinding) -> str:
    """Return the class of a finding, with its ID and its cost in brackets."""
    details = [finding.id]
    for _, _, accuracy, control, _ in finding.stress[:1]:
        details.append(f"{accuracy.value:.0%} right under stress against {control.value:.0%}")
    if finding.impact and finding.impact.caused:
        details.append("a cause of mistakes")
    return f"{verdict.stored.quote_class(finding.target)} ({'; '.join(details)})"


def advise_on_budget(verdict: Measurements) -> list[Statement]:
    """Return what the budget has left out, with the command that continues from the stored rows."""
    if not (gap := describe_budget(verdict.stored.manifest)):
        return []
    setting = f"findings.budget={NO_BUDGET}"
    words = [word for word in verdict.setup.command if not word.startswith("findings.budget=")]
    action = "To resume without that limit, " + ("run:" if words else "repeat the audit with:")
    return [Statement(f"{gap} {action}", shlex.join([*words, setting]))]


def _advise_on_boxes(verdict: Measurements) -> list[Statement]:
    """Return how to get the untested contexts tested, and how to check located boxes."""
    stored = verdict.stored
    located = get_located(stored.manifest)
    advice = []
    uses_boxes = located["objects"] and any(entry.needs_objects for entry in verdict.findings)
    if uses_boxes:
        text = (
            "A network drew the boxes around the objects. Look at them in the report, and if they "
            f"miss the objects, correct {BOXES_FILE} and give it as dataset.boxes."
        )
        advice.append(Statement(text))
    if stored.manifest.get("object_problems"):
        advice.append(Statement("Correct the boxes or masks as described above, and audit again."))
    elif set(stored.untested_contexts.values()) - {OUT_OF_BUDGET} and not uses_boxes:
        text = "To test the backgrounds, give boxes around the objects as dataset.boxes=<path>"
        problems = {int(label): entry["problem"] for label, entry in located["classes"].items()}
        targets = [label for label in problems if may_need_another_phrase(problems[label])]
        if targets and "phrases" in stored.manifest:  # That step tells photographs from scans.
            target = targets[0]
            name = verdict.name_class(target)
            key = name if re.fullmatch(r"\w+", name) else target
            setting = shlex.quote(f"findings.phrases.{key}=<what the object is>")
            advice.append(Statement(f"{text}, or tell the detector what to look for:", setting))
        elif targets and not located["problem"]:
            hint = "Everyday objects can instead be named in the setting findings.phrases."
            advice.append(Statement(f"{text}. {hint}"))
        elif stored.evidence["object_share"].null_count == len(stored.evidence):
            advice.append(Statement(f"{text}."))
    return advice
