"""The result of one re-evaluation, formatted for the terminal, JSON, Markdown and JUnit."""

import json
import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from typing import Any
from xml.etree import ElementTree

from ..analysis.report.document import Document, Output, TableBlock, Text
from ..analysis.report.method_styles import MethodStyles
from ..analysis.report.tables import Table, format_number, format_text_table
from ..analysis.statistics.class_metrics import MetricRecord
from ..core.storage import Storage
from ..core.system.counts import format_count
from ..core.system.exit_statuses import REJECTED_STATUS, UNDECIDED_STATUS
from ..core.system.markdown_text import escape_markdown
from .accuracy import ACCURACY, CLASS_ACCURACY, METRIC, NO_LABELS_NOTE
from .age import AGE, CheckTimes
from .baselines import Baseline
from .causes import describe_causes, describe_changed_orders, format_value, sort_by_severity
from .collapse import CONFIDENCE
from .history import HistoryRecord
from .verdicts import (
    INCONCLUSIVE,
    PASS,
    REGRESSION,
    UNTESTED,
    WORST_FIRST,
    CheckOutcome,
    QuantityVerdict,
    combine_verdicts,
)

TABLE_HEADERS = (
    *("quantity", "before", "now", "verdict", "worse by", "interval"),
    *("tolerance", "images", "images needed"),
)
N_PRINTED_COLUMNS = 4
MAX_LISTED_CLASSES = 10
"""The text for people lists only this many classes. The JSON and JUnit files have all classes."""
ACCURACY_REMARKS = {PASS: " This passes.", INCONCLUSIVE: " This alone is inconclusive."}
"""They end the sentence on the accuracy if another quantity has caused a worse verdict."""
MAX_ADVISED_IMAGES = 50_000
FLIPS_NOTE = "By default, only unlabelled images count as flips."
STOPPED_EARLY_NOTE = (
    "The predictions settle the verdict, so the methods were not run. stop_early=false runs them."
)
MAX_PRINTED_NOTES, MIN_PRINTED_ROWS, MAX_PRINTED_LINES = 2, 5, 14
"""The table gets the lines that the notes and the summary leave, and at least its minimum if
the methods have run. With the report's path, the output has one more line."""
N_HEAD_LINES = 2
MAX_PRINTED_IMAGES = 2
EXIT_STATUSES = {PASS: 0, REGRESSION: REJECTED_STATUS, INCONCLUSIVE: UNDECIDED_STATUS}


