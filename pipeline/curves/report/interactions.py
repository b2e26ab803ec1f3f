"""State how many players a search saves as a group, in sentences, tables and charts."""

import json
import math
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np

from ...analysis.report.document import AnyBlock, Chart, Output, TableBlock, Text
from ...analysis.report.tables import (
    Record,
    Table,
    format_interval,
    format_number,
)
from ...analysis.statistics.bootstrap import Band
from ...core.system.counts import format_count, join_words
from ..analysis.aggregate import CurvesAggregate
from ..analysis.savings import Saving, SavingSummary
from .differences import ALL_IMAGES, REPORT_ROWS, SCREEN_ROWS
from .table_columns import TableColumns

ORDER_TITLES = ("as a group", "one by one")
UNCOUNTED_REASONS = {
    "first_player": "that the first {player} decides",
    "blank": "whose blank image gives the same decision",
    "other_class": "whose explained class is not predicted",
    "missing": "from an earlier release",
}
MEDIANS_NOTE = (
    "The two medians also count the images that the first {player} decides, which the saving and "
    "the number of images leave out. The saving is therefore not their difference."
)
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
    for objective in dict.fromkeys(summary.group.objective for summary in aggregate.savings):
        summaries = [
            summary for summary in aggregate.savings if summary.group.objective == objective
        ]
        names = columns.name_distinctly([summary.group.fingerprint for summary in summaries])
        findings += [
            Finding(name, columns.find_group(summary.group.fingerprint).setup, summary)
            for name, summary in zip(names, summaries, strict=True)
        ]
    return findings


def build_interaction_blocks(
    aggregate: CurvesAggregate, columns: TableColumns
) -> dict[str, AnyBlock]:
    """Build the sentences, the table and the charts."""
    findings = name_findings(aggregate, columns)
    text = "\n".join(
        f"{x.name}, {x.summary.group.objective}: {describe_saving(x.summary)}" for x in findings
    )
    blocks: dict[str, AnyBlock] = {"interactions/findings": Text(text, Output.ANY_TRACKER)}
    if (table := _build_table(aggregate, findings)).records:
        outputs = Output.FILES | Output.TRACKER if table.rows else Output.NONE
        if table.rows and aggregate.options.by and not aggregate.contrasts:
            outputs |= Output.TERMINAL  # A single method has no differences to answer `by`.
        blocks["interactions"] = TableBlock(table, outputs)
    return blocks | {chart.key: chart for chart in _build_charts(aggregate, findings)}


def describe_saving(summary: SavingSummary) -> str:
    """State the finding, the images on which it rests, and those that are not counted."""
    saving, noun = summary.overall, summary.group.players_noun
    if _is_missing(saving):
        return OLD_ORDERS_NOTE
    opening = "needs" if summary.group.objective == "insertion" else "is lost after deleting"
    sentences = [
        f"The decision {opening} a median of {saving.as_group:g} of {summary.n_players} {noun} in "
        f"the search's order, and {saving.one_by_one:g} if they are ranked one by one."
    ] * math.isfinite(saving.as_group)
    if not (n_images := saving.difference.n):
        sentences.append("No image is left on which a saving can be measured.")
    else:
        sentences.append(
            f"Image by image, the group saves {format_saving(saving)} {noun} (trimmed mean of "
            f"{format_count(n_images, 'images')}; it needs fewer on {saving.n_fewer:,} and more on "
            f"{saving.n_more:,})."
        )
        if math.isnan(saving.difference.low):
            sentences.append("The two orders differ on too few images for an interval.")
        elif not saving.difference.is_significant:
            sentences.append("This saving is not significant.")
    if summary.rests_on_few_images:
        sentences.append("Three images can change this by a fifth, so use more before quoting it.")
    return " ".join(filter(None, [*sentences, _describe_uncounted(summary)]))


