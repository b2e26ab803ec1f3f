"""State which method is the best, by how much, and whether that would hold on further images.

The statements are built from the rows of comparisons.parquet, so they always agree with the tables.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from ...analysis.report.tables import format_interval
from ...analysis.statistics.intervals import get_min_sample_size
from ...core.system.counts import format_count, format_subject
from ...studies.base.titles import shorten_title
from .comparison_groups import GROUP_HEADINGS, GROUP_LABELS
from .comparisons import TOO_FEW_IMAGES, Comparisons
from .curve_sums import AUC_NAMES

Row = Mapping[str, Any]
MAX_NAMED_METHODS = 3
"""A sentence names up to this many beaten methods. For more methods it gives only their number."""


@dataclass(frozen=True, kw_only=True)
class Rival:
    """The comparison of the best method with one other method.

    Attributes:
        difference: The best method's mean lead. It is positive for either direction of the metric.
        low: The lower bound of the lead, or NaN if there are too few images.
        high: The upper bound of the lead.
        n_worse: The number of images on which the other method is worse.
        n: The number of images on which both methods have a value.
        tied: True if the lead is not significant.
        more_images: The estimated number of further images that would make the lead significant, or
            None if it cannot be estimated.
    """

    title: str
    difference: float
    low: float
    high: float
    n_worse: int
    n: int
    tied: bool
    more_images: int | None

    @property
    def difference_text(self) -> str:
        """The lead with its interval, such as `0.042 [0.007, 0.077]`."""
        columns = {"lead": self.difference, "lead_low": self.low, "lead_high": self.high}
        return format_interval(columns, "lead")


@dataclass(frozen=True, kw_only=True)
class BestMethod:
    """The method with the best mean in one comparison group.

    Attributes:
        group_label: The labels that distinguish this group from others, or an empty string.
        measure: The name of the quantity by which the methods are compared.
        more_is_better: The direction of that quantity.
        n: The number of images on which all methods have a value.
        probability_best: The probability that it is also the best on further images. This agrees
            with `Rival.tied`.
        too_few_note: A phrase that explains that the sample is too small for any conclusion, or an
            empty string if it is large enough.
        rivals: The other methods, with the closest first.
        marks: `best` for the best method's fingerprint, and `tie` for each tied rival's.
    """

    group_label: str
    objective: str
    measure: str
    more_is_better: bool
    title: str
    mean: float
    n: int
    probability_best: float
    too_few_note: str
    rivals: Sequence[Rival]
    marks: Mapping[str, str]

    @property
    def tied_rivals(self) -> Sequence[Rival]:
        """The methods that are not significantly worse."""
        return [rival for rival in self.rivals if rival.tied]

    @property
    def equal_rivals_text(self) -> str:
        """The titles of the methods with exactly the same mean, or an empty string."""
        return ", ".join(rival.title for rival in self.rivals if rival.difference == 0)

    @property
    def outcome(self) -> str:
        """The conclusion as a phrase after the method's title, such as `is better than rise`."""
        if self.equal_rivals_text:
            return self._describe_equal_means()
        if self.too_few_note:
            return f"is ahead on these images only; {self.too_few_note}"
        beaten = [rival.title for rival in self.rivals if not rival.tied]
        if not self.tied_rivals and len(beaten) > MAX_NAMED_METHODS:
            return f"is better than all {len(beaten)} others"
        outcome = f"is better than {_join_names(beaten)}" if beaten else "is ahead on these images"
        if self.tied_rivals:
            tied_names = _join_names([rival.title for rival in self.tied_rivals])
            outcome += f", but cannot be told apart from {tied_names} yet"
        return outcome

    @property
    def more_images_text(self) -> str:
        """A sentence on how many more images would separate the top two, or an empty string."""
        runner_up = self.rivals[0]
        if self.too_few_note or not (
            runner_up.tied and runner_up.difference and runner_up.more_images
        ):
            return ""
        count = round_to_two_digits(runner_up.more_images)
        return f"About {count:,} more {'image' if count == 1 else 'images'} would settle it."

    @property
    def lead_text(self) -> str:
        """A phrase with the lead over the next best method, or an empty string without a lead."""
        if self.equal_rivals_text:
            return ""
        runner_up = self.rivals[0]
        return f"ahead of {runner_up.title}, the next best, by {runner_up.difference_text}"

    @property
    def context(self) -> str:
        """The objective, the measure unless it is the default, and the group's label."""
        measure = (
            "" if self.measure == "auc_probability" else AUC_NAMES.get(self.measure, self.measure)
        )
        return ", ".join(filter(None, (self.objective, measure, self.group_label)))

    @property
    def text(self) -> str:
        """The whole conclusion as one line for the terminal."""
        images = format_count(self.rivals[0].n, "images")
        line = f"{self.context}, {images}: {self.title} {self.outcome}"
        if self.lead_text:
            line += f"; {self.lead_text}"
        if self.more_images_text:
            line += f". {self.more_images_text}"
        return line

    def rename(self, format_title: Callable[[str], str]) -> "BestMethod":
        """Return a copy whose sentences use other titles for the methods."""
        rivals = [replace(rival, title=format_title(rival.title)) for rival in self.rivals]
        return replace(self, title=format_title(self.title), rivals=rivals)

    def _describe_equal_means(self) -> str:
        """Return the outcome for the case that other methods have exactly the same mean."""
        outcome = f"is no better than {self.equal_rivals_text} on these images"
        if self.too_few_note:
            return f"{outcome}; {self.too_few_note}"
        other_ties = ", ".join(rival.title for rival in self.tied_rivals if rival.difference)
        return f"{outcome}; nor can it be told apart from {other_ties}" if other_ties else outcome


