"""One worker serves the cells of a sweep."""

import threading

import pytest

from pixel_quorum.core.components.options import read_options
from pixel_quorum.core.storage import RunDir
from pixel_quorum.core.storage.writer import register_writer
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.jobs import run as main_job
from pixel_quorum.runtime.run.schedule import Lease
from pixel_quorum.runtime.run.settings import RunOptions
from pixel_quorum.runtime.run.workers.placement import ActorLayout
from pixel_quorum.runtime.run.workers.worker_core import WorkerCore, WorkerShare


def test_all_runs_of_a_worker_compute_in_one_thread(demo_shards, tmp_path, monkeypatch):
    """PyTorch never frees the plans of cuDNN that an ended thread has made."""
    arguments = [f"dataset={demo_shards}", "model=test_resnet", "model.weights=random"]
    arguments += ["methods=[random_0]", "players.grid=2", f"out={tmp_path}"]
    settings = main_job.main.settings(arguments)
    options = read_options(RunOptions, settings)
    core = WorkerCore(options.load_model("cpu"), options.engine, pytest.fail)
    threads, step = set(), core.engine.step
    monkeypatch.setattr(
        core.engine, "step", lambda: threads.add(threading.current_thread()) or step()
    )
    for number in range(2):
        writer = register_writer(RunDir(str(tmp_path), CURVES))
        layout = ActorLayout(groups=(), threads=1)
        core.begin("curves", settings, options, writer, layout, WorkerShare(node_cores=1))
        work = core.pipeline.work
        ref = list(work.data.index())[number]
        core.pipeline.add_leases([Lease((0, number), ref, work.expected_rows)])
        assert core.pipeline.wait_for_report(timeout_s=60).done == [(0, number)]
        core.close()
    assert len(threads) == 1
