"""Read the outcome of a repair from Python."""

import os

from ..errors import UsageError
from ..repair.result import REPAIRS_DIRECTORY, RepairResult
from ..storage import Storage


def load_repair(directory: str | os.PathLike[str]) -> RepairResult:
    """Read what `pixel-quorum repair` has stored.

    Args:
        directory: The path or URL of a repair, or of a run directory to read its newest repair.

    Returns:
        The outcome. `print` shows it as sentences and tables, `weights` is the file of the
        repaired model, and `numbers` has every rate before and after.

    Raises:
        UsageError: If the directory holds no repair.

    Example:
        >>> repair = load_repair("runs/photos")
        >>> print(repair.status, repair.numbers["accuracy/change"])
        >>> network.load_state_dict(torch.load(repair.weights))
    """
    storage = Storage(os.fspath(directory))
    numbers = sorted(filter(str.isdecimal, storage.list_names(REPAIRS_DIRECTORY)), key=int)
    numbered = [Storage(storage.location(REPAIRS_DIRECTORY, name)) for name in reversed(numbers)]
    for candidate in (storage, *numbered):
        if result := RepairResult.load(candidate):
            return result
    raise UsageError(
        f"directory={storage.out}: It holds no repair. Run `pixel-quorum repair` first, and give "
        "its `out`, or its `to` if you have set that."
    )
