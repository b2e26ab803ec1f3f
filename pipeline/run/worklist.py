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

from pipeline.data.index import ShardIndex
from pipeline.data.shards import READ_AS
from pipeline.errors import UsageError
from pipeline.run.resume import drop_changed, drop_failed
from pipeline.run.schedule import CrashBisection, Image, Lease, Span
from pipeline.storage import Committed, Part, RunDir, Storage, writer
from pipeline.storage.writer import Identity
from pipeline.system.failures import retried

if TYPE_CHECKING:
    from pipeline.studies.work import Wanted, Work

logger = logging.getLogger(__name__)

KEEP_S = 10.0
SUSPECTS = "suspects.json"
LOOKED_AT = 3
"""Samples whose labels are looked for before work begins."""
Chosen = tuple[ShardIndex, np.ndarray]
"""A shard's index, and the places in it that are asked for."""


class LookedAt(NamedTuple):
    """A shard that was looked at, W rows wanted of each of its n samples; `holder_nW`: which of
    `parts` holds the order of a missing one, -1 for none."""

    index: ShardIndex
    places: np.ndarray
    missing_nW: np.ndarray
    holder_nW: np.ndarray
    parts: Sequence[Part]


@dataclass
class Count:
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
    committed: Committed
    chosen: Iterable[Chosen]
    found: Count = field(default_factory=Count)
    scanned: bool = False
    over: bool = False
    trouble: BaseException | None = None
    shards: list[LookedAt] = field(default_factory=list)
    spans: list[Span] = field(default_factory=list)
    _changed: threading.Condition = field(default_factory=threading.Condition)

    def scan(self, stamps: "Stamps | None" = None) -> None:
        """Look at every shard, and note its stamp. To be run on a thread of its own."""
        try:
            for index, places in self.chosen:
                if self.over:
                    return
                if stamps is not None:
                    stamps.now[index.shard] = index.stamp
                    if time.monotonic() - stamps.kept_at > KEEP_S:
                        stamps.keep()
                there = self.committed.of(index.shard, index.keys)
                missing_nW = np.zeros(there.rows_nW.shape, bool)
                missing_nW[places] = there.rows_nW[places] == 0
                todo = np.flatnonzero(missing_nW.any(1))
                runs = np.split(todo, np.flatnonzero(np.diff(todo) > 1) + 1) if len(todo) else []

                # images that lack the same cost the same; sorting would hold up all threads
                alike = np.hstack([missing_nW, missing_nW & (there.holder_nW >= 0)])[todo]
                forwards, wanted = 0, self.work.wanted
                for both, images in Counter(map(bytes, alike)).items():
                    known = frozenset(compress(wanted, both[len(wanted) :]))
                    forwards += images * self.work.forwards(list(compress(wanted, both)), known)

                shard = LookedAt(index, places, missing_nW, there.holder_nW, there.parts)
                with self._changed:
                    number = len(self.shards)
                    self.shards.append(shard)
                    self.spans += [Span(number, int(run[0]), int(run[-1]) + 1) for run in runs]
                    self.found.images += len(places)
                    self.found.rows += len(places) * len(wanted)
                    self.found.missing_images += len(todo)
                    self.found.missing_rows += int(missing_nW.sum())
                    self.found.forwards += forwards
                    self._changed.notify_all()
        except BaseException as error:
            self.trouble = error
        with self._changed:
            self.scanned = True
            self._changed.notify_all()

    def wait(self) -> bool:
        """Until something is missing or all was looked at; whether something is. Raises what went
        wrong."""
        with self._changed:
            self._changed.wait_for(lambda: self.spans or self.scanned)
        if self.trouble is not None:
            raise self.trouble
        return bool(self.spans)

    def take(self) -> list[Span]:
        """What was found missing since the last time. Raises what went wrong."""
        if self.trouble is not None:
            raise self.trouble
        with self._changed:
            spans, self.spans = self.spans, []
        return spans

    def leases(self, spans: Iterable[Span]) -> Iterator[Lease]:
        """What an actor needs to know of each image."""
        for span in spans:
            shard = self.shards[span.shard]
            places = np.arange(span.start, span.stop)
            for place, ref in zip(places.tolist(), shard.index.refs(places), strict=True):
                wanted = list(compress(self.work.wanted, shard.missing_nW[place]))
                holders = zip(self.work.wanted, shard.holder_nW[place].tolist(), strict=True)
                orders = {row: shard.parts[part] for row, part in holders if part >= 0}
                yield Lease((span.shard, place), ref, wanted, orders)

    def place(self, image: Image) -> tuple[str, str]:
        """Shard and key."""
        index = self.shards[image[0]].index
        return index.shard, index.keys[image[1]].as_py()

    def wanted(self, image: Image) -> "Wanted":
        """Rows that an image lacks."""
        missing_W = self.shards[image[0]].missing_nW[image[1]]
        return list(compress(self.work.wanted, missing_W))

    def settle(self, image: Image, durable: Collection[Identity]) -> bool:
        """Take note of an image's rows that are durable after all; whether all of them are."""
        missing_W, place = self.shards[image[0]].missing_nW[image[1]], self.place(image)
        for j in np.flatnonzero(missing_W).tolist():
            method, facet = self.work.wanted[j]
            missing_W[j] = (*place, self.work.fingerprints[method], facet) not in durable
        return not missing_W.any()


