"""Record the results of re-evaluations.

Each distinct re-evaluation is one file, `<history>/<fingerprint>.json`. The fingerprint covers the
rows of both runs, the images, the tolerances and the decision rule. Repeating the latest
re-evaluation adds no file and only updates the time under "last". A return to an earlier one, as
after a rollback, is the new file `<fingerprint>-<number>.json`, so the history ends with it.
"""

import json
from collections.abc import Iterable, Mapping
from typing import Any

from ..core.components import compute_fingerprint
from ..core.storage import Storage
from ..errors import UsageError

HistoryRecord = Mapping[str, Any]
REQUIRED_KEYS = ("address", "first", "quantities")


def build_history_record(
    inputs: Mapping[str, Any], result: Mapping[str, Any], now: str
) -> dict[str, Any]:
    """Build the record of a re-evaluation.

    It is `result` with the fingerprint of `inputs` under "address", and the ISO time `now` under
    "first" and "last".
    """
    return {"address": compute_fingerprint(inputs), "first": now, "last": now} | dict(result)


def add_to_history(directory: str, record: HistoryRecord) -> tuple[list[HistoryRecord], bool]:
    """Write a record. If the latest record has the same fingerprint, keep its first time.

    It returns all records, the oldest first, and whether the record is new.
    A new record comes last, whatever the clocks of earlier checks have said.
    """
    earlier = sorted(read_history(directory), key=lambda stored: stored["first"])
    records = {stored["address"]: stored for stored in earlier}
    address, latest = record["address"], find_latest_record(reversed(earlier))
    if latest and latest["address"].partition("-")[0] == address:
        address = latest["address"]
    elif address in records:
        address = f"{address}-{len(records)}"
    is_new = address not in records
    first = records.get(address, record)["first"]
    records[address] = {**record, "address": address, "first": first}
    storage = Storage(directory)
    content = f"{json.dumps(records[address], indent=1)}\n".encode()
    storage.write(storage.path(f"{address}.json"), content)
    return list(records.values()), is_new


def read_history(directory: str) -> list[HistoryRecord]:
    """Read all records of a history.

    The records have no particular order. The directory does not have to exist.
    """
    storage = Storage(directory)
    paths = [storage.path(name) for name in storage.list_names() if name.endswith(".json")]
    contents: Any = storage.fs.cat(paths) if paths else {}
    return [_parse_record(path, content) for path, content in contents.items()]


def find_latest_record(records: Iterable[HistoryRecord]) -> HistoryRecord | None:
    """Return the record whose check was made or repeated last."""
    return max(records, key=lambda record: record.get("last", record["first"]), default=None)


def _parse_record(path: str, content: bytes) -> HistoryRecord:
    """Parse a history file, and raise `UsageError` unless it has the `REQUIRED_KEYS`."""
    try:
        record = json.loads(content)
    except ValueError:
        record = None
    if not isinstance(record, dict) or any(key not in record for key in REQUIRED_KEYS):
        raise UsageError(
            f"The file {path} is not a record of a regression check. Move it out of the history "
            "directory."
        )
    return record
