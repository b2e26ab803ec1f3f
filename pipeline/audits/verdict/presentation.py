"""Show a verdict in the report, in trackers and in notebooks."""

import json
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pyarrow.compute as pc
from markupsafe import Markup

from ...analysis.report import Section
from ...analysis.report.document import Document, LazyBlocks, Output, Pictures, TableBlock, Text
from ...analysis.report.page import to_script_json
from ...analysis.report.templates import render_template
from ...analysis.statistics.class_metrics import METRIC_TITLES
from ...analysis.statistics.units import ImageName
from ...core.storage import RunDir
from ...core.system.credentials import redact_secrets
from ...studies.base import AggregationOptions, StudySummary
from ..evidence.statistics import AuditAggregate
from ..findings.editing.tiles import encode_tile, join_tiles
from ..findings.results import NOT_SEARCHED, StoredFindings
from .charts import build_chart_data, build_tracker_charts, list_mistakes
from .checks import Problem
from .checks.failure_groups import build_group_record
from .records import build_problem_record, build_tables
from .results import Verdict, build_verdict, count_failed_images
from .sentences import (
    describe_pending_steps,
    format_verdict,
    list_advice,
    list_answers,
    list_warnings,
    state_headline,
)
from .statements import Statement
from .terminal import format_screen, group_checks

N_ILLUSTRATED_PROBLEMS = 3
MAX_PICTURES = 5
N_UNFOLDED_STATEMENTS = 2
"""Further statements with pictures are folded."""

N_CELL_TILES, N_FIRST_CELL_TILES = 160, 24
"""The pictures behind the cells of the confusion matrix, and those in the first answer."""

MAX_TRACKED_CLASSES = 100


def load_verdict(summaries: Sequence[StudySummary], options: AggregationOptions) -> Verdict | None:
    """Build the verdict from a run's findings, or else from its audit, if that has one model."""
    by_type = {type(summary.results): summary for summary in summaries}
    search, audit = by_type.get(StoredFindings), by_type.get(AuditAggregate)
    if search and audit:
        searched = set(pc.unique(search.results.evidence["weights"]).to_pylist())
        if not searched.issubset(pc.unique(audit.results.rows["weights"]).to_pylist()):
            search = None
    if search and len(search.results.evidence):
        stored = search.results
        n_failed = count_failed_images(search.run, stored)
        return build_verdict(search.run.out, stored.evidence, stored, options, n_failed)
    if audit is None or len(audit.rows) != 1 or options.subset != "all":
        return None
    rows = audit.results.rows.filter(pc.field("status") == "ok")
    if not len(rows):
        return None
    reason = search.results.verdict if search else NOT_SEARCHED
    stored = StoredFindings.from_predictions(audit.run, rows, options.plugins, reason)
    return build_verdict(audit.run.out, rows, stored, options, len(audit.results.rows) - len(rows))


def summarize_verdict(verdict: Verdict, run: RunDir, *, has_gallery: bool) -> StudySummary:
    """Present a verdict like the summary of a study. Its rows become failure_groups.parquet."""
    statements = [entry for entries in list_answers(verdict).values() for entry in entries]
    numbers = build_tracker_numbers(verdict)
    document = _build_table_blocks(verdict)
    document["screen"] = Text(format_screen(verdict), Output.TERMINAL, is_wrapped=False)
    document |= _build_tracker_texts(verdict)
    document["verdict/charts"] = LazyBlocks(partial(build_tracker_charts, verdict), Output.TRACKER)
    draw = partial(_draw_image, verdict)
    document["verdict/charts/mistakes"] = Pictures(partial(list_mistakes, verdict, draw))
    samples = partial(_build_tracker_samples, verdict, statements)
    document["failure_groups/images"] = Pictures(samples)
    return StudySummary(
        run=run,
        name="failure_groups",
        rows=[build_group_record(verdict, group) for group in verdict.failure_groups],
        document=document,
        numbers=numbers,
        named_numbers={name for name in numbers if name.count("/") > 1},
        build_section=partial(build_section, verdict, has_gallery),
        linked_images=[
            (verdict.dataset, *image)
            for statement in statements
            for image in statement.images[:MAX_PICTURES]
        ],
        results=verdict,
    )


def build_tracker_numbers(verdict: Verdict) -> dict[str, float]:
    """Return the main numbers of a verdict by their names in a tracker."""
    numbers: dict[str, float] = {"images": verdict.n_images, "units": verdict.n_units}
    for record in verdict.metrics[:1]:
        numbers |= {name: record[name] for name in METRIC_TITLES if record[name] is not None}
    for result in verdict.checks.values():
        numbers = dict(result.numbers) | numbers
    if rate := verdict.overall:
        numbers |= {"accuracy": rate.value, "accuracy_low": rate.low, "accuracy_high": rate.high}
        for label, rate in islice(verdict.class_accuracies.items(), MAX_TRACKED_CLASSES):
            numbers[f"class_accuracy/{verdict.stored.format_class(label)}"] = rate.value
    return {f"verdict/{name}": value for name, value in numbers.items()}


