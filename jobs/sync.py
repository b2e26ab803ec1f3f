"""Upload a run directory's offline W&B runs; those that are uploaded already are left alone.

pixel-quorum sync out=runs/pets
pixel-quorum sync out=runs/pets entity=my-team project=explanations
"""

from dataclasses import dataclass
from typing import Any

from omegaconf import MISSING

from pipeline.components.limits import setting
from pipeline.config import entry_point
from pipeline.config.schema import WRITABLE_DIRECTORY


@dataclass
class SyncConfig:
    """Settings: see conf/sync.yaml."""

    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    project: str = "pixel-quorum"
    entity: str | None = None


@entry_point("sync", SyncConfig)
def main(settings: dict[str, Any]) -> None:
    """Say how many."""
    from pipeline.tracking.sync import upload_offline_runs

    now, before = upload_offline_runs(settings)
    print(f"{settings['out']}: {now} runs uploaded, {before} were before")


if __name__ == "__main__":
    main()
