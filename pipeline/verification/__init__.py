"""Is a run directory complete? Compares its rows with what its settings ask for.

Each part says with which settings it was made, so every sweep that has rows is known, and
<out>/config.yaml says what was accepted last. No model is needed: content addresses are those that
the parts name.
"""

import json
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import groupby
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import yaml

from pipeline.data import build_dataset, get_dataset_fingerprint_settings
from pipeline.errors import UsageError
from pipeline.storage import CommittedIndex, RunDir, parts
from pipeline.storage.committed import ShardRowStatus
from pipeline.studies import get_study_name

BATCH = 1024
"""Rows of a part in memory at a time."""
FREE = ("out", "cluster", "tracking", "lock", "retry", "max_failed", "plugins", "methods", "names")
"""Settings that no content address depends on, and those that are compared one by one."""

Row = tuple[str, Any]
"""Fingerprint and facet, which tell the rows of an image apart."""
EXAMPLES = 10


@dataclass
class PartSurvey:
    """What one part holds; `pairs`: how many of each row."""

    name: str
    made: Mapping[str, Any] = field(default_factory=dict)
    pairs: Counter[Row] = field(default_factory=Counter)
    reasons: Counter[str] = field(default_factory=Counter)
    trouble: str = ""


def survey_part(run: RunDir, path: str) -> PartSurvey:
    """Read every byte of a part; what is wrong with it becomes `trouble`."""
    survey = PartSurvey(path.rpartition("/")[2])
    facet = run.kind.variant_column
    columns = ("fingerprint", facet, "status", "error")
    schema = pa.schema([run.kind.schema.field(name) for name in columns])
    try:
        survey.made = run.read_part_metadata(path)
        for batch in parts.iter_batches(
            run.fs, path, BATCH, detect_legacy_format=run.kind.detect_legacy_format
        ):
            table = parts.merge_tables([(path, pa.table(batch))], schema, exact_schema=True)
            counts = table.group_by(["fingerprint", facet]).aggregate([([], "count_all")])
            for row in counts.to_pylist():
                survey.pairs[row["fingerprint"], row[facet]] += row["count_all"]
            failed = table.filter(pc.fill_null(pc.not_equal(table["status"], "ok"), True))
            for count in failed["error"].value_counts().to_pylist():
                survey.reasons[count["values"] or "no reason"] += count["counts"]
    except UsageError as error:
        return PartSurvey(survey.name, trouble=str(error))
    return survey


def collect_expected_rows(
    surveys: Sequence[PartSurvey], accepted: Sequence[Mapping[str, Any]]
) -> tuple[dict[Row, str], list[tuple[Mapping[str, Any], set[Row]]]]:
    """Everything that was asked for, by each part's settings and by those accepted last: which
    method each row is of, and of each data set, given by its settings, the rows of a sample."""
    facets: dict[str, set[Any]] = defaultdict(set)
    for survey in surveys:
        for print_, facet in survey.pairs:
            facets[print_].add(facet)
    every = set().union(*facets.values()) or {None}
    made = {json.dumps(s.made, sort_keys=True): s.made for s in surveys if _says(s.made)}
    asked = [(entry["config"]["dataset"], entry) for entry in made.values()]
    for settings in accepted:
        prints = {
            name: _print_of(name, settings, list(made.values())) or f"{name}, not computed yet"
            for name in settings["methods"]
        }
        asked.append((settings["dataset"], {"fingerprints": prints}))
    names, datasets = dict[Row, str](), dict[str, tuple[Mapping[str, Any], set[Row]]]()
    for data, entry in asked:
        _, wanted = datasets.setdefault(json.dumps(data, sort_keys=True), (data, set()))
        prints = entry["fingerprints"]
        seen = (  # older parts say no more than fingerprints
            (name, facet)
            for name, print_ in prints.items()
            for facet in sorted(facets.get(print_) or every, key=str)
        )
        for name, facet in entry.get("wanted", seen):
            names[prints[name], facet] = name
            wanted.add((prints[name], facet))
    return names, list(datasets.values())


