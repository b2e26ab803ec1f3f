"""Audit the checkpoints of a sweep in turn, and say which one to ship."""

import posixpath
import re
from collections import Counter
from collections.abc import Callable
from typing import Any

from pixel_quorum.analysis.report.page import write_report
from pixel_quorum.audits.findings.rows import EVIDENCE
from pixel_quorum.audits.verdict.checkpoint_choice import Candidate, choose_checkpoint
from pixel_quorum.audits.verdict.decision import EXIT_STATUSES
from pixel_quorum.audits.verdict.results import Verdict
from pixel_quorum.core.components import compute_fingerprint
from pixel_quorum.core.storage import RunDir
from pixel_quorum.core.system.credentials import redact_secrets
from pixel_quorum.errors import RunError
from pixel_quorum.runtime import tracking
from pixel_quorum.runtime.sweep import Combination, Sweep
from pixel_quorum.runtime.sweep.grid import iterate_combinations
from pixel_quorum.runtime.tracking.metadata import get_directory_name

from . import aggregate

CHECKPOINTS_FOLDER = "checkpoints"
MAX_NAME_LENGTH = 40


def compare_audits(
    sweep: Sweep, audit: Callable[[dict[str, Any], str | None], Verdict | None]
) -> int:
    """Give each cell a run directory, and write the comparison into the first cell's `out`.

    `audit` takes the settings, and the run directory of the previous cell. The result is the exit
    status that the requirements give for the chosen checkpoint.
    """
    cells = list(map(sweep.compose, iterate_combinations(sweep.axes)))
    for cell in cells:
        if cell.error:
            raise cell.error
    first, cells_by_out = cells[0].settings, Counter(cell.settings["out"] for cell in cells)
    out = first["out"] if len(cells_by_out) == 1 else _build_directory(first["out"], "comparison")
    group = first["tracking"].get("group") or get_directory_name(first["out"])
    shared = {"out": out, "tracking": {**first["tracking"], "group": group}}
    candidates, earlier = [], None
    for cell in cells:
        own_out = cell.settings["out"]
        name = redact_secrets(re.sub(r"\\(\W)", r"\1", cell.name))  # Hydra escapes a URL's colon.
        if cells_by_out[own_out] > 1:
            own_out = _build_directory(own_out, _name_directory(cell))
        print(f"\n{name}:", flush=True)
        verdict = audit({**cell.settings, **shared, "out": own_out}, earlier)
        if verdict is None:
            raise RunError(f"{name} has no verdict. Remove this checkpoint from the sweep.")
        candidates.append(Candidate.from_verdict(name, verdict))
        earlier = own_out
        del verdict  # The next audit needs the memory of its rows.

    run, confidence = RunDir(out, EVIDENCE), first["findings"]["confidence"]
    summary = choose_checkpoint(candidates, run, confidence)
    aggregate.save_study_files(run, summary, [])
    sections = [summary.build_section()]
    report_path = write_report(run, sections, confidence=confidence, title="Checkpoints")
    tracking.log_aggregation(shared, [summary])
    print(f"\n{summary.terminal_text}\n\nreport: {report_path}", flush=True)
    chosen = next((record for record in summary.rows if record["chosen"]), summary.rows[0])
    return EXIT_STATUSES[chosen["requirements"]]


def _build_directory(out: str, name: str) -> str:
    return posixpath.join(out, CHECKPOINTS_FOLDER, name)


def _name_directory(cell: Combination) -> str:
    """Name a cell by its values, so that it keeps its rows when the sweep gains further cells."""
    values = (
        posixpath.basename(value.partition("?")[0].rstrip("/")) for value in cell.options.values()
    )
    name = re.sub(r"[^\w.-]+", "_", "-".join(values), flags=re.ASCII).strip("._")
    return f"{name[:MAX_NAME_LENGTH]}-{compute_fingerprint(redact_secrets(cell.name))[:6]}"
