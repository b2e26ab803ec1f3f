"""A tracker that hangs during the computation cannot keep the command from ending."""

import threading

import pytest

from pixel_quorum.errors import RunError
from pixel_quorum.runtime.tracking import progress
from pixel_quorum.runtime.tracking.options import TrackingOptions
from pixel_quorum.runtime.tracking.tracker import open_tracker


def test_no_tracker_is_opened_while_an_abandoned_one_hangs(tmp_path, monkeypatch):
    monkeypatch.setattr(progress, "STOP_TIMEOUT_S", 0.01)
    released = threading.Event()
    watcher = progress.ProgressWatcher(str(tmp_path), lambda _: released.wait())
    (tmp_path / "progress.json").write_text("{}")
    options = TrackingOptions.from_settings({"out": str(tmp_path), "tracking": {"mode": "offline"}})
    watcher.start()
    try:
        assert not progress.has_hanging_watcher()
        assert not watcher.stop()
        with pytest.raises(RunError, match="still does not respond"):
            open_tracker(options, "aggregate", "x", {})
    finally:
        released.set()
        watcher.join()
    assert not progress.has_hanging_watcher()
