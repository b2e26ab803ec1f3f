"""Which rows are missing: those that are asked for, less those that the parts of `out` hold.

Nothing else says what is done. Shards are looked at one after another, on a thread of their own, so
that images of the first are computed while the last are still being indexed.
"""

import json
import logging
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain, compress
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np

from pipeline.data.shards import STAMP_SEPARATOR
from pipeline.data.tar_index import ShardIndex
from pipeline.errors import UsageError
from pipeline.run.resume import drop_changed_rows, drop_failed_rows
from pipeline.run.schedule import CrashBisection, Image, Lease, Span
from pipeline.storage import CommittedIndex, PartRef, RunDir, Storage, writer
from pipeline.storage.writer import RowIdentity
from pipeline.system.retry import call_with_retries

if TYPE_CHECKING:
    from pipeline.studies.work import RequestedRows, Work

logger = logging.getLogger(__name__)

KEEP_S = 10.0
SUSPECTS_FILE = "suspects.json"
LOOKED_AT = 3
"""Samples whose labels are looked for before work begins."""
ShardSelection = tuple[ShardIndex, np.ndarray]
"""A shard's index, and the places in it that are asked for."""


class ScannedShard(NamedTuple):
    """A shard that was looked at, W rows wanted of each of its n samples; `holder_nW`: which of
    `parts` holds the order of a missing one, -1 for none."""

    index: ShardIndex
    places: np.ndarray
    missing_nW: np.ndarray
    holder_nW: np.ndarray
    parts: Sequence[PartRef]


@dataclass
class ScanCounts:
    """Counts of what has been looked at so far."""

    images: int = 0
    rows: int = 0
    missing_images: int = 0
    missing_rows: int = 0
    forwards: int = 0


@dataclass
class Worklist:
    """Images that lack rows of a work, by number of the shard and place in it. `spans`: those that
    nobody has taken yet; `scanned`: whether all shards were looked at; `over`: no more need be."""

    work: "Work"
    committed: CommittedIndex
    chosen: Iterable[ShardSelection]
    counts: ScanCounts = field(default_factory=ScanCounts)
    is_scanned: bool = False
    is_cancelled: bool = False
    scan_error: BaseException | None = None
    shards: list[ScannedShard] = field(default_factory=list)
    spans: list[Span] = field(default_factory=list)
    _changed: threading.Condition = field(default_factory=threading.Condition)

    def scan(self, stamps: "ShardStamps | None" = None) -> None:
        """Look at every shard, and note its stamp. To be run on a thread of its own."""
        try:
            for index, places in self.chosen:
                if self.is_cancelled:
                    return
                if stamps is not None:
                    stamps.now[index.shard] = index.stamp
                    if time.monotonic() - stamps.kept_at > KEEP_S:
                        stamps.save()
                there = self.committed.get_shard_status(index.shard, index.keys)
                missing_nW = np.zeros(there.row_counts_nW.shape, bool)
                missing_nW[places] = there.row_counts_nW[places] == 0
                todo = np.flatnonzero(missing_nW.any(1))
                runs = np.split(todo, np.flatnonzero(np.diff(todo) > 1) + 1) if len(todo) else []

                # images that lack the same cost the same; sorting would hold up all threads
                alike = np.hstack([missing_nW, missing_nW & (there.order_part_nW >= 0)])[todo]
                forwards, wanted = 0, self.work.expected_rows
                for both, images in Counter(map(bytes, alike)).items():
                    known = frozenset(compress(wanted, both[len(wanted) :]))
                    forwards += images * self.work.estimate_forwards(
                        list(compress(wanted, both)), known
                    )

                shard = ScannedShard(index, places, missing_nW, there.order_part_nW, there.parts)
                with self._changed:
                    number = len(self.shards)
                    self.shards.append(shard)
                    self.spans += [Span(number, int(run[0]), int(run[-1]) + 1) for run in runs]
                    self.counts.images += len(places)
                    self.counts.rows += len(places) * len(wanted)
                    self.counts.missing_images += len(todo)
                    self.counts.missing_rows += int(missing_nW.sum())
                    self.counts.forwards += forwards
                    self._changed.notify_all()
        except BaseException as error:
            self.scan_error = error
        with self._changed:
            self.is_scanned = True
            self._changed.notify_all()

    def wait_for_missing_rows(self) -> bool:
        """Until something is missing or all was looked at; whether something is. Raises what went
        wrong."""
        with self._changed:
            self._changed.wait_for(lambda: self.spans or self.is_scanned)
        if self.scan_error is not None:
            raise self.scan_error
        return bool(self.spans)

    def take_spans(self) -> list[Span]:
        """What was found missing since the last time. Raises what went wrong."""
        if self.scan_error is not None:
            raise self.scan_error
        with self._changed:
            spans, self.spans = self.spans, []
        return spans

    def build_leases(self, spans: Iterable[Span]) -> Iterator[Lease]:
        """What an actor needs to know of each image."""
        for span in spans:
            shard = self.shards[span.shard]
            places = np.arange(span.start, span.stop)
            for place, ref in zip(places.tolist(), shard.index.iter_refs(places), strict=True):
                wanted = list(compress(self.work.expected_rows, shard.missing_nW[place]))
                holders = zip(self.work.expected_rows, shard.holder_nW[place].tolist(), strict=True)
                orders = {row: shard.parts[part] for row, part in holders if part >= 0}
                yield Lease((span.shard, place), ref, wanted, orders)

    def get_shard_and_key(self, image: Image) -> tuple[str, str]:
        """Shard and key."""
        index = self.shards[image[0]].index
        return index.shard, index.keys[image[1]].as_py()

    def get_missing_rows(self, image: Image) -> "RequestedRows":
        """Rows that an image lacks."""
        missing_W = self.shards[image[0]].missing_nW[image[1]]
        return list(compress(self.work.expected_rows, missing_W))

    def mark_durable_rows(self, image: Image, durable: Collection[RowIdentity]) -> bool:
        """Take note of an image's rows that are durable after all; whether all of them are."""
        missing_W, place = self.shards[image[0]].missing_nW[image[1]], self.get_shard_and_key(image)
        for j in np.flatnonzero(missing_W).tolist():
            method, facet = self.work.expected_rows[j]
            missing_W[j] = (*place, self.work.fingerprints[method], facet) not in durable
        return not missing_W.any()


