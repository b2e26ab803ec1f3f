"""Check that the model is better than guessing."""

from ...findings.effects.wording import format_accuracy
from ..measurements import Measurements
from ..statements import Statement
from .base import Check, CheckResult, Problem, needs_several_classes


class Chance(Check):
    """Compares the balanced accuracy with that of any model that ignores the image.

    The plain accuracy would punish a threshold that trades false alarms for a rare class.
    """

    name = "chance"
    title = "lead over guessing"
    needs = (needs_several_classes,)
    is_essential = True

    def run(self, verdict: Measurements) -> CheckResult:
        """Block a model whose interval includes chance, and ends less than halfway to 100%."""
        record, balanced = verdict.metrics[0], verdict.balanced_accuracy_interval
        if balanced is None:
            return CheckResult(reason="No image has one of the labels.")
        chance = 0.5 if verdict.is_multi_label else 1 / len(verdict.class_accuracies)
        text = (
            f"The balanced accuracy is {format_accuracy(balanced)}, and guessing gives "
            f"{chance:.1%}."
        )
        if balanced.low > chance:
            could_miss = f"a true balanced accuracy as low as {balanced.low:.0%}"
            if record["accuracy"] > record["majority_accuracy"]:
                return CheckResult(could_miss=could_miss)
            note = Problem(
                severity="note",
                title="the most common answer is right as often",
                text=(
                    f"Always giving the most common answer would be right on "
                    f"{record['majority_accuracy']:.1%}. {text}"
                ),
            )
            return CheckResult(problems=[note], could_miss=could_miss)
        if balanced.high >= (1 + chance) / 2:
            return CheckResult(reason=f"These images are too few to show a lead. {text}")
        problem = Problem(
            severity="blocker",
            title="it is not shown to beat chance",
            text=text,
            cost=1 - balanced.value,
            step=Statement("Check the weights, the order of the classes and the preprocessing."),
        )
        return CheckResult(problems=[problem])
