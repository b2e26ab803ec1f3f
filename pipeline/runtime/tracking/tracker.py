"""Check, open and close the configured tracker."""

import logging
from collections.abc import Mapping
from importlib.util import find_spec
from typing import Any

from ...core.storage import Storage
from ...core.system.credentials import redact_secrets
from ...core.system.error_messages import format_one_line
from ...core.system.share_links import hide_links, note_links
from ...errors import RunError, UsageError
from .guarded import GuardedTracker
from .options import TrackingOptions
from .private import select_anonymous_settings
from .progress import has_hanging_watcher

logger = logging.getLogger(__name__)


def check_tracker_available(settings: Mapping[str, Any]) -> None:
    """Check that the configured tracker can work, without contacting a server.

    Raises:
        UsageError: If online mode has no W&B login, or if TensorBoard is not installed or would
            have to write to a remote run directory.
    """
    options = TrackingOptions.from_settings(settings)
    if options.mode == "online":
        from . import login

        try:
            login.require_login("use tracking=offline and upload later with `pixel-quorum sync`")
        except UsageError as error:
            raise UsageError(f"tracking=online: {error}") from None
    if options.mode == "tensorboard" and find_spec("tensorboard") is None:
        raise UsageError(
            "tracking=tensorboard: TensorBoard is not installed. Run "
            "`pip install 'pixel-quorum[tensorboard]'`, or use tracking=disabled."
        )
    if options.mode == "tensorboard" and not Storage(options.out).is_local:
        raise UsageError(
            "tracking=tensorboard: TensorBoard cannot write to the remote directory "
            f"out={options.out}. Set out to a local directory, or use tracking=offline."
        )


def open_tracker(
    options: TrackingOptions, job: str, run_id: str, config: Mapping[str, Any]
) -> GuardedTracker:
    """Start a run in the configured tracker, importing only that tracker's library.

    The mode must not be "disabled", and the caller must close the run.
    """
    # The abandoned thread may hold a lock that a new run would wait for.
    if has_hanging_watcher():
        raise RunError("The tracker still does not respond. Log them with pixel-quorum aggregate.")
    if options.mode == "tensorboard":
        from .tensorboard_run import TensorBoardRun as Run
    else:
        from .wandb_run import WandbRun as Run
    note_links(repr([config, options.out]))
    config = select_anonymous_settings(config) if options.private else config
    tracker = Run(options, job, run_id, hide_links(redact_secrets(config)))
    return GuardedTracker(tracker, is_private=options.private)


def close_without_raising(tracker: GuardedTracker, *, failed: bool) -> None:
    """Close a run, and log a warning instead of raising if that fails."""
    try:
        tracker.close(failed=failed)
    except Exception as error:
        logger.error("tracking: The run could not be closed: %s", format_one_line(error))
