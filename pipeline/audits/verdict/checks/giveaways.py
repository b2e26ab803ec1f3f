"""Check whether a confounder, such as the image size, could explain the model's accuracy."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, get_args

from ....core.system.counts import format_count
from ...findings.effects.wording import format_percent
from ..giveaways import MAX_CLASSES, MIN_CLASS_UNITS, Giveaway, list_examined_classes
from ..measurements import Measurements
from ..statements import Statement, truncate_statements
from .base import (
    Check,
    CheckResult,
    Picture,
    Problem,
    Severity,
    needs_descriptions,
    needs_several_classes,
)

MIN_EXPLAINED_SHARE = 0.8
"""A property can explain the accuracy if it reaches this share of the model's lead over chance."""
MIN_BACKDROP_ACCURACY = 0.85
"""Below this, enough images lie on another class's backdrop to show what the model does there."""
CORNER_SHORTCUTS = ("context", "edge")
"""The kinds of findings which show that the model looks at the corners."""
MEANINGS = {
    "file": "The classes probably come from different sources.",
    "corners": "The classes were probably photographed in different conditions.",
    "column": "Unless it restates the label, a model can learn it in place of the class.",
}
COULD_MISS = (
    "an irrelevant image property (a confounder) that alone gives a balanced accuracy of {:.0%}"
)
DOUBT = (
    "The centre tells the class as well as the corners do, so a texture or a scene that fills the "
    "picture cannot be told from a difference of the camera, the light or the stain."
)
DOUBTFUL_TITLE = "the colour alone may give the label away"
OTHER_SOURCE = "Audit images from another source, such as another camera or site."
OTHER_SOURCE_ADVICE = OTHER_SOURCE + " They show whether the model depends on {}."


class Giveaways(Check):
    """Checks for confounders: file properties, corners or columns that predict the label."""

    name = "giveaways"
    title = "confounders"
    needs = (needs_several_classes, needs_descriptions)
    question = "validity"

    def run(self, verdict: Measurements) -> CheckResult:
        """Return a problem for the strongest property of each source."""
        properties = verdict.measured_properties
        doubtful = [x for x in properties if x.may_be_object and _can_explain(verdict, x)]
        weaker = [x for x in properties if x.is_predictive or _is_risk(verdict, x)]
        strongest: dict[str, Problem] = {}
        for entry in (*verdict.giveaways, *doubtful, *weaker):
            is_weighed = entry in verdict.giveaways or entry in doubtful
            problem = (_weigh_giveaway if is_weighed else _state_giveaway)(verdict, entry)
            strongest[entry.source] = min(strongest.get(entry.source, problem), problem, key=_rank)
        problems = list(strongest.values())
        is_failed = any(x.severity != "note" and x.title != DOUBTFUL_TITLE for x in problems)
        reason = "" if is_failed else DOUBT if doubtful else _explain_gap(verdict)
        details = [Statement(describe_giveaway(entry)) for entry in verdict.giveaways]
        bound = max((entry.balanced_accuracy.high for entry in properties), default=None)
        return CheckResult(
            problems=_drop_repeated_advice(problems),
            reason=reason,
            could_miss=COULD_MISS.format(bound) if bound else "",
            details=truncate_statements(details, "report/verdict.json"),
        )

    def build_record(self, verdict: Measurements) -> Mapping[str, Any]:
        """Return the key `giveaways`."""
        records = [
            {
                "kind": entry.kind,
                "description": entry.description,
                **entry.balanced_accuracy.to_columns("balanced_accuracy"),
                "chance": entry.chance,
                "statement": describe_giveaway(entry),
            }
            for entry in verdict.giveaways
        ]
        return {"giveaways": records}


def describe_giveaway(giveaway: Giveaway) -> str:
    """Say how well a confounder predicts the label, and which of its values marks a class."""
    return (
        f"{giveaway.example} From {giveaway.description} alone, the label is guessed with a "
        f"balanced accuracy of {format_percent(giveaway.balanced_accuracy)}, where chance is "
        f"{giveaway.chance:.0%}."
    ).strip()


def _rank(problem: Problem) -> int:
    return get_args(Severity).index(problem.severity)


def _drop_repeated_advice(problems: Sequence[Problem]) -> list[Problem]:
    """Keep the advice to audit images from another source only on the most severe problem."""
    asking = [x for x in problems if x.step and x.step.text.startswith(OTHER_SOURCE)]
    asking.sort(key=lambda problem: (_rank(problem), -problem.cost))
    return [replace(x, step=None) if x in asking[1:] else x for x in problems]


