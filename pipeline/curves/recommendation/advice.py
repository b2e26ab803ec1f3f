"""Present the comparison of methods by quality and cost as advice in words and as a table."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from ...analysis.report.document import Document, Output, TableBlock, Text
from ...analysis.report.tables import Table, format_interval
from ...analysis.statistics.intervals import Estimate, estimate_mean
from ...analysis.statistics.score_array import ScoreArray
from ...analysis.statistics.sequential import GAIN_RANGE
from ...core.system.counts import format_count, join_words
from .measurements import Measurements
from .race import Comparison, list_worthwhile_methods

HEADS = ("method", "forward passes per image", "quality", "behind first choice", "images", "")
VERDICT_TEXTS = {"better": "worth its cost", "open": "undecided", "no better": "not worth its cost"}


@dataclass(frozen=True, kw_only=True)
class Recommendation:
    """The final outcome of comparing methods by quality and cost.

    Attributes:
        names: The compared methods, the cheapest method first.
        comparisons: The comparisons of the last round.
        margin: The gain in quality that justifies a higher cost.
        unranked: The searches that are only listed, because they have optimised these curves.
        refused: The reason why each other method could not be used.
        note: A further line of the advice, which may be empty.
    """

    names: Sequence[str]
    comparisons: Sequence[Comparison]
    measurements: Measurements
    margin: float
    confidence: float
    unranked: Sequence[str] = ()
    refused: Mapping[str, str] = field(default_factory=dict)
    note: str = ""

    @property
    def worthwhile_methods(self) -> list[str]:
        """The methods that are worth their cost, the cheapest method first."""
        return list_worthwhile_methods(self.names, self.comparisons)

    @property
    def choice(self) -> str:
        """The recommended method, which is the best method that is worth its cost."""
        return self.worthwhile_methods[-1]

    def build_document(self) -> Document:
        """Return the table and the advice, for the terminal and for `recommendation.md`."""
        outputs = Output.TERMINAL | Output.MARKDOWN
        advice = Text(self.format_advice(), outputs, is_wrapped=False)
        return Document(methods=TableBlock(self.build_table(), outputs), advice=advice)

    def format_advice(self) -> str:
        """Return text with the first choice, cheaper options, and undecided or unusable methods."""
        lines = [f"use {self.choice}: {self._format_cost(self.choice)}"]
        for name in reversed(self.worthwhile_methods[:-1]):
            gap = _format_difference(_to_columns(self._estimate_gap(name), "less"))
            lines.append(f"or {name}, {self._format_cost(name)}: worse by {gap}")
        lines += [
            f"undecided: {x.method} minus {x.against} is "
            f"{_format_difference(_to_columns(x.gain, 'less'))} on {x.gain.n} images, and the "
            f"required margin is {self.margin:g}"
            for x in self.comparisons
            if x.verdict == "open"
        ]
        if self.unranked:
            lines.append(
                f"not ranked: {join_words(self.unranked)}: A search wins the curves that it has "
                "optimised by construction. To rank it, remove the setting curve_maskings."
            )
        lines += [f"left out: {name}: {reason}" for name, reason in self.refused.items()]
        return "\n".join(filter(None, [*lines, self.note]))

    def build_table(self) -> Table:
        """Return a table with one row for each method, the cheapest method first."""
        common = self.measurements.quality.select(
            [*self.names, *self.unranked]
        ).keep_common_images()
        records = [self._build_record(name, common) for name in common.labels]
        images = format_count(len(common.image_n), "images")
        title = f"The quality is a mean over the {images} that all methods have."
        return Table(HEADS, list(map(self._format_cells, records)), title, records=records)

    def _build_record(self, name: str, common: ScoreArray[str]) -> dict[str, Any]:
        """Return a method's row of `recommendation.csv`."""
        quality = estimate_mean(common[name], confidence=self.confidence, within=(0, 1))
        has_gap = name in self.names and name != self.choice
        comparison = next((item for item in self.comparisons if item.method == name), None)
        return {
            "method": name,
            "forwards": self.measurements.forwards[name],
            **_to_columns(quality, "worth"),
            **_to_columns(self._estimate_gap(name) if has_gap else None, "less"),
            "images": self.measurements.quality.counts[name],
            "device_s": self.measurements.device_s.get(name),
            "against": comparison and comparison.against,
            "difference": comparison and comparison.gain.mean,
            "low": comparison and comparison.gain.low,
            "high": comparison and comparison.gain.high,
            "verdict": comparison and comparison.verdict,
            "first_choice": name == self.choice,
            "worth_its_price": name in self.worthwhile_methods,
        }

    def _format_cells(self, record: Mapping[str, Any]) -> list[str]:
        """Format a method's record for the table. The cheapest method is always worth its cost."""
        gap, verdict = "", "first choice" if record["first_choice"] else "not ranked"
        if record["less"] is not None:
            gap, verdict = _format_difference(record), VERDICT_TEXTS[record["verdict"] or "better"]
        cost, quality = f"{record['forwards']:,.0f}", f"{record['worth']:.3f}"
        return [record["method"], cost, quality, gap, str(record["images"]), verdict]

    def _format_cost(self, name: str) -> str:
        """Return a method's cost as text, such as "272 forward passes per image"."""
        forwards = self.measurements.forwards[name]
        unit = "forward pass" if round(forwards) == 1 else "forward passes"
        return f"{forwards:,.0f} {unit} per image"

    def _estimate_gap(self, name: str) -> Estimate:
        """Estimate how much better the first choice is than another method."""
        quality = self.measurements.quality
        return quality.contrast(self.choice, name, confidence=self.confidence, within=GAIN_RANGE)


def _to_columns(estimate: Estimate | None, name: str) -> dict[str, float | None]:
    """Return the columns `<name>`, `<name>_low` and `<name>_high`, which may all be None."""
    values = (estimate.mean, estimate.low, estimate.high) if estimate else (None, None, None)
    return dict(zip((name, f"{name}_low", f"{name}_high"), values, strict=True))


def _format_difference(columns: Mapping[str, Any]) -> str:
    """Format the mean `less` with its interval, or return "unknown" if it is NaN."""
    return "unknown" if math.isnan(columns["less"]) else format_interval(columns, "less")
