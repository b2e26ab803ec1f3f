"""Run the checks of a verdict, rank their problems, and decide whether the model can be shipped."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Literal, get_args

from ...analysis.statistics.units import ImageName
from ...core.components import build_component
from ...core.system.counts import format_count, join_words
from ...core.system.exit_statuses import REJECTED_STATUS, UNDECIDED_STATUS
from ...errors import UsageError
from .checks.base import Check, CheckResult, Problem, Question, Severity
from .checks.chance import Chance
from .checks.class_recall import ClassRecall
from .checks.failure_groups import FailureGroups
from .checks.giveaways import Giveaways
from .checks.label_errors import LabelErrors
from .checks.leaks import TrainingLeaks
from .checks.setup import Setup
from .checks.shortcuts import Backgrounds, Edge, Marks, OtherShortcuts, ShortcutCheck
from .checks.subjects import Subjects
from .checks.threshold import Threshold
from .gate import RequirementResult, RequirementStatus, judge_requirements
from .measurements import Measurements

Decision = Literal["blocked", "risks", "clear", "undecided"]

BLOCKING_REASONS: dict[Question, str] = {
    "validity": "these images cannot show how good the model is",
    "requirements": "it misses your requirements",
    "risks": "it has a serious problem",
}
EXIT_STATUSES: dict[Decision, int] = {
    "clear": 0,
    "risks": 0,
    "blocked": REJECTED_STATUS,
    "undecided": UNDECIDED_STATUS,
}
"""They apply to an audit with requirements. Any other audit is a report, and has the status 0."""

CHECKS: tuple[Check, ...] = (
    Setup(),
    TrainingLeaks(),
    Subjects(),
    Giveaways(),
    LabelErrors(),
    Chance(),
    Threshold(),
    ClassRecall(),
    FailureGroups(),
    Backgrounds(),
    Marks(),
    Edge(),
    OtherShortcuts(),
)


@dataclass(frozen=True, kw_only=True)
class Assessment:
    """The results of all checks and requirements, from which every output is written.

    Attributes:
        checks: The checks themselves, also those that do not apply.
        results: The result of each check that applies, by its name.
        requirements: The result of each of the user's requirements.
        problems: The problems of both, the heaviest first.
        is_final: False for a first answer, whose checks are not complete.
    """

    checks: Sequence[Check]
    results: Mapping[str, CheckResult]
    requirements: Sequence[RequirementResult] = ()
    problems: Sequence[Problem]
    is_final: bool

    @property
    def unfit_images(self) -> frozenset[ImageName]:
        """The images that cannot show the model's quality, according to any check."""
        return frozenset().union(*(result.unfit_images for result in self.results.values()))

    @property
    def is_valid(self) -> bool:
        """Whether the figures can be believed."""
        return not any(x.severity == "blocker" and x.question == "validity" for x in self.problems)

    @property
    def requirement_status(self) -> RequirementStatus | None:
        """The worst status of the requirements, or None without any."""
        statuses = {result.status for result in self.requirements}
        order: tuple[RequirementStatus, ...] = ("failed", "undecided", "met")
        return next((status for status in order if status in statuses), None)

    @property
    def exit_status(self) -> int:
        """The status of the command, which follows the decision if there are requirements."""
        return EXIT_STATUSES[self.decision] if self.requirements else 0

    @property
    def decision(self) -> Decision:
        """`blocked` by any blocker, or else `undecided`, or else `risks` for any risk."""
        severities = {problem.severity for problem in self.problems}
        if "blocker" in severities:
            return "blocked"
        if self._explain_indecision():
            return "undecided"
        return "risks" if "risk" in severities else "clear"

    def state_decision(self) -> str:
        """Say whether the model can be shipped. Only the user knows which accuracy is enough."""
        is_met = self.requirement_status == "met"
        if self.decision == "blocked":
            met = " It meets your requirements, which do not cover that." if is_met else ""
            return f"Do not ship it yet: {BLOCKING_REASONS[self.problems[0].question]}.{met}"
        if self.decision == "undecided":
            return f"It is unknown whether the model can be shipped. {self._explain_indecision()}"
        found = "No problem was found"
        if self.decision == "risks":
            found = "Nothing blocks it, but risks remain"
        elif self.problems:
            verb = "remains" if len(self.problems) == 1 else "remain"
            found = f"Nothing blocks it, but {format_count(len(self.problems), 'notes')} {verb}"
        if n_untested := sum(result.status == "not_tested" for result in self.results.values()):
            conjunction = "and" if self.problems else "but"
            found += f", {conjunction} {format_count(n_untested, 'checks')} gave no answer"
        if self.decision == "clear" and (shortcuts := self._name_untested_shortcuts()):
            found += f", so the model may still rely on {shortcuts}"
        if is_met:
            return f"{found}. It meets your requirements."
        risks = " and these risks" if self.decision == "risks" else ""
        return f"{found}. Ship it only if you can accept this accuracy{risks}."

    def state_limits(self) -> str:
        """Say what the passed checks could have missed, or return an empty string."""
        effects = [result.could_miss for result in self.results.values() if result.could_miss]
        return f"The passed checks could have missed {'; '.join(effects)}." if effects else ""

    def _name_untested_shortcuts(self) -> str:
        """List the kinds of shortcut that no check has ruled out, or return an empty string."""
        untested = {name for name, result in self.results.items() if result.status == "not_tested"}
        kinds = [
            x.kinds for x in self.checks if isinstance(x, ShortcutCheck) and x.name in untested
        ]
        return join_words(kinds, "or")

    def _explain_indecision(self) -> str:
        """Return a sentence on what prevents a decision, or an empty string."""
        if not self.is_final:
            return "This is a first answer."
        for check in self.checks:
            result = self.results.get(check.name)
            if check.is_essential and result and result.status == "not_tested":
                return result.reason
        if self.requirement_status == "undecided":
            return "These images cannot tell whether it meets your requirements."
        return ""


