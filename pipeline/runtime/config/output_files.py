"""Refuse a command before it computes anything, if it would replace a file of the user.

`Storage.write` protects every file. The names below only make the refusal come early.
"""

import glob
import posixpath
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any

from braceexpand import braceexpand  # pyright: ignore[reportAttributeAccessIssue]

from ...errors import UsageError

_TABLE = "{txt,csv,md,tex}"
_RECORDS = (
    "config.yaml",
    "{command,dataset}.txt",
    "{progress,finished,reported,shards,suspects,decision}.json",
    "annotations.parquet",
    "scope/{earlier-samples,last,report,selections,outdated-*,requests-*,stamps-*}.json",
    "code/{trials,versions-*}.json",
)
_REPORT = ("report/index.html", "report/images/[0-9]*.js")
_CURVES = (
    *_REPORT,
    "summary.{csv,parquet}",
    "{curves,comparisons,edits,standings,ranks,interactions,method_styles,profiles}.parquet",
    "{agreement,scores,annotations,extremes,by_attribute}.parquet",
    f"tables/{{results,results_[0-9],comparisons,changes,maskings,pairs,seeds}}.{_TABLE}",
    f"tables/{{agreement,agreement_[0-9],cells,highest_confidence,differences}}.{_TABLE}",
    f"tables/interactions.{_TABLE}",
)
_SWEEP = ("sweep.{csv,parquet,json}", f"tables/{{sweep,cells,models,files}}.{_TABLE}")
_FINDINGS = (
    "shards-evidence.json",
    "findings/{setup,trials,subjects,siblings,duplicates}.json",
    "report/verdict.json",
)
_VERDICT = (
    *_REPORT,
    "report/verdict.json",
    "{audit,findings,failure_groups}.{csv,parquet}",
    "concepts.parquet",
    f"tables/{{audit,evidence_maps,findings,context,concepts,outside,accuracy,metrics}}.{_TABLE}",
    f"tables/{{mistakes,duplicates,leaks,suspected_leaks,label_errors}}.{_TABLE}",
)
_AUDIT = (
    *(*_RECORDS, *_FINDINGS, *_VERDICT),
    *("{shards-audit,fill_trial}.json", "split_by_unit.csv", "clean_images.txt"),
)
_DRIFT = ("drift.{csv,md,parquet}", "report/drift.html")
_PACKED = ("manifest.json", "classnames.txt")

FILES_IN_OUT = {
    **dict.fromkeys(("run", "fig5", "answers", "study"), _RECORDS),
    "audit": _AUDIT,
    "compare": _DRIFT,
    "demo": _PACKED,
    "findings": _FINDINGS,
    "pack": _PACKED,
    "recommend": (*_RECORDS, "recommendation.{csv,md}"),
    "reevaluate": (
        *(*_RECORDS, *_DRIFT),
        *("verdict.{json,md,xml}", "pinned.txt", "report/reevaluation.html"),
    ),
    "setsum": (*_RECORDS, "setsum.png"),
    "undesirable": (*_RECORDS, "shards-masks.json"),
}
"""The files that each job may write into the directory `out`, as globs with braces."""
REPORTS_BY_ROW_FOLDER = {
    "results": _CURVES,
    "evidence": _VERDICT,
    "masks": (*_REPORT, "undesirable.{csv,parquet}", f"tables/undesirable.{_TABLE}"),
}
"""The files that `aggregate` may write for each kind of rows."""
EXPORTED_FINDINGS = ("findings.{csv,parquet}", "{samples,labels,data}.json")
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

    out = settings.get("out") or ""
    if job in FILE_SETTINGS and (path := settings[FILE_SETTINGS[job]]):
        directory, name = posixpath.split(path)
        yield directory or ".", [glob.escape(name)]
    is_promotion = job == "reevaluate" and settings["promote"]
    if job in FILES_IN_OUT and not is_promotion:
        yield out, [*FILES_IN_OUT[job], *_SWEEP * is_sweep]
    if (job in ("run", "fig5") and settings["report"]) or settings.get("join"):
        yield out, _CURVES
    if settings.get("join"):
        yield out, _RECORDS
    if job == "quickstart":
        yield f"{out}/curves", [*_RECORDS, *_CURVES]
    # A table in the user's own layout is written alone, unless methods get new names as well.
    if job == "aggregate" and (not settings["table"]["name"] or settings["display_names"]):
        for folder in REPORTS_BY_ROW_FOLDER.keys() & Storage(out).list_names():
            yield out, REPORTS_BY_ROW_FOLDER[folder]
    if job == "findings" and settings["to"]:
        yield settings["to"], EXPORTED_FINDINGS


def _expand(pattern: str) -> Iterable[str]:
    return braceexpand(pattern, escape=False) if "," in pattern else [pattern]
