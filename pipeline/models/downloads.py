"""Helpers for downloads from model hubs: a lock between processes, and clear messages."""

import fcntl
import logging
import os
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

HUB_LOGGER_NAMES = ("httpx", "huggingface_hub", "timm.models._hub")
"""The loggers that write a line for every request to the Hugging Face hub."""


@contextmanager
def hold_process_lock(job: str = "") -> Iterator[None]:
    """Wait until no other process of this user on this machine does the same job.

    The first process downloads the weights. The other processes then find them in the cache of the
    Hugging Face hub or of PyTorch. Hub requests are not logged inside the block.

    Locks of different jobs may be nested. Nesting the lock of the same job causes a deadlock.

    Args:
        job: A suffix of the lock file's name. The default stands for downloading weights.

    Yields:
        Nothing.
    """
    with ExitStack() as stack:
        # If the file cannot be written or locked, every process does the job for itself.
        with suppress(OSError):
            path = os.path.join(tempfile.gettempdir(), f"pixel-quorum-{os.getuid()}{job}.lock")
            lock_file = stack.enter_context(open(path, "ab"))
            fcntl.flock(lock_file, fcntl.LOCK_EX)
        stack.enter_context(silence_hub_requests())
        yield


@contextmanager
def silence_hub_requests() -> Iterator[None]:
    """Let the hub's loggers write only errors inside the block, and then restore their levels.

    Yields:
        Nothing.
    """
    with ExitStack() as stack:
        for logger in map(logging.getLogger, HUB_LOGGER_NAMES):
            if logger.level < logging.ERROR:
                stack.callback(logger.setLevel, logger.level)
                logger.setLevel(logging.ERROR)
        yield


def describe_offline_error(
    error: BaseException | None, repository: str, setting: str
) -> str | None:
    """Explain how to work offline, if loading failed because the hub could not be reached.

    Args:
        error: The exception from loading a model. Its chain of causes is searched too.
        repository: The model's name on the hub, as `<org>/<name>`.
        setting: The setting that selects a local directory, such as `model.name=<directory>`.

    Returns:
        Sentences with the cause and the fix, or None if the error has another cause.
    """
    while error is not None:
        if type(error).__name__ == "LocalEntryNotFoundError":
            return (
                "The model is not on this machine, and the hub cannot be reached. Download "
                f"https://huggingface.co/{repository} on another machine, copy the directory here, "
                f"and set {setting}."
            )
        error = error.__cause__ or error.__context__
    return None
