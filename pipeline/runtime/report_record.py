"""Recognise that a command's report is still current, so that repeating the command keeps it.

Statistics, pictures and their imports take nearly all the time of a run with nothing to compute.
The record holds a hash of the request, of our code, and of the files in the run directory, which
include the rows, the state of the images, and the report itself.
"""

import hashlib
import json
import logging
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from typing import Any

from ..analysis.report.content import IMAGE_ERROR_PREFIX
from ..core.components import compute_fingerprint
from ..core.storage import RowKind, RowScope, RunDir
from ..core.storage.outdated import SCOPE_FOLDER
from ..core.system.file_stamps import get_file_stamp, is_lasting
from ..studies.base import StudySummary
from . import tracking
from .config import history
from .config.job_schemas import AggregateConfig
from .run.reuse.fingerprint_cache import CACHE_FILE, describe_installation
from .run.reuse.lock import LOCK_DIRECTORY

logger = logging.getLogger(__name__)

RECORD_FILE = "reported.json"
IGNORED_NAMES = {
    RECORD_FILE,
    CACHE_FILE,
    LOCK_DIRECTORY,
    history.COMMAND_FILE,
    "config.yaml",
    SCOPE_FOLDER,
    "wandb",
}
"""These files differ between a command and its repetition, or do not shape the report."""
REWRITTEN_SUFFIXES = (".json", ".txt", ".zip")
"""Each command may write such files again, so their content counts instead of their time."""


class ReportRecord:
    """The record of the report for some rows. Create it before the rows are read.

    `config` has the settings of the aggregation, and `request` holds the command's own settings and
    anything else that shapes the report.
    """

    def __init__(
        self, config: AggregateConfig, kind: RowKind, scope: RowScope | None, request: object
    ):
        self._settings = asdict(config)
        self._run = RunDir(config.out, kind)
        # A plugin may draw differently after an edit.
        self._is_reusable = scope is not None and not config.plugins
        rows = [
            (
                [entry.settings.fingerprints, entry.settings.class_names],
                entry.model,
                {shard: keys.to_pylist() for shard, keys in entry.keys_by_shard.items()},
            )
            for entry in (scope.entries if scope else ())
        ]
        # Another command may add rows while the report is written.
        inputs = [self._settings, request, history.CURRENT_COMMAND, rows, self._run.list_parts()]
        self._inputs = json.dumps([*inputs, describe_installation()], sort_keys=True, default=repr)

    def read_answer(self) -> str | None:
        """Return the text that was saved with the report, or None if the report is not current."""
        try:
            record = self._run.read_optional_json(RECORD_FILE, dict) if self._is_reusable else {}
            return record.get(self._compute_key()) if record else None
        except Exception as error:  # Each store's client has exception classes of its own.
            logger.debug("%s could not be checked: %s", RECORD_FILE, error)
            return None

    def save(self, answer: str, summaries: Sequence[StudySummary]) -> None:
        """Record a new report, unless the next command has to retry its images or its tracking."""
        run = self._run
        try:
            if not (
                self._is_reusable and tracking.has_logged_aggregation(self._settings, summaries)
            ):
                return
            if IMAGE_ERROR_PREFIX not in str(
                run.fs.read_text(run.path("report/index.html"), "utf8")
            ):
                run.write(run.path(RECORD_FILE), json.dumps({self._compute_key(): answer}).encode())
        except Exception as error:
            logger.debug("%s could not be written: %s", RECORD_FILE, error)

    def _compute_key(self) -> str:
        self._run.fs.invalidate_cache()
        return compute_fingerprint([self._inputs, sorted(self._iter_file_states())])

    def _iter_file_states(self) -> Iterator[tuple[str, str]]:
        """Yield the path of each file, with a text that changes when the file does."""
        fs: Any = self._run.fs
        for name in set(self._run.list_names()) - IGNORED_NAMES:
            for path, info in fs.find(self._run.path(name), detail=True).items():
                stamp = get_file_stamp(info)
                if path.endswith(REWRITTEN_SUFFIXES) or not is_lasting(stamp):
                    stamp = hashlib.sha256(fs.cat_file(path)).hexdigest()
                yield path, stamp
