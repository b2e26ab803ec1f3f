"""The outcome of a repair, as data, tables and sentences. This module does not run a model."""

import json
import logging
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from typing import Literal, NamedTuple, Self

import numpy as np

from ...analysis.report import Section, page
from ...analysis.report.document import Document, Output, Pictures, TableBlock, Text
from ...analysis.report.metric_tables import build_metric_blocks
from ...analysis.report.tables import Table
from ...analysis.report.templates import render_document
from ...analysis.statistics.class_metrics import MetricRecord
from ...analysis.statistics.paired_proportions import estimate_group_rates, estimate_rate_difference
from ...analysis.statistics.units import estimate_rate
from ...core.storage import Storage
from ..findings.effects.wording import format_points

logger = logging.getLogger(__name__)

RESULT_FILE = "repair.json"
REPAIRS_DIRECTORY = "repairs"
"""The folder of a run directory in which repairs are numbered from 1."""
MAX_PRINTED_RATES = 6
Estimate = Sequence[float]
"""A value, followed by the lower and the upper bound of its confidence interval."""


@dataclass(frozen=True)
class Measurement:
    """A rate, such as the accuracy, on the held-out images before and after a repair.

    Attributes:
        name: A name for programs, such as `accuracy` or `context-0/alone/control`.
        title: What is measured, in a few words.
        n: The number of images.
        before: The rate with the original layer.
        after: The rate with the new layer.
        change: `after` minus `before`, estimated image by image.
    """

    name: str
    title: str
    n: int
    before: Estimate
    after: Estimate
    change: Estimate

    def describe(self) -> str:
        """Return a sentence with both rates, and the interval of the change."""
        return (
            f"The {self.title} goes from {self.before[0]:.1%} to {self.after[0]:.1%}, by "
            f"{format_points(self.change, '+')} points."
        )


def compare_rates(
    name: str, title: str, hit_2N: np.ndarray, confidence: float, unit_N: np.ndarray | None = None
) -> Measurement:
    """Return one rate before and after the repair, and its change.

    `hit_2N` says which images count towards the rate, before in row 0 and after in row 1. Without
    `unit_N`, the images are independent.
    """
    before_N, after_N = hit_2N
    before, after = (estimate_rate(hit_N, unit_N, confidence) for hit_N in hit_2N)
    change = estimate_rate_difference(after_N, before_N, confidence, unit_N)
    return Measurement(name, title, len(before_N), before, after, change)


def compare_groups(
    hit_2N: np.ndarray,
    is_member_GN: np.ndarray,
    confidence: float,
    unit_N: np.ndarray | None = None,
) -> tuple[Measurement, Measurement]:
    """Return the lowest and the mean accuracy of groups, which may overlap."""
    worst, mean = estimate_group_rates(hit_2N, is_member_GN, confidence, unit_N)
    n = int(is_member_GN.any(0).sum())
    return (
        Measurement("worst_group", "accuracy of the worst group", n, *worst),
        Measurement("group_mean", "mean accuracy of the groups", n, *mean),
    )


class Example(NamedTuple):
    """A test image on which the original model showed a shortcut. It is stored in JSON as a list.

    Attributes:
        edited: The edited image, as a data URI.
        control: Its control image, as a data URI.
        before: The name of the class that the original model gives the edited image.
        after: The name of the class that the repaired model gives it.
    """

    edited: str
    control: str
    before: str
    after: str


@dataclass(frozen=True, kw_only=True)
class Topic:
    """One part of the outcome: the groups, the cost of the repair, or one test of one finding."""

    heading: str
    text: str
    measurements: Sequence[Measurement] = ()
    examples: Sequence[Example] = ()

    def build_blocks(self, name: str) -> Document:
        """Return the text, the examples and the table, under names that begin with `name`."""
        pictures = []
        for edited, control, before, after in self.examples:
            captions = {"before": f"before: {before}", "after": f"after: {after}"}
            pictures.append({"an edited image": edited, **captions})
            pictures.append({"the control of that image": control, "caption": "its control"})
        document = Document({f"{name}/text": Text(self.text, Output.SCREENS, heading=self.heading)})
        if pictures:
            document[f"{name}/examples"] = Pictures(lambda _: pictures, Output.PAGE)
        document[f"{name}/rates"] = TableBlock(_tabulate(self.measurements), Output.SCREENS)
        return document


