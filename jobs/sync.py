"""Upload the offline W&B runs of a run directory, skipping the runs that are already uploaded.

pixel-quorum sync out=runs/pets
pixel-quorum sync out=runs/pets entity=my-team project=explanations
"""

from dataclasses import dataclass

from omegaconf import MISSING

from pixel_quorum.core.components.limits import setting
from pixel_quorum.runtime.config import entry_point
from pixel_quorum.runtime.config.schema import WRITABLE_DIRECTORY


@dataclass(frozen=True)
class SyncConfig:
    """The settings of `pixel-quorum sync`. `conf/sync.yaml` explains each field."""

    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    project: str = "pixel-quorum"
    entity: str | None = None


@entry_point("sync", SyncConfig)
def main(config: SyncConfig) -> None:
    """Upload the offline runs and print their number."""
    from pixel_quorum.runtime.tracking.sync import upload_offline_runs

    n_uploaded, n_skipped = upload_offline_runs(config.out, config.project, config.entity)
    print(f"{config.out}: {n_uploaded} runs uploaded, {n_skipped} already uploaded earlier.")


if __name__ == "__main__":
    main()