def select_samples(work: "Work", settings: Mapping[str, Any]) -> Iterable[ShardSelection]:
    """The samples asked for, indexed up to the first, whose label is looked for. Raises UsageError
    where there is none, or labels are wanted that are not there."""
    seen, rest = [], work.data.select_samples()
    for index, places in rest:
        seen.append((index, places))
        if len(places):
            if work.classes.warning or work.target == "label" or work.data.label != "cls":
                work.check_labels(index.iter_refs(places[:LOOKED_AT]))
            return chain(seen, rest)
    data = settings["dataset"]
    keys, name = data["keys"], "path" if "path" in data else "shards"
    which = f"none of the samples that dataset.keys={keys} lists is" if keys else "no samples"
    raise UsageError(f"dataset.{name}: {which} in {data[name]}")


class ShardStamps:
    """Which shards a run directory's rows are of: <out>/shards.json, name -> stamp of the file.
    Rows other than curves have a file of their own, as they learn of a change at another time."""

    def __init__(self, run: RunDir):
        self.run = run
        folder = run.kind.folder
        self._file = "shards.json" if folder == "results" else f"shards-{folder}.json"
        self._kept, self.kept_at = run.read_optional_json(self._file, dict), time.monotonic()
        self.now: dict[str, Any] = dict(self._kept)
        if not self._kept and folder != "results":  # earlier releases had one file for all
            self.now = run.read_optional_json("shards.json", dict)

    def save(self) -> None:
        """Write the stamps down."""
        stamps = dict(sorted(self.now.items()))
        if stamps != self._kept:
            content = json.dumps(stamps, indent=0).encode()
            call_with_retries(lambda: self.run.write(self.run.path(self._file), content))
        self._kept, self.kept_at = stamps, time.monotonic()

    def has_changed(self, index: ShardIndex) -> bool:
        """Whether a shard is another than when its rows were computed."""
        before = self.now.get(index.shard, "")
        if "" in (before, index.stamp):  # not known, or the store does not tell
            return False
        if isinstance(before, int):  # as older runs noted it: the size alone
            return index.stamp.partition("-")[0] != str(before)
        return before != index.stamp

    def is_same_file(self, index: ShardIndex) -> bool:
        """Whether only the way its images are read is another."""
        before = str(self.now.get(index.shard, ""))
        return before.partition(STAMP_SEPARATOR)[0] == index.stamp.partition(STAMP_SEPARATOR)[0]


