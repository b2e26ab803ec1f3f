"""State which method is the best, by how much, and whether that would hold on further images.

The statements word the reference and the tests from which the marks are decided.
"""

from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import dataclass, replace

from ...analysis.report.content import shorten_title
from ...analysis.report.tables import format_interval
from ...analysis.statistics.intervals import Interval, get_min_sample_size
from ...core.system.counts import format_count, format_subject, join_words
from .comparison_groups import ComparisonGroup, GroupLabels, find_differing_labels, format_labels
from .comparisons import TOO_FEW_IMAGES, Comparisons, Row
from .curve_sums import AUC_NAMES
from .marks import DOES_NOT_BEAT_CONTROLS
from .subject import format_image_range

MAX_NAMED_METHODS = 3
"""A sentence names up to this many beaten methods. For more methods it gives only their number."""
MAX_EXTRAPOLATION = 10
"""An estimate of further images is not shown if it exceeds this multiple of the images so far."""


@dataclass(frozen=True, kw_only=True)
class Rival:
    """The comparison of the best method with one other method.

    Attributes:
        full_title: The title of its group, of which `title` leaves out the shared labels.
        difference: The best method's mean lead. It is positive for either direction of the metric.
        low: The lower bound of the lead. Both bounds are NaN if there are too few images.
        n_worse: The number of images on which the other method is worse.
        n: The number of images on which both methods have a value.
        tied: True if the lead is not significant.
        more_images: The estimated number of further images that would make the lead significant, or
            None if it cannot be estimated.
    """

    title: str
    full_title: str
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
        lead = Interval(self.difference, self.low, self.high)
        return format_interval(lead.to_columns("lead"), "lead")


@dataclass(frozen=True, kw_only=True)
class BestMethod:
    """The method with the best mean in one comparison group.

    Attributes:
        group_label: The labels that distinguish this group from others, or an empty string.
        measure: The name of the quantity by which the methods are compared.
        full_title: The title of its group, of which `title` leaves out the shared labels.
        too_few_note: A phrase that explains that the sample is too small for any conclusion, or an
            empty string if it is large enough.
        rivals: The other methods, with the closest first.
        has_untested: Whether any further method shares too few images with it for a comparison.
        is_weak: Whether it is not shown to beat the controls.
        column_title: If given, it names the group in `text`.
    """

    labels: GroupLabels
    group_label: str
    measure: str
    title: str
    full_title: str
    too_few_note: str
    rivals: Sequence[Rival]
    has_untested: bool
    is_weak: bool
    is_control: bool
    column_title: str = ""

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
        if self.is_weak:
            reason = "is itself a control" if self.is_control else DOES_NOT_BEAT_CONTROLS
            return f"leads, but {reason}"
        beaten = [rival.title for rival in self.rivals if not rival.tied]
        if not (self.tied_rivals or self.has_untested) and len(beaten) > MAX_NAMED_METHODS:
            return f"is better than all {len(beaten)} others"
        outcome = f"is better than {join_words(beaten)}" if beaten else "is ahead on these images"
        if self.tied_rivals:
            tied_names = join_words([rival.title for rival in self.tied_rivals])
            outcome += f", but cannot be told apart from {tied_names} yet"
        return outcome

    @property
    def more_images_text(self) -> str:
        """A sentence on how many more images would separate the top two, or an empty string."""
        runner_up = self.rivals[0]
        is_open = runner_up.tied and runner_up.difference and not self.is_weak
        count = round_more_images(runner_up.more_images, runner_up.n)
        if self.too_few_note or not is_open or not count:
            return ""
        images = format_count(count, "more images")
        return f"If the true lead is this large, about {images} should settle it."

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
        if format_labels({"judge": measure}) in self.group_label.split(", "):
            measure = ""
        return ", ".join(filter(None, (self.labels.objective, measure, self.group_label)))

    @property
    def text(self) -> str:
        """The whole conclusion as one line for the terminal."""
        images = format_image_range([rival.n for rival in self.rivals])
        line = f"{self.column_title or self.context}, {images}: {self.title} {self.outcome}"
        if self.lead_text:
            line += f"; {self.lead_text}"
        if self.more_images_text:
            line += f". {self.more_images_text}"
        return line

    def rename(self, format_title: Callable[[str], str]) -> BestMethod:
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


def find_best_methods(
    groups: Sequence[ComparisonGroup],
    comparisons: Comparisons,
    weak: Container[tuple[str, str]],
    confidence: float,
) -> list[BestMethod]:
    """Describe the best method of every group in which methods have been compared.

    Insertion groups come first. `weak` is the result of `find_weak_groups`, and `confidence` must
    be the level of the comparisons.
    """
    rows_by_group: dict[GroupLabels, list[Row]] = {}
    for row in comparisons.comparisons:
        if row["chosen"]:
            rows_by_group.setdefault(GroupLabels.from_row(row), []).append(row)
    groups = [x for x in groups if x.labels in rows_by_group or not x.is_ranked]
    best_methods = [
        _build_best_method(group, rows_by_group[group.labels], labels, weak, confidence)
        for group, labels in zip(groups, find_differing_labels(groups), strict=True)
        if group.is_ranked
    ]
    return sorted(best_methods, key=lambda best: best.labels.objective != "insertion")


def format_more_images(count: int | None, n_images: int) -> str:
    """Format how many more images would make a difference significant, or "-" if unknown."""
    rounded = round_more_images(count, n_images)
    return "-" if rounded is None else f"{rounded:,}"


def round_more_images(count: int | None, n_images: int) -> int | None:
    """Round the number of further images that a significant difference needs to two digits.

    The result is None if `count` is unknown, or exceeds `MAX_EXTRAPOLATION` times the `n_images`
    from which it was estimated.
    """
    if count is None or count > MAX_EXTRAPOLATION * n_images:
        return None
    return round(count, 2 - len(str(count))) if count >= 100 else count


def _build_best_method(
    group: ComparisonGroup,
    rows: Sequence[Row],
    labels: Mapping[str, str],
    weak: Container[tuple[str, str]],
    confidence: float,
) -> BestMethod:
    """Word the comparisons of a group's other methods with its best method."""
    means = dict(zip((x.fingerprints[0] for x in group.members), group.mean_M, strict=True))
    rows = sorted(rows, key=lambda row: -group.sign * means[row["fingerprint"]])
    shown, quantity = list(labels.values()), rows[0]["quantity"]
    leader = next(x for x in group.members if x.fingerprints[0] == rows[0]["against_fingerprint"])
    return BestMethod(
        labels=group.labels,
        group_label=format_labels(labels),
        measure=group.labels.measure if quantity == "value" else quantity,
        title=shorten_title(rows[0]["against"], shown),
        full_title=rows[0]["against"],
        too_few_note=_format_too_few_note(rows, confidence),
        rivals=[_build_rival(row, shorten_title(row["method"], shown)) for row in rows],
        has_untested=len(rows) < len(group.members) - 1,
        is_weak=(leader.fingerprints[0], group.labels.objective) in weak,
        is_control=leader.is_control,
    )


def _build_rival(row: Row, title: str) -> Rival:
    """Convert a row with `method - best` into the best method's lead over that method."""
    lead, low, high = row["difference"], row["difference_low"], row["difference_high"]
    if row["more_is_better"]:
        lead, low, high = -lead, -high, -low
    return Rival(
        title=title,
        full_title=row["method"],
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
