"""Try Pixel Quorum in about a minute: explain one image, then run a small evaluation with a report.

The command packs eight demo images and saves a figure that explains the first image. It then
compares a search with Grad-CAM and a random order on all the images. If you run it again, it
computes only the results that are missing.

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

from . import demo, run


@dataclass
class QuickstartConfig:
    """The settings of `pixel-quorum quickstart`. `conf/quickstart.yaml` describes each of them."""

    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    photographs: int = setting(8, at_least(1))


@entry_point("quickstart", QuickstartConfig)
def main(settings: dict[str, Any]) -> None:
    """Run the jobs `demo` and `run` in this process, so that PyTorch is imported only once.

    Args:
        settings: The resolved settings, with the fields of `QuickstartConfig`.
    """
    config = read_options(QuickstartConfig, settings)
    demo.main.job(demo.main.settings([f"picture={config.out}/first.png"]))
    overrides = [
        "experiment=quickstart",
        f"out={config.out}",
        f"dataset.limit={config.photographs}",
    ]
    run.main.job(run.main.settings(overrides))


if __name__ == "__main__":
    main()
