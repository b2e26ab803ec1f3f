"""Read the rows of all steps, and decide what the findings of a run are."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from operator import attrgetter
from typing import Any

import numpy as np
import pyarrow as pa

from ...analysis.report.image_reader import RunImageReader
from ...analysis.statistics.units import Units, iter_image_names
from ...core.storage import RunDir
from ...core.system.counts import quote_class_name
from ...errors import UsageError
from ...studies.base import AggregationOptions
from .base.paired_tests import count_hypothesis_tests
from .concepts.judging import judge_concepts, select_concept_findings
from .concepts.kinds import Context, Part, separate_contexts
from .concepts.verdicts import Concept
from .coverage import (
    describe_coverage,
    describe_untested_contexts,
    explain_untested_contexts,
    state_result,
)
from .cues.groups import is_misclassified
from .cues.result import Finding, attach_images, attach_presence, select_significant_cues
from .cues.screening import count_unscreened_trials, read_trials
from .effects.paired import TESTS
from .image_rows import read_images, read_step_rows
from .manifest import Manifest, count_unreached, create_manifest, is_trusted, read_manifest
from .options import FindingsOptions
from .row_views import StressRow
from .rows import EVIDENCE, PRESENCE_COLUMNS
from .shortcut import Shortcut
from .swaps.result import Swap, judge_swaps

AnyFinding = Finding | Concept | Swap
"""A `Shortcut` of any kind. All also have `images` and `summary`."""
NOT_SEARCHED = "Shortcuts were not looked for."
MAX_SUSPECTS = 5


@dataclass(frozen=True, kw_only=True)
class StoredFindings:
    """The results of a search for shortcuts. `print` shows them as sentences.

    Attributes:
        verdict: A sentence with the number of findings, or the reason why there is no result.
        findings: The shortcuts, ranked by the accuracy that they cost in the stress test, and then
            by the real mistakes that they cause.
        cues: Those findings that are cues.
        trials: The screening or the trial of every suspected cue.
        swaps: The tests of the edge and of plugins' kinds, whether they are findings or not.
        concepts: The context and the concepts of each class, whether they are findings or not.
        coverage: Sentences on what was looked for, and on what could have been missed.
        manifest: The content of the file `MANIFEST_PATH`.
        evidence: The row of each image. In a large dataset, only a sample has features and scores.
        image_reader: The reader of the run's images and class names, or None without a result.
        untested_contexts: Why the context of a class was not tested, by class.
        units: The copies and the subjects of the dataset.
    """

    verdict: str
    findings: Sequence[AnyFinding] = ()
    concepts: Sequence[Concept] = field(default=(), repr=False)
    cues: Sequence[Finding] = field(default=(), repr=False)
    trials: pa.Table = field(default_factory=EVIDENCE.schema.empty_table, repr=False)
    swaps: Sequence[Swap] = field(default=(), repr=False)
    coverage: Sequence[str] = ()
    manifest: Manifest = field(default_factory=create_manifest, repr=False)
    evidence: pa.Table = field(default_factory=EVIDENCE.schema.empty_table, repr=False)
    image_reader: RunImageReader | None = field(default=None, repr=False)
    untested_contexts: Mapping[int, str] = field(default_factory=dict, repr=False)
    units: Units = field(default_factory=Units, repr=False)

    @classmethod
    def from_predictions(
        cls, run: RunDir, rows: pa.Table, plugins: Sequence[str], reason: str = NOT_SEARCHED
    ) -> StoredFindings:
        """Build a result that holds only predictions, for an audit without a shortcut search.

        Args:
            run: The run directory, opened for the kind of `rows`.
            rows: One or more successful rows of one model.
            plugins: Other packages whose classes the stored settings may name.
            reason: The sentence on why there are no findings.
        """
        reader = RunImageReader(
            run, run.index_stored_settings()[rows["fingerprint"][0].as_py()], plugins
        )
        return cls(verdict=reason, evidence=rows, image_reader=reader, units=Units.load(run))

    def __str__(self) -> str:
        sentences = [f"{finding.id}: {self.describe(finding)}" for finding in self.findings]
        return "\n".join([self.verdict, *sentences, *self.coverage])

    @property
    def contexts(self) -> list[Context]:
        """The test results for the whole background of each class."""
        return separate_contexts(self.concepts)[0]

    @property
    def parts(self) -> list[Part]:
        """The concepts that are recurring regions of a class's images, not whole backgrounds."""
        return separate_contexts(self.concepts)[1]

    @property
    def suspects(self) -> list[Concept]:
        """The concepts most likely to be shortcuts, of those not known to be object or context.

        This ranking is a guess.
        """
        guessed = [concept for concept in self.concepts if concept.suspicion]
        return sorted(guessed, key=lambda concept: -(concept.suspicion or 0))[:MAX_SUSPECTS]

    @property
    def checks(self) -> dict[str, bool | None]:
        """For each type of shortcut: False if found, True if fully tested, and otherwise None.

        The concepts beside the object are listed only if one of them is a finding.
        """
        families: dict[str, tuple[Sequence[Shortcut], bool]] = {
            "reliance on backgrounds": (
                self.contexts,
                bool(self.contexts) and not self.untested_contexts,
            ),
            "reliance on stamps and tints": (self.cues, bool(self.manifest.get("groups"))),
        }
        for name, record in self.manifest.get("kinds", {}).items():
            swaps = [swap for swap in self.swaps if swap.kind == name]
            families[f"reliance on {record['description']}"] = (swaps, bool(swaps))
        ids = {finding.id for finding in self.findings}
        if any(part.id in ids for part in self.parts):
            families["reliance on other things beside the object"] = (self.parts, True)
        return {
            title: False if any(entry.id in ids for entry in entries) else is_tested or None
            for title, (entries, is_tested) in families.items()
        }

    def find(self, finding_id: str) -> AnyFinding:
        """Look up a confirmed shortcut, or any concept or background, by its ID.

        Args:
            finding_id: Its ID, such as `context-701`.

        Returns:
            The cue, concept or context.

        Raises:
            UsageError: If nothing has this ID.
        """
        for candidate in (*self.findings, *self.concepts):
            if candidate.id == finding_id:
                return candidate
        ids = ", ".join(finding.id for finding in self.findings) or "none"
        raise UsageError(
            f"{finding_id}: No finding or concept has this ID. Use the ID of a concept in the "
            f"report, or that of a finding ({ids})."
        )

    def format_class(self, index: int) -> str:
        """Return the display name of a class.

        Args:
            index: The index of the class.

        Returns:
            Text such as "goldfish (1)", or "class 1" if the name is unknown.
        """
        return self.image_reader.format_class(index) if self.image_reader else f"class {index}"

    def quote_class(self, index: int) -> str:
        """Return the name of a class in quotes, for a sentence.

        Args:
            index: The index of the class.
        """
        return quote_class_name(self.format_class(index))

    def describe(self, finding: Shortcut) -> str:
        """Describe the test results of a shortcut or a concept in words, with their controls.

        Args:
            finding: An entry of `findings` or `concepts`.

        Returns:
            A few complete sentences.
        """
        class_name = self.quote_class(finding.target)
        text = finding.describe(class_name)
        if any(finding is entry for entry in self.findings):
            text += f" {finding.describe_cost(class_name)}"
        return text


