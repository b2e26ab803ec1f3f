"""A tracker that hangs cannot keep a command from ending."""

import os
import subprocess
import sys
import threading

import pytest

from pixel_quorum.errors import RunError
from pixel_quorum.runtime.tracking import progress
from pixel_quorum.runtime.tracking.options import TrackingOptions
from pixel_quorum.runtime.tracking.tracker import open_tracker
from pixel_quorum.runtime.tracking.wandb_session import SERVICE_VARIABLE

OPEN_TWO_RUNS = """
from pixel_quorum.errors import RunError
from pixel_quorum.runtime.tracking import wandb_session
from pixel_quorum.runtime.tracking.options import TrackingOptions
from pixel_quorum.runtime.tracking.tracker import open_tracker

options = TrackingOptions.from_settings({"out": "run", "tracking": {"mode": "offline"}})
for margin_s in (1, 1000):  # The second attempt must not wait again.
    wandb_session.SETUP_MARGIN_S = margin_s
    try:
        open_tracker(options, "aggregate", "x", {})
    except RunError as error:
        print(error)
"""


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


def test_a_process_ends_if_the_service_of_wandb_starts_too_late(tmp_path):
    """W&B stays locked afterwards, so the test needs its own process."""
    environment = os.environ | {"WANDB__SERVICE_WAIT": "1e-9"}
    environment.pop(SERVICE_VARIABLE, None)
    command = [sys.executable, "-c", OPEN_TWO_RUNS]
    output = subprocess.check_output(command, cwd=tmp_path, env=environment, text=True, timeout=120)
    assert output.count("W&B's service has not started.") == 2
