"""State what a verdict says about shortcuts."""

import re
import shlex

from ...analysis.statistics.intervals import Interval
from ...core.system.counts import format_count
from ..findings.coverage import describe_untested_contexts
from ..findings.cue_findings import Finding
from ..findings.results import AnyFinding
from ..findings.rows import BOXES_FILE
from ..findings.wording import describe_impact, format_name, format_percent
from .results import Verdict
from .statements import (
    MAX_LISTED_ENTRIES,
    Statement,
    format_repair_command,
    quote_class,
    truncate_statements,
)


def describe_finding(verdict: Verdict, finding: AnyFinding) -> str:
    """Return the result of a finding's main test, and the mistakes that the finding causes."""
    name = quote_class(verdict, finding.target)
    if isinstance(finding, Finding):
        summary = finding.summary
        rate = format_percent(Interval(summary["put"], summary["put_low"], summary["put_high"]))
        test = (
            f"The model takes {finding.description} for {name}. Added to other images, it gives "
            f"{rate} of them that class, against {summary['put_control']:.0%} for a harmless edit."
        )
    elif finding.kind == "context":
        effect = finding.effects["alone"]
        test = (
            f"The model tells {name} by the background{format_name(finding)}. With the object "
            f"hidden, {format_percent(effect.rate)} of its images are still called {name}, but "
            f"only {effect.control_rate.value:.0%} of other images are."
        )
    else:
        test = f"The model tells {name} by something{format_name(finding)} that is not the object."
    return f"{test} {describe_impact(finding, name)}"


def state_findings(verdict: Verdict) -> list[Statement]:
    """Return a statement for each finding, and for each reason why contexts were not tested."""
    stored = verdict.stored
    statements = [
        Statement(
            f"{finding.id}: {describe_finding(verdict, finding)}",
            tiles=finding.row["shown"],
            caption=_TILE_CAPTIONS.get(finding.kind, "other images, with the cue added"),
        )
        for finding in verdict.findings
    ]
    untested = describe_untested_contexts(stored.untested_contexts, stored.format_class)
    return [
        *(truncate_statements(statements, "findings.csv") or [Statement(stored.verdict)]),
        *truncate_statements(list(map(Statement, untested)), "report/verdict.json"),
    ]


_TILE_CAPTIONS = {
    "context": "still get the class, with the object hidden",
    "concept": "the concept",
}


def advise_on_boxes(verdict: Verdict) -> list[Statement]:
    """Return how to get the untested contexts tested, and how to check located boxes."""
    stored = verdict.stored
    located = stored.manifest.get("located", {})
    advice = []
    if located.get("objects") and verdict.findings:
        text = (
            "A detector drew the boxes around the objects. Look at them in the report, and if they "
            f"miss the objects, correct {BOXES_FILE} and give it as dataset.boxes."
        )
        advice.append(Statement(text))
    if stored.manifest.get("object_problems"):
        advice.append(Statement("Correct the boxes or masks as described above, and audit again."))
    elif stored.untested_contexts and not (located.get("objects") and verdict.findings):
        text = "To test the backgrounds, give boxes as dataset.boxes=<path>"
        if located.get("classes") and not located["problem"]:
            target = next(iter(stored.untested_contexts))
            name = verdict.name_class(target)
            key = name if re.fullmatch(r"\w+", name) else target
            setting = shlex.quote(f"findings.phrases.{key}=small dog")
            advice.append(Statement(f"{text}, or say what the object is, as in:", setting))
        elif stored.evidence["object_share"].null_count == len(stored.evidence):
            advice.append(Statement(f"{text}."))
    return advice


def list_causes(verdict: Verdict) -> list[AnyFinding]:
    """Return the findings that cause real mistakes."""
    return [entry for entry in verdict.findings if entry.impact and entry.impact.caused]


def list_shortcut_warnings(verdict: Verdict) -> list[str]:
    """Return short sentences on the shortcuts, which stand directly below the headline."""
    n_findings = len(verdict.findings)
    return [f"The model relies on {format_count(n_findings, 'shortcuts')}."] if n_findings else []


def advise_on_findings(verdict: Verdict) -> list[Statement]:
    """Return how to get rid of the shortcuts. There must be a finding."""
    advice, causes = [], list_causes(verdict)
    if causes and not verdict.failure_groups:
        text = "For the next training, give the shortcut to all classes equally, or remove it."
        advice.append(Statement(text))
    text = "To weaken the shortcut without retraining, refit the last layer:"
    if not causes:
        text = f"The shortcut may cause mistakes on other data, so watch it there. {text}"
    chosen = causes[:MAX_LISTED_ENTRIES] or verdict.findings[:1]
    return [*advice, Statement(text, format_repair_command(verdict, chosen))]
