"""Detect shards that have changed since their rows were computed.

A stamp is a short text that changes when a shard's file changes, or when its images are decoded in
another way. `<out>/shards.json` maps each shard's name to its latest stamp.

Rows also depend on how a run reads the shard, such as on its class names, and the rows of different
settings are compared with the shard at different times. `<out>/scope/stamps-<kind>.json` therefore
has a *row stamp* for each fingerprint and shard, which covers both the shard and the reading.
"""

import hashlib
import json
from collections.abc import Mapping

from ....core.storage import RunDir
from ....core.storage.outdated import SCOPE_FOLDER
from ....data.shard_index import ShardIndex
from ....data.shards import STAMP_SEPARATOR
from ....migrations.records import SHARED_STAMPS_FILE, is_same_stamp
from ..request import RunRequest

STAMPS_FILE = "shards.json"


class ShardStamps:
    """The stamps of the shards from which a run directory's rows were computed.

    Each kind of row other than curves has its own file, because each study notices a changed shard
    at a different time.
    """

    def __init__(self, run: RunDir):
        self.run = run
        is_curves = run.kind.folder == "results"
        self._file_name = STAMPS_FILE if is_curves else f"shards-{run.kind.folder}.json"
        self._saved = run.read_optional_json(self._file_name, dict)
        self._stamps: dict[str, str | int] = dict(self._saved)
        if not self._saved and not is_curves:
            self._stamps = run.read_optional_json(SHARED_STAMPS_FILE, dict)
        self._row_file_name = f"{SCOPE_FOLDER}/stamps-{run.kind.folder}.json"
        self._saved_row_stamps: dict[str, str] = run.read_optional_json(self._row_file_name, dict)
        self._row_stamps = dict(self._saved_row_stamps)

    def record(self, request: RunRequest) -> None:
        """Store the current stamps of a request's shards, for which all its rows must be valid."""
        for index, _ in request.images:
            self._stamps[index.shard] = index.stamp
            row_stamps = self.compute_row_stamps(index, request)
            for result in request.results:
                key = f"{result.fingerprint} {index.shard}"
                self._row_stamps[key] = row_stamps[result.reading_stamp]
        self.save()

    def save(self) -> None:
        """Write the stamps to the run directory, unless it already has them."""
        row_stamps, stamps = dict(self._row_stamps), dict(self._stamps)
        if row_stamps != self._saved_row_stamps:
            self._write(self._row_file_name, row_stamps)
        if stamps != self._saved:
            self._write(self._file_name, stamps)
        self._saved_row_stamps, self._saved = row_stamps, stamps

    @staticmethod
    def compute_row_stamps(index: ShardIndex, request: RunRequest) -> dict[str, str]:
        """Hash a shard's stamp and its labels with each `reading_stamp` of a request's results."""
        labels = index.labels.tobytes()
        return {
            reading: hashlib.blake2b(
                f"{index.stamp} {reading} ".encode() + labels, digest_size=8
            ).hexdigest()
            for reading in {result.reading_stamp for result in request.results}
        }

    def get_row_stamp(self, fingerprint: str, shard: str) -> str | None:
        """Look up the row stamp for which some rows are known to be valid.

        Returns:
            The stamp. It is None if none was recorded, and empty if the shard has changed
            since the rows were last compared with it.
        """
        return self._row_stamps.get(f"{fingerprint} {shard}")

    def mark_changed(self, fingerprint: str, shard: str) -> None:
        """Make the next run with a fingerprint compare its rows with a shard."""
        self._row_stamps[f"{fingerprint} {shard}"] = ""

    def adopt(self, other: ShardStamps, fingerprint: str, shard: str, *, is_first: bool) -> None:
        """Take over the stamps of rows that are copied here from another directory.

        Unless they are the first rows of their fingerprint and shard, both directories must have
        the same row stamp. Otherwise, the next run compares all these rows with the shard.
        """
        if shard in other._stamps:
            self._stamps.setdefault(shard, other._stamps[shard])
        own, given = (stamps.get_row_stamp(fingerprint, shard) for stamps in (self, other))
        if own != given:
            self._row_stamps[f"{fingerprint} {shard}"] = given if given and is_first else ""

    def forget_row_stamps(self) -> None:
        """Forget and remove all row stamps, because the directory has no rows."""
        self._row_stamps = {}
        self.save()

    def has_changed(self, index: ShardIndex) -> bool:
        """Check whether a shard's file or its decoding has changed since its stamp was recorded."""
        recorded = self._stamps.get(index.shard)
        return recorded is not None and not is_same_stamp(recorded, index.stamp)

    def differs_from(self, other: ShardStamps) -> bool:
        """Check whether two kinds of rows were last compared with different versions of a shard."""
        shards = self._stamps.keys() & other._stamps.keys()
        return any(self._stamps[shard] != other._stamps[shard] for shard in shards)

    def compare_images(self, index: ShardIndex) -> tuple[bool, bool]:
        """Return whether a shard's file, and its decoding settings, are as in the stored rows."""
        old_file, _, old = str(self._stamps.get(index.shard, "")).partition(STAMP_SEPARATOR)
        new_file, _, new = index.stamp.partition(STAMP_SEPARATOR)
        return old_file == new_file, old.partition(" ")[0] == new.partition(" ")[0]

    def _write(self, name: str, stamps: Mapping[str, str | int]) -> None:
        """Write stamps to a file of the run directory."""
        content = json.dumps(stamps, indent=0, sort_keys=True).encode()
        self.run.write_with_retries(self.run.path(name), content)
