"""Summarise the findings of a run. Other packages reach this through `STUDY`."""

from dataclasses import replace
from functools import partial

from ...analysis.report.document import Document, Output, Pictures, TableBlock, Text
from ...analysis.report.tables import wrap_text
from ...analysis.statistics.summary_files import build_typed_table
from ...core.storage import RunDir
from ...studies.base import AggregationOptions, Study, StudySummary
from .concepts.kinds import TEST_EXPLANATIONS
from .report import tables
from .report.section import build_section, build_tracker_samples, list_linked_images
from .results import StoredFindings, load_findings
from .rows import EVIDENCE

MAX_PRINTED_CLASSES = 20
SUSPECTS_TITLE = (
    "A guess at concepts that may be shortcuts: they give the class alone, but do little beside "
    "another object"
)


def summarise_findings(run: RunDir, options: AggregationOptions) -> StudySummary:
    """Present the shortcuts found in a run as tables, terminal text and a report section.

    The rows become findings.parquet. All contexts and concepts become concepts.parquet.
    """
    stored = load_findings(run, options)
    document = build_document(stored, options.confidence)
    concept_records = [x for name in ("context", "concepts") for x in document.tables[name].records]
    return StudySummary(
        run=run,
        name="findings",
        rows=[tables.build_record(stored, finding) for finding in stored.findings],
        document=document,
        extra_files={"concepts": build_typed_table(concept_records) if concept_records else None},
        numbers={"findings/count": len(stored.findings)} if stored.coverage else {},
        build_section=partial(build_section, run, stored, document, options.confidence),
        linked_images=list_linked_images(stored),
        results=stored,
    )


def build_document(stored: StoredFindings, confidence: float) -> Document:
    """Return the conclusion of a shortcut search, its tables, its pictures and its limitations."""
    cues, context = tables.build_cue_table(stored), tables.build_context_table(stored)
    concepts = tables.build_concept_table(stored, stored.parts, "The concepts of each class")
    outside = tables.build_outside_table(stored, confidence)
    explanation = tables.describe_context_table(stored)
    legend = [f"{test}: {text}" for test, text in TEST_EXPLANATIONS.items()]
    legend.append("Each number is the rate of the class minus the rate for the control.")
    suspects = tables.build_concept_table(stored, stored.suspects, wrap_text(SUSPECTS_TITLE))
    n_more = len(context.rows[MAX_PRINTED_CLASSES:])
    shown_context = replace(
        context,
        rows=context.rows[:MAX_PRINTED_CLASSES],
        note=f"... and {n_more} more classes. " * bool(n_more) + explanation,
    )
    stored_and_shown = Output.FILES | Output.PAGE
    return Document(
        {
            "verdict": Text(stored.verdict, Output.TERMINAL, is_wrapped=False),
            "findings": TableBlock(cues, Output.TERMINAL | Output.FILES),
            "cues": Text(tables.CUE_LEGEND * bool(cues.rows), Output.TERMINAL, is_wrapped=False),
            **{
                f"finding/{x.id}": Text(f"{x.id}: {stored.describe(x)}", Output.TERMINAL)
                for x in stored.findings
            },
            "context": TableBlock(
                replace(context, note=explanation), stored_and_shown, heading=context.title
            ),
            "context/first": TableBlock(shown_context, Output.TERMINAL),
            "concepts": TableBlock(concepts, Output.FILES),
            "suspects": TableBlock(suspects, Output.TERMINAL),
            "tests": Text("\n".join(legend) * bool(stored.suspects), Output.TERMINAL),
            "outside": TableBlock(outside, stored_and_shown, heading=outside.title, is_folded=True),
            "coverage": Text(
                "\n".join(stored.coverage),
                Output.SCREENS,
                heading="What was looked for, and what could have been missed",
            ),
            "findings/verdict": Text(str(stored), Output.TRACKER),
            "findings/images": Pictures(partial(build_tracker_samples, stored)),
        }
    )


STUDY = Study(kind=EVIDENCE, aggregate=summarise_findings, concluded_by="audits.conclusion")
