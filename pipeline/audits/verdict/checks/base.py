"""The interface of a check, what it can need and show, and the result that every output reads."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar, Literal, NamedTuple

from ....analysis.report.tables import Table
from ....analysis.statistics.units import ImageName
from ...findings.rows import EVIDENCE
from ..measurements import Measurements
from ..statements import Statement

Status = Literal["passed", "failed", "not_tested"]
Severity = Literal["blocker", "risk", "note"]
Question = Literal["validity", "requirements", "risks"]
"""Whether the figures can be believed, whether they are good enough, and what else can go wrong."""
Section = Literal["How good is it?", "Where does it fail?", "Why?"]

Need = Callable[[Measurements], str]
"""Returns a sentence on what a verdict lacks, or an empty string."""

N_PICTURES = 3


class Picture(NamedTuple):
    """One picture of a problem.

    Attributes:
        source: A data URI, or the shard and key of an image of the dataset.
        caption: What it shows.
    """

    source: str | ImageName
    caption: str


class Example(NamedTuple):
    """Pictures that stand side by side in a gallery.

    Attributes:
        sources: Data URIs, or the shards and keys of images of the dataset.
        caption: What they show.
    """

    sources: Sequence[str | ImageName]
    caption: str


class Gallery(NamedTuple):
    """A folded part of the report that shows many examples.

    Attributes:
        title: Its heading.
        examples: Its content.
    """

    title: str
    examples: Sequence[Example]


@dataclass(frozen=True, kw_only=True)
class Problem:
    """Something that a check has found.

    Attributes:
        severity: A `blocker` makes the decision `blocked`, and a `risk` makes it `risks`. A `note`
            changes neither the decision nor the check's status.
        title: A clause in lower case that can follow "but" in the headline.
        text: One or two sentences with the figures.
        cost: The share of the accuracy that it can cost on the images that it affects. This orders
            the problems of one severity.
        pictures: A few pictures that show it.
        step: What to do about it.
        check: The name of the check, which the audit fills in.
        question: `validity`, `requirements` or `risks`, which the audit fills in too.
    """

    severity: Severity
    title: str
    text: str
    cost: float = 0.0
    pictures: Sequence[Picture] = field(default=(), repr=False)
    step: Statement | None = field(default=None, repr=False)
    check: str = ""
    question: Question = "risks"


@dataclass(frozen=True, kw_only=True)
class CheckResult:
    """What a check says about a model.

    Attributes:
        problems: What it has found.
        reason: A sentence on why it could not be made, or cannot exclude a harmful effect. A risk
            that comes with a reason is only suspected, so it does not fail the check.
        could_miss: The largest effect that a pass leaves possible, as words that can follow "It
            could have missed". The audit empties it unless the check has passed.
        details: Paragraphs for the full text of the verdict.
        advice: Further steps, besides those of the problems.
        numbers: Values for trackers, which are logged as `verdict/<name>`.
        tables: Tables for the report and for `<out>/tables`, by the stem of their files.
        galleries: Pictures for the report.
        unfit_images: The shard and key of the images that cannot show the model's quality. The
            requirements, the choice of a checkpoint and the regression check leave them out.
        is_partly_tested: Whether tests were made, even if they have given no answer.
        name: The name of the check, which the audit fills in.
        title: Its title, which the audit fills in too.
    """

    problems: Sequence[Problem] = ()
    reason: str = ""
    could_miss: str = ""
    details: Sequence[Statement] = field(default=(), repr=False)
    advice: Sequence[Statement] = field(default=(), repr=False)
    numbers: Mapping[str, float] = field(default_factory=dict, repr=False)
    tables: Mapping[str, Table] = field(default_factory=dict, repr=False)
    galleries: Sequence[Gallery] = field(default=(), repr=False)
    unfit_images: frozenset[ImageName] = field(default=frozenset(), repr=False)
    is_partly_tested: bool = False
    name: str = ""
    title: str = ""

    @property
    def status(self) -> Status:
        """`passed`, `failed` or `not_tested`."""
        severities = {problem.severity for problem in self.problems}
        if "blocker" in severities or ("risk" in severities and not self.reason):
            return "failed"
        return "not_tested" if self.reason else "passed"


class Check(ABC):
    """One question that a verdict answers from the stored rows.

    Attributes:
        name: An identifier in lower case, for `require.checks`, verdict.json and trackers.
        title: What it examines, in a few words in lower case.
        needs: Functions of the verdict, such as `needs_labels`. If one returns a sentence, the
            check is not tested for that reason, and `run` is not called.
        question: `validity` if its blockers mean that the figures cannot be believed.
        section: The heading under which its details stand.
        is_essential: Whether the decision is `undecided` while this check is not tested.
    """

    name: ClassVar[str]
    title: ClassVar[str]
    needs: ClassVar[Sequence[Need]] = ()
    question: ClassVar[Question] = "risks"
    section: ClassVar[Section] = "How good is it?"
    is_essential: ClassVar[bool] = False

    def applies_to(self, verdict: Measurements) -> bool:
        """Return False to leave the check out of the verdict, for a model that it does not suit.

        Args:
            verdict: The audit's measurements.
        """
        return True

    @abstractmethod
    def run(self, verdict: Measurements) -> CheckResult:
        """Examine a model.

        Args:
            verdict: The audit's measurements. They have the attributes of `AuditResult`, except
                for the decision and the results of the checks.

        Returns:
            The problems, and whatever else the outputs should show.
        """

    def build_record(self, verdict: Measurements) -> Mapping[str, Any]:
        """Return further keys of verdict.json. This is called even if the check is not tested.

        Args:
            verdict: The audit's measurements.
        """
        return {}


def needs_labels(verdict: Measurements) -> str:
    """Require at least one labelled image.

    Args:
        verdict: The audit's measurements.
    """
    return "No image has a label." if verdict.overall is None else ""


def needs_several_classes(verdict: Measurements) -> str:
    """Require labelled images of at least two classes, or a multi-label model.

    Args:
        verdict: The audit's measurements.
    """
    if len(verdict.class_accuracies) == 1 and not verdict.is_multi_label:
        return "All images have the same label, so they say nothing about other classes."
    return needs_labels(verdict)


def needs_scores(verdict: Measurements) -> str:
    """Require the score of every class, as `verdict.scored.outcomes.log_odds_nK`.

    Args:
        verdict: The audit's measurements.
    """
    has_scores = verdict.scored.outcomes.log_odds_nK is not None
    return needs_labels(verdict) or ("" if has_scores else "The rows lack the classes' scores.")


def needs_descriptions(verdict: Measurements) -> str:
    """Require the thumbnail, the size, the brightness and the sharpness of the labelled images.

    Args:
        verdict: The audit's measurements.
    """
    missing = f"The images have not been searched for groups. Run {EVIDENCE.job} to add that."
    return needs_labels(verdict) or (missing if verdict.columns is None else "")


def show_mistakes(verdict: Measurements, mistakes: Sequence[ImageName]) -> list[Picture]:
    """Return pictures of the first few mistakes, captioned with their labels and predictions."""
    images, pictures = verdict.labelled, []
    for image in mistakes[:N_PICTURES]:
        index = images.names.index(image)
        label, prediction = (
            verdict.stored.quote_class(int(class_n[index]))
            for class_n in (images.label_n, images.outcomes.prediction_n)
        )
        is_simple = not verdict.is_multi_label
        pictures.append(
            Picture(image, f"labelled {label}, predicted {prediction}" if is_simple else "mistake")
        )
    return pictures


def show_misses(verdict: Measurements, label: int) -> list[Picture]:
    """Return captioned pictures of the first few misclassified images of a class."""
    confusions = (entry for entry in verdict.confusions if entry.label == label)
    return show_mistakes(verdict, [x for entry in confusions for x in entry.images[:N_PICTURES]])