def _build_table(aggregate: CurvesAggregate, findings: Sequence[Finding]) -> Table:
    """Build tables/interactions. Its rows have the clearest groups, and its records all."""
    rows, records = [], []
    for finding in findings:
        summary = finding.summary
        records += [_build_record(finding, x) for x in (summary.overall, *summary.groups)]
        if not _is_missing(summary.overall):
            rows.append(
                [f"{finding.name}, {summary.group.objective}", *_format_cells(summary.overall)]
            )
            rows += [
                [f"  {summary.by} {saving.difference.group}", *_format_cells(saving)]
                for saving in _choose_groups(summary, SCREEN_ROWS)
            ]
    noun = join_words(
        [*dict.fromkeys(x.summary.group.players_noun for x in findings)] or ["patches"]
    )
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
            "An image is not counted if its blank image decides, or if its explained class is not "
            "predicted. If its first patch decides, only the medians count it."
        )
    if few := [
        f"{x.name}, {x.summary.group.objective}" for x in findings if x.summary.rests_on_few_images
    ]:
        notes.append(f"Three images can change the saving by a fifth for {'; '.join(few)}.")
    if any(len(x.summary.groups) > SCREEN_ROWS for x in findings):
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
        labels = {"method": summary.group.name.title, "objective": summary.group.objective}
        examples = [
            ("/".join(image), f"{as_group} as a group, {one_by_one} one by one")
            for image, (as_group, one_by_one) in summary.examples.items()
        ]
        fraction_G = np.linspace(0, 1, aggregate.options.grid)
        chart = labels | {
            "players": summary.group.players_noun,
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
        notes = [_explain_medians(summary)]
        if n_hidden:
            notes.append(f"tables/interactions.csv has {format_count(n_hidden, 'more groups')}.")
        groups = Table(_list_heads(summary.by), rows, note=" ".join(notes).strip())
        cards = json.dumps(labels | {"images": examples})
        yield InteractionView(
            finding, text, json.dumps(chart), cards, _count_ranges(summary), groups
        )


def _build_charts(aggregate: CurvesAggregate, findings: Sequence[Finding]) -> list[Chart]:
    """Build a tracker's chart of the share of flipped images, for each objective."""
    fraction_G = np.linspace(0, 1, aggregate.options.grid)
    no_bound_G = np.full_like(fraction_G, np.nan)
    charts: dict[str, dict[str, Band]] = {}
    legend = {}
    for finding in findings:
        key = aggregate.styles.format_title(finding.summary.group.name.title)
        for title, share_G in _compute_curves(finding.summary, fraction_G).items():
            lines = charts.setdefault(finding.summary.group.objective, {})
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
        f"{summary.group.objective}/{summary.group.name.title}/interaction_{name}": value
        for summary in aggregate.savings
        for name, value in _list_interval(summary.overall).items()
        if not math.isnan(value)
    }


def _is_missing(saving: Saving) -> bool:
    return saving.uncounted.missing == saving.difference.n + sum(saving.uncounted)


def _name_player(summary: SavingSummary) -> str:
    return "patch" if summary.group.players_noun == "patches" else "region"


def _explain_medians(summary: SavingSummary) -> str:
    if not summary.overall.uncounted.first_player:
        return "The saving is taken image by image, so it is not the difference of the medians."
    return MEDIANS_NOTE.format(player=_name_player(summary))


def _describe_uncounted(summary: SavingSummary) -> str:
    player = _name_player(summary)
    parts = [
        f"{format_count(count, 'images')} {UNCOUNTED_REASONS[reason].format(player=player)}"
        for reason, count in summary.overall.uncounted._asdict().items()
        if count
    ]
    return f"The saving leaves out {join_words(parts)}." if parts else ""


def _list_interval(saving: Saving) -> dict[str, float]:
    difference = saving.difference
    return {"saving": difference.mean, "saving_low": difference.low, "saving_high": difference.high}


def format_saving(saving: Saving) -> str:
    """Format the trimmed mean with its interval."""
    return format_interval(_list_interval(saving), "saving", ".1f")


def _list_heads(first: str) -> list[str]:
    return [
        first,
        "saving",
        *(f"median {title}" for title in ORDER_TITLES),
        "images",
        "not counted",
    ]


def _format_cells(saving: Saving) -> list[str]:
    n_images = saving.difference.n
    medians = (format_number(x, "g") for x in (saving.as_group, saving.one_by_one))
    return [format_saving(saving), *medians, f"{n_images:,}", f"{sum(saving.uncounted):,}"]


def _build_record(finding: Finding, saving: Saving) -> Record:
    summary, difference = finding.summary, saving.difference
    return {
        "setup": finding.setup,
        "method": summary.group.name.method,
        "title": summary.group.name.title,
        "objective": summary.group.objective,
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
    if not summary.fraction_2k.size:
        return {}
    return dict(zip(ORDER_TITLES, summary.compute_flipped_shares(fraction_G), strict=True))


def _count_ranges(summary: SavingSummary) -> dict[str, int]:
    """Count the images in ranges of savings that double in width, from the largest saving."""
    if not len(saved_n := summary.saved_n):
        return {}
    range_n = np.sign(saved_n) * np.frexp(np.abs(saved_n))[1]  # This is the number of bits.
    counts, most = {}, max(summary.n_players - 1, int(np.abs(saved_n).max()))
    for index in range(max(0, range_n.max()), min(0, range_n.min()) - 1, -1):
        low, high = 2 ** abs(index) // 2, min(2 ** abs(index), most + 1) - 1
        size = f"{low} to {high}" if low < high else str(low)
        name = f"{size} {'fewer' if index > 0 else 'more'}" if index else "as many"
        counts[name] = int((range_n == index).sum())
    return counts
