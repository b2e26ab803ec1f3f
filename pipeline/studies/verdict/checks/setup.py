"""Check that the audit has judged held-out images, with the right classes and preprocessing."""

import shlex

from ..audited_data import TRAINING_WARNING
from ..measurements import Measurements
from ..statements import Statement
from .base import Check, CheckResult, Problem


class Setup(Check):
    """Turns the warnings about the audit's set-up into problems. Training images block."""

    name = "setup"
    title = "set-up"
    question = "validity"

    def run(self, verdict: Measurements) -> CheckResult:
        """Return a problem for each warning, and name the held-out splits that were not judged."""
        setup, details = verdict.setup, []
        if setup.other_splits:
            choices = " or ".join(shlex.quote(f"dataset.split={x}") for x in setup.other_splits)
            text = f"Only the split “{setup.split}” was judged. For another, add {choices}."
            details.append(Statement(text))
        return CheckResult(problems=list(map(_weigh_warning, setup.warnings)), details=details)


def _weigh_warning(warning: str) -> Problem:
    if warning != TRAINING_WARNING:
        return Problem(severity="risk", title="the set-up of the audit is in doubt", text=warning)
    return Problem(
        severity="blocker",
        title="these seem to be training images",
        text=warning,
        cost=1.0,
        step=Statement("Audit images that the model was not trained on."),
    )
