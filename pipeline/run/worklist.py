"""Which rows are missing: those that are asked for, less those that the parts of `out` hold.

Nothing else says what is done. Shards are looked at one after another, on a thread of their own, so
that images of the first are computed while the last are still being indexed.
"""

import itertools
import json
import logging
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np

from pipeline import UsageError
from pipeline.data.index import ShardIndex
from pipeline.data.shards import READ_AS
from pipeline.host import Counters
from pipeline.host.failures import retried
from pipeline.rows import Committed, Part, RunDir, Storage, writer
from pipeline.rows.writer import Identity
from pipeline.run.resume import drop_changed, drop_failed
from pipeline.run.schedule import CrashBisection, Image, Lease, Span

if TYPE_CHECKING:
    from pipeline.work import Wanted, Work

logger = logging.getLogger(__name__)

KEEP_S = 10.0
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


def expected(found: Count, spent: Counters) -> int:
    """Forwards that what is missing takes in all, of which searches tell only the usual number:
    images that are done say what others will take, and count for more the more they are."""
    if not found.missing_images:
        return found.forwards
    usual = found.forwards / found.missing_images
    whole = round(found.missing_images * (usual + spent.finished) / (1 + spent.images))
    return max(whole, spent.forwards)


@dataclass
class Worklist:
    """Images that lack rows of a work, by number of the shard and place in it. `spans`: those that
    nobody has taken yet."""

    work: "Work"
    committed: Committed
    chosen: Iterable[Chosen]
    found: Count = field(default_factory=Count)
    complete: bool = False
    trouble: BaseException | None = None
    shards: list[LookedAt] = field(default_factory=list)
    spans: list[Span] = field(default_factory=list)
    _changed: threading.Condition = field(default_factory=threading.Condition)

    def scan(self, seen: Callable[[ShardIndex], None] = lambda index: None) -> None:
        """Look at every shard; `seen` is told of each. To be run on a thread of its own."""
        try:
            for index, places in self.chosen:
                seen(index)
                self._look(index, places)
        except BaseException as error:
            self.trouble = error
        with self._changed:
            self.complete = True
            self._changed.notify_all()

    def wait(self) -> bool:
        """Until something is missing or all was looked at; whether something is. Raises what went
        wrong."""
        with self._changed:
            self._changed.wait_for(lambda: self.spans or self.complete)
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
                held = shard.holder_nW[place]
                known = np.flatnonzero(held >= 0).tolist()
                orders = {self.work.wanted[j]: shard.parts[held[j]] for j in known}
                image = (span.shard, place)
                yield Lease(image, ref, self.wanted(image), orders)

    def place(self, image: Image) -> tuple[str, str]:
        """Shard and key."""
        ref = self.shards[image[0]].index.ref(image[1])
        return ref.shard, ref.key

    def wanted(self, image: Image) -> "Wanted":
        """Rows that an image lacks."""
        missing_W = self.shards[image[0]].missing_nW[image[1]]
        return [self.work.wanted[j] for j in np.flatnonzero(missing_W).tolist()]

    def settle(self, image: Image, durable: Collection[Identity]) -> bool:
        """Take note of an image's rows that are durable after all; whether all of them are."""
        missing_W, place = self.shards[image[0]].missing_nW[image[1]], self.place(image)
        for j in np.flatnonzero(missing_W).tolist():
            method, facet = self.work.wanted[j]
            missing_W[j] = (*place, self.work.fingerprints[method], facet) not in durable
        return not missing_W.any()

    def _look(self, index: ShardIndex, places: np.ndarray) -> None:
        there = self.committed.of(index.shard, index.keys)
        missing_nW = np.zeros_like(there.done_nW)
        missing_nW[places] = ~there.done_nW[places]
        shard = LookedAt(index, places, missing_nW, there.holder_nW, there.parts)
        todo = np.flatnonzero(missing_nW.any(1))
        runs = np.split(todo, np.flatnonzero(np.diff(todo) > 1) + 1) if len(todo) else []
        held_nW = missing_nW & (there.holder_nW >= 0)
        forwards, alike = 0, np.concatenate([missing_nW, held_nW], 1)[todo]
        for both, images in Counter(map(bytes, alike)).items():  # sorting would hold up all threads
            lacking, known = (
                [self.work.wanted[j] for j in np.flatnonzero(some_W).tolist()]
                for some_W in np.split(np.frombuffer(both, bool), 2)
            )
            forwards += images * self.work.forwards(lacking, frozenset(known))
        with self._changed:
            number = len(self.shards)
            self.shards.append(shard)
            self.spans += [Span(number, int(run[0]), int(run[-1]) + 1) for run in runs]
            self.found.images += len(places)
            self.found.rows += len(places) * missing_nW.shape[1]
            self.found.missing_images += len(todo)
            self.found.missing_rows += int(missing_nW.sum())
            self.found.forwards += forwards
            self._changed.notify_all()


