"""Remember the W&B runs of a run directory in `<out>/wandb-runs/<id>.json`."""

import json
import secrets
from collections.abc import Sequence
from dataclasses import asdict, dataclass, fields, replace

from ...core.storage import Storage

RECORDS_DIRECTORY = "wandb-runs"


@dataclass(frozen=True, kw_only=True)
class RunRecord:
    """A W&B run that belongs to a run directory. The field names are the keys of its file.

    Attributes:
        base: The part of the ID that is computed from the run's settings or results.
        job: The type of the run, such as "evaluate" or "aggregate".
        mode: "offline" or "online".
        artifact: The name of the artifact that the run logs.
        uses: The names of other runs' artifacts that this run was computed from.
        content: The content ID of the finished result that the run contains, if any.
        fingerprints: The rows of a cell. A cell that has all of these takes over its run.
    """

    id: str = ""
    base: str = ""
    job: str = "evaluate"
    mode: str = "offline"
    artifact: str = ""
    uses: Sequence[str] = ()
    content: str = ""
    fingerprints: Sequence[str] = ()


def create_run_id(base: str, mode: str) -> str:
    """Return the ID of a new run. It is unique for W&B, which never accepts a deleted run's ID."""
    return base if mode == "tensorboard" else f"{base}-{secrets.token_hex(4)}"


def read_records(storage: Storage) -> list[RunRecord]:
    """Read all records of a run directory, sorted by file name. Unknown keys are ignored."""
    field_names = {field.name for field in fields(RunRecord)}
    records = []
    for name in storage.list_names(RECORDS_DIRECTORY):
        stored = json.loads(storage.fs.cat_file(storage.path(RECORDS_DIRECTORY, name)))
        records.append(RunRecord(**{key: stored[key] for key in stored.keys() & field_names}))
    return records


def replace_run_id(storage: Storage, old_id: str, new_id: str) -> None:
    """Let the record of a run that W&B has refused name the run that continues it."""
    for record in read_records(storage):
        if record.id == old_id:
            write_record(storage, replace(record, id=new_id))
            storage.remove(storage.path(RECORDS_DIRECTORY, f"{old_id}.json"))


def write_record(storage: Storage, record: RunRecord) -> None:
    """Write the record of a W&B run, replacing any record with the same ID."""
    content = json.dumps(asdict(record), indent=1).encode()
    storage.write(storage.path(RECORDS_DIRECTORY, f"{record.id}.json"), content)
