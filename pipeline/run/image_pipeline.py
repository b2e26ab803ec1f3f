"""What a worker does, without Ray: decode images, compute, make rows durable.

    put -> [queue] -> decoding threads -> [ready] -> the engine's thread -> [rows] -> one committer

At most `window` images are between the queue and durable rows. The committer writes whatever has
come to it since its last write as one group, so that a slow store is asked less often, not later.
"""

import logging
import queue
import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any

import torch

from pipeline.counters import Counters
from pipeline.engine import Engine
from pipeline.run.schedule import ActorReport, Image, Lease
from pipeline.storage import RunDir, Writer
from pipeline.studies.work import KnownRows, Row, Work
from pipeline.system.retry import call_with_retries

logger = logging.getLogger(__name__)

ROWS_PER_PART = 4096
FIRST_SEAL_INTERVAL_S = 15.0
MAX_SEAL_INTERVAL_S = 600.0
"""A writer seals early in its life, for whoever looks, then less and less often."""
DECODERS = 2


class ImagePipeline:
    """Computes images put into it and makes their rows durable."""

    def __init__(
        self,
        work: Work,
        engine: Engine,
        writer: Writer,
        *,
        images_in_engine: int,
        threads: int,
        deadline_s: float,
        on_fatal_error: Callable[[BaseException], None],
    ):
        """`in_engine`: images that the engine is given at once; `threads`: of the engine; `fatal`:
        told of what ends the engine's thread."""
        self.work, self.engine, self.writer, self.fatal = work, engine, writer, on_fatal_error
        self.in_engine, self.threads, self.deadline_s = images_in_engine, threads, deadline_s
        self.window = images_in_engine + max(2, min(DECODERS * 8, images_in_engine // 2))
        self._queue: deque[Lease] = deque()
        self._under_way: dict[Image, float] = {}
        self._waited = 0.0  # seconds that one who is always in the engine has waited for the others
        self._decoded: dict[Image, float] = {}  # what that was when each was decoded
        self._ready: queue.SimpleQueue = queue.SimpleQueue()
        self._rows: queue.SimpleQueue[tuple[Image, Sequence[Row]] | None] = queue.SimpleQueue()
        self._done: list[Image] = []
        self._durable = 0  # rows
        self._failures: Counter[str] = Counter()
        self._refused: Exception | None = None
        self._closed = False
        self._changed = threading.Condition()
        self._started, engine.counters = time.monotonic(), Counters()
        self._decoders = ThreadPoolExecutor(DECODERS, "decode")
        self._committer = threading.Thread(target=self._commit, name="commit", daemon=True)
        self._committer.start()
        threading.Thread(target=self._compute, name="engine", daemon=True).start()

    def add_leases(self, leases: Iterable[Lease] = ()) -> None:
        """Line images up, and decode as many as there is room for."""
        with self._changed:
            self._queue.extend(leases)
            while self._queue and len(self._under_way) < self.window:
                lease = self._queue.popleft()
                self._under_way[lease.image] = time.monotonic()
                self._decoders.submit(self._decode, lease)

    def drain(self) -> list[Image]:
        """Begin no image that has not begun: those, which are forgotten."""
        with self._changed:
            left = [lease.image for lease in self._queue]
            self._queue.clear()
            self._changed.notify_all()
        return left

    def wait_for_report(self, low: int = 0, patience_s: float = 0.0) -> ActorReport:
        """What nobody has been told yet, once images are durable and no more than `low` are left,
        or something went wrong, or it is over, or time is up."""
        late = time.monotonic() + patience_s
        with self._changed:
            while (wait := late - time.monotonic()) > 0:
                left = len(self._queue) + len(self._under_way)
                if self._closed or self._refused is not None or (self._done and left <= low):
                    break
                self._changed.wait(wait)
            now, began = time.monotonic(), self._under_way
            oldest = min(began, key=began.__getitem__, default=None)
            waited = self._waited
            taken = {i: now - began[i] - waited + self._decoded.get(i, waited) for i in began}
            report = ActorReport(
                done=self._done,
                rows=self._durable,
                failures=self._failures,
                in_flight=len(began),
                oldest=None if oldest is None else (oldest, now - began[oldest]),
                longest_image_s=max(taken.values(), default=0.0),
                slow_images=[image for image in taken if taken[image] > self.deadline_s / 2],
                counters=replace(self.engine.counters),
                seconds=now - self._started,
                sealed=self.writer.last_claim,
                commit_error=self._refused,
            )
            self._done, self._durable, self._failures = [], 0, Counter()
        return report

    def close(self) -> ActorReport:
        """Seal what is durable, and tell of it; what is under way is lost."""
        with self._changed:
            self._closed = True
            self._changed.notify_all()
        self._ready.put(None)
        self._rows.put(None)
        self._committer.join()
        self._decoders.shutdown(wait=False)
        if self._refused is None:
            self.writer.close()
        return self.wait_for_report()

    def _decode(self, lease: Lease) -> None:
        image, ref, wanted, _ = lease
        try:
            known = read_stored_orders(self.work, lease) if lease.orders else {}
            ready = self.work.prepare_image(ref, wanted, known)
        except Exception as error:
            self._rows.put((image, self.work.build_failed_rows(ref.shard, ref.key, wanted, error)))
        else:
            self._decoded[image] = self._waited
            self._ready.put((image, self.work.compute_rows(ready, wanted, known)))

    def _compute(self) -> None:
        torch.set_num_threads(self.threads)  # OpenMP's setting belongs to the thread
        engine, hand_on = self.engine, self._rows.put
        try:
            while True:
                while not engine.in_flight or (
                    engine.in_flight < self.in_engine and not self._ready.empty()
                ):
                    if (ready := self._ready.get()) is None:
                        return
                    image, task = ready
                    engine.add(task, lambda rows, image=image: hand_on((image, rows)))
                if self._closed:  # the engine may be the next run's by now
                    return
                began, sharing = time.monotonic(), engine.in_flight
                engine.step()
                # counted once a step is over: one that hangs is everybody's own time
                self._waited += (time.monotonic() - began) * (1 - 1 / sharing)
        except BaseException as error:
            logger.exception("the engine stopped")
            self.fatal(error)

    def _commit(self) -> None:
        """Stage all that has come since the last time, seal when it is time; a store that refuses
        ends it."""
        age, sealed_at, more = FIRST_SEAL_INTERVAL_S, time.monotonic(), True
        try:
            while more:
                rows, images = list[Row](), list[Image]()
                with suppress(queue.Empty):
                    one = self._rows.get(timeout=max(0.0, sealed_at + age - time.monotonic()))
                    while one is not None:
                        images.append(one[0])
                        rows += one[1]
                        one = self._rows.get_nowait()
                    more = False
                if images:
                    self.writer.stage(rows)
                    with self._changed:
                        self._durable += len(rows)
                        self._failures.update(str(r["error"]) for r in rows if r["status"] != "ok")
                        self._done += images
                        for image in images:
                            self._under_way.pop(image, None)
                            self._decoded.pop(image, None)
                        self._changed.notify_all()
                    self.add_leases()
                now = time.monotonic()
                if self.writer.n_staged_rows >= ROWS_PER_PART or now - sealed_at > age:
                    self.writer.seal()
                    sealed_at, age = now, min(2 * age, MAX_SEAL_INTERVAL_S)
        except Exception as error:
            with self._changed:
                self._refused = error
                self._changed.notify_all()


def read_stored_orders(work: Work, lease: Lease) -> KnownRows:
    """Rows that hold an order which is asked for, as parts have them. Raises ValueError where one
    is there no more."""
    kind, known = work.source_kind or work.kind, dict[tuple[str, Any], Row]()
    place = {"shard": lease.ref.shard, "key": lease.ref.key, "status": "ok"}
    for part in set(lease.orders.values()):
        read = partial(RunDir(part.out, kind).read_rows, part.name, **place)
        try:
            rows = {
                (row["order_fingerprint"], row[kind.variant_column]): row
                for row in call_with_retries(read)
            }
        except FileNotFoundError:  # nobody locks a run that another one reads
            raise ValueError(
                f"{part.out} was rewritten meanwhile: {part.name}, which held the order, is "
                "there no more"
            ) from None
        for method, facet in lease.wanted:
            if row := rows.get((work.order_fingerprints.get(method), facet)):
                known[method, facet] = row
    return known
