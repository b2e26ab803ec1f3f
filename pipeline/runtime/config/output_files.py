"""Refuse a command before it computes anything, if it would replace a file of the user.

`Storage.write` protects every file. The names below only make the refusal come early.
"""

import glob
import posixpath
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any

from braceexpand import braceexpand  # pyright: ignore[reportAttributeAccessIssue]

from ...core.file_patterns import RECORD_FILES, REPORT_FILES, TABLE_SUFFIXES
from ...errors import UsageError

_CURVES = (
    *REPORT_FILES,
    "summary.{csv,parquet}",
    "{curves,comparisons,edits,standings,ranks,interactions,method_styles,profiles}.parquet",
    "{agreement,scores,annotations,extremes,by_attribute}.parquet",
    f"tables/{{results,results_[0-9],comparisons,changes,maskings,pairs,seeds}}.{TABLE_SUFFIXES}",
    f"tables/{{agreement,agreement_[0-9],cells,highest_confidence,differences}}.{TABLE_SUFFIXES}",
    f"tables/interactions.{TABLE_SUFFIXES}",
)
_SWEEP = ("sweep.{csv,parquet,json}", f"tables/{{sweep,cells,models,files}}.{TABLE_SUFFIXES}")
_DRIFT = ("drift.{csv,md,parquet}", "report/drift.html")
_PACKED = ("manifest.json", "classnames.txt")

FILES_IN_OUT = {
    **dict.fromkeys(("run", "fig5", "answers", "study"), RECORD_FILES),
    "compare": _DRIFT,
    "demo": _PACKED,
    "pack": _PACKED,
    "recommend": (*RECORD_FILES, "recommendation.{csv,md}"),
    "reevaluate": (
        *(*RECORD_FILES, *_DRIFT),
        *("verdict.{json,md,xml}", "pinned.txt", "report/reevaluation.html"),
    ),
    "setsum": (*RECORD_FILES, "setsum.png"),
    "undesirable": (*RECORD_FILES, "shards-masks.json"),
}
"""The files that each job may write into the directory `out`, as globs with braces."""
REPORTS_BY_ROW_FOLDER = {
    "results": _CURVES,
    "masks": (*REPORT_FILES, "undesirable.{csv,parquet}", f"tables/undesirable.{TABLE_SUFFIXES}"),
}
"""The files that `aggregate` may write for each kind of rows."""
FILE_SETTINGS = {"evidential": "out", "prototypes": "out", "select": "keys", "show": "file"}
"""The setting that names the file of each job that writes only one."""


def check_output_files(job: str, settings: Mapping[str, Any], *, is_sweep: bool = False) -> None:
    """Raise `UsageError` if a job may have to replace a file that we have not written."""
    from ...core.storage import Storage  # Importing it takes longer than all of --help.

    try:
        for directory, patterns in _list_outputs(job, settings, is_sweep):
            globs = [expanded for pattern in patterns for expanded in _expand(pattern)]
            with suppress(NotADirectoryError):
                Storage(directory).written_files.check_replaceable(globs)
    except UsageError:
        raise
    except Exception:  # The job itself explains why a store cannot be read.
        return


def _list_outputs(
    job: str, settings: Mapping[str, Any], is_sweep: bool
) -> Iterator[tuple[str, Iterable[str]]]:
    """Yield each directory that a job writes to, with the patterns of its files there."""
    from ...core.storage import Storage
    from ...studies.base.catalogue import find_guest_command, list_guests

    out = settings.get("out") or ""
    sweep_files = _SWEEP if is_sweep else ()
    if job in FILE_SETTINGS and (path := settings[FILE_SETTINGS[job]]):
        directory, name = posixpath.split(path)
        yield directory or ".", [glob.escape(name)]
    is_promotion = job == "reevaluate" and settings["promote"]
    if job in FILES_IN_OUT and not is_promotion:
        yield out, [*FILES_IN_OUT[job], *sweep_files]
    if (job in ("run", "fig5") and settings["report"]) or settings.get("join"):
        yield out, _CURVES
    if settings.get("join"):
        yield out, RECORD_FILES
    if job == "quickstart":
        yield f"{out}/curves", [*RECORD_FILES, *_CURVES]
    # A table in the user's own layout is written alone, unless methods get new names as well.
    if job == "aggregate" and (not settings["table"]["name"] or settings["display_names"]):
        reports = dict(REPORTS_BY_ROW_FOLDER)
        for guest in list_guests():
            reports.update(guest.reports_by_row_folder)
        for folder in reports.keys() & Storage(out).list_names():
            yield out, reports[folder]
    if command := find_guest_command(job):
        yield out, [*command.files_in_out, *sweep_files]
        if command.exported_files and settings["to"]:
            yield settings["to"], command.exported_files


def _expand(pattern: str) -> Iterable[str]:
    return braceexpand(pattern, escape=False) if "," in pattern else [pattern]