@dataclass(frozen=True, kw_only=True)
class RegressionCheckResult:
    """The verdicts of one checkpoint against a baseline.

    Attributes:
        images: The number of images that both runs contain.
        strict: Whether an inconclusive verdict counts as a failure.
        changed: The images that changed most, as `<shard>/<key>`.
        notes: Messages about rows and images that were left out.
        details: Further notes, which the terminal leaves to the report.
        untested: Sentences on the stored heatmaps that were made for other weights.
        changes: Sentences on the accuracy before and now.
        metrics: The rows of the verdict's table of metrics, for the `baseline` and `now`.
        flips: The share of all compared images whose prediction has changed.
        means: The mean of each method, metric and objective, `before` and `now`.
        file: The name of the checkpoint's file or folder.
        styles: The display names of the methods.
        marked_measures: The measures of the verdicts that read a heatmap's magnitudes.
        magnitudes_note: The note that lists and explains them.
        stopped_early: Whether the predictions have settled the verdict before any method ran.
        times: When the checkpoint was checked.
    """

    baseline: Baseline
    checkpoint: Baseline
    verdicts: Sequence[QuantityVerdict]
    images: int
    strict: bool
    changed: Sequence[str] = ()
    notes: Sequence[str] = ()
    details: Sequence[str] = ()
    untested: Sequence[str] = ()
    changes: Sequence[str] = ()
    metrics: Mapping[str, Sequence[MetricRecord]] = field(default_factory=dict)
    flips: float | None = None
    means: Sequence[Mapping[str, Any]] = ()
    file: str = ""
    styles: MethodStyles = field(default_factory=MethodStyles)
    marked_measures: Collection[str] = ()
    magnitudes_note: str = ""
    stopped_early: bool = False
    times: CheckTimes | None = None

    @property
    def verdict(self) -> CheckOutcome:
        """The overall verdict, which is the worst verdict of any quantity."""
        return combine_verdicts(self.verdicts)

    @property
    def fails_if_inconclusive(self) -> bool:
        """Whether `strict` is set, missing rows may hide a regression, or the weights are old."""
        return self.strict or self._is_too_old or any(x.lacks_rows for x in self.verdicts)

    @property
    def _is_too_old(self) -> bool:
        return any(verdict.kind == AGE and verdict.word != PASS for verdict in self.verdicts)

    @property
    def exit_status(self) -> int:
        """The status of the command."""
        is_excused = self.verdict == INCONCLUSIVE and not self.fails_if_inconclusive
        return 0 if is_excused else EXIT_STATUSES[self.verdict]

    @property
    def images_needed(self) -> int | None:
        """The total number of images that should settle all inconclusive quantities.

        It is None if no quantity is inconclusive, or if a quantity would need too many images.
        """
        counts = []
        for verdict in self.verdicts:
            if verdict.word != INCONCLUSIVE:
                continue
            if verdict.needed is None:
                return None
            # An accuracy is measured on a part of the images, which grows in proportion.
            scale = 1 if verdict.before is None else self.images / verdict.n
            counts.append(math.ceil(verdict.needed * scale))
        return max(counts, default=None)

    @property
    def possible_loss(self) -> float | None:
        """The largest loss of accuracy that the interval allows, or None if it was not tested."""
        bounds = (verdict.high for verdict in self.verdicts if verdict.kind == ACCURACY)
        return next((max(0.0, bound) for bound in bounds if not math.isnan(bound)), None)

    def _select_listed_verdicts(self) -> list[QuantityVerdict]:
        """Leave out the metrics that pass, and all but the `MAX_LISTED_CLASSES` worst classes."""
        classes = [verdict for verdict in self.verdicts if verdict.kind == CLASS_ACCURACY]
        classes.sort(key=lambda verdict: (WORST_FIRST.index(verdict.word), -verdict.mean))
        others = [
            verdict
            for verdict in self.verdicts
            if verdict.kind != CLASS_ACCURACY and (verdict.kind, verdict.word) != (METRIC, PASS)
        ]
        return others + classes[:MAX_LISTED_CLASSES]

    def format_notes(self) -> list[str]:
        """Return the notes, after sentences on what the table leaves out."""
        notes = [*self.notes, *self.details]
        kinds = {verdict.kind: verdict.word for verdict in self.verdicts}
        if ACCURACY in kinds and kinds.get("flips") == PASS:
            notes.insert(0, FLIPS_NOTE)
        n_classes = sum(verdict.kind == CLASS_ACCURACY for verdict in self.verdicts)
        if n_classes > MAX_LISTED_CLASSES:
            listed = f"The {MAX_LISTED_CLASSES} worst of {n_classes} tested classes are listed."
            notes.insert(0, f"{listed} verdict.json has all classes.")
        return notes

    def to_text(self, earlier: HistoryRecord | None = None) -> str:
        """Return the terminal's text. Of an `earlier` check's notes, it repeats only warnings."""
        warnings = [note for note in self.notes if note.startswith("warning")]
        known = [*warnings, NO_LABELS_NOTE, *(earlier or {}).get("notes", ())]
        notes = [note for note in self.notes if note not in known]
        if n_more := len(notes[MAX_PRINTED_NOTES:]):
            notes[MAX_PRINTED_NOTES - 1] += f" The report has {format_count(n_more, 'more notes')}."
        notes, summary = notes[:MAX_PRINTED_NOTES], self.format_summary()
        n_rows = MAX_PRINTED_LINES - N_HEAD_LINES - len(notes) - len(summary)
        table = self._format_means(max(1 if self.stopped_early else MIN_PRINTED_ROWS, n_rows))
        return "\n".join([*warnings, *notes, *table, *summary])

    def _format_means(self, n_rows: int) -> list[str]:
        """Lay out the accuracy and the worst other means. A class or the confidence has to fail."""
        measured = [
            verdict
            for verdict in self._select_listed_verdicts()
            if verdict.now is not None
            and (verdict.word != PASS or verdict.kind not in (CLASS_ACCURACY, CONFIDENCE))
        ]
        ranked = sorted(sort_by_severity(measured), key=lambda verdict: verdict.kind != ACCURACY)
        printed = [verdict for verdict in measured if verdict in ranked[:n_rows]]
        printed.sort(key=lambda verdict: verdict.kind != ACCURACY)
        heads = list(TABLE_HEADERS[:N_PRINTED_COLUMNS])
        if len(printed) < len(measured):
            heads[0] += f" ({len(printed)} of {len(measured)}, the report has all)"
        rows = [self._format_cells(verdict)[:N_PRINTED_COLUMNS] for verdict in printed]
        curves = [self._format_curve_means(verdict) for verdict in printed]
        objectives = sorted({objective for own in curves for objective in own}, reverse=True)
        for row, own in zip(rows, curves, strict=True):
            row += [own.get(objective, "") for objective in objectives]
        return [format_text_table([*heads, *objectives], rows)] if rows else []

    def _format_curve_means(self, verdict: QuantityVerdict) -> dict[str, str]:
        """Return the change of each curve's mean, if a quantity is the gap between two curves."""
        if not (verdict.subject == verdict.method and " minus " in verdict.measure):
            return {}
        return {
            x["objective"]: " to ".join(
                format_value(x[side], verdict) for side in ("before", "now")
            )
            for x in self.means
            if x["method"] == verdict.method and x["metric"] in ("", verdict.kind)
        }

    def format_summary(self) -> list[str]:
        """State the verdict, the change of the accuracy, and the causes from the worst."""
        headline = (
            f"{self.verdict}: {self.checkpoint.model} ({self.checkpoint.weights}) against "
            f"{self.baseline.name}, {self.baseline.model} ({self.baseline.weights}), "
            f"{self.images} images"
        )
        causes = describe_causes(self.verdicts, self.styles.format_title)
        tested = next((x.word for x in self.verdicts if x.kind == ACCURACY), self.verdict)
        remark = "" if tested == self.verdict else ACCURACY_REMARKS[tested]
        accuracy = [f"{line}{remark}" for line in self.changes[:1]]
        accuracy += [note for note in self.notes if note == NO_LABELS_NOTE]
        kinds = {x.kind for x in self.verdicts if x.word == self.verdict != PASS}
        if METRIC in kinds and CLASS_ACCURACY not in kinds:  # It does not say which class has lost.
            accuracy += self.changes[1:][-1:]
        return [headline, *accuracy, *(f"- {cause}" for cause in causes), *self._list_remarks()]

    def _list_remarks(self) -> list[str]:
        lines = describe_changed_orders(self.verdicts, self.styles.format_title)
        if any(x.kind == "flips" and x.word == self.verdict != PASS for x in self.verdicts):
            lines.append(f"{FLIPS_NOTE} tolerance.flips=null allows any number.")
        if self.verdict != REGRESSION and self.possible_loss and not self._has_same_weights:
            lines.append(
                "These images could have missed a loss of accuracy of up to "
                f"{100 * self.possible_loss:.1f} points."
            )
        lines += self.untested
        has_remedy = (
            self.untested or self._is_too_old or UNTESTED in {x.kind for x in self.verdicts}
        )
        if self.verdict == INCONCLUSIVE and not has_remedy:
            lines.append(self._format_advice())
        if self.verdict == REGRESSION and self.changed:
            lines.append(f"changed most: {', '.join(self.changed[:MAX_PRINTED_IMAGES])}")
        if self.stopped_early:
            lines.append(STOPPED_EARLY_NOTE)
        if self.times:
            lines.append(self.times.describe())
        return lines

    @property
    def _has_same_weights(self) -> bool:
        return self.baseline.weights == self.checkpoint.weights

    def _format_advice(self) -> str:
        """Return how to get a verdict after an inconclusive result."""
        n_needed = self.images_needed
        if any(verdict.lacks_rows for verdict in self.verdicts):
            return "Restore the images that could not be compared, or add retry=failed."
        if n_needed is None or n_needed > max(MAX_ADVISED_IMAGES, 2 * self.images):
            return (
                "More images are unlikely to help. Inspect the report, or set tolerance.<name> for "
                "these quantities."
            )
        return (
            f"About {n_needed - self.images} more images are needed, so promote a baseline with "
            f"at least {n_needed} images."
        )

    def build_table(self) -> Table:
        """Return the values, the verdict and the statistics of each quantity."""
        return Table(TABLE_HEADERS, list(map(self._format_cells, self._select_listed_verdicts())))

    def _format_cells(self, verdict: QuantityVerdict) -> list[str]:
        """Format the table row of one quantity."""
        title = verdict.title
        if verdict.method:
            # The measure of a curve already begins with its objective.
            subject = verdict.subject.removesuffix(f", {verdict.measure.partition(' ')[0]}")
            title = f"{self.styles.format_title(subject)}: {verdict.measure}"
        values = (
            "-" if x is None else format_value(x, verdict) for x in (verdict.before, verdict.now)
        )
        mean, low, high = (
            format_number(x, "+.4f") for x in (verdict.mean, verdict.low, verdict.high)
        )
        images_needed = "-"
        if verdict.word == INCONCLUSIVE and verdict.kind not in (UNTESTED, AGE):
            images_needed = str(verdict.needed or "too many")
        statistics = [mean, f"[{low}, {high}]", f"{verdict.tolerance:g}", str(verdict.n)]
        return [title, *values, verdict.word, *statistics, images_needed]

    def to_dict(self) -> dict[str, Any]:
        """Return the content of `verdict.json`."""
        first = self.times and self.times.first
        return {
            "verdict": self.verdict,
            "exit_status": self.exit_status,
            "summary": self.format_summary(),
            "images": self.images,
            "needed": self.images_needed,
            "possible_loss": self.possible_loss,
            "strict": self.fails_if_inconclusive,
            "baseline": self.baseline.to_dict(),
            "checkpoint": self.checkpoint.to_dict(),
            "quantities": [verdict_to_dict(verdict) for verdict in self.verdicts],
            "changed_most": list(self.changed),
            "changes": list(self.changes),
            "notes": [*self.notes, *self.details],
            "file": self.file,
            "first_checked": first.isoformat() if first else None,
            "stopped_early": self.stopped_early,
            "flips": self.flips,
            "means": list(self.means),
            "metrics": dict(self.metrics),
        }

    def to_markdown(self) -> str:
        """Return the verdict, the table and the notes as Markdown, for a CI job's summary."""
        headline, *lines = (line.removeprefix("- ") for line in self.format_summary())
        document = Document(
            summary=Text("\n".join(lines), Output.MARKDOWN),
            tests=TableBlock(
                replace(self.build_table(), note=self.magnitudes_note), Output.MARKDOWN
            ),
            notes=Text("\n".join([*self.changes[1:], *self.format_notes()]), Output.MARKDOWN),
        )
        return f"# {escape_markdown(headline)}\n\n{document.to_markdown()}"

    def to_junit(self) -> bytes:
        """Format the result as a JUnit report with one test case for each quantity.

        A regression is a failure. An inconclusive quantity is a failure too if
        `fails_if_inconclusive` holds, and is otherwise skipped.
        """
        outcomes = [verdict.word for verdict in self.verdicts]
        failing_outcomes = (
            (REGRESSION, INCONCLUSIVE) if self.fails_if_inconclusive else (REGRESSION,)
        )
        attributes = {
            "failures": str(sum(outcome in failing_outcomes for outcome in outcomes)),
            "skipped": str(0 if self.fails_if_inconclusive else outcomes.count(INCONCLUSIVE)),
            "name": f"re-evaluation against {self.baseline.name}",
            "tests": str(len(outcomes)),
            "errors": "0",
        }
        suite = ElementTree.Element("testsuite", attributes)
        for verdict in self.verdicts:
            suite.append(_build_test_case(verdict, has_failed=verdict.word in failing_outcomes))
        ElementTree.indent(suite)
        return ElementTree.tostring(suite, encoding="utf-8", xml_declaration=True)

    def save(self, run: Storage) -> None:
        """Write `verdict.json`, `verdict.xml` (JUnit) and `verdict.md`."""
        run.write(run.path("verdict.json"), f"{json.dumps(self.to_dict(), indent=1)}\n".encode())
        run.write(run.path("verdict.xml"), self.to_junit())
        run.write(run.path("verdict.md"), self.to_markdown().encode())


