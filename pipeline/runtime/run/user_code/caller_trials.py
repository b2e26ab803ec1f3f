"""Let the Python process that has started this command repeat the trials of its own functions.

That process reads the command's output. The command writes the trials to a private folder, prints
its path, and waits until the caller has put its answer there.
"""

import json
import os
import time
from collections.abc import Mapping
from pathlib import Path
from tempfile import TemporaryDirectory

import psutil

from ....core.components.options import Settings
from ....core.storage import Storage
from ....core.storage.trials import Trial, save_trials
from ....errors import RunError, UsageError

CALLER_VARIABLE = "PIXEL_QUORUM_CALLER"
"""It holds the ID of a process that answers such requests."""
REQUEST_PREFIX = "trials for the caller: "
SETTINGS_FILE = "settings.json"
ANSWER_FILE = "refusal.txt"
"""It is empty if the caller has reproduced all trials."""
POLL_INTERVAL_S = 0.02


def ask_caller_to_repeat(
    settings: Settings, trials: Mapping[str, Trial], images: Mapping[str, bytes]
) -> None:
    """Raise UsageError if there is such a caller, and it gets other results."""
    if not (caller := os.environ.get(CALLER_VARIABLE)):
        return
    with TemporaryDirectory() as folder:
        save_trials(Storage(folder), trials, images)
        Path(folder, SETTINGS_FILE).write_text(json.dumps(settings), "utf8")
        print(f"{REQUEST_PREFIX}{folder}\n", end="", flush=True)
        while not (answer := Path(folder, ANSWER_FILE)).exists():
            if not psutil.pid_exists(int(caller)):
                raise RunError("The Python process that started this run has ended.")
            time.sleep(POLL_INTERVAL_S)
        if refusal := answer.read_text("utf8"):
            raise UsageError(refusal)
