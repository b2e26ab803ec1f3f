"""The outcome of a repair, as data, tables and sentences. This module does not run a model."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Literal, Self

from ..report import Section, page
from ..report.tables import Table
from ..report.templates import render_template
from ..storage import Storage

RESULT_FILE = "repair.json"
REPAIRS_DIRECTORY = "repairs"
"""The folder of a run directory in which repairs are numbered from 1."""
Estimate = Sequence[float]
"""A value, followed by the lower and the upper bound of its confidence interval."""


@dataclass(frozen=True, kw_only=True)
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


@dataclass(frozen=True, kw_only=True)
class RepairResult:
    """The outcome of `pixel-quorum repair`. `print` shows it as sentences and a table.

    The field names are the keys of repair.json.

    Attributes:
        status: Whether weights were written, withheld for their cost, or replaced by images.
        fingerprint: A hash of everything that determines the outcome.
        model: The name of the original model.
        findings: The IDs of the findings that were chosen.
        directory: The directory of the outcome.
        summary: Sentences on the outcome and on what to do next.
        weights: The location of the repaired weights, or None if there are none.
        shards: The tars with the training images, if they were exported.
        images: The number of images with each role.
        regularisation: The fields of the chosen `Regularisation`.
        confidence: The confidence level of the intervals.
        measurements: The rates before and after the repair.
        sentences: What became of each finding, and what its control is.
    """

    status: Literal["repaired", "refused", "exported"]
    fingerprint: str
    model: str
    findings: Sequence[str]
    directory: str
    summary: Sequence[str]
    weights: str | None = None
    shards: Sequence[str] = ()
    images: Mapping[str, int] = field(default_factory=dict)
    regularisation: Mapping[str, float] = field(default_factory=dict)
    confidence: float = 0.95
    measurements: Sequence[Measurement] = ()
    sentences: Sequence[str] = ()

    def __str__(self) -> str:
        table = [self.build_table().to_text(), self.legend] if self.measurements else []
        return "\n\n".join([*table, *self.sentences, "\n".join(self.summary)])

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
            values["measurements"] = [Measurement(**entry) for entry in values["measurements"]]
            return cls(**values)
        except (KeyError, TypeError):
            return None

    @property
    def legend(self) -> str:
        """A few sentences on the images and the intervals of the table."""
        return (
            f"The layer was fitted to {self.images['fit']} images and chosen on "
            f"{self.images['choice']} others. The table uses {self.images['report']} further "
            f"images. Brackets show {100 * self.confidence:g}% confidence intervals. A control is "
            "a comparable edit without the shortcut, so a shortcut is gone when an edit gives the "
            "class no more often than its control does."
        )

    @property
    def numbers(self) -> dict[str, float]:
        """The measurements by names such as `accuracy/after` and `accuracy/after_low`."""
        return {
            f"{measurement.name}/{column}{suffix}": value
            for measurement in self.measurements
            for column in ("before", "after", "change")
            for suffix, value in zip(
                ("", "_low", "_high"), getattr(measurement, column), strict=True
            )
        }

    def build_table(self) -> Table:
        """Return the measurements in percent."""
        rows = [
            [
                measurement.title,
                str(measurement.n),
                _format_percent(measurement.before),
                _format_percent(measurement.after),
                _format_percent(measurement.change, "+"),
            ]
            for measurement in self.measurements
        ]
        return Table(("", "images", "before, %", "after, %", "change, points"), rows)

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
        html = render_template(Path(__file__).with_name("section.html"), result=self)
        return page.write_report(
            Storage(self.directory),
            [Section(html=html, models=[self.model], datasets=[])],
            confidence=self.confidence,
            title=f"Repair of {self.model}",
        )


def _format_percent(estimate: Estimate, sign: str = "") -> str:
    """Format a fraction and its interval as percentages, such as "14.2 [10.7, 18.6]"."""
    value, low, high = (format(100 * number, f"{sign}.1f") for number in estimate)
    return f"{value} [{low}, {high}]"