def load_findings(
    run: RunDir, options: AggregationOptions, *, with_images: bool = True
) -> StoredFindings:
    """Load the results of a shortcut search, and decide which shortcuts the model relies on.

    Args:
        run: The run directory, opened for rows of the kind `EVIDENCE`.
        options: The options of the aggregation. Only `confidence` and `plugins` are used.
        with_images: Whether to read the row of each image, which workers do not need.

    Returns:
        The findings, and the data that is needed to show or export them. If the search is
        unfinished or outdated, there are no findings, and `verdict` gives the reason.
    """
    manifest = read_manifest(run)
    if not is_trusted(manifest):
        return StoredFindings(
            verdict=f"The search for shortcuts is unfinished or outdated. Run {EVIDENCE.job} again."
        )
    evidence = read_images(run, manifest) if with_images else EVIDENCE.schema.empty_table()
    reader = RunImageReader(run, run.index_stored_settings()[manifest["evidence"]], options.plugins)
    units = Units.load(run)
    if reason := manifest.get("not_searched"):
        return StoredFindings(
            verdict=reason, manifest=manifest, evidence=evidence, image_reader=reader, units=units
        )
    trials = read_trials(run, manifest)
    census, cures, stress = (
        read_step_rows(run, manifest, x) for x in ("census", "cures", "stress")
    )
    presence = read_step_rows(run, manifest, "presence", PRESENCE_COLUMNS)
    significant = select_significant_cues(
        manifest["groups"],
        trials,
        manifest.get("classes", 0),
        options.confidence,
        count_unscreened_trials(manifest),
    )
    has_labels = evidence["label"].null_count < len(evidence)
    n_mistakes = _count_mistakes(evidence, units)
    stress_rows = {row.group_name: row for row in map(StressRow.read, stress.to_pylist())}

    def complete[Found: Shortcut](shortcut: Found, **values: Any) -> Found:
        """Return a copy of a shortcut with its stored accuracy-loss test and `values` filled in."""
        row = stress_rows.get(shortcut.id, StressRow())
        example = list(zip(row.example_pictures, row.example_predictions, strict=True))
        return replace(shortcut, stress_pairs=row.outcomes, stress_example=example, **values)

    concepts = [
        complete(concept, n_mistakes=n_mistakes[concept.target] if has_labels else None)
        for concept in load_concepts(run, manifest, options.confidence)
    ]
    swaps = [
        complete(swap, n_mistakes=n_mistakes[swap.target])
        for swap in load_swaps(run, manifest, concepts, options.confidence)
    ]
    confirmed = attach_images(significant, census, cures)
    cues = [
        complete(cue, units=units, has_labels=has_labels)
        for cue in attach_presence(confirmed, presence)
    ]
    findings = select_findings(cues, concepts, swaps)
    untested_contexts = explain_untested_contexts(manifest, evidence, concepts)
    coverage = describe_coverage(manifest, evidence, trials, len(significant), concepts, swaps)
    return StoredFindings(
        verdict=state_result(manifest, len(findings), trials, concepts, len(untested_contexts)),
        findings=findings,
        concepts=concepts,
        cues=sorted(cues, key=attrgetter("cost"), reverse=True),
        trials=trials,
        swaps=swaps,
        coverage=[*coverage, *describe_untested_contexts(untested_contexts, reader.format_class)],
        manifest=manifest,
        evidence=evidence,
        image_reader=reader,
        untested_contexts=untested_contexts,
        units=units,
    )


