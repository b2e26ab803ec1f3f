"""State what a verdict says about shortcuts."""

import re
import shlex
from collections.abc import Sequence
from itertools import chain, zip_longest

from ...core.system.counts import format_count
from ..findings.coverage import describe_untested_contexts
from ..findings.locating.phrases import may_need_another_phrase
from ..findings.manifest import get_located
from ..findings.results import AnyFinding
from ..findings.rows import BOXES_FILE
from ..findings.wording import (
    format_stress,
)
from .results import Verdict
from .statements import (
    MAX_LISTED_ENTRIES,
    Statement,
    quote_class,
    truncate_statements,
)

MAX_WARNINGS = 3


def describe_finding(verdict: Verdict, finding: AnyFinding) -> str:
    """Return the results of a finding's main test and stress test, and the mistakes it causes."""
    name = quote_class(verdict, finding.target)
    return f"{finding.state(name)} {finding.describe_cost(name)}"


def state_findings(verdict: Verdict) -> list[Statement]:
    """Return a statement for each kind of finding, and each reason for untested contexts."""
    stored = verdict.stored
    statements = [_state_kind(verdict, findings) for findings in group_findings(verdict)]
    untested = describe_untested_contexts(stored.untested_contexts, stored.format_class)
    return [
        *(truncate_statements(statements, "findings.csv") or [Statement(stored.verdict)]),
        *truncate_statements(list(map(Statement, untested)), "report/verdict.json"),
    ]


def group_findings(verdict: Verdict) -> list[list[AnyFinding]]:
    """Return the findings that differ only in their class together, the most costly first."""
    by_subject: dict[str, list[AnyFinding]] = {}
    for finding in verdict.findings:
        by_subject.setdefault(finding.wording.subject, []).append(finding)
    return list(by_subject.values())


def _state_kind(verdict: Verdict, findings: Sequence[AnyFinding]) -> Statement:
    """State the most costly finding of a kind in full, and the others by their stress tests."""
    first, *others = findings
    text = f"{first.id}: {describe_finding(verdict, first)}"
    if others:
        listed = [_abridge(verdict, finding) for finding in others[:MAX_LISTED_ENTRIES]]
        if n_more := len(others) - len(listed):
            listed.append(f"{n_more} more in findings.csv")
        text += f" The model also relies on {first.wording.subject} for {', '.join(listed)}."
    tiles = chain.from_iterable(zip_longest(*(finding.row["shown"] for finding in findings)))
    return Statement(text, tiles=list(filter(None, tiles)), caption=first.wording.caption)


def _abridge(verdict: Verdict, finding: AnyFinding) -> str:
    """Return the class of a finding, with its ID and its cost in brackets."""
    details = [finding.id]
    for _, _, accuracy, control, _ in finding.stress[:1]:
        details.append(f"{accuracy.value:.0%} right under stress against {control.value:.0%}")
    if finding.impact and finding.impact.caused:
        details.append("a cause of mistakes")
    return f"{quote_class(verdict, finding.target)} ({'; '.join(details)})"


def advise_on_boxes(verdict: Verdict) -> list[Statement]:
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
    elif stored.untested_contexts and not uses_boxes:
        text = "To test the backgrounds, give boxes as dataset.boxes=<path>"
        problems = {int(label): entry["problem"] for label, entry in located["classes"].items()}
        targets = [label for label in problems if may_need_another_phrase(problems[label])]
        if targets and "phrases" in stored.manifest:  # That step tells photographs from scans.
            target = targets[0]
            name = verdict.name_class(target)
            key = name if re.fullmatch(r"\w+", name) else target
            setting = shlex.quote(f"findings.phrases.{key}=<what the object is>")
            advice.append(Statement(f"{text}, or give a plainer name:", setting))
        elif targets and not located["problem"]:
            advice.append(Statement(f"{text}. For everyday objects, findings.phrases will do."))
        elif stored.evidence["object_share"].null_count == len(stored.evidence):
            advice.append(Statement(f"{text}."))
    return advice


def list_causes(verdict: Verdict) -> list[AnyFinding]:
    """Return the findings that cause real mistakes."""
    return [entry for entry in verdict.findings if entry.impact and entry.impact.caused]


def list_shortcut_warnings(verdict: Verdict) -> list[str]:
    """Return short sentences on the shortcuts, which stand directly below the headline."""
    warnings, kinds = [], group_findings(verdict)
    for findings in kinds[:MAX_WARNINGS]:
        first, n_classes = findings[0], len({finding.target for finding in findings})
        name = quote_class(verdict, first.target)
        classes = name if n_classes == 1 else format_count(n_classes, "classes")
        text = f"The model tells {classes} by {first.wording.subject}."
        if first.stress:
            result = format_stress(first.stress[0], first.wording, name)
            text += f" In a stress test, the accuracy is {result}."
        warnings.append(text)
    if subjects := [findings[0].wording.subject for findings in kinds[MAX_WARNINGS:]]:
        warnings.append(f"The model also relies on {', and on '.join(subjects)}.")
    return warnings