def find_best_methods(comparisons: Comparisons, confidence: float = 0.95) -> list[BestMethod]:
    """Describe the best method of every comparison group that has several methods.

    Insertion groups come first. `confidence` must be the level of the comparisons.
    """
    rows_by_group: dict[tuple[Any, ...], list[Row]] = {}
    for row in comparisons.comparisons:
        if row["chosen"]:
            rows_by_group.setdefault(_get_group_labels(row), []).append(row)
    varying_labels = [
        label
        for label in GROUP_LABELS
        if label in GROUP_HEADINGS and len({rows[0][label] for rows in rows_by_group.values()}) > 1
    ]
    standings = {(_get_group_labels(row), row["fingerprint"]): row for row in comparisons.standings}
    best_methods = []
    for group_labels, rows in rows_by_group.items():
        standing = standings[group_labels, rows[0]["against_fingerprint"]]
        best_methods.append(_build_best_method(standing, rows, varying_labels, confidence))
    return sorted(best_methods, key=lambda best: best.objective != "insertion")


def round_to_two_digits(count: int) -> int:
    """Round an estimated count to two significant digits, such as 1700 for 1743."""
    return round(count, 2 - len(str(count))) if count >= 100 else count


def _get_group_labels(row: Row) -> tuple[Any, ...]:
    """Return the values that identify the comparison group of a result row."""
    return tuple(row[label] for label in GROUP_LABELS)


def _build_best_method(
    standing: Row, comparison_rows: Sequence[Row], varying_labels: Sequence[str], confidence: float
) -> BestMethod:
    """Combine the best method's row of the standings with the other methods' comparisons to it."""
    label_values = [str(standing[label]) for label in varying_labels]
    rivals = []
    marks = {standing["fingerprint"]: "best"}
    for row in comparison_rows:
        rival = _build_rival(row, shorten_title(row["method"], label_values))
        rivals.append(rival)
        if rival.tied:
            marks[row["fingerprint"]] = "tie"
    return BestMethod(
        group_label=", ".join(
            f"{GROUP_HEADINGS[label]} {standing[label]}" for label in varying_labels
        ),
        objective=standing["objective"],
        measure=standing["measure"] if standing["quantity"] == "value" else standing["quantity"],
        more_is_better=standing["more_is_better"],
        title=shorten_title(standing["method"], label_values),
        mean=standing["mean"],
        n=standing["n"],
        probability_best=standing["probability_best"],
        too_few_note=_format_too_few_note(comparison_rows, confidence),
        rivals=sorted(rivals, key=lambda rival: rival.difference),
        marks=marks,
    )


def _build_rival(row: Row, title: str) -> Rival:
    """Convert a row with `method - best` into the best method's lead over that method."""
    lead, low, high = row["difference"], row["difference_low"], row["difference_high"]
    if row["more_is_better"]:
        lead, low, high = -lead, -high, -low
    return Rival(
        title=title,
        difference=lead,
        low=low,
        high=high,
        n_worse=row["worse"],
        n=row["n"],
        tied=row["verdict"] != "worse",
        more_images=row["more_images"],
    )


def _format_too_few_note(rows: Sequence[Row], confidence: float) -> str:
    """Explain that all comparisons have too few images, or return an empty string if not.

    The note counts clusters instead of images if the images are grouped into clusters.
    """
    if any(row["verdict"] != TOO_FEW_IMAGES for row in rows):
        return ""
    n_images = max(row["n"] for row in rows)
    n_clusters = max(row["clusters"] for row in rows)
    minimum = get_min_sample_size(confidence)
    if n_clusters == n_images:
        subject = format_subject(n_images, "images", "are")
        return f"{subject} too few for a conclusion, which needs at least {minimum}"
    return (
        f"{n_clusters} clusters are too few or too unequal for a conclusion, which needs at least "
        f"{minimum} of equal size"
    )


def _join_names(names: Sequence[str]) -> str:
    """Join one or more names as in `a, b and c`."""
    return names[0] if len(names) == 1 else f"{', '.join(names[:-1])} and {names[-1]}"