def _explain_gap(verdict: Measurements) -> str:
    """Say why the search cannot exclude a harmful confounder, or return an empty string."""
    n_classes = len(verdict.labelled.numbered_classes[0])
    if n_skipped := n_classes - len(list_examined_classes(verdict.labelled.sampled)):
        return (
            f"The search for confounders left out {format_count(n_skipped, 'classes')}. It takes "
            f"at most {MAX_CLASSES} classes, each with {MIN_CLASS_UNITS} independent images."
        )
    if n_classes < 2:
        return "The search for confounders needs images of two classes."
    for entry in verdict.measured_properties:
        if _may_explain(verdict, entry):
            return f"{describe_giveaway(entry)} There are too few images to rule out a confounder."
    return ""


def _compute_harmful_accuracy(verdict: Measurements, giveaway: Giveaway) -> float:
    """Return the balanced accuracy from which a property can explain that of the model."""
    lead = (verdict.balanced_accuracy or 0) - giveaway.chance
    return giveaway.chance + MIN_EXPLAINED_SHARE * lead


def _may_explain(verdict: Measurements, giveaway: Giveaway) -> bool:
    """Return whether the upper end of a property's interval could explain the accuracy."""
    return giveaway.balanced_accuracy.high >= _compute_harmful_accuracy(verdict, giveaway)


def _is_risk(verdict: Measurements, giveaway: Giveaway) -> bool:
    """Return whether a property certainly beats chance, and may explain the accuracy."""
    return giveaway.balanced_accuracy.low > giveaway.chance and _may_explain(verdict, giveaway)


def _explains_all(verdict: Measurements, giveaway: Giveaway) -> bool:
    return giveaway.balanced_accuracy.value >= _compute_harmful_accuracy(verdict, giveaway)


def _can_explain(verdict: Measurements, giveaway: Giveaway) -> bool:
    return _explains_all(verdict, giveaway) or giveaway.singled_out_class is not None


def _state_measurement(giveaway: Giveaway) -> str:
    return (
        f"{giveaway.description[0].upper()}{giveaway.description[1:]} alone tells the class with a "
        f"balanced accuracy of {giveaway.balanced_accuracy.value:.0%}, where guessing gives "
        f"{giveaway.chance:.0%}."
    )


def _state_giveaway(verdict: Measurements, giveaway: Giveaway) -> Problem:
    """State a measurement that is too weak or too uncertain to block the model."""
    meaning = "That is too little to explain the model's accuracy, but it may contribute."
    if is_risk := _is_risk(verdict, giveaway):
        meaning = "That may be enough to explain most of the model's accuracy."
    return Problem(
        severity="risk" if is_risk else "note",
        title="the data partly gives the label away",
        text=f"{_state_measurement(giveaway)} {meaning}",
        cost=giveaway.balanced_accuracy.value - giveaway.chance,
        pictures=[Picture(*example) for example in giveaway.examples],
        step=Statement(OTHER_SOURCE_ADVICE.format(giveaway.description)),
    )


def _weigh_giveaway(verdict: Measurements, giveaway: Giveaway) -> Problem:
    """Weigh a property by whether it can explain the accuracy, and whether the model uses it."""
    accuracy = giveaway.balanced_accuracy.value
    explains_all, can_explain = _explains_all(verdict, giveaway), _can_explain(verdict, giveaway)
    is_used = giveaway.source == "corners" and any(
        finding.kind in CORNER_SHORTCUTS for finding in verdict.findings
    )
    stated = _state_giveaway(verdict, giveaway)
    if not can_explain and not is_used:
        return stated
    text = _state_measurement(giveaway)
    first_step = OTHER_SOURCE_ADVICE.format(giveaway.description)
    if giveaway.singled_out_class is not None and not explains_all:
        text += f" It sets {verdict.stored.quote_class(giveaway.singled_out_class)} apart."
    if giveaway.may_be_object:
        step = f"{first_step} Also check that all classes were recorded under the same conditions."
        text += f" {DOUBT}"
        return replace(
            stated, severity="risk", title=DOUBTFUL_TITLE, text=text, step=Statement(step)
        )
    severity: Severity = "risk"
    text += f" {MEANINGS[giveaway.source]}"
    # Scenery goes with the classes of most photographs, and a column may restate the label.
    is_artefact = is_used or (giveaway.is_backdrop and accuracy >= MIN_BACKDROP_ACCURACY)
    if (giveaway.source == "file" and can_explain) or (is_artefact and explains_all):
        severity = "blocker"
    classes = "both classes" if len(verdict.class_accuracies) == 2 else "all classes"
    step = (
        f"Collect {classes} from one source and under the same conditions, so that "
        f"{giveaway.description} no longer gives the label away. Retrain, and audit again."
    )
    if not is_used:  # Only the data has been tested, and not the model.
        step = f"{first_step} If it does, collect {classes} under the same conditions, and retrain."
    if giveaway.source == "column":
        step = f"Check whether {giveaway.description} restates the label."
    title = "the data gives the label away" if explains_all else stated.title
    return replace(stated, severity=severity, title=title, text=text, step=Statement(step))