def chosen_of(work: "Work", settings: Mapping[str, Any]) -> Iterable[Chosen]:
    """The samples asked for, indexed up to the first, whose label is looked for. Raises UsageError
    where there is none, or labels are wanted that are not there."""
    seen, rest = [], work.data.indexed()
    for index, places in rest:
        seen.append((index, places))
        if len(places):
            if work.classes.doubt or work.target == "label" or work.data.label != "cls":
                work.check_labels(index.refs(places[:LOOKED_AT]))
            return chain(seen, rest)
    data = settings["dataset"]
    keys, name = data["keys"], "path" if "path" in data else "shards"
    which = f"none of the samples that dataset.keys={keys} lists is" if keys else "no samples"
    raise UsageError(f"dataset.{name}: {which} in {data[name]}")


class Stamps:
    """Which shards a run directory's rows are of: <out>/shards.json, name -> stamp of the file.
    Rows other than curves have a file of their own, as they learn of a change at another time."""

    def __init__(self, run: RunDir):
        self.run = run
        folder = run.kind.folder
        self._file = "shards.json" if folder == "results" else f"shards-{folder}.json"
        self._kept, self.kept_at = run.noted(self._file, dict), time.monotonic()
        self.now: dict[str, Any] = dict(self._kept)
        if not self._kept and folder != "results":  # earlier releases had one file for all
            self.now = run.noted("shards.json", dict)

    def keep(self) -> None:
        """Write the stamps down."""
        stamps = dict(sorted(self.now.items()))
        if stamps != self._kept:
            content = json.dumps(stamps, indent=0).encode()
            retried(lambda: self.run.write(self.run.path(self._file), content))
        self._kept, self.kept_at = stamps, time.monotonic()

    def changed(self, index: ShardIndex) -> bool:
        """Whether a shard is another than when its rows were computed."""
        before = self.now.get(index.shard, "")
        if "" in (before, index.stamp):  # not known, or the store does not tell
            return False
        if isinstance(before, int):  # as older runs noted it: the size alone
            return index.stamp.partition("-")[0] != str(before)
        return before != index.stamp

    def same_file(self, index: ShardIndex) -> bool:
        """Whether only the way its images are read is another."""
        before = str(self.now.get(index.shard, ""))
        return before.partition(READ_AS)[0] == index.stamp.partition(READ_AS)[0]


def resumed(
    run: RunDir,
    work: "Work",
    chosen: Iterable[Chosen],
    stamps: Stamps,
    *,
    retry: bool,
    say: Callable[[str], None],
) -> Worklist:
    """Put an interrupted run in order; what is still missing of the samples that are chosen.

    `retry`: rows of this work that failed are dropped, to be computed anew. So are those of samples
    whose bytes have changed, which takes reading the shards that have another stamp.
    """
    writer.recover(run)
    wanted = [(work.fingerprints[method], facet) for method, facet in work.wanted]
    orders = [work.order_fingerprints.get(method, "") for method, _ in work.wanted]
    own = work.holder in (None, run.kind)
    committed = Committed(len(wanted), {})
    if run.sealed():
        if retry and (dropped := drop_failed(run, work)):
            say(f"{run.out}: {dropped} rows that failed are computed again")
        chosen = list(chosen)
        if changed := {index.shard: index for index, _ in chosen if stamps.changed(index)}:
            alike = {name for name, index in changed.items() if stamps.same_file(index)}
            drop_changed(run, work, changed, alike, say)
        committed = Committed.read(run, wanted, orders if own and any(orders) else ())
    lender = RunDir(work.lender, work.holder or run.kind)
    if work.lender and not (own and lender.path() == run.path()):
        committed = committed.with_orders_of(lender, wanted, orders)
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

    def keep(self) -> None:
        """Write down who is suspected."""
        place, found = self.worklist.place, self.suspects
        waiting = [group for group in found.groups if group[0] not in found.deaths]
        groups = [([place(i) for i in group], 0) for group in waiting]
        alone = [([place(image)], count) for image, count in found.deaths.items()]
        if self.kept or groups or alone:
            content = json.dumps([*groups, *alone, *self.before]).encode()
            retried(lambda: self.run.write(self.run.path(SUSPECTS), content))
            self.kept = True

    def without_suspects(self, spans: Sequence[Span]) -> Iterator[Span]:
        """Spans less the images that an earlier driver suspected, which become suspects again."""
        suspected = {(s, k): n for n, (group, _) in enumerate(self.before) for s, k in group}
        here = {span.shard: self.worklist.shards[span.shard].index.shard for span in spans}
        again: list[list[Image]] = [[] for _ in self.before]
        for span in spans:
            start = span.start
            for image in span.images() if any(here[span.shard] == s for s, _ in suspected) else ():
                if (group := suspected.get(self.worklist.place(image))) is not None:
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
