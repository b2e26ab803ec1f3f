"""Arrange the pairs of a data set for the terminal, the report, files and trackers."""

import math
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import islice, pairwise
from typing import Any, NamedTuple

import numpy as np
import pyarrow.compute as pc

from ...analysis.report.document import AnyBlock, Output, Pictures, TableBlock, Text
from ...analysis.report.encoding import encode_rgb_image
from ...analysis.report.gallery import Gallery
from ...analysis.report.tables import Table, format_bounds, format_interval
from ...attribution.methods.pairs.details import DISTANCE_BANDS, SHARES, PairDetails
from ...core.system.counts import format_count
from ..analysis.aggregate import CurvesAggregate
from ..analysis.pairs import READ_OBJECTIVE, PairSummary
from .pair_links import LINKS_LEGEND, describe_pairs, draw_links
from .table_columns import TableColumns


class _Example(NamedTuple):
    key: str
    picture_HWC: np.ndarray
    caption: str


class PairView(NamedTuple):
    """What section.html shows of one summary. An example is a key, a picture and a caption."""

    name: str
    text: str
    examples: Sequence[tuple[str, str, str]]


def build_pair_blocks(aggregate: CurvesAggregate) -> dict[str, AnyBlock]:
    """Build the conclusions, the table and the examples, if the run has pairs."""
    summaries = aggregate.pairs
    if not summaries:
        return {}
    rows = [
        [title, *(format_bounds(*summary.shares[name], "z.0%") for summary in summaries)]
        for name, title in SHARES.items()
    ]
    limits = pairwise([0, *DISTANCE_BANDS.values()])
    for band, (start, end) in zip(DISTANCE_BANDS, limits, strict=True):
        strengths = [summary.strengths[band] for summary in summaries]
        if not all(math.isnan(strength.value) for strength in strengths):
            cells = [format_interval(strength.to_columns(band), band) for strength in strengths]
            distance = f"over {start}" if math.isinf(end) else f"{start} to {end}"
            rows.append([f"strength at distance {distance}", *cells])
    rows.append(["images with a confirmed pair", *map(_format_counts, summaries)])
    headings = [aggregate.styles.format_title(summary.name.title) for summary in summaries]
    records = [
        {"title": summary.name.title, "fingerprint": summary.fingerprint} | _list_numbers(summary)
        for summary in summaries
    ]
    caption = "Pairs: shares of the variance, and the strength of an interaction in log-odds"
    table = Table(["quantity", *headings], rows, caption, records=records)
    answers = {
        f"pairs/{x.name.title}/answer": Text(
            f"{name}: {_describe(x)}", Output.TERMINAL | Output.TRACKER
        )
        for name, x in zip(headings, summaries, strict=True)
    }
    return answers | {
        "pairs": TableBlock(table, Output.FILES | Output.PAGE | Output.TRACKER),
        "pairs/images": Pictures(partial(_draw_tracked_examples, aggregate)),
    }


def collect_pair_numbers(aggregate: CurvesAggregate) -> dict[str, float]:
    """Return the numbers of the table by tracker name, as far as they are defined."""
    return {
        f"pairs/{summary.name.title}/{name}": value
        for summary in aggregate.pairs
        for name, value in _list_numbers(summary).items()
        if not math.isnan(value)
    }


def build_pair_views(
    aggregate: CurvesAggregate, columns: TableColumns, gallery: Gallery | None
) -> list[PairView]:
    """Return what section.html shows of each summary. Without a gallery, it shows no image."""
    names = columns.name_distinctly([summary.fingerprint for summary in aggregate.pairs])
    return [
        PairView(
            name=columns.find_group(summary.fingerprint).add_setup(name),
            text=_describe(summary),
            examples=[
                (example.key, encode_rgb_image(example.picture_HWC), example.caption)
                for example in (_draw_examples(aggregate, summary, gallery) if gallery else ())
            ],
        )
        for name, summary in zip(names, aggregate.pairs, strict=True)
    ]


def _draw_tracked_examples(aggregate: CurvesAggregate, n_images: int) -> list[dict[str, Any]]:
    """Draw at most `n_images` examples of each summary, as the rows of a tracker's table."""
    gallery = Gallery(aggregate.stored_rows.run, aggregate.names, aggregate.options.plugins)
    return [
        {
            "links": (255 * example.picture_HWC).round().astype(np.uint8),
            "method": summary.name.title,
            "key": example.key,
            "result": example.caption,
            "legend": LINKS_LEGEND,
        }
        for summary in aggregate.pairs
        for example in islice(_draw_examples(aggregate, summary, gallery), n_images)
    ]


def _describe(summary: PairSummary) -> str:
    n_images = format_count(summary.n, "images")
    if summary.n_constant == summary.n:
        return f"No pair is confirmed in {n_images}, because the output is constant."
    found = f"No pair is confirmed in {n_images}."
    if summary.n_confirmed:
        found = f"A pair is confirmed in {summary.n_confirmed:,} of {n_images}."
    singles, pairs, left = (format_bounds(*summary.shares[name], "z.0%") for name in SHARES)
    return (
        f"Single regions explain {singles} of the variance, pairs add {pairs}, and {left} is left. "
        f"{found}"
    )


def _format_counts(summary: PairSummary) -> str:
    constant = f" ({summary.n_constant:,} with a constant output)" if summary.n_constant else ""
    return f"{summary.n_confirmed:,} of {summary.n:,}{constant}"


def _list_numbers(summary: PairSummary) -> dict[str, float]:
    numbers: dict[str, float] = {
        name: getattr(summary, name) for name in ("n", "n_confirmed", "n_constant")
    }
    for name, share in summary.shares.items():
        numbers |= share.to_columns(name)
    for band, strength in summary.strengths.items():
        numbers |= strength.to_columns(f"strength_{band}")
    return numbers


def _draw_examples(
    aggregate: CurvesAggregate, summary: PairSummary, gallery: Gallery
) -> Iterator[_Example]:
    """Yield each example that can still be read."""
    rows = aggregate.stored_rows.read_full_rows(summary.examples)
    is_own = (pc.field("fingerprint") == summary.fingerprint) & (
        pc.field("objective") == READ_OBJECTIVE
    )
    for row in rows.filter(is_own).to_pylist():
        if (details := PairDetails.from_row(row)) and (reader := gallery.read_image(row)):
            picture_HWC = draw_links(reader.pixels_HWC, reader.compute_regions(row), details)
            yield _Example(row["key"], picture_HWC, describe_pairs(details))
