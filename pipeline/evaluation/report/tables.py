"""Tables of a summary, for the report and the terminal."""

from collections.abc import Mapping, Sequence
from typing import Any

import pyarrow.compute as pc

from pipeline.evaluation.analysis.aggregate import CurvesAggregate
from pipeline.evaluation.analysis.comparison_groups import GROUP_LABELS
from pipeline.evaluation.analysis.curve_sums import (
    AREA_BUDGETS_PERCENT,
    DEFAULT_MEASURE,
    SMALL_AREA_PERCENT,
)
from pipeline.game import OBJECTIVES
from pipeline.report.tables import (
    Table,
    format_image_count,
    format_interval,
    format_number,
    slugify,
)
from pipeline.studies.titles import LABEL_HEADINGS, find_varying_labels

Summary = Mapping[str, Any]


def build_auc_table(summaries: Sequence[Summary]) -> Table:
    """A line a method and objective; what a paper prints stands beside its area, what a judge
    measures besides areas of probability has columns of its own."""
    columns, printed = find_varying_labels(summaries), _printed(summaries)
    others = any(s["measure"] != DEFAULT_MEASURE for s in summaries)
    heads = [
        *("method", *(LABEL_HEADINGS[column] for column in columns), "objective"),
        *(["measure", "value"] if others else []),
        *("AUC probability", *(["published"] if printed else [])),
        *("AUC top-1", "players to flip", "forwards", "device s", "images"),
    ]
    rows = []
    for s in summaries:
        own = {"curve_masking": " (own)"} if s.get("masking") == s.get("curve_masking") else {}
        rows.append(
            [
                s["title"],
                *(f"{s[column] or '-'}{own.get(column, '')}" for column in columns),
                s["objective"],
                *([s["measure"], format_interval(s, "value")] if others else []),
                format_interval(s, "auc_probability"),
                *([_beside(s, "auc_probability")] if printed else []),
                *(format_interval(s, "auc_top1"), format_number(s["flip"], ".1f")),
                *(
                    format_number(s["evaluations"], ",.0f"),
                    format_number(s["seconds"], ".2f"),
                    format_image_count(s),
                ),
            ]
        )
    return Table(heads, rows)


def build_measure_table(summaries: Sequence[Summary]) -> Table:
    """A line a method, both objectives of one measure beside each other."""
    measure = summaries[0]["measure"]
    said = "AUC" if measure == DEFAULT_MEASURE else measure
    lines: dict[str, dict[str, Summary]] = {}
    for s in summaries:
        lines.setdefault(s["fingerprint"], {})[s["objective"]] = s
    printed = {o: _printed([s for s in summaries if s["objective"] == o]) for o in OBJECTIVES}
    heads = ["method"]
    for objective in OBJECTIVES:
        heads += [f"{objective} {said}", *(["published"] if printed[objective] else [])]
    rows = []
    for line in lines.values():
        s, *_ = line.values()
        cells = [s["title"]]
        for objective in OBJECTIVES:
            mine = line.get(objective)
            cells.append(format_interval(mine, "value") if mine else "-")
            if printed[objective]:
                cells.append(_beside(mine, "auc_probability") if mine else "-")
        rows.append([*cells, format_number(s["evaluations"], ",.0f"), format_image_count(s)])
    return Table([*heads, "forwards/image", "images"], rows)


def build_confidence_table(found: CurvesAggregate) -> Table | None:
    """Highest confidence within each budget, where there are mistakes to explain: images without a
    step inside are told, and what a paper prints is a line of its own."""
    summaries = [g.summary for g in found.groups if "highest_100" in g.summary]
    rows = found.stored_rows.rows
    other = pc.any(pc.not_equal(rows["target"], rows["prediction"])).as_py()
    mistakes = other or any(s["subset"] == "wrong" for s in summaries)
    if not mistakes or not summaries:
        return None
    rows = []
    for s in summaries:
        cells = [format_interval(s, f"highest_{budget}") for budget in AREA_BUDGETS_PERCENT]
        missed = [s[f"missed_{budget}"] for budget in AREA_BUDGETS_PERCENT]
        told = [f"{c} ({n} missed)" if n else c for c, n in zip(cells, missed, strict=True)]
        rows.append([s["title"], *told, format_image_count(s)])
        if any(f"published_highest_{budget}" in s for budget in AREA_BUDGETS_PERCENT):
            printed = [_beside(s, f"highest_{budget}") for budget in AREA_BUDGETS_PERCENT]
            rows.append([f"{s['title']}, published", *printed, "-"])
    heads = ["method", *(f"within {budget} %" for budget in AREA_BUDGETS_PERCENT), "images"]
    return Table(heads, rows, title="highest confidence within so much of the area")