def assess(verdict: Measurements) -> Assessment:
    """Run the built-in checks and those of the audit's plugins, and judge the requirements."""
    results: dict[str, CheckResult] = {}
    try:
        checks = build_checks(verdict.setup.checks, verdict.plugins)
    except UsageError as error:  # A later command may lack the plugins of the audit.
        checks = list(CHECKS)
        results["plugins"] = CheckResult(name="plugins", title="your own checks", reason=str(error))
    results = {x.name: _run_check(x, verdict) for x in checks if x.applies_to(verdict)} | results
    problems = [problem for result in results.values() for problem in result.problems]
    draft = Assessment(
        checks=checks, results=results, problems=problems, is_final=not verdict.pending
    )
    requirements = judge_requirements(verdict, results, draft.unfit_images, is_valid=draft.is_valid)
    if draft.is_final:
        problems += [_describe_requirement(x) for x in requirements if x.status != "met"]
    return replace(draft, requirements=requirements, problems=sorted(problems, key=_rank_problem))


def _run_check(check: Check, verdict: Measurements) -> CheckResult:
    """Run a check if it has what it needs, and label its result and its problems."""
    reason = next(filter(None, (need(verdict) for need in check.needs)), "")
    result = CheckResult(reason=reason) if reason else check.run(verdict)
    for problem in result.problems:
        if problem.severity not in get_args(Severity):
            raise UsageError(
                f"checks: The check {check.name} gives a problem the severity "
                f"{problem.severity!r}. Use one of {', '.join(get_args(Severity))}."
            )
    problems = [replace(x, check=check.name, question=check.question) for x in result.problems]
    could_miss = result.could_miss if result.status == "passed" else ""
    return replace(
        result, name=check.name, title=check.title, problems=problems, could_miss=could_miss
    )


def _describe_requirement(result: RequirementResult) -> Problem:
    """Return the problem of a requirement that is missed, or that the images cannot decide."""
    is_failed = result.status == "failed"
    return Problem(
        severity="blocker" if is_failed else "risk",
        title=f"it misses {result.setting}" if is_failed else f"{result.setting} is undecided",
        text=f"{result.setting} is {'missed' if is_failed else 'undecided'}. {result.text}",
        cost=1.0,
        check="requirements",
        question="requirements",
    )


def _rank_problem(problem: Problem) -> tuple[int, int, float, bool]:
    """Order by severity and then by cost. Among blockers, the three questions come in turn."""
    question = get_args(Question).index(problem.question) if problem.severity == "blocker" else 0
    is_symptom = problem.check == FailureGroups.name  # At equal cost, a cause says more.
    return get_args(Severity).index(problem.severity), question, -problem.cost, is_symptom


def build_checks(import_paths: Sequence[str], plugins: Sequence[str]) -> list[Check]:
    """Return the built-in checks, followed by those that the setting `checks` names."""
    checks = list(CHECKS)
    for path in import_paths:
        check = build_component({"_target_": path}, "checks", plugins)
        if (
            not isinstance(check, Check)
            or not hasattr(check, "name")
            or not hasattr(check, "title")
        ):
            raise UsageError(f"checks: {path} must be a subclass of Check with a name and a title.")
        if any(check.name == other.name for other in checks):
            raise UsageError(f"checks: Another check has the name {check.name}. Rename {path}.")
        checks.append(check)
    return checks
