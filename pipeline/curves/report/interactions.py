"""State how many players a search saves as a group, in sentences, tables and charts."""

import json
import math
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np

from ...analysis.report.document import Chart
from ...analysis.report.tables import Record, Table, format_interval, format_wide_table, wrap_text
from ...analysis.statistics import Band
from ...core.system.counts import format_count, join_words
from ..analysis.aggregate import CurvesAggregate
from ..analysis.savings import Saving, SavingSummary
from .differences import ALL_IMAGES, REPORT_ROWS, SCREEN_ROWS
from .table_columns import TableColumns

ORDER_TITLES = ("as a group", "one by one")
MAX_SENTENCES = 2
"""The terminal shows more findings than this as a table."""
UNCOUNTED_REASONS = {
    "first_player": "that the first {player} decides",
    "blank": "whose blank image gives the same decision",
    "other_class": "whose explained class is not predicted",
    "missing": "from an earlier release",
}
OLD_ORDERS_NOTE = (
    "Orders from an earlier release lack the comparison with a ranking one by one. To get it, "
    "repeat the run in a new directory."
)


class Finding(NamedTuple):
    """The savings of one search, with the names of its method and of its main table."""

    method: str
    setup: str
    summary: SavingSummary

    @property
    def name(self) -> str:
        """The method, with the label of its table if the run has several."""
        return f"{self.method} ({self.setup})" if self.setup else self.method


class InteractionView(NamedTuple):
    """What section.html shows of one finding.

    Attributes:
        chart: JSON for interactions.js. `cards` is the same for the gallery.
        bars: The number of images in each range of savings.
    """

    finding: Finding
    text: str
    chart: str
    cards: str
    bars: dict[str, int]
    groups: Table


def name_findings(aggregate: CurvesAggregate, columns: TableColumns) -> list[Finding]:
    """Name the searches. Variants that one table scores under several metrics name the metric."""
    findings = []
    for objective in dict.fromkeys(summary.objective for summary in aggregate.savings):
        summaries = [summary for summary in aggregate.savings if summary.objective == objective]
        names = columns.name_distinctly([summary.fingerprint for summary in summaries])
        findings += [
            Finding(name, columns.find_group(summary.fingerprint).setup, summary)
            for name, summary in zip(names, summaries, strict=True)
        ]
    return findings


def describe_saving(summary: SavingSummary) -> str:
    """State the finding, the images on which it rests, and those that are not counted."""
    saving, noun = summary.overall, summary.players_noun
    if _is_missing(saving):
        return OLD_ORDERS_NOTE
    if not (n_images := saving.difference.n):
        return f"No image can have an interaction. {_describe_uncounted(summary)}"
    opening = "needs" if summary.objective == "insertion" else "is lost after deleting"
    sentences = [
        f"The decision {opening} a median of {saving.as_group:g} of {summary.n_players} {noun} in "
        f"the search's order, and {saving.one_by_one:g} if they are ranked one by one."
    ]
    if math.isnan(saving.difference.low):
        sentences.append("The two orders differ on too few images to estimate a saving.")
    else:
        sentences.append(
            f"Image by image, the group saves {format_saving(saving)} {noun} (trimmed mean of "
            f"{n_images:,} images; it needs fewer on {saving.n_fewer:,} and more on "
            f"{saving.n_more:,})."
        )
        if not saving.difference.is_significant:
            sentences.append("This saving is not significant.")
    if summary.rests_on_few_images:
        sentences.append("Three images can change this by a fifth, so use more before quoting it.")
    return " ".join(filter(None, [*sentences, _describe_uncounted(summary)]))


def describe_finding(finding: Finding) -> str:
    """State a finding after the names of its method and its objective."""
    return f"{finding.name}, {finding.summary.objective}: {describe_saving(finding.summary)}"


def format_findings(aggregate: CurvesAggregate, findings: Sequence[Finding]) -> str:
    """Format the findings for the terminal. The groups of images are shown only for `by`."""
    measured = [x for x in findings if not _is_missing(x.summary.overall)]
    if not measured:
        return f"Interactions: {OLD_ORDERS_NOTE}" if findings else ""
    if len(findings) <= MAX_SENTENCES and not aggregate.by:
        return "\n".join(wrap_text(f"Interactions of {describe_finding(x)}") for x in findings)
    n_groups = SCREEN_ROWS // len(measured) - 1 if aggregate.by else 0
    table = build_interaction_table(aggregate, findings, max(0, n_groups))
    return "\n".join(filter(None, [format_wide_table(table), wrap_text(table.note)]))


