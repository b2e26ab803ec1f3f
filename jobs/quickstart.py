"""Show what this is about in a minute: a first picture, then a small evaluation and its report.

Packs eight photographs, explains one, and compares a search with Grad-CAM and a random order on all
of them. The same command again computes only what is missing.

    pixel-quorum quickstart
    pixel-quorum quickstart out=runs/first
"""

from dataclasses import dataclass
from typing import Any

from omegaconf import MISSING

from jobs import demo, run
from pipeline.components.limits import at_least, setting
from pipeline.config import entry_point
from pipeline.config.schema import WRITABLE_DIRECTORY


@dataclass
class QuickstartConfig:
    """Settings: see conf/quickstart.yaml."""

    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    photographs: int = setting(8, at_least(1))


@entry_point("quickstart", QuickstartConfig)
def main(settings: dict[str, Any]) -> None:
    """One job after the other in one process, which loads PyTorch once."""
    out, photographs = settings["out"], settings["photographs"]
    given = ["experiment=quickstart", f"out={out}", f"dataset.limit={photographs}"]
    demo.main.job(demo.main.settings([f"picture={out}/first.png"]))
    run.main.job(run.main.settings(given))


if __name__ == "__main__":
    main()
