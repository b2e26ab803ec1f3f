"""Compare attribution methods on a data set: insertion and deletion curves, AUCs and interactions.

The command checks a few images for common mistakes, and runs MoXI, Grad-CAM and a random order on
all images with Ray. It stores the rows as Parquet, prints the AUCs, writes an HTML report and logs
to W&B offline. For long runs on a folder it first writes a preview from a few images. After Ctrl-C,
the report covers the finished images, and the same command continues the run. The report covers
this command's model, settings and images, whatever else the run directory holds.

The images can be WebDataset tars, a folder, a pattern or a list of files. The model can be a name
from timm, torchvision or the Hugging Face hub, or a checkpoint.

    pixel-quorum run 'data/imagenet/*.tar' model=resnet50 dataset.limit=100
    pixel-quorum run photos/ model=vit_tiny_patch16_224 masking=token_drop
    pixel-quorum run photos/ model=resnet18 model.weights=mine.pth players.grid=14
    pixel-quorum run photos/ model=resnet50 'methods=[moxi_fast,captum.DeepLift]' tracking=online
    pixel-quorum run -m photos/ model=resnet18,resnet50    # a sweep, with one report
"""

from dataclasses import dataclass, field
from typing import Any

from pixel_quorum.runtime.config import entry_point
from pixel_quorum.runtime.config.job_schemas import EvaluateConfig
from pixel_quorum.runtime.sweep import Sweep


@dataclass
class RunConfig(EvaluateConfig):
    """The settings of `run`, which conf/run.yaml adds to those of `evaluate`."""

    curve_maskings: list[str] = field(default_factory=list)
    display_names: dict[str, Any] = field(default_factory=dict)


def run_sweep(sweep: Sweep) -> int:
    """Compute every cell of `run -m`, write one report, and return the exit status."""
    from pixel_quorum.curves.sweep import sweep_main_job

    return sweep_main_job(sweep)


@entry_point("run", RunConfig, sweep=run_sweep, positional_setting="dataset")
def main(settings: dict[str, Any]) -> None:
    """Compute the missing rows, write the report, and print its main result."""
    from pixel_quorum.curves.run import run_main_job

    run_main_job(settings)


if __name__ == "__main__":
    main()
