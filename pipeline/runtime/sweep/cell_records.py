"""Read and write `<out>/sweep.json`, which links the cells of all sweeps to their rows."""

import json
from collections.abc import Sequence
from dataclasses import asdict
from typing import TYPE_CHECKING

from ...core.cell_record import CellRecord
from ...errors import UsageError

if TYPE_CHECKING:
    from ...core.storage import Storage

CELL_RECORDS_FILE = "sweep.json"


def save_cell_records(storage: Storage, cells: Sequence[CellRecord]) -> None:
    """Add cells to those that earlier sweeps have stored, without creating duplicates."""
    distinct = {
        json.dumps([cell.options, sorted(cell.fingerprints.values())], sort_keys=True): asdict(cell)
        for cell in [*load_cell_records(storage), *cells]
    }
    content = json.dumps({"cells": list(distinct.values())}, indent=1)
    storage.write_with_retries(storage.path(CELL_RECORDS_FILE), content.encode())


def load_cell_records(storage: Storage) -> list[CellRecord]:
    """Read the cells of all sweeps in a run directory. Without a sweep, the list is empty."""
    path = storage.path(CELL_RECORDS_FILE)
    try:
        content = storage.read_with_retries(path)
        return [CellRecord(**cell) for cell in json.loads(content)["cells"]]
    except FileNotFoundError:
        return []
    except (ValueError, TypeError, KeyError) as error:
        raise UsageError(
            f"{path} is damaged. Remove it and run the sweep again. The cause is "
            f"{type(error).__name__}: {error}."
        ) from None
