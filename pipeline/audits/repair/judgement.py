"""Measure a cross-fitted layer, let the guard decide, and word the outcome."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from ..findings.results import AnyFinding
from ..verdict.results import Verdict
from ..verdict.thresholds import round_probability
from .balanced_fit import BIASES
from .cross_fitting import CrossFit
from .features import ImageFeatures
from .gains import CLASSES, AccuracyComparison
from .groups import Grouping
from .guard import Decision, decide
from .measure import ShortcutComparison
from .options import RepairTolerance
from .plan import NO_FOLD
from .result import RepairResult


def record_decision(draft: RepairResult, decision: Decision) -> RepairResult:
    """Return a copy of `draft` with the status, the decision and the headline filled in."""
    return replace(
        draft,
        status="repaired" if decision.writes_weights else "refused",
        decision=decision.word,
        images_needed=decision.images_needed,
        summary=[decision.headline],
    )


@dataclass(frozen=True)
class Judgement:
    """The comparison of the original layer with the new layers of a `fit`.

    Attributes:
        images: All images of the fit. If some are field images, those decide.
        groupings: The groupings of the audited images.
        chosen: The findings that are repaired.
    """

    fit: CrossFit
    images: ImageFeatures
    groupings: Sequence[Grouping]
    verdict: Verdict
    chosen: Sequence[AnyFinding]

    def complete(
        self, draft: RepairResult, tolerance: RepairTolerance, notes: Sequence[str]
    ) -> RepairResult:
        """Return the outcome without its weights. `notes` end its summary."""
        fit, images, verdict = self.fit, self.images, self.verdict
        audited, field = (
            images.select((images.fold_N != NO_FOLD) & (images.is_field_N == is_field))
            for is_field in (False, True)
        )
        counts = {"fit": len(images.names), "report": len(audited.names) + len(field.names)}
        targets = {finding.id: finding.target for finding in self.chosen}
        place = " in the audit" if field.names else ""
        accuracies = AccuracyComparison(fit, audited, self.groupings, verdict, place=place)
        gains = accuracies.measure_gains(sorted(set(targets.values())))
        if field.names:
            counts["field"] = len(field.names)
            in_field = AccuracyComparison(fit, field, [CLASSES], verdict, "field/", " in the field")
            gains = in_field.measure_gains([]).put_before(gains)

        shortcuts = ShortcutComparison(fit, audited, verdict.stored, verdict.confidence)
        others = [finding for finding in verdict.findings if finding.id not in targets]
        assessments = [
            shortcuts.assess_finding(finding, is_chosen=finding.id in targets)
            for finding in (*self.chosen, *others)
        ]
        effects = [effect for assessment in assessments for effect in assessment.effects]
        has_grown = any(assessment.has_grown for assessment in assessments[len(self.chosen) :])
        decision = decide(gains, effects, tolerance, has_grown)
        outcomes = [sentence for assessment in assessments for sentence in assessment.summary]
        change = self._describe_change() if decision.writes_weights else []
        regularisation = fit.candidate._asdict()
        return replace(
            record_decision(draft, decision),
            mistakes=gains.mistakes,
            metrics=accuracies.tabulate_metrics(),
            images=counts,
            fit=regularisation.pop("kind"),
            regularisation=regularisation,
            summary=[
                *(decision.headline, *gains.summary, *decision.reasons),
                *(*change, *outcomes, *notes),
            ],
            topics=[topic for part in (gains, *assessments) for topic in part.topics],
        )

    def _describe_change(self) -> list[str]:
        """Return sentences on a layer whose biases alone have moved, and on any threshold."""
        sentences = []
        before_K, after_K = self.fit.original.bias_K, self.fit.layer.bias_K
        if self.fit.candidate == BIASES and before_K is not None and after_K is not None:
            sentences.append("Only the biases have moved, because no larger change did better.")
            if len(shift_K := after_K - before_K) == 2:
                sentences.append(
                    "The original weights decide alike if they predict "
                    f"{self.verdict.stored.quote_class(1)} above a probability of "
                    f"{round_probability(float(shift_K[0] - shift_K[1]))}."
                )
        if self.verdict.threshold is not None and not self.verdict.is_multi_label:
            sentences.append(
                f"The original model was judged at the audit's threshold of "
                f"{self.verdict.threshold}. Use the new weights without that threshold."
            )
        return sentences
