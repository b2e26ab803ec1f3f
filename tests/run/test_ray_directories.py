"""The directories of Ray and its workers: sockets, home, working directory and import paths."""

import os
import sys
from unittest.mock import Mock

import pytest
from ray._private.node import Node

from pipeline.errors import UsageError
from pipeline.run import cluster, embedded_ray, worker
from pipeline.system.files import is_writable


def test_not_every_temporary_folder_is_for_sockets(monkeypatch):
    """Too long, with letters that Ray does not know, read-only."""
    monkeypatch.setattr(embedded_ray, "is_writable", lambda folder: folder != "/read/only")
    monkeypatch.setattr(os, "environ", {})
    monkeypatch.setattr(cluster, "ray", Mock())
    monkeypatch.setattr(cluster, "ensure_writable_cache_dirs", Mock())
    monkeypatch.setattr(cluster.worker, "_global_node", None)

    def sockets() -> str | None:
        with cluster.connect_to_ray({"address": None}):
            return cluster.ray.init.call_args.kwargs.get("_temp_dir")

    for usual in ("/tmp", "/scratch/job_1234567"):
        monkeypatch.setenv("TMPDIR", usual)
        assert sockets() is None
    for odd in ("/scratch/" * 6, "/home/Übungen", "/my files", "tmp", "/read/only"):
        monkeypatch.setenv("TMPDIR", odd)
        assert sockets() == f"/tmp/ray_{os.getuid()}"
    monkeypatch.setenv("RAY_TMPDIR", "/short")  # whoever says it is obeyed
    assert sockets() is None
    monkeypatch.setattr(embedded_ray, "is_writable", lambda folder: False)
    with pytest.raises(UsageError, match=r"TMPDIR=/short: .* Set RAY_TMPDIR=<directory>"):
        sockets()
    room = "/ray/session_2026-12-18_16-59-39_705802_1234567/sockets/plasma_store.1"
    assert embedded_ray.MAX_TEMP_DIR_LENGTH + len(room) <= 107


def worker_settings(out: str) -> dict:
    return {"out": out, "engine": {}, "cluster": {}}


def test_a_worker_finds_a_writable_home_before_it_loads_the_model(monkeypatch, tmp_path):
    """A worker may run in a container without a home directory."""
    monkeypatch.setattr(os, "environ", {**os.environ, "HOME": "/dev/null"})
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(worker, "gc", Mock())
    monkeypatch.setattr(worker.ray, "get_gpu_ids", list)  # The real one would start Ray.
    monkeypatch.setattr(
        "pipeline.studies.work.load_configured_model", Mock(side_effect=StopIteration)
    )
    with pytest.raises(StopIteration):
        worker.Worker(worker_settings("run"), 1, str(tmp_path))
    assert is_writable(os.environ["HOME"])


def test_workers_stand_where_the_driver_does(monkeypatch, tmp_path):
    """Relative paths mean the same in a Ray that was started elsewhere."""
    monkeypatch.setattr(os, "environ", dict(os.environ))
    monkeypatch.chdir("/")
    monkeypatch.setattr(worker, "gc", Mock())
    monkeypatch.setattr(worker.ray, "get_gpu_ids", list)  # The real one would start Ray.
    monkeypatch.setattr(
        "pipeline.studies.work.load_configured_model", Mock(side_effect=StopIteration)
    )
    with pytest.raises(StopIteration):
        worker.Worker(worker_settings("run"), 1, str(tmp_path))
    assert os.getcwd() == str(tmp_path)
    with pytest.raises(StopIteration):
        worker.Worker(worker_settings("s3://bucket/run"), 1, "/not/here")
    with pytest.raises(
        UsageError, match=r"^out=run: .* /not/here, which does not exist .* absolute"
    ):
        worker.Worker(worker_settings("run"), 1, "/not/here")


def test_workers_import_from_where_the_driver_does(monkeypatch, tmp_path):
    """Folders called pipeline, jobs and conf in somebody's project are not ours."""
    monkeypatch.setattr(sys, "path", [str(tmp_path / "bin"), "/lib"])
    places = cluster._WorkerImportPaths()
    places.extend([str(tmp_path / "bin"), str(tmp_path)])
    assert places == [str(tmp_path / "bin")]
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", ["", "/lib"])  # python -m, python -c
    places.extend([str(tmp_path)])
    assert places[1:] == [str(tmp_path)]


def test_only_an_embedded_node_lacks_what_clusters_need():
    steps = ("start_api_server", "start_monitor", "start_log_monitor")
    before = [getattr(Node, step) for step in steps]
    with embedded_ray.omit_cluster_services():
        assert [getattr(Node, step)(None) for step in steps] == [None] * 3
    assert [getattr(Node, step) for step in steps] == before