def save_untested_verdict(run: Storage, reason: str) -> None:
    """Replace the three files of the verdict with files that say why there is no result."""
    record = {"verdict": INCONCLUSIVE, "error": reason, "quantities": []}
    suite = ElementTree.Element(
        "testsuite", name="re-evaluation", tests="1", errors="1", failures="0", skipped="0"
    )
    case = ElementTree.SubElement(suite, "testcase", classname="checkpoint", name="checkpoint")
    ElementTree.SubElement(case, "error", message=reason)
    run.write(run.path("verdict.json"), f"{json.dumps(record, indent=1)}\n".encode())
    run.write(run.path("verdict.xml"), ElementTree.tostring(suite, "utf-8", xml_declaration=True))
    run.write(
        run.path("verdict.md"),
        f"# {INCONCLUSIVE}: not tested\n\n{escape_markdown(reason)}\n".encode(),
    )


def verdict_to_dict(verdict: QuantityVerdict) -> dict[str, Any]:
    """Return the fields of a verdict for JSON, with None in place of NaN."""
    return {
        name: None if isinstance(value, float) and math.isnan(value) else value
        for name, value in asdict(verdict).items()
    }


def _build_test_case(verdict: QuantityVerdict, *, has_failed: bool) -> ElementTree.Element:
    """Build the JUnit `<testcase>` element of one quantity.

    The case is a failure if `has_failed` is set. Otherwise an inconclusive quantity is skipped.
    """
    case = ElementTree.Element(
        "testcase", classname=verdict.kind, name=verdict.subject or verdict.kind
    )
    details = (
        f"worse by {verdict.mean:+.4f} [{verdict.low:+.4f}, {verdict.high:+.4f}], "
        f"tolerance {verdict.tolerance:g}, {verdict.n} images"
    )
    if verdict.kind == AGE:
        details = f"{verdict.mean:.1f} days old, tolerance {verdict.tolerance:g}"
    if has_failed:
        failure = ElementTree.SubElement(case, "failure", message=verdict.why, type=verdict.word)
        failure.text = details
    elif verdict.word == INCONCLUSIVE:
        ElementTree.SubElement(case, "skipped", message=verdict.why)
    ElementTree.SubElement(case, "system-out").text = details
    return case