def _says(made: Mapping[str, Any]) -> bool:
    """Whether a part says what it was made of."""
    config, prints = made.get("config"), made.get("fingerprints")
    return (
        isinstance(config, Mapping)
        and isinstance(config.get("dataset"), Mapping)
        and isinstance(prints, Mapping)
        and all(isinstance(print_, str) for print_ in prints.values())
        and all(name in prints for name, _ in made.get("wanted", ()))
    )


def _print_of(
    name: str, accepted: Mapping[str, Any], made: Sequence[Mapping[str, Any]]
) -> str | None:
    """The fingerprint that parts name for a method under the same settings, of the newest."""
    for entry in sorted(made, key=lambda entry: entry.get("schema_version", 0), reverse=True):
        config, prints = entry["config"], entry["fingerprints"]
        same = _same(config.get("methods", {}).get(name), accepted["methods"][name])
        if name in prints and same and _same(_decisive(config), _decisive(accepted)):
            return prints[name]
    return None


def _decisive(config: Mapping[str, Any]) -> dict[str, Any]:
    """Settings that content addresses depend on."""
    decisive = {key: value for key, value in config.items() if key not in FREE}
    decisive["dataset"] = get_dataset_fingerprint_settings(config["dataset"])
    decisive["engine"] = {"precision": config.get("engine", {}).get("precision")}
    decisive["orders"] = (config.get("orders") or {}).get("fingerprints")  # wherever they lie
    return decisive


def _same(one: Any, other: Any) -> bool:
    """Whether settings agree where both have them: releases add settings."""
    if isinstance(one, Mapping) and isinstance(other, Mapping):
        return all(_same(one[key], other[key]) for key in one.keys() & other.keys())
    return one == other


def read_last_accepted_settings(run: RunDir) -> list[Mapping[str, Any]]:
    """The settings accepted last, of each cell of a sweep, that are of this kind of rows."""
    path = run.path("config.yaml")
    try:
        known = list(yaml.safe_load_all(run.fs.cat_file(path)))
        ours = [settings for settings in known if get_study_name(settings) == run.kind.study]
        return [settings for settings in ours if settings["methods"] and settings["dataset"]]
    except FileNotFoundError:
        return []
    except (yaml.YAMLError, TypeError, KeyError, UnicodeDecodeError):
        raise UsageError(f"{path} holds no settings of a run; remove it") from None


@dataclass
class Tally:
    """How many of something there are, and a few of them."""

    count: int = 0
    examples: list[str] = field(default_factory=list)

    def add(self, count: int, example: str) -> None:
        """Count some more."""
        self.count += count
        if count and len(self.examples) < EXAMPLES:
            self.examples.append(example)


@dataclass
class RowCheck:
    """What is wrong with the rows of one kind, of so many expected."""

    kind: str
    expected: int = 0
    missing: Tally = field(default_factory=Tally)
    duplicate: Tally = field(default_factory=Tally)
    failed: Tally = field(default_factory=Tally)
    foreign: Tally = field(default_factory=Tally)
    unreadable: Tally = field(default_factory=Tally)
    staged: Tally = field(default_factory=Tally)

    def get_problems(self) -> dict[str, Tally]:
        """Everything that keeps a run from being whole."""
        names = ("missing", "duplicate", "failed", "foreign", "unreadable")
        return {name: getattr(self, name) for name in names}

    def get_tallies(self) -> dict[str, Tally]:
        """What is wrong, and what waits."""
        return self.get_problems() | {"staged": self.staged}


def verify_run(run: RunDir, plugins: Sequence[str] = ()) -> RowCheck:
    """Read every byte of every part and index every data set. Raises UsageError where a data set
    is not there; `plugins`: packages whose classes the settings may name."""
    surveys = run.map_part_paths(lambda path: survey_part(run, path))
    names, datasets = collect_expected_rows(surveys, read_last_accepted_settings(run))
    datasets = [(_moved_along(node, run), wanted) for node, wanted in datasets]
    verdict = RowCheck(run.kind.folder)
    readable = [s.name for s in surveys if not s.trouble]
    committed = CommittedIndex.read(run, list(names), part_names=readable)
    absent = committed.shards
    for shard, keys, wanted_nW in _by_shard(datasets, list(names), plugins):
        _compare(
            verdict,
            shard,
            keys,
            wanted_nW,
            committed.get_shard_status(shard, keys),
            list(names.items()),
        )
        absent.discard(shard)
    for shard in sorted(absent):
        rows = committed.get_shard_status(shard, []).n_unexpected_rows
        verdict.foreign.add(rows, f"{shard}: {rows} rows of a shard that is not in the data set")
    _account(verdict, surveys, names)
    _files(verdict, run)
    return verdict


