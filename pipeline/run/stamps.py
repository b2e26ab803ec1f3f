"""Detect shards that have changed since their rows were computed.

A stamp is a short text that changes when a shard's file changes, or when its images are decoded in
another way. `<out>/shards.json` maps each shard's name to its stamp.
"""

import json
import time
from typing import Any

from ..data.shard_index import ShardIndex
from ..data.shards import STAMP_SEPARATOR
from ..storage import RunDir
from ..system.retry import call_with_retries

STAMPS_FILE = "shards.json"
SAVE_INTERVAL_S = 10.0


class ShardStamps:
    """The stamps of the shards from which a run directory's rows were computed.

    Each kind of row other than curves has its own file, because each study notices a changed shard
    at a different time.

    Args:
        run: The run directory.
    """

    def __init__(self, run: RunDir):
        self.run = run
        is_curves = run.kind.folder == "results"
        self._file_name = STAMPS_FILE if is_curves else f"shards-{run.kind.folder}.json"
        self._saved = run.read_optional_json(self._file_name, dict)
        self._saved_at = time.monotonic()
        self._stamps: dict[str, Any] = dict(self._saved)
        if not self._saved and not is_curves:  # Earlier releases had one file for all kinds.
            self._stamps = run.read_optional_json(STAMPS_FILE, dict)

    def record(self, index: ShardIndex) -> None:
        """Record a shard's current stamp, and save the file if the last save is long enough ago.

        A stamp is a short text that changes when the shard's file or its decoding changes.

        Args:
            index: The shard's index.
        """
        self._stamps[index.shard] = index.stamp
        if time.monotonic() - self._saved_at > SAVE_INTERVAL_S:
            self.save()

    def save(self) -> None:
        """Write the stamps to the run directory, unless it already has them."""
        stamps = dict(sorted(self._stamps.items()))
        if stamps != self._saved:
            content = json.dumps(stamps, indent=0).encode()
            call_with_retries(lambda: self.run.write(self.run.path(self._file_name), content))
        self._saved = stamps
        self._saved_at = time.monotonic()

    def has_changed(self, index: ShardIndex) -> bool:
        """Check whether a shard's file or its decoding has changed since its stamp was recorded.

        Args:
            index: The shard's current index.

        Returns:
            True if it differs. False if it is equal, if the shard is new, or if the store provides
            no stamps.
        """
        recorded = self._stamps.get(index.shard, "")
        if "" in (recorded, index.stamp):
            return False
        if isinstance(recorded, int):  # Earlier releases recorded only the size of the file.
            return index.stamp.partition("-")[0] != str(recorded)
        return recorded != index.stamp

    def is_same_file(self, index: ShardIndex) -> bool:
        """Check whether a shard's file is unchanged, regardless of how its images are decoded.

        Args:
            index: The shard's current index.

        Returns:
            True if the current and the recorded stamp agree in the part that describes the file.
        """
        recorded = str(self._stamps.get(index.shard, ""))
        return recorded.partition(STAMP_SEPARATOR)[0] == index.stamp.partition(STAMP_SEPARATOR)[0]
