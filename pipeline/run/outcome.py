"""What became of a run, and whether it has anything to do: needs no PyTorch.

The address of a row depends on what the model is, and loading that takes longer than all the rest
of a run that has nothing to do. So a run that ends whole leaves the addresses in
<out>/finished.json, under a hash of all that they follow from: settings, files that these name,
this program and its packages. What may change unseen, such as weights in a repository of a hub, has
no such hash. Which rows are there is not kept: that the parts say.
"""

import hashlib
import json
import logging
import os
import platform
import re
import sys
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from pipeline.counters import Counters
from pipeline.data import build_dataset
from pipeline.data.tar_index import ShardIndex
from pipeline.errors import RunError, UsageError
from pipeline.run.worklist import ShardSelection
from pipeline.storage import CommittedIndex, RunDir, Storage
from pipeline.storage.writer import RowIdentity
from pipeline.system.error_messages import format_one_line
from pipeline.system.failures import format_failure_summary

if TYPE_CHECKING:
    from pipeline.studies.work import Work

logger = logging.getLogger(__name__)

CACHE_FILE = "finished.json"
MAX_CACHE_ENTRIES = 100
"""Settings of a run directory, the last ones."""
ASIDE = ("out", "cluster", "lock", "tracking", "max_failed", "retry", "until")
"""Settings on which no row depends."""
MODELS = ("pipeline.models.timm.TimmModel", "pipeline.models.torchvision.TorchvisionModel")
DATASETS = ("pipeline.data.shards.Shards", "pipeline.data.unpacked.Images")
PLAIN = re.compile(r"[^./\\:~]*")
"""Text that names no file."""
NO_REASON = "no reason"
RowRequest = tuple["CachedFingerprints | Work", Iterable[ShardSelection]]
"""Rows that are asked for of each image, and the images."""


@dataclass(frozen=True, kw_only=True)
class RowCounts:
    """Rows that were asked for, those of them that parts hold, how many lie there once more than
    they should, and by reason how many of those there failed, whichever run made them."""

    expected: int = 0
    present: int = 0
    duplicates: int = 0
    failures: Counter[str] = field(default_factory=Counter)

    def __str__(self) -> str:
        return f"{self.expected} expected, {self.present} rows, {self.duplicates} duplicates"

    def __add__(self, other: "RowCounts") -> "RowCounts":
        return RowCounts(
            expected=self.expected + other.expected,
            present=self.present + other.present,
            duplicates=self.duplicates + other.duplicates,
            failures=self.failures + other.failures,
        )

    @property
    def missing_rows_error(self) -> RunError | None:
        """What is said where some are missing that nothing says why."""
        missing = self.expected - self.present
        said = f"{missing} of {self.expected} rows are not there; run the same command again"
        return RunError(said) if missing else None


@dataclass(frozen=True, kw_only=True)
class Outcome:
    """What a run did: images asked for and computed, the rows of these, what was spent in how many
    seconds, lines on how it went, the rows that are there now, of earlier runs too; and what ended
    it early, if anything did."""

    images: int = 0
    computed_images: int = 0
    computed_rows: int = 0
    counters: Counters = field(default_factory=Counters)
    seconds: float = 0.0
    remarks: Sequence[str] = ()
    row_counts: RowCounts = field(default_factory=RowCounts)
    fingerprints: Mapping[str, str] = field(default_factory=dict)
    max_failed: float = 1.0
    error: UsageError | RunError | None = None

    @property
    def failure(self) -> UsageError | RunError | None:
        """Why it is no success: what ended it early, or that more than the share `max_failed` of
        the rows that are there failed, now or in an earlier run."""
        there = self.row_counts
        if self.error is None and there.failures.total() > self.max_failed * there.present:
            return RunError(
                f"{self.failure_summary}; that is more than max_failed={self.max_failed:g}: mend what can "
                "be mended and run the same command with retry=failed"
            )
        return self.error

    @property
    def failure_summary(self) -> str:
        """How many of the rows that are there failed, and why; empty where none did."""
        return format_failure_summary(self.row_counts.failures, self.row_counts.present)

    def format_summary(self) -> str:
        """What there is to say of it; progress.json has what was spent."""
        return "\n".join([f"{self.computed_images} images in {self.seconds:.0f} s", *self.remarks])


def merge_outcomes(outcomes: Sequence[Outcome], counted: RowCounts) -> Outcome:
    """What several runs did that computed anything; `counted`: their rows, each once."""
    spent = [vars(one.counters) for one in outcomes]
    return Outcome(
        images=max((one.images for one in outcomes), default=0),
        computed_images=sum(one.computed_images for one in outcomes),
        computed_rows=sum(one.computed_rows for one in outcomes),
        counters=Counters(**{name: sum(one[name] for one in spent) for name in vars(Counters())}),
        seconds=sum(one.seconds for one in outcomes),
        remarks=outcomes[-1].remarks if outcomes else (),
        row_counts=counted,
    )