def _moved_along(node: Mapping[str, Any], run: RunDir) -> Mapping[str, Any]:
    """A data set's settings, with lists of keys that findings keep where the run is by now."""
    name = "/".join(str(node.get("keys")).split("/")[-2:])
    ours = name.startswith("findings/") and run.fs.exists(run.path(name))
    return {**node, "keys": run.location(name)} if ours else node


def _by_shard(
    datasets: Sequence[tuple[Mapping[str, Any], set[Row]]],
    rows: Sequence[Row],
    plugins: Sequence[str],
) -> Iterator[tuple[str, pa.Array, np.ndarray]]:
    """Shard after shard its keys and the rows wanted of each, over all data sets together."""
    shards: dict[str, list[tuple[pa.Array, np.ndarray]]] = defaultdict(list)
    for node, wanted in datasets:
        wanted_W = np.array([row in wanted for row in rows], bool)
        refs = build_dataset({"dataset": node, "plugins": plugins}).index()
        for shard, of_shard in groupby(refs, key=lambda ref: ref.shard):
            shards[shard].append((pa.array([r.key for r in of_shard], pa.string()), wanted_W))
    for shard, asked in shards.items():
        keys = pc.unique(pa.chunked_array([keys for keys, _ in asked], pa.string()))
        wanted_nW = np.zeros((len(keys), len(rows)), bool)
        for some, wanted_W in asked:
            wanted_nW[np.asarray(pc.index_in(some, value_set=keys))] |= wanted_W
        yield shard, keys, wanted_nW


def _compare(
    verdict: RowCheck,
    shard: str,
    keys: pa.Array,
    wanted_nW: np.ndarray,
    found: ShardRowStatus,
    names: Sequence[tuple[Row, str]],
) -> None:
    """Count what is wrong with one shard."""
    verdict.expected += int(wanted_nW.sum())
    for tally, wrong_nW in (
        (verdict.missing, wanted_nW & (found.row_counts_nW == 0)),
        (verdict.duplicate, np.maximum(found.row_counts_nW - 1, 0)),
        (verdict.failed, found.failed_nW),
    ):
        tally.count += int(wrong_nW.sum())
        for i, j in np.argwhere(wrong_nW)[: EXAMPLES - len(tally.examples)].tolist():
            (_, facet), method = names[j]
            tally.examples.append(f"{shard} {keys[i]} {method} {facet}")
    rows = found.n_unexpected_rows
    verdict.foreign.add(rows, f"{shard}: {rows} rows of samples that are not in the data set")


def _account(verdict: RowCheck, surveys: Sequence[PartSurvey], names: Mapping[Row, str]) -> None:
    """What whole parts say: damaged ones, rows that no settings ask for, reasons of failures."""
    reasons: Counter[str] = Counter()
    for survey in surveys:
        verdict.unreadable.add(bool(survey.trouble), survey.trouble)
        for (print_, facet), rows in survey.pairs.items():
            if (print_, facet) not in names:
                what = f"{survey.name}: {rows} rows of {print_} {facet}, which no settings name"
                verdict.foreign.add(rows, what)
        reasons += survey.reasons
    if verdict.failed.count:
        most = reasons.most_common(EXAMPLES)
        verdict.failed.examples = [f"{rows} rows: {reason}" for reason, rows in most]


def _files(verdict: RowCheck, run: RunDir) -> None:
    """Files among the parts that are none, and what waits in staging. Names with a dot in front
    are writes that were interrupted, which nobody reads."""
    folder = run.kind.folder
    for name in run.list_names(folder):
        if not name.startswith(".") and not name.endswith(".parquet"):
            verdict.foreign.add(1, f"{folder}/{name} is no part")
    for path in run.fs.find(run.path("staging", folder)):
        name = path.rpartition("/")[2]
        if name.endswith(".parquet") and not name.startswith("."):
            verdict.staged.add(1, path)
