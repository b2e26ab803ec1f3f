"""Try Pixel Quorum in about a minute: explain one image, then audit five images and write a report.

The command saves a figure that explains one image, and packs the demo dataset for later examples.
It then runs `pixel-quorum audit` with ResNet-18 on five images that the installed packages ship.
If you run it again, it computes only the results that are missing.

    pixel-quorum quickstart
    pixel-quorum quickstart out=runs/first
"""

from dataclasses import dataclass
from typing import Any

from omegaconf import MISSING
from pixel_quorum.components.limits import at_least, setting
from pixel_quorum.components.options import read_options
from pixel_quorum.config import entry_point
from pixel_quorum.config.schema import WRITABLE_DIRECTORY

from . import audit, demo


@dataclass
class QuickstartConfig:
    """The settings of `pixel-quorum quickstart`. `conf/quickstart.yaml` describes each of them."""

    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    photographs: int = setting(5, at_least(1))


@entry_point("quickstart", QuickstartConfig)
def main(settings: dict[str, Any]) -> None:
    """Run the jobs `demo` and `audit` in this process, so that PyTorch is imported only once.

    Args:
        settings: The resolved settings, with the fields of `QuickstartConfig`.
    """
    from pixel_quorum.data.packers.demo import QUICKSTART_IMAGES, Demo
    from pixel_quorum.data.packing import pack_shards, plan_packing
    from pixel_quorum.storage import Storage

    config = read_options(QuickstartConfig, settings)
    demo.main.job(demo.main.settings([f"picture={config.out}/first.png"]))
    folder = f"{config.out}/images"
    plan = plan_packing(Demo(images=QUICKSTART_IMAGES), name="quickstart", samples_per_shard=8)
    pack_shards(plan, Storage(folder), source={"packages": "scikit-image, matplotlib"})
    overrides = [
        f"out={config.out}",
        "dataset.name=quickstart",
        f"dataset.shards={folder}/quickstart-000000.tar",
        "dataset.class_names=imagenet",
        f"dataset.limit={config.photographs}",
        "evidence.controls=1",  # A sample of so few images would usually be empty.
        "engine.ranking=fp32",  # Converting the model would take longer than it saves.
    ]
    audit.main.job(audit.main.settings(overrides))


if __name__ == "__main__":
    main()
