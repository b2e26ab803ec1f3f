"""Let commands compute their rows in this process, so that a test needs no Ray."""

import importlib
from concurrent.futures import Future
from itertools import chain

import pytest

from pipeline.core.storage import Writer
from pipeline.core.storage.writer import register_writer
from pipeline.inference.engine import Engine
from pipeline.runtime.run.image_pipeline import read_stored_orders
from pipeline.runtime.run.outcome import Outcome
from pipeline.runtime.run.session import RunSession
from pipeline.runtime.run.worker_cache import WorkerCache
from pipeline.studies.base.work import build_provenance

IMAGES_IN_FLIGHT = 1
"""The last digits of a row then do not depend on the other images, so tests can compare exactly."""


def run_job_inline(name: str, *arguments: str) -> int:
    """Run a job and return its exit status. Errors propagate, and tracking is off by default."""
    main = importlib.import_module(f"jobs.{name}").main
    keeps_tracking = name == "findings" or any(word.startswith("tracking") for word in arguments)
    try:
        main.job(main.settings([*arguments, *([] if keeps_tracking else ["tracking=disabled"])]))
    except SystemExit as end:
        return int(end.code or 0)
    return 0


def use_inline_workers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Replace the driver and its workers. Everything before and after them stays as it is."""
    no_pool: Future = Future()
    no_pool.set_result(None)
    monkeypatch.setattr(WorkerCache, "start", lambda *_: no_pool)
    monkeypatch.setattr(RunSession, "_compute_missing_rows", _compute_missing_rows)


def _compute_missing_rows(session, run, worklist, early_stopping) -> Outcome:
    """Compute the rows of a worklist, and store them at once."""
    while not worklist.is_scanned:
        worklist.wait_for_missing_rows()
    work = worklist.work
    provenance = build_provenance(run.settings, work)
    writer = Writer(run.directory, register_writer(run.directory), provenance)
    leases = list(worklist.build_leases(worklist.take_spans()))
    tasks = (_compute_rows(work, lease) for lease in leases)
    results = Engine(work.model).run(tasks, in_flight=IMAGES_IN_FLIGHT)
    if rows := list(chain.from_iterable(results)):
        writer.stage(rows)
    writer.close()
    return Outcome(computed_images=len(leases))


def _compute_rows(work, lease):
    known = read_stored_orders(work, lease)
    try:
        image = work.prepare_image(lease.ref, lease.missing_rows, known)
    except ValueError as error:
        return work.build_failed_rows(lease.ref.shard, lease.ref.key, lease.missing_rows, error)
    return (yield from work.compute_rows(image, lease.missing_rows, known))