def count_rows(run: RunDir, *asked: RowRequest) -> RowCounts:
    """How many there are now of the rows that are asked for of some samples, those that are asked
    for twice counted once, and why some of them failed."""
    every = [
        (one.fingerprints[name], facet) for one, _ in asked for name, facet in one.expected_rows
    ]
    pairs = list(dict.fromkeys(every))
    shards: dict[str, tuple[ShardIndex, np.ndarray]] = {}
    for one, chosen in asked:
        mine = [pairs.index((one.fingerprints[name], facet)) for name, facet in one.expected_rows]
        for index, places in chosen:
            none_nW = np.zeros((len(index), len(pairs)), bool)
            shards.setdefault(index.shard, (index, none_nW))[1][places[:, None], mine] = True
    committed, failed = CommittedIndex.read(run, pairs), list[RowIdentity]()
    expected = present = duplicates = 0
    for index, wanted_nW in shards.values():
        there = committed.get_shard_status(index.shard, index.keys)
        expected += int(wanted_nW.sum())
        present += int(np.count_nonzero(there.row_counts_nW[wanted_nW]))
        duplicates += int(np.maximum(there.row_counts_nW - 1, 0)[wanted_nW].sum())
        for place, j in np.argwhere(there.failed_nW & wanted_nW).tolist():
            failed.append((index.shard, index.keys[place].as_py(), *pairs[j]))
    reasons = _reasons(run, {fingerprint for fingerprint, _ in pairs}) if failed else {}
    return RowCounts(
        expected=expected,
        present=present,
        duplicates=duplicates,
        failures=Counter(reasons.get(row, NO_REASON) for row in failed),
    )


def _reasons(run: RunDir, fingerprints: Collection[str]) -> dict[RowIdentity, str]:
    """Why rows of these addresses failed."""
    mine = pa.array(sorted(fingerprints), pa.string())

    def of_part(name: str, table: pa.Table) -> list[tuple[RowIdentity, str]]:
        bad = pc.fill_null(pc.not_equal(table["status"], "ok"), True)
        failed = table.filter(pc.and_(bad, pc.is_in(table["fingerprint"], value_set=mine)))
        identities = zip(
            *(failed[column].to_pylist() for column in run.kind.identity_columns), strict=True
        )
        errors = (error or NO_REASON for error in failed["error"].to_pylist())
        return list(zip(identities, errors, strict=True))

    columns = [*run.kind.identity_columns, "status", "error"]
    return {
        place: error for found in run.map_part_tables(columns, of_part) for place, error in found
    }


@contextmanager
def translate_write_errors(out: str) -> Iterator[None]:
    """Turn the store's errors, of whatever class, into a RunError of one line."""
    try:
        yield
    except (UsageError, RunError):
        raise
    except Exception as error:
        reason = f"{type(error).__name__}: {format_one_line(error)}"
        raise RunError(
            f"out={out}: rows cannot be committed ({reason}); what is staged there is kept: mend "
            "it and run the same command again"
        ) from error


class CachedFingerprints(NamedTuple):
    """Rows that are asked for of each image, and the address of each method's."""

    wanted: Sequence[tuple[str, Any]]
    fingerprints: Mapping[str, str]


def compute_cache_key(study: str, settings: Mapping[str, Any]) -> str | None:
    """A hash of all that addresses follow from; None where it may change without being seen."""
    others = ("plugins", "orders", "sweep")
    if any(map(settings.get, others)) or (settings.get("until") or {}).get("method"):
        return None
    asked = {name: value for name, value in settings.items() if name not in ASIDE}
    model, data = (asked.get(name) or {} for name in ("model", "dataset"))
    if model.get("_target_") not in MODELS or data.get("_target_") not in DATASETS:
        return None
    if not re.fullmatch(r"[\w.-]+", str(model.get("name"))):  # a repository or a folder
        return None
    released = str(model.get("weights")).startswith("package:")
    rest = {name: value for name, value in asked.items() if name not in ("model", "dataset")}
    rest |= {name: data.get(name) for name in ("keys", "class_names", "labels")}
    rest["model"] = model | {"name": "", "weights": "" if released else model["weights"]}
    named = None if data.get("class_names") else build_dataset(settings).names()

    root = Path(__file__).parents[1]
    files = [(str(path.relative_to(root)), path.stat()) for path in root.rglob("*.py")]
    program = sorted((name, stat.st_size, stat.st_mtime_ns) for name, stat in files)
    # not where a command happens to start, which Python may look through too
    folders = [place for place in sys.path if place.endswith("-packages") and os.path.isdir(place)]
    packages = {name for folder in folders for name in os.listdir(folder) if "-info" in name}
    followed = [study, asked, named, platform.python_version(), program, sorted(packages)]
    text = json.dumps(followed, sort_keys=True, default=str)
    digest = hashlib.blake2b(text.encode(), digest_size=16)

    values: list[Any] = [rest]
    while values:
        value = values.pop()
        if isinstance(value, Mapping):  # but for names of this program's classes
            ours = str(value.get("_target_")).startswith("pipeline.")
            values += [one for name, one in value.items() if name != "_target_" or not ours]
        elif isinstance(value, list | tuple):
            values += value
        if not isinstance(value, str):
            continue
        if os.path.isfile(value):
            with open(value, "rb") as file:
                digest.update(hashlib.file_digest(file, "sha256").digest())
        elif not PLAIN.fullmatch(value):
            return None
    return digest.hexdigest()


def load_cached_fingerprints(place: Storage, origin: str | None) -> CachedFingerprints | None:
    """Those that follow from it, if they are known."""
    with suppress(OSError):  # whoever writes there is told
        if found := place.read_optional_json(CACHE_FILE, dict).get(origin):
            return CachedFingerprints([(name, facet) for name, facet in found[0]], found[1])
    return None


def save_cached_fingerprints(place: Storage, origin: str | None, found: CachedFingerprints) -> None:
    """Remember them; where that fails, the next command asks the model."""
    try:
        known = place.read_optional_json(CACHE_FILE, dict)
        if origin is not None and origin not in known:
            last = dict([*known.items(), (origin, found)][-MAX_CACHE_ENTRIES:])
            place.write(place.path(CACHE_FILE), json.dumps(last).encode())
    except Exception as error:
        logger.debug("%s is not kept: %s", CACHE_FILE, error)