def build_changes_table(found: CurvesAggregate) -> Table | None:
    """Of answers that are no classes: how far few players bring them back, and how little has to go
    until they change."""
    lines: dict[str, dict[str, Summary]] = {}
    answers = any(
        made["config"].get("answer") for made in found.stored_rows.run.read_all_metadata()
    )
    for group in found.groups if answers else ():
        lines.setdefault(group.summary["fingerprint"], {})[group.summary["objective"]] = (
            group.summary
        )
    rows = []
    for line in lines.values():
        inserted, deleted = (line.get(objective, {}) for objective in OBJECTIVES)
        shown = inserted, deleted, deleted
        names = "highest_100", "least_removed", f"changed_{SMALL_AREA_PERCENT}"
        cells = [
            format_interval(of, name) if name in of else "-"
            for of, name in zip(shown, names, strict=True)
        ]
        rows.append(
            [next(iter(line.values()))["title"], *cells, f"{deleted.get('n_removed', '-')}"]
        )
    heads = [
        "method",
        "highest value",
        "least area removed",
        f"{SMALL_AREA_PERCENT} % is enough",
        "images",
    ]
    return Table(heads, rows, title="what changes the answer") if rows else None


def build_comparison_table(found: CurvesAggregate) -> Table | None:
    """A line a method of each cell that has several: its difference to the reference that is asked
    for, else the best, image by image, and what that says of further images."""
    compared = found.comparisons
    asked = [row for row in compared.comparisons if not row["chosen"]] or compared.comparisons
    rows = []
    several = find_varying_labels([dict(row) for row in asked]) if asked else []
    seen = {}
    for row in asked:
        seen.setdefault(tuple(row[c] for c in GROUP_LABELS), []).append(row)
    for lines in seen.values():
        heads = [str(lines[0].get(c) or "-") for c in several]
        shared = [*heads, lines[0]["objective"], lines[0]["measure"]]
        rows.append([lines[0]["against"], *shared, "reference", "-", "-", "-", "-", "-"])
        for line in lines:
            title = f"{line['method']}{' (own masking)' if line['own_masking'] else ''}"
            rows.append(
                [
                    title,
                    *shared,
                    line["verdict"],
                    format_interval(line, "difference", "+.3f"),
                    f"{line['better']}/{line['worse']}",
                    format_number(line["cohens_dz"], "+.2f"),
                    "-" if line["more_images"] is None else f"{line['more_images']:,}",
                    f"{line['n']}",
                ]
            )
    heads = ["method", *(LABEL_HEADINGS[c] for c in several), "objective", "measure", "verdict"]
    heads += ["difference", "better/worse", "dz", "more images", "images"]
    return Table(heads, rows, title="image by image, against the reference") if rows else None


def build_two_phase_table(found: CurvesAggregate) -> Table | None:
    """What an exact method would say of all images on which a cheap one ran, and what it says of
    its own by itself."""
    rows = []
    for row in found.comparisons.two_phase:
        title = row["exact"] if row["against"] is None else f"{row['exact']} - {row['against']}"
        rows.append(
            [
                *(title, row["cheap"], row["objective"], row["measure"]),
                format_interval(row | {"mean_low": row["low"], "mean_high": row["high"]}, "mean"),
                format_interval(row, "alone"),
                *(f"{row['n']}", f"{row['n'] + row['others']}"),
            ]
        )
    heads = ["exact", "cheap", "objective", "measure", "of all images", "of its own alone"]
    return Table([*heads, "exact on", "images"], rows, title="two phases") if rows else None


def format_published_sources(summaries: Sequence[Summary]) -> str:
    """Where published numbers stand, in a line; whose, where there are several places."""
    found: dict[str, list[str]] = {}
    for s in summaries:
        if source := s.get("published_source"):
            found.setdefault(source, []).append(s["title"])
    if len(found) < 2:
        return "".join(found)
    return "; ".join(f"{source} ({', '.join(dict.fromkeys(t))})" for source, t in found.items())


def build_all_tables(found: CurvesAggregate) -> dict[str, Table]:
    """All tables by name: one a measure, highest confidence, those of papers."""
    measures: dict[str, list[Summary]] = {}
    for group in found.groups:
        measures.setdefault(group.summary["measure"], []).append(group.summary)
    more = {
        "highest_confidence": build_confidence_table(found),
        "changes": build_changes_table(found),
        "comparisons": build_comparison_table(found),
        "two_phase": build_two_phase_table(found),
    }
    named = {measure: build_measure_table(mine) for measure, mine in measures.items()}
    named |= {name: table for name, table in more.items() if table}
    return named | {slugify(table.title.partition(";")[0]): table for table in found.paper_tables}


def format_terminal_text(found: CurvesAggregate, tables: Mapping[str, Table]) -> str:
    """All of it for the terminal."""
    said = [table.to_text() for table in tables.values()]
    if found.verdicts:
        said.append("\n".join(verdict.text for verdict in found.verdicts))
    if where := format_published_sources([group.summary for group in found.groups]):
        said.append(f"published: {where}")
    return "\n\n".join(said)


def _printed(summaries: Sequence[Summary]) -> bool:
    return any("published_auc_probability" in s for s in summaries)


def _beside(summary: Summary, name: str) -> str:
    """What a paper prints of a column, to four places as papers do, or a dash."""
    return format_number(summary.get(f"published_{name}", float("nan")), ".4f")