def build_interaction_table(
    aggregate: CurvesAggregate, findings: Sequence[Finding], n_groups: int = SCREEN_ROWS
) -> Table:
    """Build tables/interactions. Its rows have at most `n_groups` groups, and its records all."""
    rows, records = [], []
    for finding in findings:
        summary = finding.summary
        records += [_build_record(finding, x) for x in (summary.overall, *summary.groups)]
        if not _is_missing(summary.overall):
            rows.append([f"{finding.name}, {summary.objective}", *_format_cells(summary.overall)])
            rows += [
                [f"  {summary.by} {saving.difference.group}", *_format_cells(saving)]
                for saving in _choose_groups(summary, n_groups)
            ]
    noun = join_words([*dict.fromkeys(x.summary.players_noun for x in findings)] or ["patches"])
    title = (
        f"Interactions: the median number of {noun} that flip the decision, in the search's order "
        "and ranked one by one. The saving is the 20% trimmed mean of the paired differences, with "
        f"{aggregate.confidence * 100:g}% confidence."
    )
    notes = []
    if any(record["n"] and math.isnan(record["saving_low"]) for record in records):
        notes.append("A saving has no interval if there are too few images.")
    if any(sum(x.summary.overall.uncounted) for x in findings):
        notes.append(
            "An image is not counted if its first patch or its blank image decides, or if its "
            "explained class is not predicted."
        )
    if few := [
        f"{x.name}, {x.summary.objective}" for x in findings if x.summary.rests_on_few_images
    ]:
        notes.append(f"Three images can change the saving by a fifth for {'; '.join(few)}.")
    if n_groups and any(len(x.summary.groups) > n_groups for x in findings):
        notes.append("Only the clearest groups are shown, and tables/interactions.csv has all.")
    notes += [OLD_ORDERS_NOTE] * any(x.summary.overall.uncounted.missing for x in findings)
    return Table(_list_heads("search"), rows, title, records, note=" ".join(notes))


def list_example_images(aggregate: CurvesAggregate) -> list[tuple[str, ...]]:
    """Return the images that the report shows for their interactions."""
    return [image for summary in aggregate.savings for image in summary.examples]


def build_interaction_views(
    aggregate: CurvesAggregate, findings: Sequence[Finding]
) -> Iterator[InteractionView]:
    """Yield what section.html shows of each finding."""
    for finding in findings:
        summary, text = finding.summary, describe_saving(finding.summary)
        labels = {"method": summary.name.title, "objective": summary.objective}
        examples = [
            ("/".join(image), f"{as_group} as a group, {one_by_one} one by one")
            for image, (as_group, one_by_one) in summary.examples.items()
        ]
        fraction_G = np.linspace(0, 1, aggregate.options.grid)
        chart = labels | {
            "players": summary.players_noun,
            "description": f"{finding.name}: {text}",
            "x": fraction_G.round(4).tolist(),
            "lines": [
                {"title": title, "mean": share_G.round(4).tolist()}
                for title, share_G in _compute_curves(summary, fraction_G).items()
            ],
        }
        savings = [summary.overall, *_choose_groups(summary, REPORT_ROWS)]
        rows = [[x.difference.group or ALL_IMAGES, *_format_cells(x)] for x in savings]
        n_hidden = 1 + len(summary.groups) - len(rows)
        note = f"tables/interactions.csv has {format_count(n_hidden, 'more groups')}."
        groups = Table(_list_heads(summary.by), rows, note=note if n_hidden else "")
        cards = json.dumps(labels | {"images": examples})
        yield InteractionView(
            finding, text, json.dumps(chart), cards, _count_ranges(summary), groups
        )


def build_interaction_charts(
    aggregate: CurvesAggregate, findings: Sequence[Finding]
) -> list[Chart]:
    """Build a tracker's chart of the share of flipped images, for each objective."""
    fraction_G = np.linspace(0, 1, aggregate.options.grid)
    no_bound_G = np.full_like(fraction_G, np.nan)
    charts: dict[str, dict[str, Band]] = {}
    legend = {}
    for finding in findings:
        key = aggregate.styles.format_title(finding.summary.name.title)
        for title, share_G in _compute_curves(finding.summary, fraction_G).items():
            lines = charts.setdefault(finding.summary.objective, {})
            lines[f"{key}, {title}"] = Band(mean_G=share_G, low_G=no_bound_G, high_G=no_bound_G)
            legend[f"{key}, {title}"] = f"{finding.name}, {title}"
    return [
        Chart(
            name=f"{objective}_interactions",
            quantity="flipped_images",
            axis="fraction",
            x_G=fraction_G,
            lines=lines,
            legend=legend,
        )
        for objective, lines in charts.items()
    ]


