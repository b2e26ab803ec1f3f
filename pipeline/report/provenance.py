"""How the rows of a page were made: settings, versions, weights, shards, commands; and what went
wrong, by what is common to the reasons.
"""

import json
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from shlex import quote
from typing import Any

import pyarrow.compute as pc

from pipeline.statistics import IMAGE_COLUMNS
from pipeline.storage import RunDir, Storage
from pipeline.system.failures import group_failure_reasons

FILES = {
    "config.yaml": "Settings that were accepted last",
    "shards.json": "Shards",
    "shards-masks.json": "Shards of masks",
}
"""What a run directory keeps besides rows, and what the page calls it."""
COMMANDS = "command.txt"
LONGEST = 20_000
"""Characters of a file that the page shows."""
SHOWN = 50
"""Rows of one reason that the page lists."""
COLUMNS = [*IMAGE_COLUMNS, "method", "status", "error"]


def collect_provenance(place: Storage, runs: Sequence[RunDir]) -> dict[str, Any]:
    """Of a run directory whose rows lie in `runs`: `commands` that made it, `files` (name, title,
    text), and what its parts say, each way that they were `made` with facts by name and its
    configuration as JSON."""
    # a line is the time, then the command, which earlier releases called by its module
    lines = [line for line in _text(place, COMMANDS).splitlines() if line]
    commands = [re.sub(r"^\S+ (jobs\.)?", "", line) for line in lines]
    commands = [f"pixel-quorum {one.removeprefix('pixel-quorum ')}" for one in commands]
    made = []
    entries = {
        json.dumps(entry, sort_keys=True): entry
        for run in runs
        for entry in run.read_all_metadata()
    }
    for entry in entries.values():
        config = entry.get("config", {})
        versions, prints = entry.get("versions", {}), entry.get("fingerprints", {})
        known = {
            "model": (config.get("model") or {}).get("name"),
            "weights": entry.get("weights_hash"),
            "data set": (config.get("dataset") or {}).get("name"),
            "rows' schema": entry.get("schema_version"),
            "versions": ", ".join(f"{name} {version}" for name, version in versions.items()),
            "fingerprints": ", ".join(f"{method} {print_}" for method, print_ in prints.items()),
        }
        facts = [(name, str(value)) for name, value in known.items() if value]
        made.append({"facts": facts, "config": json.dumps(config, indent=2)})
    texts = [(name, title, _text(place, name)) for name, title in FILES.items()]
    aggregated = f"pixel-quorum aggregate {quote(f'out={place.out}')}"
    return {
        "commands": [*dict.fromkeys(commands), aggregated],
        "files": [(name, title, text) for name, title, text in texts if text],
        "made": made,
    }


def _text(place: Storage, name: str) -> str:
    """A file of the run directory, its beginning where it is long; nothing where there is none."""
    try:
        text = place.fs.cat_file(place.path(name)).decode(errors="replace")
    except (FileNotFoundError, NotADirectoryError):
        return ""
    return text if len(text) <= LONGEST else f"{text[:LONGEST]}\n..."


@dataclass(frozen=True)
class FailureGroup:
    """What was said of the first of rows whose reasons are alike, how many these are, and the first
    of them: sample, method, what was said."""

    said: str
    rows: int
    first: Sequence[tuple[str, str, str]]


def group_failures(run: RunDir) -> Iterator[FailureGroup]:
    """Most frequent first."""
    rows = run.read(COLUMNS)
    lost = rows.filter(pc.not_equal(rows["status"], "ok")).sort_by(
        [(name, "ascending") for name in (*IMAGE_COLUMNS, "method")]
    )
    by_reason: dict[str, list[tuple[str, str, str]]] = {}
    for row in lost.to_pylist():
        ((common, _),) = group_failure_reasons({str(row["error"]): 1})
        place = "/".join(str(row[column]) for column in IMAGE_COLUMNS)
        by_reason.setdefault(common, []).append((place, str(row["method"]), str(row["error"])))
    for mine in sorted(by_reason.values(), key=len, reverse=True):
        yield FailureGroup(mine[0][2], len(mine), mine[:SHOWN])
