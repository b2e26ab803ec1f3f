"""Remember the W&B runs of a run directory: <out>/wandb-runs/<id>.json."""

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass, fields

from pipeline.storage import Storage

RECORDS_DIRECTORY = "wandb-runs"


@dataclass(frozen=True, kw_only=True)
class RunRecord:
    """A W&B run of a run directory.

    `base`: its id without the number of an offline repetition; `artifact`: what it logs; `uses`:
    artifacts of other runs that it stands on; `content`: id of the aggregation that it holds.
    """

    id: str
    base: str = ""
    job: str = "evaluate"
    mode: str = "offline"
    artifact: str = ""
    uses: Sequence[str] = ()
    content: str = ""


def read_records(place: Storage) -> list[RunRecord]:
    """All of them, by id."""
    known = {field.name for field in fields(RunRecord)}
    found = []
    for name in place.list_names(RECORDS_DIRECTORY):
        told = json.loads(place.fs.cat_file(place.path(RECORDS_DIRECTORY, name)))
        found.append(RunRecord(**{key: value for key, value in told.items() if key in known}))
    return found


def write_record(place: Storage, record: RunRecord) -> None:
    """Add one, or replace that of the same id."""
    content = json.dumps(asdict(record), indent=1).encode()
    place.write(place.path(RECORDS_DIRECTORY, f"{record.id}.json"), content)
