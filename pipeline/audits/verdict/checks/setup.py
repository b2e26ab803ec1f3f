"""Check that the audit has judged held-out images, with the right classes and preprocessing."""

import shlex

from ..audit_setup import AuditSetup
from ..audited_data import FOLD_WARNING, TRAINING_WARNING
from ..measurements import Measurements
from ..statements import Statement
from .base import Check, CheckResult, Problem, needs_labels


class Setup(Check):
    """Turns the warnings about the audit's set-up into problems. Training images block."""

    name = "setup"
    title = "set-up of the model and the split"
    question = "validity"

    def run(self, verdict: Measurements) -> CheckResult:
        """Return a problem for each warning, and name the held-out splits that were not judged."""
        setup = verdict.setup
        problems = list(map(_weigh_warning, setup.warnings))
        if choice := setup.split_choice or _describe_other_splits(setup):
            title = "several splits could be the held-out images"
            problems.append(Problem(severity="note", title=title, text=choice))
        details = [Statement(text) for text in (*setup.readings, choice) if text]
        reason = "" if setup.warnings else _explain_gap(verdict)
        return CheckResult(problems=problems, reason=reason, details=details)


def _explain_gap(verdict: Measurements) -> str:
    """Say why the model was not checked against the labels, or return an empty string."""
    if verdict.setup.skips_label_check:
        return "With label_check=skip, the class order and the preprocessing were not checked."
    return needs_labels(verdict)


def _describe_other_splits(setup: AuditSetup) -> str:
    """Return the sentence for an audit of an earlier release, which has stored no reason."""
    choices = " or ".join(shlex.quote(f"dataset.split={name}") for name in setup.other_splits)
    return choices and f"Only the split “{setup.split}” was judged. For another, add {choices}."


def _weigh_warning(warning: str) -> Problem:
    if warning == TRAINING_WARNING:
        title = "these seem to be training images"
    elif warning.startswith(FOLD_WARNING):
        title = "training images may be among them"
    else:
        return Problem(severity="risk", title="the set-up of the audit is in doubt", text=warning)
    step = Statement("Audit images that the model was not trained on.")
    return Problem(severity="blocker", title=title, text=warning, cost=1.0, step=step)
