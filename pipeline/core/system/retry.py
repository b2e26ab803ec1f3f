"""Retry an action after transient errors of a network or an object store."""

import logging
import random
import time
from collections.abc import Callable, Sequence

from ...errors import UsageError
from .error_messages import end_sentence, format_one_line

logger = logging.getLogger(__name__)

RETRY_DELAYS_S: Sequence[float] = (0.5, 1, 2, 4)
PERMANENT_ERRORS = (
    UsageError,
    FileExistsError,
    FileNotFoundError,
    PermissionError,
    IsADirectoryError,
    NotADirectoryError,
)


def may_be_transient(error: Exception) -> bool:
    """Return whether a retry could succeed. Unknown errors count, as each store has its own."""
    return not isinstance(error, PERMANENT_ERRORS) and "Credentials" not in type(error).__name__


def call_with_retries[Result](
    action: Callable[[], Result],
    *,
    delays_s: Sequence[float] | None = None,
    is_transient: Callable[[Exception], bool] = may_be_transient,
) -> Result:
    """Call a function, and call it again after a delay each time it raises a transient error.

    `delays_s` holds the mean delay before each retry. The first permanent error, or the error of
    the last attempt, is raised.
    """
    for mean_delay_s in RETRY_DELAYS_S if delays_s is None else delays_s:
        try:
            return action()
        except Exception as error:
            if not is_transient(error):
                raise
            # The jitter keeps workers that wait for the same store from retrying together.
            delay_s = mean_delay_s * random.uniform(0.5, 1.5)
            message = end_sentence(format_one_line(error))
            logger.error("%s: %s Trying again in %.1f s.", type(error).__name__, message, delay_s)
            time.sleep(delay_s)
    return action()
