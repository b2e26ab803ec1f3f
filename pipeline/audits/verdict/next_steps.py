"""List what to do next: the steps against the heaviest problems, and then the remedies."""

from .advice import (
    advise_on_backbone,
    advise_on_field_images,
    advise_on_repair,
    advise_on_threshold,
)
from .checks.giveaways import Giveaways
from .results import Verdict
from .statements import Statement


def list_advice(verdict: Verdict) -> list[Statement]:
    """Return the next steps."""
    problems = [x for x in verdict.problems if x.severity != "note" or x.check == Giveaways.name]
    if (confounders := verdict.checks.get(Giveaways.name)) and confounders.status != "passed":
        # Any remedy that is fitted to these images would inherit their confounder.
        problems.sort(key=lambda x: x.severity != "blocker" and x.check != Giveaways.name)
    advice = [problem.step for problem in problems if problem.step]
    if verdict.overall is None:
        advice.append(Statement("Put the images into a folder for each class, and audit again."))
    if not verdict.labelled.outcomes.list_thresholded_classes():
        advice += advise_on_threshold(verdict)
    advice += [step for result in verdict.checks.values() for step in result.advice]
    advice += advise_on_field_images(verdict)
    advice += advise_on_repair(verdict)
    advice += advise_on_backbone(verdict)
    return list({step.text: step for step in advice}.values()) or [
        Statement("Audit harder images, such as those of another camera, site or season.")
    ]
