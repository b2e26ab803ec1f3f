"""Try the main job on six photographs, without data of your own.

The command packs the photographs into WebDataset tars, and compares the default methods on them
with `pixel-quorum run`. If you run it again, it computes only the missing results.

    pixel-quorum quickstart
    pixel-quorum quickstart out=runs/first
"""

from dataclasses import dataclass

from omegaconf import MISSING

from pixel_quorum.core.components.limits import at_least, setting
from pixel_quorum.runtime.config import entry_point
from pixel_quorum.runtime.config.schema import WRITABLE_DIRECTORY

from . import run

MODEL = "mobilenetv3_small_100"


@dataclass(frozen=True)
class QuickstartConfig:
    """The settings of `pixel-quorum quickstart`. `conf/quickstart.yaml` describes each of them."""

    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    photographs: int | None = setting(None, at_least(1))


@entry_point("quickstart", QuickstartConfig)
def main(config: QuickstartConfig) -> None:
    """Write the missing tars, and run the job `run` on them in this process."""
    from pixel_quorum.core.storage import Storage
    from pixel_quorum.data.packers.demo import Photographs
    from pixel_quorum.data.packing import pack_shards, plan_packing

    folder = f"{config.out}/photographs"
    plan = plan_packing(Photographs(), name="photographs", samples_per_shard=3)
    pack_shards(
        plan, Storage(folder), source={"packages": "scikit-image, scikit-learn, matplotlib"}
    )
    arguments = [
        f"model={MODEL}",
        "dataset.name=photographs",
        f"dataset.shards={folder}/photographs-*.tar",
        "dataset.class_names=imagenet",
        f"dataset.limit={config.photographs or 'null'}",
        # A worker would begin with one image, whose searches do not fill the batches.
        f"engine.images_in_flight={plan.n_images}",
        f"out={config.out}/curves",
    ]
    run.main.job(run.main.settings(arguments))


if __name__ == "__main__":
    main()