def prepare_worklist(
    run: RunDir,
    work: "Work",
    chosen: Iterable[ShardSelection],
    stamps: ShardStamps,
    *,
    retry: bool,
    log: Callable[[str], None],
) -> Worklist:
    """Put an interrupted run in order; what is still missing of the samples that are chosen.

    `retry`: rows of this work that failed are dropped, to be computed anew. So are those of samples
    whose bytes have changed, which takes reading the shards that have another stamp.
    """
    writer.recover_staging(run)
    wanted = [(work.fingerprints[method], facet) for method, facet in work.expected_rows]
    orders = [work.order_fingerprints.get(method, "") for method, _ in work.expected_rows]
    own = work.source_kind in (None, run.kind)
    committed = CommittedIndex(len(wanted), {})
    if run.list_parts():
        if retry and (dropped := drop_failed_rows(run, work)):
            log(f"{run.out}: {dropped} rows that failed are computed again")
        chosen = list(chosen)
        if changed := {index.shard: index for index, _ in chosen if stamps.has_changed(index)}:
            alike = {name for name, index in changed.items() if stamps.is_same_file(index)}
            drop_changed_rows(run, work, changed, alike, log)
        committed = CommittedIndex.read(run, wanted, orders if own and any(orders) else ())
    lender = RunDir(work.source_run, work.source_kind or run.kind)
    if work.source_run and not (own and lender.path() == run.path()):
        committed = committed.with_orders_from(lender, wanted, orders)
    return Worklist(work, committed, chosen)


@dataclass(eq=False)
class CrashHistory:
    """Which images may kill their workers, for the next driver: <out>/suspects.json. `before`: what
    an earlier one left, groups of suspects by shard and key, and the deaths of one that was alone;
    `kept`: whether there is such a file."""

    run: Storage
    suspects: CrashBisection
    worklist: Worklist
    before: list[tuple[list[Sequence[str]], int]] = field(default_factory=list)
    kept: bool = False

    def save(self) -> None:
        """Write down who is suspected."""
        place, found = self.worklist.get_shard_and_key, self.suspects
        waiting = [group for group in found.groups if group[0] not in found.deaths]
        groups = [([place(i) for i in group], 0) for group in waiting]
        alone = [([place(image)], count) for image, count in found.deaths.items()]
        if self.kept or groups or alone:
            content = json.dumps([*groups, *alone, *self.before]).encode()
            call_with_retries(lambda: self.run.write(self.run.path(SUSPECTS_FILE), content))
            self.kept = True

    def extract_suspects(self, spans: Sequence[Span]) -> Iterator[Span]:
        """Spans less the images that an earlier driver suspected, which become suspects again."""
        suspected = {(s, k): n for n, (group, _) in enumerate(self.before) for s, k in group}
        here = {span.shard: self.worklist.shards[span.shard].index.shard for span in spans}
        again: list[list[Image]] = [[] for _ in self.before]
        for span in spans:
            start = span.start
            for image in (
                span.list_images() if any(here[span.shard] == s for s, _ in suspected) else ()
            ):
                if (group := suspected.get(self.worklist.get_shard_and_key(image))) is not None:
                    again[group].append(image)
                    if image[1] > start:
                        yield span._replace(start=start, stop=image[1])
                    start = image[1] + 1
            if span.stop > start:
                yield span._replace(start=start)
        for images, (_, deaths) in zip(again, self.before, strict=True):
            self.suspects.add(images, deaths)
        left = [([p for p in group if p[0] not in here.values()], n) for group, n in self.before]
        self.before = [one for one in left if one[0]]
