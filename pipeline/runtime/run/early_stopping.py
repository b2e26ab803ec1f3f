"""Stop a run early, once a sequential test has decided which of two methods is better.

The test is valid only if the images are computed in random order, as those of a worklist are.

The test ignores all images after the first unfinished one, because the images that finish first are
not a random sample.
"""

import json
import logging
import threading
import time
from contextlib import suppress

import pyarrow as pa

from ...analysis.statistics.decision import (
    Decision,
    DecisionQuestion,
    PairedResults,
    build_decision_record,
    shuffle_images,
)
from ...core.storage import RunDir, parts
from ...core.storage.writer import iter_staged_paths
from ...errors import UsageError
from ...studies.base.result import Result, group_by_scoring
from .deciding_metric import DecidingMetric, choose_deciding_metric
from .request import RunRequest
from .settings import UntilOptions
from .stopping import StopSignal

logger = logging.getLogger(__name__)

DECISION_FILE = "decision.json"
MIN_CHECK_INTERVAL_S = 3.0
MAX_CHECK_TIME_FRACTION = 0.1
"""The largest fraction of the wall time that may go into reading rows and testing."""


def build_question(until: UntilOptions) -> DecisionQuestion:
    """Return the question that the setting `until` asks."""
    return DecisionQuestion(
        method=str(until.method),
        against=str(until.against),
        objective=until.objective,
        quantity=until.quantity,
        margin=until.margin,
        alpha=until.alpha,
    )


def choose_tested_results(
    request: RunRequest, question: DecisionQuestion
) -> tuple[list[Result], DecidingMetric]:
    """Return the results of the metric and the masking that decide, and the name of these."""
    settings = request.settings
    methods = question.method, question.against
    metric = choose_deciding_metric([settings], methods, question.objective, needs_curve=True)
    scorings = group_by_scoring(request.results)
    index = metric.find(settings, [results[0].select_settings(settings) for results in scorings])
    return scorings[index], metric


class EarlyStopping:
    """Tests the durable rows repeatedly on a background thread, and requests a stop once decided.

    The driver uses it in place of a `StopSignal`, so it also passes on that signal's requests. The
    request must have both methods that `until` names; see `conf/until/never.yaml`.
    """

    def __init__(self, run: RunDir, request: RunRequest, until: UntilOptions, stop: StopSignal):
        self.run = run
        self.stop = stop
        self.seed = until.seed
        question = build_question(until)
        results, self.metric = choose_tested_results(request, question)
        directions = {x.fingerprint: x.directions for x in results}
        self.results = PairedResults(question=question, directions=directions)
        rows = {(x.method, variant): x.fingerprint for x in results for variant in x.variants}
        objective = question.objective
        methods = {"method": question.method, "against": question.against}
        for name, method in methods.items():
            if (method, objective) not in rows:
                computed = ", ".join(f"{key} ({variant})" for key, variant in rows)
                raise UsageError(
                    f"until.{name}={method}: This run computes no {objective} rows for that "
                    "method. Add it to methods=, or change until.objective. The run computes "
                    f"{computed}."
                )
        self.fingerprints = {rows[method, objective] for method in methods.values()}
        self.decision: Decision | None = None
        images = (
            (request.dataset, index.shard, key)
            for index, positions in request.images
            for key in index.keys.take(positions).to_pylist()
        )
        self._image_order = shuffle_images(images, self.seed)
        self._read_files: set[str] = set()
        self._finished = threading.Event()
        self._thread = threading.Thread(target=self._check_until_decided, name="until", daemon=True)

    @property
    def is_decided(self) -> bool:
        """Whether the test has reached a verdict."""
        return self.decision is not None and self.decision.verdict is not None

    @property
    def reason(self) -> str | None:
        """The cause of the stop as a phrase, or None if the run may go on."""
        return "until=decided" if self.is_decided else self.stop.reason

    def start(self) -> None:
        """Start testing in the background."""
        self._thread.start()

    def finish(self) -> Decision:
        """Test one last time, after all rows are sealed, and write `<out>/decision.json`.

        The final decision may have no verdict.
        """
        self._finished.set()
        if self._thread.is_alive():
            self._thread.join()
        decision = self.update_decision()
        n_failed = self.results.count_failed(self._image_order)
        record = build_decision_record(self.results.question, self.seed, n_failed, decision)
        self.run.write(self.run.path(DECISION_FILE), json.dumps(record, indent=1).encode())
        return decision

    def update_decision(self) -> Decision:
        """Read the rows that are new since the previous call, and test again.

        Once the decision has a verdict, it never changes.
        """
        self._read_new_rows()
        decision = self.results.decide(self._image_order)
        if self.decision is None or not self.is_decided:
            self.decision = decision
        return self.decision

    def _read_new_rows(self) -> None:
        """Add the rows of all final and staged result files that have not been read yet."""
        columns = self.results.question.columns
        new_parts = [name for name in self.run.list_parts() if name not in self._read_files]
        self.run.map_part_tables(columns, self._add_rows, new_parts)
        self._read_files.update(new_parts)
        for path in iter_staged_paths(self.run):
            if path not in self._read_files:
                with suppress(FileNotFoundError):  # The file has just been sealed into a part.
                    self._add_rows(path, parts.read_table(self.run.fs, path, columns))
                    self._read_files.add(path)

    def _add_rows(self, file_name: str, table: pa.Table) -> None:
        """Add the rows of the two compared methods in one file to the results."""
        fingerprints = table["fingerprint"].to_pylist()
        self.results.add_rows(table.filter([value in self.fingerprints for value in fingerprints]))

    def _check_until_decided(self) -> None:
        """Update the decision at intervals until it has a verdict or `finish` is called."""
        interval_s = MIN_CHECK_INTERVAL_S
        while not self._finished.wait(interval_s) and not self.is_decided:
            started_at = time.monotonic()
            try:
                self.update_decision()
            except Exception as error:  # The store may recover, and `finish` tests again anyway.
                logger.error("until: The rows could not be read (%s). Trying again later.", error)
            duration_s = time.monotonic() - started_at
            interval_s = max(MIN_CHECK_INTERVAL_S, duration_s / MAX_CHECK_TIME_FRACTION)
