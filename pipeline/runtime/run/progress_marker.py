"""Tell the script of a job scheduler that a run has made progress and is worth requeueing."""

import logging
import os
from pathlib import Path

logger = logging.getLogger(__name__)

PROGRESS_MARKER_VARIABLE = "PIXEL_QUORUM_PROGRESS_MARKER"
"""Names the file that a run creates if it has finished any image."""


def mark_progress() -> None:
    """Create the marker file, if a script has asked for one. A failure never fails the run."""
    if path := os.environ.get(PROGRESS_MARKER_VARIABLE):
        try:
            Path(path).touch()
        except OSError as error:
            logger.error("%s could not be written: %s", path, error)