def _build_tracker_texts(verdict: Verdict) -> dict[str, Text]:
    """Return the decision, the status of each check, and the sentences. Lists are JSON."""
    words = {
        "decision": verdict.decision,
        **{f"checks/{name}": result.status for name, result in verdict.checks.items()},
        "requirements": verdict.assessment.requirement_status or "",
    }
    sentences = {
        "problems": json.dumps(
            list(map(build_problem_record, verdict.problems)), ensure_ascii=False
        ),
        "text": format_verdict(verdict),
        "warnings": "\n".join(list_warnings(verdict)),
    }
    texts = {f"verdict/{name}": Text(word, Output.ANY_TRACKER) for name, word in words.items()}
    return texts | {f"verdict/{name}": Text(x, Output.TRACKER) for name, x in sentences.items()}


def _build_table_blocks(verdict: Verdict) -> Document:
    """Return the tables of the files, which the page shows folded."""
    outputs = Output.FILES | Output.PAGE
    return Document(
        (name, TableBlock(x, outputs, heading=f"{x.title} ({len(x.rows)})", is_folded=True))
        for name, x in build_tables(verdict).items()
    )


def render_verdict_html(
    verdict: Verdict, *, has_images: bool = True, has_links: bool = False, has_charts: bool = False
) -> Markup:
    """Render the accuracy, error slices, shortcuts and advice for the report or a notebook.

    With `has_links`, each example image links to its entry in the report's gallery. The charts
    need the report's scripts.
    """
    draw = partial(_draw_image, verdict) if has_images else lambda _: None
    answers = {
        question: [
            (x, _list_pictures(verdict, x, has_links) if has_images else []) for x in entries
        ]
        for question, entries in list_answers(verdict).items()
    }
    illustrated: dict[str, Problem] = {}
    for problem in verdict.problems:
        if problem.severity != "note" and len(illustrated) < N_ILLUSTRATED_PROBLEMS:
            illustrated.setdefault(problem.title, problem)
    galleries = [x for result in verdict.checks.values() for x in result.galleries if x.examples]
    chart_data = None
    if has_charts and verdict.overall:
        n_tiles = (N_FIRST_CELL_TILES if verdict.pending else N_CELL_TILES) if has_images else 0
        chart_data = to_script_json(build_chart_data(verdict, draw, n_tiles))
    return render_template(
        Path(__file__).with_name("section.html"),
        headline=state_headline(verdict),
        decision=verdict.decision,
        readiness=verdict.assessment.state_decision(),
        pending=describe_pending_steps(verdict),
        problems=list(illustrated.values()),
        other_problems=[x for x in verdict.problems if x not in illustrated.values()],
        next_step=None if verdict.pending else list_advice(verdict)[0],
        checks=group_checks(verdict),
        limits=verdict.assessment.state_limits(),
        chart_data=chart_data,
        galleries=galleries if has_images else [],
        draw=draw,
        answers=answers,
        n_unfolded=N_UNFOLDED_STATEMENTS,
        confidence=verdict.confidence,
        out=redact_secrets(verdict.out),
        tables=_build_table_blocks(verdict),
    )


def build_section(
    verdict: Verdict, has_gallery: bool, gallery_size: int, linked_images: object = ()
) -> Section:
    """Return the first section of the report. With `gallery=0`, it has no pictures."""
    return Section(
        html=render_verdict_html(
            verdict, has_images=bool(gallery_size), has_links=has_gallery, has_charts=True
        ),
        models=[verdict.model],
        datasets=[verdict.dataset],
        n_images=verdict.n_images,
        n_mistakes=int(verdict.labelled.is_wrong_n.sum()),
        image_groups={
            group.description: ["/".join((verdict.dataset, *image)) for image in group.mistakes]
            for group in verdict.failure_groups
        },
        show_first=True,
    )


def _list_pictures(
    verdict: Verdict, statement: Statement, has_links: bool = False
) -> list[dict[str, str]]:
    """Return the `source`, `title` and `link` of each picture of a statement."""
    pictures = [
        {"source": tile, "title": statement.caption, "link": ""}
        for tile in statement.tiles[:MAX_PICTURES]
    ]
    for image in statement.images[:MAX_PICTURES]:
        if tile := _draw_image(verdict, image):
            link = "#/image/" + quote("/".join((verdict.dataset, *image))) if has_links else ""
            pictures.append({"source": tile, "title": image[1], "link": link})
    return pictures


def _draw_image(verdict: Verdict, image: str | ImageName) -> str | None:
    """Return a data URI, or a tile of an image of the dataset if that can still be read."""
    if isinstance(image, str):
        return image
    reader = verdict.stored.image_reader
    assert reader is not None
    return encode_tile(reader.view) if reader.try_read(*image) else None


def _build_tracker_samples(
    verdict: Verdict, statements: Sequence[Statement], limit: int
) -> Iterator[dict[str, Any]]:
    """Yield each statement that has pictures, with these side by side in a uint8 array."""
    illustrated = [statement for statement in statements if statement.images or statement.tiles]
    for statement in illustrated[:limit]:
        if tiles := [entry["source"] for entry in _list_pictures(verdict, statement)]:
            yield {"key": statement.caption, "pictures": join_tiles(tiles), "text": statement.text}
