"""What a checkpoint is held against: a run that somebody has promoted under a name, and how it was
made.

    <baselines>/<name>.json    {"run": <directory>, "fingerprints": [...], "model": ..., ...}

A pointer is replaced in one piece; the rows that it means are never touched.
"""

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from typing import Any

from pipeline.comparison.matching import filter_rows, format_first_values
from pipeline.components import check_targets
from pipeline.data.selection import format_key_list
from pipeline.errors import UsageError
from pipeline.storage import RowKind, RunDir, Storage
from pipeline.studies.work import SCHEMA_VERSION

NAME = re.compile(r"[\w.-]+", re.ASCII)
LABELS = ("weights", "players", "masking", "curve_masking", "judge", "order_model")
DECIDING = ("players", "masking", "curve_masking", "judge", "target", "orders")
"""Settings in which everything that a baseline holds must agree, besides model and data set."""


@dataclass(frozen=True, kw_only=True)
class Baseline:
    """Rows of one run directory that were made in one way, by method; `images`: how many."""

    name: str
    run: str
    fingerprints: Mapping[str, str]
    model: str
    weights: str
    images: int
    promoted: str = ""


def load_baseline(place: str, name: str, kind: RowKind, where: Mapping[str, Any]) -> Baseline:
    """A baseline by its name below `place`, or by its run directory.

    Raises UsageError where there is neither, or where the directory holds several ways.
    """
    pointers = Storage(place)
    path = pointers.path(f"{name}.json")
    if NAME.fullmatch(name) and pointers.fs.exists(path):
        content: Any = pointers.fs.cat_file(path)
        try:
            known = Baseline(**json.loads(content))
        except (ValueError, TypeError) as error:
            raise UsageError(f"{path} is no baseline ({error}); promote it anew") from None
        run, prints = RunDir(known.run, kind), set(known.fingerprints.values())
        meant: dict[str, Any] = {"fingerprint": list(prints)}
        if not prints <= set(run.read(["fingerprint"])["fingerprint"].unique().to_pylist()):
            # a later release has put others in the place of some
            meant = {"method": list(known.fingerprints), "weights": known.weights}
        return build_baseline(run, meant, name, known.promoted)
    run = RunDir(name, kind)
    if not run.list_parts():
        there = ", ".join(
            n.removesuffix(".json") for n in pointers.list_names() if n.endswith(".json")
        )
        raise UsageError(
            f"baseline={name}: neither a name in {place} ({there or 'none there'}) nor a run "
            "directory; name one: pixel-quorum reevaluate promote=true baseline=<name> "
            "out=<run directory>"
        )
    return build_baseline(run, where, name)


def build_baseline(
    run: RunDir, where: Mapping[str, Any], name: str, promoted: str = ""
) -> Baseline:
    """The rows of a run directory that `where` chooses. Raises UsageError where they were made in
    several ways."""
    columns = ["model", *LABELS, "shard", "key", "method", "fingerprint"]
    rows = filter_rows(run.read(columns), where, "where")
    ways = rows.select(list(LABELS)).group_by(list(LABELS)).aggregate([]).to_pylist()
    models = sorted(set(map(str, rows["model"].to_pylist())))
    if len(ways) > 1:
        column = next(c for c in LABELS if len({way[c] for way in ways}) > 1)
        values = sorted({str(way[column]) for way in ways})
        if column == "weights" and len(models) > 1:
            column, values = "model", models
        raise UsageError(
            f"{run.out} holds rows of several ways: {column} is {format_first_values(values)}; choose one with "
            f"+where.{column}=<value>"
        )
    pairs = rows.group_by(["method", "fingerprint"], use_threads=False).aggregate([]).to_pylist()
    prints = {pair["method"]: pair["fingerprint"] for pair in pairs}
    if len(prints) < len(pairs):
        twice = next(p for p in pairs if prints[p["method"]] != p["fingerprint"])
        raise UsageError(
            f"{run.out} holds {twice['method']} with two settings ({twice['fingerprint']}, "
            f"{prints[twice['method']]}); choose one with +where.fingerprint=[<those to keep>]"
        )
    return Baseline(
        name=name,
        run=run.out,
        fingerprints=prints,
        model=models[-1],
        weights=str(ways[0]["weights"]),
        images=len(rows.group_by(["shard", "key"]).aggregate([])),
        promoted=promoted,
    )


def write_pointer(place: str, base: Baseline, run: str) -> str:
    """Point a name at a run, whose place is `run`; returns the pointer's path. Raises UsageError
    for a name that is none."""
    if not NAME.fullmatch(base.name):
        raise UsageError(f"baseline={base.name}: give a name of letters, digits, '.', '_' and '-'")
    now = datetime.now(UTC).isoformat(timespec="seconds")
    pointers = Storage(place)
    path = pointers.path(f"{base.name}.json")
    content = asdict(base) | {"run": run, "promoted": now}
    pointers.write(path, f"{json.dumps(content, indent=1)}\n".encode())
    return path


def load_baseline_settings(base: Baseline, kind: RowKind, plugins: Sequence[str]) -> dict[str, Any]:
    """The settings that made a baseline, with all its methods. Classes are ours or of `plugins`.

    Raises UsageError where its files do not say, or a release made it whose rows were others.
    """
    prints = set(base.fingerprints.values())
    made = [
        entry
        for entry in RunDir(base.run, kind).read_all_metadata()
        if prints & set(entry.get("fingerprints", {}).values()) and entry.get("config")
    ]
    if not made:
        raise UsageError(f"{base.run}: its files do not say how they were made; evaluate it anew")
    if any(entry["schema_version"] != SCHEMA_VERSION for entry in made):
        raise UsageError(
            f"{base.run}: made by a release whose rows mean something else (version "
            f"{made[0]['schema_version']}, now {SCHEMA_VERSION}); evaluate it anew and promote that"
        )
    last = made[-1]["config"]
    for entry in made:
        for part in DECIDING:
            if entry["config"].get(part) != last.get(part):
                raise UsageError(
                    f"{base.run}: {part} of {base.name} is not the same for all of its methods; "
                    "choose some with +where.method=[...]"
                )
    methods = {
        name: entry["config"]["methods"][name]
        for entry in made
        for name, fingerprint in entry["fingerprints"].items()
        if fingerprint in prints
    }
    config = dict(last) | {"methods": methods, "plugins": list(plugins)}
    check_targets(config, plugins)
    return config


def format_image_list(base: Baseline, kind: RowKind) -> str:
    """The baseline's images as `<shard> <key>` lines, which dataset.keys reads."""
    rows = RunDir(base.run, kind).read(["shard", "key", "fingerprint"])
    mine = filter_rows(rows, {"fingerprint": list(base.fingerprints.values())}, base.run)
    pairs = mine.group_by(["shard", "key"]).aggregate([]).to_pylist()
    return format_key_list(sorted(((pair["shard"], pair["key"]) for pair in pairs), key=" ".join))
