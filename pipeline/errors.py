"""The errors that are reported in one line instead of with a traceback."""


class UsageError(ValueError):
    """The settings or inputs are invalid. The message names the cause and the fix.

    A command that raises it exits with status 2.
    """


class UnusableMethodError(UsageError):
    """A method would fail on every image, for example because it does not suit the model.

    Args:
        message: The cause and the fix.
        method: The name of the method in the settings.
    """

    def __init__(self, message: str, method: str = ""):
        super().__init__(message)
        self.method = method


class StorageError(UsageError):
    """The storage did not deliver an input. Another host may still be able to read it."""


class RunError(RuntimeError):
    """The request was valid, but the work could not be finished. The message says why.

    A command that raises it exits with status 1.
    """


class MultilineUsageError(UsageError):
    """A usage error with lines of code to copy, whose line breaks a command therefore keeps."""