def select_findings(
    cues: Sequence[Finding], concepts: Sequence[Concept], swaps: Sequence[Swap]
) -> list[AnyFinding]:
    """Return the shortcuts of all kinds that the model relies on, the most costly first."""
    relied_on = [swap for swap in swaps if swap.is_relied_on]
    findings = [*cues, *select_concept_findings(concepts), *relied_on]
    return sorted(findings, key=attrgetter("cost"), reverse=True)


def _count_mistakes(evidence: pa.Table, units: Units) -> Counter[int]:
    """Count each class's false positives. Duplicates and images of one subject count once."""
    mistakes = evidence.select(["shard", "key", "prediction"]).filter(is_misclassified(evidence))
    unit_m = units.number_images(iter_image_names(mistakes))
    distinct = set(zip(mistakes["prediction"].to_pylist(), unit_m.tolist(), strict=True))
    return Counter(prediction for prediction, _ in distinct)


def load_concepts(run: RunDir, manifest: Manifest, confidence: float) -> list[Concept]:
    """Load the test results of a run's backgrounds and concepts, with corrected p values."""
    steps = [
        (manifest.get(groups, ()), read_step_rows(run, manifest, step))
        for step, groups in (("context", "context_groups"), ("concepts", "concept_groups"))
    ]
    evidence = read_step_rows(run, manifest, "evidence", ["shard", "key", "prediction", "log_odds"])
    # The rows of earlier releases have no log-odds, and no concepts that would need them.
    by_class = evidence.drop_null().group_by("prediction").aggregate([("log_odds", "list")])
    usual_log_odds = {
        target.as_py(): float(np.median(log_odds.values))
        for target, log_odds in zip(by_class["prediction"], by_class["log_odds_list"], strict=True)
    }
    profiles = {
        (row["finding"], row["objective"]): row
        for step in ("context_profiles", "concept_profiles")
        for row in read_step_rows(run, manifest, step).to_pylist()
    }
    marks, n_swaps = manifest.get("marks", {}), len(manifest.get("swap_groups", ()))
    postponed_rows = read_step_rows(run, manifest, "object_concepts").to_pylist()
    return [
        replace(entry, profile=profiles.get((entry.group["name"], entry.region.subject), {}))
        for entry in judge_concepts(
            steps,
            usual_log_odds,
            marks,
            confidence,
            postponed_rows,
            n_swaps + _count_unreached_tests(manifest),
            manifest.get("corrects_contexts_apart", False),
            count_unreached(manifest, "context"),
        )
    ]


def load_swaps(
    run: RunDir, manifest: Manifest, concepts: Sequence[Concept], confidence: float
) -> list[Swap]:
    """Load the test results for the image edge and plugin shortcuts, with corrected p values."""
    rows = read_step_rows(run, manifest, "swaps")
    n_other_tests = count_hypothesis_tests(concepts) + _count_unreached_tests(manifest)
    return judge_swaps(manifest, rows, n_other_tests, confidence)


def _count_unreached_tests(manifest: Manifest) -> int:
    """Bound the background and concept tests that were skipped for lack of forward passes.

    They count in the correction, so that no result is significant only because of a small budget.
    """
    n_concepts = manifest.get("options", {}).get("concepts", FindingsOptions.concepts)
    n_concept_tests = count_unreached(manifest, "concepts") * n_concepts * len(TESTS)
    return count_unreached(manifest, "context") + n_concept_tests