def collect_interaction_numbers(aggregate: CurvesAggregate) -> dict[str, float]:
    """Return each overall saving and its bounds by tracker name, as far as they are defined."""
    return {
        f"{summary.objective}/{summary.name.title}/interaction_{name}": value
        for summary in aggregate.savings
        for name, value in _list_interval(summary.overall).items()
        if not math.isnan(value)
    }


def describe_findings(aggregate: CurvesAggregate) -> str:
    """State all findings for a tracker, without any name from the data."""
    return "\n".join(
        f"{aggregate.styles.format_title(x.name.title)}, {x.objective}: {describe_saving(x)}"
        for x in aggregate.savings
    )


def _is_missing(saving: Saving) -> bool:
    return saving.uncounted.missing == saving.difference.n + sum(saving.uncounted)


def _describe_uncounted(summary: SavingSummary) -> str:
    player = "patch" if summary.players_noun == "patches" else "region"
    parts = [
        f"{format_count(count, 'images')} {UNCOUNTED_REASONS[reason].format(player=player)}"
        for reason, count in summary.overall.uncounted._asdict().items()
        if count
    ]
    return f"This leaves out {join_words(parts)}." if parts else ""


def _list_interval(saving: Saving) -> dict[str, float]:
    difference = saving.difference
    return {"saving": difference.mean, "saving_low": difference.low, "saving_high": difference.high}


def format_saving(saving: Saving) -> str:
    """Format the trimmed mean with its interval."""
    return format_interval(_list_interval(saving), "saving", ".1f")


def _list_heads(first: str) -> list[str]:
    return [first, "saving", *ORDER_TITLES, "images", "not counted"]


def _format_cells(saving: Saving) -> list[str]:
    n_images = saving.difference.n
    medians = (f"{x:g}" if n_images else "-" for x in (saving.as_group, saving.one_by_one))
    return [format_saving(saving), *medians, f"{n_images:,}", f"{sum(saving.uncounted):,}"]


def _build_record(finding: Finding, saving: Saving) -> Record:
    summary, difference = finding.summary, saving.difference
    return {
        "setup": finding.setup,
        "method": summary.name.method,
        "title": summary.name.title,
        "objective": summary.objective,
        "by": summary.by,
        "group": difference.group or None,
        "n": difference.n,
        **_list_interval(saving),
        "verdict": difference.verdict,
        "as_group": saving.as_group,
        "one_by_one": saving.one_by_one,
        **{name: getattr(saving, name) for name in ("n_fewer", "n_same", "n_more")},
        **{f"n_{reason}": count for reason, count in saving.uncounted._asdict().items()},
    }


def _choose_groups(summary: SavingSummary, limit: int) -> list[Saving]:
    """Keep the significant groups, and then those with the most images, in their own order."""
    clearest = sorted(
        range(len(summary.groups)),
        key=lambda i: (not (x := summary.groups[i].difference).is_significant, -x.n),
    )
    return [summary.groups[index] for index in sorted(clearest[:limit])]


def _compute_curves(summary: SavingSummary, fraction_G: np.ndarray) -> dict[str, np.ndarray]:
    if not summary.overall.difference.n:
        return {}
    return dict(zip(ORDER_TITLES, summary.compute_flipped_shares(fraction_G), strict=True))


def _count_ranges(summary: SavingSummary) -> dict[str, int]:
    """Count the images in ranges of savings that double in width, from the largest saving."""
    if not len(saved_n := summary.saved_n):
        return {}
    range_n = np.sign(saved_n) * np.frexp(np.abs(saved_n))[1]  # This is the number of bits.
    counts = {}
    for index in range(max(0, range_n.max()), min(0, range_n.min()) - 1, -1):
        low, high = 2 ** abs(index) // 2, min(2 ** abs(index), int(summary.n_players_n.max())) - 1
        size = f"{low} to {high}" if low < high else str(low)
        name = f"{size} {'fewer' if index > 0 else 'more'}" if index else "as many"
        counts[name] = int((range_n == index).sum())
    return counts
