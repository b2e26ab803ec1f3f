"""End a run early, once a question is decided on images in random order."""

import json
import logging
import threading
import time
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from pipeline.errors import UsageError
from pipeline.metrics.direction import get_declared_directions
from pipeline.run.lock import StopSignal
from pipeline.run.schedule import Image, Span
from pipeline.run.worklist import Worklist
from pipeline.statistics.bootstrap import hash_unit
from pipeline.statistics.decision import (
    Decision,
    DecisionQuestion,
    PairedResults,
    build_decision_record,
    shuffle_images,
)
from pipeline.storage import RunDir, parts
from pipeline.storage.writer import iter_staged_paths
from pipeline.studies.work import Work

logger = logging.getLogger(__name__)

MIN_CHECK_INTERVAL_S = 3.0
SHARE = 0.1
"""Of the time, at most, that looking takes."""


class EarlyStopping:
    """Looks at what is durable, again and again, on a thread of its own, and says when it is
    decided; whatever else asks for the end, `stop`, does so too."""

    def __init__(self, run: RunDir, work: Work, asked: Mapping[str, Any], stop: StopSignal):
        """Raises UsageError for a question that this work cannot answer."""
        self.seed = asked["seed"]
        question = {name: value for name, value in asked.items() if name != "seed"}
        said = get_declared_directions(getattr(work, "judge", None))
        self.answers = PairedResults(
            question=DecisionQuestion(**question),
            directions=dict.fromkeys(work.fingerprints.values(), said),
        )
        self.run, self.stop, self.data = run, stop, work.data
        self.prints = {work.fingerprints.get(asked[n]) for n in ("method", "against")}
        for name in ("method", "against"):
            if (asked[name], asked["objective"]) not in work.expected_rows:
                raise UsageError(
                    f"until.{name}={asked[name]}: methods= has no such method of the objective "
                    f"{asked['objective']}"
                )
        self.decision: Decision | None = None
        self._order: list[tuple[str, ...]] = []
        self._seen: set[str] = set()
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._watch, name="until", daemon=True)

    @property
    def is_decided(self) -> bool:
        """Whether there is a verdict."""
        return self.decision is not None and self.decision.verdict is not None

    @property
    def reason(self) -> str | None:
        """What asked for the end."""
        return "until=decided" if self.is_decided else self.stop.reason

    def take_shuffled_spans(self, worklist: Worklist) -> list[Span]:
        """What there is to do, every image alone, in random order: once all of it is known."""
        if not worklist.is_scanned:
            return []

        def key(image: Image) -> int:
            return hash_unit(self.seed, self.data.name, *worklist.get_shard_and_key(image))

        images = sorted(
            (image for span in worklist.take_spans() for image in span.list_images()), key=key
        )
        return [Span(shard, number, number + 1) for shard, number in images]

    def start(self) -> None:
        """Look from now on."""
        self._thread.start()

    def finish(self) -> Decision:
        """A last look, once all rows are sealed; <out>/decision.json."""
        self._over.set()
        if self._thread.is_alive():
            self._thread.join()
        found = self.update_decision()
        failed = self.answers.count_failed(self._order)
        said = build_decision_record(self.answers.question, self.seed, failed, found)
        self.run.write(self.run.path("decision.json"), json.dumps(said, indent=1).encode())
        return found

    def update_decision(self) -> Decision:
        """At rows that are new since the last time. What was decided stays so."""
        if not self._order:
            images = [(self.data.name, ref.shard, ref.key) for ref in self.data.index()]
            self._order = shuffle_images(images, self.seed)
        names = [name for name in self.run.list_parts() if name not in self._seen]
        self.run.map_part_tables(self.answers.question.columns, self._hear, names)
        self._seen.update(names)
        for path in iter_staged_paths(self.run):
            if path not in self._seen:
                with suppress(FileNotFoundError):  # it is sealed by now
                    self._hear(
                        path, parts.read_table(self.run.fs, path, self.answers.question.columns)
                    )
                    self._seen.add(path)
        found = self.answers.decide(self._order)
        if not self.is_decided:
            self.decision = found
        assert self.decision is not None
        return self.decision

    def _watch(self) -> None:
        pause = MIN_CHECK_INTERVAL_S
        while not self._over.wait(pause) and not self.is_decided:
            began = time.monotonic()
            try:
                self.update_decision()
            except Exception as error:  # a store's hiccup: the last look counts
                logger.warning("until: could not look at the rows: %s", error)
            pause = max(MIN_CHECK_INTERVAL_S, (time.monotonic() - began) / SHARE)

    def _hear(self, name: str, rows: Any) -> None:
        self.answers.add_rows(
            rows.filter([p in self.prints for p in rows["fingerprint"].to_pylist()])
        )