@dataclass(frozen=True, kw_only=True)
class RepairResult:
    """The outcome of `pixel-quorum repair`. `print` shows it as sentences and tables.

    The field names are the keys of repair.json.

    Attributes:
        status: `repaired` if new weights were written, `refused` if they were not, or `exported` if
            training images were written instead.
        decision: `accepted`, `refused`, or `undecided` if the images are too few or their
            subjects are unknown. An undecided repair has weights if its measured cost is tolerable.
            It is None after an export, and in the results of earlier releases.
        images_needed: About how many images would settle an undecided repair.
        mistakes: The numbers of labelled `images`, of mistakes `before` the repair, and of those
            that it has `corrected` and `introduced`. It is empty without labels. With `field`,
            they are those of the field images.
        fit: The kind of fit that cross-validation chose, `biases`, `balanced` or `invariant`.
        fingerprint: A hash of everything that determines the outcome.
        model: The name of the original model.
        original_weights: The hash of its weights. It is empty in the results of earlier releases.
        dataset: The name of the dataset.
        findings: The IDs of the findings that were chosen for the repair.
        directory: The directory that holds repair.json, the report and the weights.
        summary: Sentences on the outcome and on what to do next.
        weights: The location of the repaired weights, or None if there are none.
        shards: The tars with the training images, if they were exported.
        images: The number of images that fitted the layer (`fit`) and that measured it (`report`).
            With `field`, it also has the number of those images.
        regularisation: The values that cross-validation chose. `penalty` scales the regularisation,
            `strength` scales the change that undoes cues, `offset` is added to the bias of the
            class of each context or concept, and the weights are pulled towards `anchor` times the
            original weights.
        confidence: The confidence level of the intervals.
        topics: The tables of rates before and after the repair, with their explanations. There is
            one for the groups, one for the accuracy and the recalls, and one for each test. The
            names of the rates of field images begin with `field/`.
        metrics: The rows of the verdict's table of metrics, `before` and `after` the repair. It is
            empty without labels.
    """

    status: Literal["repaired", "refused", "exported"]
    fingerprint: str
    model: str
    dataset: str
    findings: Sequence[str]
    directory: str
    summary: Sequence[str]
    decision: Literal["accepted", "refused", "undecided"] | None = None
    original_weights: str = ""
    images_needed: int | None = None
    mistakes: Mapping[str, int] = field(default_factory=dict)
    fit: str | None = None
    weights: str | None = None
    shards: Sequence[str] = ()
    images: Mapping[str, int] = field(default_factory=dict)
    regularisation: Mapping[str, float] = field(default_factory=dict)
    confidence: float = 0.95
    topics: Sequence[Topic] = ()
    metrics: Mapping[str, Sequence[MetricRecord]] = field(default_factory=dict)

    def __str__(self) -> str:
        return "\n\n".join(
            filter(None, ["\n".join(self.summary), self._build_document().to_text()])
        )

    def _build_document(self) -> Document:
        """Return what follows the first sentence of the summary."""
        document = Document(summary=Text("\n".join(self.summary[1:]), Output.PAGE))
        if self.topics:
            document["legend"] = Text(self.legend, Output.SCREENS, style="quiet")
        document |= build_metric_blocks(self.metrics, Output.SCREENS)
        for number, topic in enumerate(self.topics):
            document |= topic.build_blocks(f"topic {number}")
        return document

    def format_screen(self) -> str:
        """Return the summary, and the accuracy and the recalls that have changed most."""
        rates = [
            entry
            for topic in self.topics
            for entry in topic.measurements
            if entry.name.removeprefix("field/").startswith(("accuracy", "recall"))
        ]
        rates.sort(key=lambda entry: ("recall" in entry.name, -abs(entry.change[0])))
        table = [_tabulate(rates[:MAX_PRINTED_RATES]).to_text()] if rates else []
        return "\n\n".join(["\n".join(self.summary), *table])

    @classmethod
    def load(cls, directory: Storage) -> Self | None:
        """Read repair.json.

        Args:
            directory: The directory of a repair.

        Returns:
            The result, or None if the file is missing or damaged.
        """
        values = directory.read_optional_json(RESULT_FILE, dict)
        try:
            for topic in values["topics"]:
                topic["measurements"] = [Measurement(**entry) for entry in topic["measurements"]]
                topic["examples"] = [Example(*entry) for entry in topic["examples"]]
            values["topics"] = [Topic(**topic) for topic in values["topics"]]
            return cls(**values)._relocate(directory.location().rstrip("/"))
        except (KeyError, TypeError) as error:
            if values:
                logger.error(
                    "%s is damaged or comes from a newer version (%r), so it is ignored.",
                    directory.location(RESULT_FILE),
                    error,
                )
            return None

    def _relocate(self, directory: str) -> Self:
        """Return the result with the present locations of its files, which may have been moved."""
        return replace(
            self,
            directory=directory,
            weights=self.weights and self.weights.replace(self.directory, directory, 1),
            shards=[shard.replace(self.directory, directory, 1) for shard in self.shards],
        )

    @property
    def legend(self) -> str:
        """The note below the tables, which explains their images, intervals and controls."""
        return (
            f"The layer was fitted to {self.images['fit']} images. All rates come from "
            f"{self.images['report']} images, each judged by a layer that was fitted without it. "
            f"Brackets show {100 * self.confidence:g}% confidence intervals. A control is "
            "a comparable edit without the shortcut, so a shortcut is gone when an edit gives the "
            "class no more often than its control does."
        )

    @property
    def numbers(self) -> dict[str, float]:
        """All rates as fractions, by names such as `accuracy/after`.

        A name ends in `before`, `after` or `change`. Add `_low` or `_high` to it for the bounds of
        the confidence interval. The counts of `mistakes` have names such as `mistakes/corrected`.

        - `worst_group`: The lowest accuracy of the judged groups. Its bootstrap finds the worst
          group anew in each draw.
        - `group_mean`, `balanced_accuracy`: The accuracy if all judged groups, or all classes, were
          equally frequent.
        - `accuracy`, `accuracy_with_cue`, `accuracy_all`: The accuracy on unedited images without a
          repaired cue, with it, and on all. Without labels, it is the agreement with the original
          predictions.
        - `recall/<class>`, or the ID of an error slice: The accuracy on these images.
        - `field/<name>`: A rate of the target-domain images.
        - `<ID>/<test>`, with `/control` and `/effect`: How often a finding's edited images and
          their controls get its class, and the gap between these rates.
        """
        return {f"mistakes/{name}": float(count) for name, count in self.mistakes.items()} | {
            f"{measurement.name}/{column}{suffix}": value
            for topic in self.topics
            for measurement in topic.measurements
            for column in ("before", "after", "change")
            for suffix, value in zip(
                ("", "_low", "_high"), getattr(measurement, column), strict=True
            )
        }

    def save(self) -> None:
        """Write repair.json into `directory`."""
        directory = Storage(self.directory)
        content = f"{json.dumps(asdict(self), indent=1)}\n"
        directory.write(directory.path(RESULT_FILE), content.encode())

    def write_report(self) -> str:
        """Write the HTML page of the repair into `directory`.

        Returns:
            The path or URL of the page.
        """
        html = render_document(self._build_document(), self.summary[0])
        return page.write_report(
            Storage(self.directory),
            [Section(html=html, models=[self.model], datasets=[self.dataset])],
            confidence=self.confidence,
            title=f"Repair of {self.model}",
        )


def _tabulate(rates: Sequence[Measurement]) -> Table:
    """Return a table with one row for each measurement, in percent."""
    rows = [
        [x.title, str(x.n), *map(format_points, (x.before, x.after)), format_points(x.change, "+")]
        for x in rates
    ]
    return Table(("rate", "images", "before, %", "after, %", "change, points"), rows)