def chosen_of(work: "Work", settings: Mapping[str, Any]) -> Iterable[Chosen]:
    """The samples asked for, indexed up to the first, whose label is looked for. Raises UsageError
    where there is none, or labels are wanted that are not there."""
    seen, rest = [], work.data.indexed()
    for index, places in rest:
        seen.append((index, places))
        if len(places):
            work.check_labels(index.refs(places[:LOOKED_AT]))
            return itertools.chain(seen, rest)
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
        self._kept, self._kept_at = run.noted(self._file, dict), time.monotonic()
        self._stamps: dict[str, Any] = dict(self._kept)
        if not self._kept and folder != "results":  # earlier releases had one file for all
            self._stamps = run.noted("shards.json", dict)

    def see(self, index: ShardIndex) -> None:
        """Note a shard's stamp; it is kept from time to time."""
        self._stamps[index.shard] = index.stamp
        if time.monotonic() - self._kept_at > KEEP_S:
            self.keep()

    def keep(self) -> None:
        """Write the stamps down."""
        stamps = dict(sorted(self._stamps.items()))
        if stamps != self._kept:
            content = json.dumps(stamps, indent=0).encode()
            retried(lambda: self.run.write(self.run.path(self._file), content))
        self._kept, self._kept_at = stamps, time.monotonic()

    def changed(self, index: ShardIndex) -> bool:
        """Whether a shard is another than when its rows were computed."""
        before = self._stamps.get(index.shard, "")
        if "" in (before, index.stamp):  # not known, or the store does not tell
            return False
        if isinstance(before, int):  # as older runs noted it: the size alone
            return index.stamp.partition("-")[0] != str(before)
        return before != index.stamp

    def same_file(self, index: ShardIndex) -> bool:
        """Whether only the way its images are read is another."""
        before = str(self._stamps.get(index.shard, ""))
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


class CrashHistory:
    """Which images may kill their workers, for the next driver: <out>/suspects.json. `before`: what
    an earlier one left, groups of suspects by shard and key, and the deaths of one that was alone;
    `kept`: whether there is such a file."""

    def __init__(self, run: Storage, suspects: CrashBisection, worklist: Worklist):
        self.run, self.suspects, self.worklist = run, suspects, worklist
        self.before: list[tuple[list[Sequence[str]], int]] = run.noted("suspects.json", list)
        self.kept = bool(self.before)

    def keep(self) -> None:
        """Write down who is suspected."""
        place, found = self.worklist.place, self.suspects
        waiting = [group for group in found.groups if group[0] not in found.deaths]
        groups = [([place(i) for i in group], 0) for group in waiting]
        alone = [([place(image)], count) for image, count in found.deaths.items()]
        if self.kept or groups or alone:
            content = json.dumps([*groups, *alone, *self.before]).encode()
            retried(lambda: self.run.write(self.run.path("suspects.json"), content))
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
