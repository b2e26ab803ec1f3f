"""Read the records and exports of a run directory in the forms that earlier releases gave them."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from ..system.file_names import escape_name

if TYPE_CHECKING:
    from ..storage import Storage

SHARED_STAMPS_FILE = "shards.json"


def read_shared_stamps(run: "Storage") -> dict[str, Any]:
    """Return the stamps of the shards from the file that all kinds of rows used to share."""
    return run.read_optional_json(SHARED_STAMPS_FILE, dict)


def is_same_stamp(recorded: str | int, current: str) -> bool:
    """Compare a shard's stamp with a recorded stamp, which used to be only the size of the file."""
    if isinstance(recorded, int):
        return current.partition("-")[0] == str(recorded)
    return recorded == current


def find_escaped_map(
    directory: str, key: str, extension: str, is_exported: Callable[[str], object]
) -> str | None:
    """Return the path of a map that was exported when a key did not yet become directories."""
    path = f"{directory}/{escape_name(key)}.{extension}"
    return path if is_exported(path) else None


def upgrade_logged_command(command: str) -> str:
    """Spell a command of `command.txt` as today. It used to begin with `jobs.<name>`."""
    return "pixel-quorum " + command.removeprefix("jobs.").removeprefix("pixel-quorum ")
