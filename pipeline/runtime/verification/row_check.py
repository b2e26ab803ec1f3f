"""Compare the rows of a run with the expected rows, and count each kind of problem.

The shape suffix n stands for the samples of a shard, W for the requested row keys, and R for the
rows of a file.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...core.storage import CommittedIndex, OutdatedRows, RunDir, open_rows
from ...core.storage.balance import ShardBalance, list_row_types, subtract_stored_rows
from ...core.storage.parts import find_distinct_rows
from ...core.storage.requests import KeysByShard
from ...core.system.counts import format_count
from ...data.run_images import locate_run_images
from ...data.source_changes import find_source_changes
from ...data.stored_images import ImageTable
from .expectations import collect_requests
from .survey import PartSurvey, RowKey, survey_part

MAX_EXAMPLES = 10


@dataclass
class Tally:
    """The number of cases of one problem, with a few examples.

    Attributes:
        examples: Descriptions of at most `MAX_EXAMPLES` cases.
    """

    count: int = 0
    examples: list[str] = field(default_factory=list)

    def add(self, count: int, example: str) -> None:
        """Add cases with one description for all of them, which is ignored if `count` is 0."""
        self.count += count
        if count and len(self.examples) < MAX_EXAMPLES:
            self.examples.append(example)


@dataclass
class RowCheck:
    """The result of verifying one kind of rows in a run directory.

    Attributes:
        kind: The subdirectory of the rows, such as "results".
        expected: The number of rows that the settings request.
        duplicate: Additional copies of rows.
        foreign: Rows that no settings request, and files that are not result files.
        changed: Rows of images whose pixels, labels or keys have changed since the last run.
        unreachable: Rows of images that cannot be found or read.
        staged: Files that are not yet merged into result files. They are not a problem.
        stale: Rows that a later run or a withdrawal has given up. They are not a problem.
    """

    kind: str
    expected: int = 0
    missing: Tally = field(default_factory=Tally)
    duplicate: Tally = field(default_factory=Tally)
    failed: Tally = field(default_factory=Tally)
    foreign: Tally = field(default_factory=Tally)
    unreadable: Tally = field(default_factory=Tally)
    changed: Tally = field(default_factory=Tally)
    unreachable: Tally = field(default_factory=Tally)
    staged: Tally = field(default_factory=Tally)
    stale: Tally = field(default_factory=Tally)

    def get_problems(self) -> dict[str, Tally]:
        """Return, by name, the tallies that must all be zero for the run to pass the check."""
        names = (
            "missing",
            "duplicate",
            "failed",
            "foreign",
            "unreadable",
            "changed",
            "unreachable",
        )
        return {name: getattr(self, name) for name in names}

    def get_tallies(self) -> dict[str, Tally]:
        """Return all tallies by name, including the staged files and the stale rows."""
        return self.get_problems() | {"staged": self.staged, "stale": self.stale}


def verify_run(run: RunDir, plugins: Sequence[str] = ()) -> RowCheck:
    """Check a run for missing, duplicate, failed, foreign and unreadable rows, and changed images.

    This reads every byte of every result file.
    """
    surveys = run.map_part_paths(lambda path: survey_part(run, path))
    recorded = collect_requests(run, surveys, plugins)
    requests = [request for request in recorded if request.state != "superseded"]
    method_names = {(x.fingerprint, variant): x.method for x in recorded for variant in x.variants}
    readable_parts = [survey.name for survey in surveys if not survey.read_error]
    committed = CommittedIndex.read(run, list_row_types(requests), part_names=readable_parts)
    balance = subtract_stored_rows(run, requests, committed)

    check = RowCheck(run.kind.folder)
    row_names = [f"{method_names[row_type]} {row_type[1]}" for row_type in balance.row_types]
    if len(set(row_names)) < len(row_names):  # A method has several metrics or settings.
        row_names = [
            f"{name} {x}" for name, (x, _) in zip(row_names, balance.row_types, strict=True)
        ]
    for shard in balance.shards:
        _check_shard(check, shard, row_names)
    keys_by_shard = {shard.shard: shard.keys for shard in balance.shards}
    earlier_keys = [x.images for x in recorded if x.images and x.state == "superseded"]
    _check_unknown_samples(check, run, readable_parts, keys_by_shard, earlier_keys, method_names)
    _check_surveys(check, surveys, method_names)
    _check_sources(check, run, balance.shards, plugins)
    _check_other_files(check, run)
    return check


def _check_shard(check: RowCheck, balance: ShardBalance, row_names: Sequence[str]) -> None:
    """Add the expected, missing, duplicate and failed rows of one shard to `check`."""
    shard, keys, requested_nW, status = balance
    check.expected += int(requested_nW.sum())
    for tally, counts_nW in (
        (check.missing, balance.missing_nW),
        (check.duplicate, np.maximum(status.row_counts_nW - 1, 0)),
        (check.failed, status.failed_nW),
    ):
        tally.count += int(counts_nW.sum())
        n_new_examples = MAX_EXAMPLES - len(tally.examples)
        for sample_index, row_index in np.argwhere(counts_nW)[:n_new_examples].tolist():
            tally.examples.append(f"{shard} {keys[sample_index]} {row_names[row_index]}")


def _check_unknown_samples(
    check: RowCheck,
    run: RunDir,
    part_names: Sequence[str],
    keys_by_shard: KeysByShard,
    earlier_keys: Sequence[KeysByShard],
    method_names: Mapping[RowKey, str],
) -> None:
    """Add to `check` the stale rows, and the foreign rows of samples that no request has.

    The row of such a sample is stale if a run has noticed its removal, or if an earlier request
    had the sample.
    """
    outdated = OutdatedRows(run)
    columns = ["dataset", *run.kind.identity_columns]

    def mark_samples(table: pa.Table, keys: Mapping[str, pa.Array]) -> np.ndarray:
        """Return a mask of the rows whose key is among those of their shard."""
        is_known_R = np.zeros(len(table), bool)
        for shard in keys.keys() & set(pc.unique(table["shard"]).to_pylist()):
            is_in_shard_R = np.asarray(pc.is_in(table["shard"], value_set=pa.array([shard])))
            is_known_R |= is_in_shard_R & np.asarray(pc.is_in(table["key"], value_set=keys[shard]))
        return is_known_R

    def count_rows(_: str, table: pa.Table) -> Counter[tuple[str, bool]]:
        """Count the stale and the foreign rows of one file, by shard and by being stale."""
        is_current_R = mark_samples(table, keys_by_shard)
        counts: Counter[tuple[str, bool]] = Counter()
        if is_current_R.all() and not outdated:
            return counts
        was_current_R = np.zeros(len(table), bool)
        for keys in earlier_keys:
            was_current_R |= mark_samples(table, keys)
        rows = zip(*(table[name].to_pylist() for name in columns), strict=True)
        for position, (dataset, shard, key, fingerprint, variant) in enumerate(rows):
            if (fingerprint, variant) not in method_names:
                continue
            if outdated.includes(dataset, shard, key, fingerprint):
                counts[shard, True] += 1
            elif not is_current_R[position]:
                counts[shard, bool(was_current_R[position])] += 1
        return counts

    counts = sum(run.map_part_tables(columns, count_rows, part_names), Counter())
    for (shard, is_stale), n_rows in sorted(counts.items(), key=str):
        rows = format_count(n_rows, "rows")
        if is_stale:
            check.stale.add(n_rows, f"{shard}: {rows} of removed, changed or withdrawn images")
        else:
            subject = "samples that are" if shard in keys_by_shard else "a shard that is"
            check.foreign.add(n_rows, f"{shard}: {rows} of {subject} not in the dataset")


def _check_sources(
    check: RowCheck, run: RunDir, shards: Sequence[ShardBalance], plugins: Sequence[str]
) -> None:
    """Add to `check` the rows of images that have changed or left their dataset since the run."""
    table = ImageTable.load(run)
    if not table.origins or check.unreadable.count:
        return
    n_rows = {
        (shard, key): count
        for shard, keys, _, stored in shards
        for key, count in zip(keys.to_pylist(), stored.row_counts_nW.sum(1).tolist(), strict=True)
    }
    current, columns = open_rows(run.out, run.kind), ["dataset", "shard", "key"]
    by_part = current.map_part_tables(columns, lambda _, rows: find_distinct_rows(rows, columns)[0])
    images = {
        image
        for image in chain.from_iterable(by_part)
        if image[1:] in n_rows and image in table.records
    }
    located = locate_run_images(current, sorted(images), plugins, table)
    if located.missing and located.errors:
        check.unreachable.examples.append(located.errors[0])
    for change in find_source_changes(current, located):
        tally = check.unreachable if change.kind == "missing" else check.changed
        tally.add(n_rows[change.shard, change.key], f"{change.shard} {change.describe()}")


def _check_surveys(
    check: RowCheck, surveys: Sequence[PartSurvey], method_names: Mapping[RowKey, str]
) -> None:
    """Add damaged files and unrequested rows to `check`, and list its commonest row errors."""
    error_counts: Counter[str] = Counter()
    for survey in surveys:
        if survey.read_error:
            check.unreadable.add(1, survey.read_error)
        for (fingerprint, variant), n_rows in survey.row_counts.items():
            if (fingerprint, variant) not in method_names:
                check.foreign.add(
                    n_rows,
                    f"{survey.name}: {format_count(n_rows, 'rows')} of {fingerprint} {variant}, "
                    "which no settings request",
                )
        error_counts += survey.error_counts
    if check.failed.count:
        check.failed.examples = [
            f"{format_count(n_rows, 'rows')}: {error}"
            for error, n_rows in error_counts.most_common(MAX_EXAMPLES)
        ]


def _check_other_files(check: RowCheck, run: RunDir) -> None:
    """Add to `check` the staged files, and the files among the results that are not Parquet.

    Names with a leading dot are ignored, because they are interrupted writes that no reader opens.
    """
    directory = run.kind.folder
    for name in run.list_names(directory):
        if not name.startswith(".") and not name.endswith(".parquet"):
            check.foreign.add(1, f"{directory}/{name} is not a result file")
    for path in run.fs.find(run.path("staging", directory)):
        name = path.rpartition("/")[2]
        if name.endswith(".parquet") and not name.startswith("."):
            check.staged.add(1, path)
