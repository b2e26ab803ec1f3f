"""The two kinds of errors that commands report in one line instead of with a traceback."""


class UsageError(ValueError):
    """The settings or inputs are invalid. The message names the cause and the fix.

    A command that raises it exits with status 2.
    """


class RunError(RuntimeError):
    """The request was valid, but the work could not be finished. The message says why.

    A command that raises it exits with status 1.
    """
