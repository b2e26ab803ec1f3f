"""Audit the checkpoints of a sweep in turn, and say which one to ship."""

import posixpath
import re
from collections import Counter

from ..analysis.report.page import write_report
from ..core.components import compute_fingerprint
from ..core.storage import RunDir
from ..core.system.credentials import redact_secrets
from ..errors import RunError
from ..runtime import tracking
from ..runtime.aggregation import save_study_files
from ..runtime.sweep import Combination, Sweep
from ..runtime.sweep.definition import format_value, get_group_name
from ..runtime.sweep.grid import iterate_combinations, run_in_turn
from ..runtime.tracking.metadata import get_directory_name
from .findings.rows import EVIDENCE
from .run import audit_model, get_exit_status
from .verdict.checkpoint_choice import Candidate, choose_checkpoint
from .verdict.decision import EXIT_STATUSES

CHECKPOINTS_FOLDER = "checkpoints"
MAX_NAME_LENGTH = 40


def sweep_audits(sweep: Sweep) -> int:
    """Audit each cell in turn, and compare the cells if they differ only in their model."""
    if {get_group_name(axis.option) for axis in sweep.axes} == {"model"}:
        return compare_audits(sweep)
    statuses: set[int] = set()
    run_in_turn(sweep, lambda cell: statuses.add(get_exit_status(cell, audit_model(cell))))
    return min(statuses - {0}, default=0)


def compare_audits(sweep: Sweep) -> int:
    """Give each cell a run directory, and write the comparison into the first cell's `out`.

    The result is the exit status of the chosen checkpoint's audit.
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
        name = format_value(cell.name)
        if cells_by_out[own_out] > 1:
            own_out = _build_directory(own_out, _name_directory(cell))
        print(f"\n{name}:", flush=True)
        verdict = audit_model({**cell.settings, **shared, "out": own_out}, earlier)
        if verdict is None:
            raise RunError(f"{name} has no verdict. Remove this checkpoint from the sweep.")
        candidates.append(Candidate.from_verdict(name, verdict))
        earlier = own_out
        del verdict  # The next audit needs the memory of its rows.

    run, confidence = RunDir(out, EVIDENCE), first["findings"]["confidence"]
    summary = choose_checkpoint(candidates, run, confidence)
    save_study_files(run, summary, [])
    sections = [summary.build_section()]
    report_path = write_report(
        run, sections, confidence=confidence, title="Checkpoints", tables=summary.document.tables
    )
    tracking.log_aggregation(shared, [summary])
    print(f"\n{summary.document.to_text()}\n\nreport: {report_path}", flush=True)
    chosen = next((record for record in summary.rows if record["chosen"]), summary.rows[0])
    return EXIT_STATUSES[chosen["decision"]] if chosen["requirements"] else 0


def _build_directory(out: str, name: str) -> str:
    return posixpath.join(out, CHECKPOINTS_FOLDER, name)


def _name_directory(cell: Combination) -> str:
    """Name a cell by its values, so that it keeps its rows when the sweep gains further cells."""
    values = (
        posixpath.basename(value.partition("?")[0].rstrip("/")) for value in cell.options.values()
    )
    name = re.sub(r"[^\w.-]+", "_", "-".join(values), flags=re.ASCII).strip("._")
    return f"{name[:MAX_NAME_LENGTH]}-{compute_fingerprint(redact_secrets(cell.name))[:6]}"
