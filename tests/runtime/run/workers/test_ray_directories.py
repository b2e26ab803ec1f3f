"""The directories of Ray and its workers: sockets, home and working directory."""

import os
from unittest.mock import MagicMock, Mock

import pytest

from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.run.settings import RunOptions
from pixel_quorum.runtime.run.workers import embedded_ray, worker


def test_temporary_directory_unusable_for_sockets_is_replaced(monkeypatch):
    """A directory is unusable if it is too long, has unusual characters or is read-only."""
    monkeypatch.setattr(embedded_ray, "is_writable", lambda folder: folder != "/read/only")
    monkeypatch.setattr(os, "environ", {})
    monkeypatch.setattr(embedded_ray, "create_ray_token", Mock())

    def get_socket_dir(**variables: str) -> str | None:
        os.environ.clear()
        os.environ.update(variables)
        embedded_ray.prepare_embedded_ray()
        return os.environ.get("RAY_TMPDIR")

    for usable_dir in ("/tmp", "/scratch/job_1234567"):
        assert get_socket_dir(TMPDIR=usable_dir) is None
    for unusable_dir in ("/scratch/" * 6, "/home/Übungen", "/my files", "tmp", "/read/only"):
        assert get_socket_dir(TMPDIR=unusable_dir) == f"/tmp/ray_{os.getuid()}"
    assert get_socket_dir(TMPDIR="/my files", RAY_TMPDIR="/short") == "/short"
    monkeypatch.setattr(embedded_ray, "is_writable", lambda folder: False)
    with pytest.raises(UsageError, match=r"TMPDIR=/short: .* Set RAY_TMPDIR=<directory>"):
        get_socket_dir(RAY_TMPDIR="/short")
    socket_suffix = "/ray/session_2026-12-18_16-59-39_705802_1234567/sockets/plasma_store.1"
    assert embedded_ray.MAX_TEMP_DIR_LENGTH + len(socket_suffix) <= 107


def make_options(out: str) -> RunOptions:
    return RunOptions(out=out, cluster={})


def test_workers_use_working_directory_of_driver(monkeypatch, tmp_path):
    """Relative paths mean the same in a Ray that was started elsewhere."""
    monkeypatch.setattr(os, "environ", dict(os.environ))
    monkeypatch.chdir("/")
    for name in ("gc", "capture_output", "skip_breakpoints"):
        monkeypatch.setattr(worker, name, MagicMock())
    monkeypatch.setattr(worker.ray, "get_gpu_ids", list)  # The real one would start Ray.
    monkeypatch.setattr(
        "pixel_quorum.studies.base.work.load_configured_model", Mock(side_effect=StopIteration)
    )
    with pytest.raises(StopIteration):
        worker.Worker(make_options("run"), 1, str(tmp_path))
    assert os.getcwd() == str(tmp_path)
    with pytest.raises(StopIteration):
        worker.Worker(make_options("s3://bucket/run"), 1, "/not/here")
    with pytest.raises(
        UsageError, match=r"^out=run: .* /not/here, which does not exist .* absolute"
    ):
        worker.Worker(make_options("run"), 1, "/not/here")
