"""Print the plan of an audit, and write and print its reports."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from ..core.storage import RowScope, Storage
from ..core.system.counts import format_subject
from ..runtime.completion import PARTIAL_REPORT_PREFIX
from ..runtime.run.reuse.worklist import Worklist
from ..studies.base import StudySummary

if TYPE_CHECKING:
    from .verdict.results import Verdict


def announce_evidence(worklist: Worklist) -> None:
    """Print what is searched and how many images are already done, unless all are."""
    if not worklist.images:
        return
    work: Any = worklist.work
    plan = f"Searching {work.n_players} patches per image for a sufficient subset."
    if n_done := worklist.request.n_images - len(worklist.images):
        plan += f" {format_subject(n_done, 'images', 'are')} already done."
    print(f"{plan} Ctrl-C stops the audit and reports the finished images.", flush=True)


def write_report(
    settings: Mapping[str, Any], scopes: Mapping[str, RowScope | None], *, is_final: bool = True
) -> Verdict | None:
    """Aggregate the rows of an audit into the HTML report, and print its results and its path.

    `scopes` selects the rows of each study. Unless `is_final`, only the headline is printed.
    """
    report_path, summaries = _aggregate(settings, scopes, is_tracked=is_final)
    verdict = summaries[0].results if summaries[0].name == "failure_groups" else None
    if not is_final:
        text = next(summary.document.to_text() for summary in summaries if summary.name == "audit")
        headline = text.partition("\n")[0]
        print(f"{PARTIAL_REPORT_PREFIX}{headline}\nreport: {report_path}", flush=True)
        return verdict
    if "findings" in scopes and verdict:
        # The verdict came first and has scrolled away, so it is repeated last. It stands for the
        # tables of the search, which `aggregate` and the report show.
        summaries = [*(entry for entry in summaries if entry.name == "audit"), summaries[0]]
    text = "\n\n".join(summary.document.to_text() for summary in summaries)
    print(f"\n{text}\n\nreport: {report_path}", flush=True)
    return verdict


def announce_first_answer(verdict: Verdict) -> None:
    """Print an unfinished verdict, and write it as the report. verdict.json waits for the rest."""
    from ..analysis.report import page
    from .verdict.presentation import build_section
    from .verdict.terminal import format_screen

    section = build_section(verdict, has_gallery=False, gallery_size=1)
    report_path = page.write_report(Storage(verdict.out), [section], confidence=verdict.confidence)
    subject = "provisional verdict" if verdict.stored.manifest else "first answer"
    print(f"\n{format_screen(verdict)}\n\nThe {subject} is in {report_path}", flush=True)


def announce_verdict(settings: Mapping[str, Any]) -> StudySummary | None:
    """Write and print the verdict before the evidence is searched."""
    report_path, (summary, *others) = _aggregate(settings, {"findings": None}, is_tracked=False)
    if not others:  # No image could be classified, so there is only the summary of the search.
        return None
    print(f"\n{summary.document.to_text()}")
    print(f"\nThe verdict is in {report_path}\n", flush=True)
    return summary


def _aggregate(
    settings: Mapping[str, Any], scopes: Mapping[str, RowScope | None], *, is_tracked: bool
) -> tuple[str, Sequence[StudySummary]]:
    """Write the result files and the report, and return the report's path and the summaries."""
    from ..runtime.aggregation import aggregate_and_report, build_report_config

    config = build_report_config(settings, is_tracked=is_tracked)
    config = replace(config, confidence=settings["findings"]["confidence"])
    _, report_path, summaries = aggregate_and_report(config, scopes)
    return report_path, summaries
